//! What a command writes beside `outputs/`, the times of its code, and results that cannot be stored.

use std::{
    fs::{self, File},
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::Result;
use tidegate_tests::{TestCluster, wait};

use super::submit_in_project;

const TRAIN: &str = "mkdir -p runs/0 __pycache__; seq 9000 > data.csv; touch -d 2020-01-01 data.csv; echo x > __pycache__/a.pyc
echo weights > model.pt; echo 1 > runs/0/loss; ln -s $PWD/model.pt runs/0/last; echo new > notes; echo kept > outputs/o
ln -s ../model.pt outputs/best";

#[test]
fn files_written_outside_outputs_are_kept_or_fail_the_run() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("project/train.sh", TRAIN)?;
    cluster.home().write("project/notes", "old\n")?;
    let fetched = |run: &str, path: &str| fs::read_to_string(cluster.home().path().join(run).join(path)).ok();

    let typed =
        submit_in_project(&cluster, &["--name", "typed", "--wait", "--", "sh", "train.sh"])?.succeeded()?;
    assert!(!typed.stderr.contains("not kept"), "{typed}");
    submit_in_project(&cluster, &["--like", "typed", "--name", "again", "--wait"])?.succeeded()?;
    cluster.tidegate(["run", "download", "again"])?.succeeded()?;
    let files = ["model.pt", "runs/0/last", "notes", "outputs/o", "outputs/best"]
        .map(|path| fetched("again", path).unwrap_or_default());
    assert_eq!(files, ["weights\n", "weights\n", "new\n", "kept\n", "weights\n"]);
    assert_eq!([fetched("again", "train.sh"), fetched("again", "__pycache__/a.pyc")], [None, None]);

    let small = ["--like", "typed", "--name", "small", "--set", "tidegate.keep_files=1Ki", "--wait"];
    let output = submit_in_project(&cluster, &small)?.ended_with(1)?;
    assert!(output.stderr.contains("`data.csv` (42.9 KiB)") && output.stderr.contains("1.0 KiB"), "{output}");
    cluster.tidegate(["run", "download", "small"])?.succeeded()?;
    assert!(fetched("small", "model.pt").is_some() && fetched("small", "data.csv").is_none());

    cluster.home().write("project/job.yml", "{command: sh train.sh, code: .}")?;
    submit_in_project(&cluster, &["job.yml", "--name", "file", "--wait"])?.succeeded()?;
    cluster.tidegate(["run", "download", "file"])?.succeeded()?;
    assert!(fetched("file", "outputs/o").is_some() && fetched("file", "model.pt").is_some());
    assert_eq!(fetched("file", "outputs/best").as_deref(), Some("weights\n"), "a link stores its file");

    let long = submit_in_project(&cluster, &["--", "echo", &"x".repeat(70_000)])?.ended_with(3)?;
    assert!(long.stderr.contains("the command is too long"), "{}", long.stderr);
    Ok(())
}

#[test]
fn a_run_reports_why_its_results_cannot_be_stored() -> Result<()> {
    let cluster = TestCluster::up()?;
    let incoming = cluster.data().join("store/blobs/incoming");
    fs::remove_dir(&incoming)?;
    fs::write(&incoming, "")?;
    let file = cluster.job("command: seq 500000 > outputs/model\n")?;
    cluster.tidegate(["submit", &file, "--name", "stuck"])?.succeeded()?;
    let notes = || Ok(cluster.run("stuck")?["notes"].to_string());
    wait::until_value("the cause", notes, |notes| {
        notes.contains("once the store can be written: cannot create")
    })?;
    fs::remove_file(&incoming)?;
    fs::create_dir(&incoming)?;
    assert_eq!(cluster.wait_for_end_of("stuck")?, "Completed");
    Ok(())
}

#[test]
fn uploaded_code_keeps_its_mtimes_without_changing_the_job() -> Result<()> {
    let cluster = TestCluster::up()?;
    let date =
        |path: &Path, seconds| File::open(path)?.set_modified(UNIX_EPOCH + Duration::from_secs(seconds));
    let source = cluster.home().write("project/src/a", "")?;
    let built = cluster.home().write("project/outputs/b", "")?;
    date(&source, 1_600_000_000)?;
    date(&built, 1_500_000_000)?;
    date(&cluster.home().path().join("project/src"), 1_400_000_000)?;
    date(&cluster.home().write("project/ahead", "")?, 4_000_000_000)?;
    let script = "stat -c %Y src/a outputs/b src; [ $(stat -c %Y ahead) -le $(date +%s) ]";
    let submit = |name| {
        submit_in_project(&cluster, &["--name", name, "--stream", "--", "sh", "-c", script])?.succeeded()
    };
    let first = submit("first")?;
    assert_eq!(first.stdout, "1600000000\n1500000000\n1400000000\n");

    date(&source, 1_700_000_000)?;
    let same = submit("first")?;
    assert!(same.stderr.contains("accepted before"), "{same}");
    assert!(submit("second")?.stdout.starts_with("1700000000\n"));
    assert_eq!(cluster.run("first")?["job"], cluster.run("second")?["job"]);
    assert_eq!(submit_in_project(&cluster, &["--like", "first", "--stream"])?.stdout, first.stdout);
    Ok(())
}

#[test]
fn a_run_completes_only_if_what_it_has_left_can_be_stored() -> Result<()> {
    let cluster = TestCluster::up()?;
    let submit = |name: &str, command: &str| {
        let job = cluster.job(&format!("command: |\n  {command}\noutputs: {{model: {{}}}}\n"))?;
        cluster.tidegate(["submit", &job, "--name", name, "--wait"])
    };
    submit("file", "rmdir logs ${{outputs.model}}; echo kept > logs")?.succeeded()?;
    cluster.tidegate(["run", "download", "file"])?.succeeded()?;
    assert_eq!(fs::read_to_string(cluster.home().path().join("file/logs"))?, "kept\n");

    for (name, command, reason) in [
        ("replaced", "rmdir ${{outputs.model}}; echo weights > ${{outputs.model}}", "write into it instead"),
        ("reserved", "echo weights > $TIDEGATE_CHECKPOINT_DIR/.work", "uses these names itself"),
        ("bytes", r"echo weights > $TIDEGATE_CHECKPOINT_DIR/$(printf 'a\377')", "UTF-8"),
    ] {
        let failed = submit(name, command)?.ended_with(1)?;
        assert!(failed.stderr.contains(reason) && failed.stderr.contains("exit code 74"), "{failed}");
    }
    Ok(())
}
