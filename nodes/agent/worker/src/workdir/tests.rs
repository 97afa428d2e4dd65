use std::process::Command;

use tidegate_store::{FileTimes, ScanOptions, scan_folder};

use super::*;

/// Runs `before` to make the code and `command` as the run, and compares the directory with that code.
fn scan_after(before: &str, command: &str, keep_bytes: u64) -> WorkdirScan {
    let temp = tempfile::tempdir().unwrap();
    let run = |script: &str| {
        assert!(
            Command::new("sh").args(["-ec", script]).current_dir(temp.path()).status().unwrap().success()
        );
    };
    run(before);
    let tree = scan_folder(temp.path(), &ScanOptions::output(u64::MAX)).unwrap().tree;
    FileTimes::just_before_now(&tree).apply(&tree, temp.path()).unwrap();
    let code = CodeFiles::note(&tree, temp.path()).unwrap();
    let prepared_at = Some(SystemTime::now());
    run(&format!("mkdir -p outputs logs runs/saved; {command}"));
    let scratch = vec!["data/unpacked".to_owned()];
    WorkdirRules { code, prepared_at, checkpoint_dir: Some("runs/saved".to_owned()), keep_bytes, scratch }
        .scan(temp.path())
        .unwrap()
}

fn list_paths(changes: &WorkdirScan) -> Vec<&str> {
    Vec::from_iter(BTreeSet::from_iter(changes.written.iter().map(|entry| entry.path.as_str())))
}

#[test]
fn only_what_the_command_has_changed_is_listed() {
    let code = "mkdir -p src data empty gone old; touch src/a src/b old/c data/raw";
    let changes = scan_after(code, ":", 1);
    assert!(changes.written.is_empty() && changes.deleted.is_empty(), "{changes:?}");

    let command = "echo > src/a; rm -r old gone; mkdir -p new .git clone/.git src/__pycache__ .venv data/unpacked
        touch .zarray .git/index src/__pycache__/a .venv/b data/unpacked/c runs/saved/model; ln -s /data link";
    let changes = scan_after(code, command, 1);
    assert_eq!(list_paths(&changes), [".zarray", "clone", "clone/.git", "link", "new", "src", "src/a"]);
    assert_eq!(Vec::from_iter(changes.deleted), ["gone/", "old/", "old/c"]);
}

#[test]
fn a_change_that_keeps_size_and_time_is_listed_but_a_new_link_or_owner_is_none() {
    let code = "for name in a b c d e; do echo $name > $name; done";
    let command = "cp -p b a; chmod +x c; ln d link; rm link; chown $(id -u) e; chmod o-r e";
    assert_eq!(list_paths(&scan_after(code, command, 100)), ["a", "c"]);
}

#[test]
fn beyond_the_limit_loose_files_and_small_directories_stay() {
    let command = "head -c 500 /dev/zero > model; head -c 9000 /dev/zero > outputs/free
        mkdir -p exp/best; head -c 90 /dev/zero > exp/best/model
        for class in $(seq 9); do mkdir -p exp/images/$class; head -c 200 /dev/zero > exp/images/$class/1; done";
    let changes = scan_after(":", command, 600);
    let kept = ["exp", "exp/best", "exp/best/model", "exp/images", "model", "outputs", "outputs/free"];
    assert_eq!(list_paths(&changes), kept);
    assert_eq!(changes.excess.unwrap().parts, [("exp/images/".to_owned(), 1800)]);
    assert_eq!(scan_after(":", command, 2390).excess, None);
}
