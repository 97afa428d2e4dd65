//! Tests of removing runs and the blobs that only they refer to.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidegate_types::event::Ending;

use super::*;
use crate::{BlobRoot, HeldContent, StorageMeter};
use tidegate_store::{FolderTree, TreeEntry, TreeKind};
use tidegate_wire::artifacts::StoredLog;

/// Ends an attempt with a log and a folder as artifacts. Returns the digests of the folder's file, the folder and the log.
fn end_with_artifacts(
    fixture: &mut HistoryFixture,
    blobs: &BlobStore,
    fence: Fence,
    name: &str,
) -> [Digest; 3] {
    let content = blobs.put(format!("content of {name}").into_bytes()).unwrap();
    let kind = TreeKind::File { digest: content, size: 11 + name.len() as u64, executable: false };
    let tree = FolderTree::new(vec![TreeEntry { path: "model".into(), kind }]).unwrap();
    let tree = blobs.put(tree.encode()).unwrap();
    let log = blobs.put(format!("log of {name}").into_bytes()).unwrap();
    let artifacts = Artifacts {
        stdout: Some(StoredLog { digest: log, kept: 1, written: 1 }),
        default: Some(tree),
        ..Artifacts::default()
    };
    let report = Box::new(Report { artifacts: artifacts.encode(), ..report(fence, End::Succeeded) });
    fixture.apply(vec![Command::Observed(Observation::Ended { node: NodeId(1), report })]);
    [content, tree, log]
}

#[test]
fn forgetting_a_run_removes_its_rows_and_only_its_own_blobs() {
    let mut fixture = HistoryFixture::new();
    let blobs = fixture.history().inner.blobs.clone();
    let code = blobs.put(b"print()".to_vec()).unwrap();
    let kind = TreeKind::File { digest: code, size: 7, executable: false };
    let code_tree = FolderTree::new(vec![TreeEntry { path: "train.py".into(), kind }]).unwrap();
    let code_tree = blobs.put(code_tree.encode()).unwrap();
    let input = blobs.put(b"an input that is no directory".to_vec()).unwrap();
    let body = format!(r#"{{"code": "tree:{code_tree}", "inputs": {{"x": {{"path": "blob:{input}"}}}}}}"#);

    let empty = fixture.dump();
    let old = fixture.submit(submission("old", 2, &format!("{body} ")));
    fixture.cancel("old", Some(1));
    let fence = fixture.start(old, 0);
    let old_blobs = end_with_artifacts(&mut fixture, &blobs, fence, "old");
    let only_old = fixture.dump();
    let new = fixture.submit(submission("new", 1, &body));
    let fence = fixture.start(new, 0);
    let new_blobs = end_with_artifacts(&mut fixture, &blobs, fence, "new");
    let loose = blobs.put(b"uploaded, and not referred to yet".to_vec()).unwrap();

    let new_body = Digest::of(body.as_bytes());
    assert_eq!(
        fixture.history().sweep_blobs(Duration::from_secs(3600)).unwrap().blobs,
        0,
        "recently stored blobs are kept"
    );
    assert_eq!(fixture.history().sweep_blobs(Duration::ZERO).unwrap().blobs, 1);
    assert_eq!(blobs.find_missing(&[loose]).unwrap(), [loose]);

    fixture.apply(vec![Command::Plan(PlanCommand::Forget { runs: vec![old] })]);
    assert_eq!(fixture.history().run(old).unwrap(), None);
    assert!(fixture.history().list_attempts(Slot { run: old, element: 0 }).unwrap().is_empty());
    assert_eq!(fixture.history().run(new).unwrap().unwrap().ending, Some(Ending::Completed));
    let swept = fixture.history().sweep_blobs(Duration::ZERO).unwrap();
    assert_eq!(swept.blobs, 4, "three artifacts and the specification");
    assert_eq!(blobs.find_missing(&old_blobs).unwrap(), old_blobs);
    let kept = [&new_blobs[..], &[code, code_tree, input, new_body]].concat();
    assert!(blobs.find_missing(&kept).unwrap().is_empty());

    fixture.apply(vec![Command::Plan(PlanCommand::Forget { runs: vec![new] })]);
    let rows =
        |dump: &str| dump.lines().filter(|line| !line.starts_with("applied")).map(str::to_owned).collect();
    let before: Vec<String> = rows(&empty);
    let after = rows(&fixture.dump());
    assert_eq!(after, before);
    assert_ne!(rows(&only_old), before);
}

#[test]
fn outputs_can_expire_before_their_run() {
    let mut fixture = HistoryFixture::new();
    let blobs = fixture.history().inner.blobs.clone();
    let runs = ["old", "kept"].map(|name| {
        let run = fixture.submit(submission(name, 1, &format!("{{\"name\": \"{name}\"}}")));
        let fence = fixture.start(run, 0);
        (run, end_with_artifacts(&mut fixture, &blobs, fence, name))
    });
    let [(old, [old_file, old_tree, old_log]), (kept, kept_blobs)] = runs;
    let select_old = move |runs: &[RunId]| {
        assert_eq!(runs, [old, kept]);
        [old].into()
    };
    fixture.history().expire_outputs(Box::new(select_old));
    assert_eq!(fixture.history().sweep_blobs(Duration::ZERO).unwrap().blobs, 2, "the directory and its file");
    let all = [&[old_file, old_tree, old_log][..], &kept_blobs].concat();
    assert_eq!(blobs.find_missing(&all).unwrap(), [old_file, old_tree]);
    assert!(fixture.history().load_body(old).unwrap().is_some());
    assert!(
        fixture.history().find_missing_blobs().unwrap().is_empty(),
        "other controllers are not asked for them"
    );
}

#[test]
fn blobs_referenced_by_any_gc_root_source_are_kept() {
    let fixture = HistoryFixture::new();
    let blobs = fixture.history().inner.blobs.clone();
    let folder = |text: &str| {
        let file = blobs.put(text.as_bytes().to_vec()).unwrap();
        let kind = TreeKind::File { digest: file, size: text.len() as u64, executable: false };
        let tree = FolderTree::new(vec![TreeEntry { path: "file".into(), kind }]).unwrap();
        [blobs.put(tree.encode()).unwrap(), file]
    };
    let build = folder("FROM python");
    let model = folder("weights");
    let table = blobs.put(b"1,2".to_vec()).unwrap();
    let definition = BlobRoot::Text(format!(r#"{{"build": {{"path": "tree:{}"}}}}"#, build[0]).into_bytes());
    fixture.history().add_blob_roots("the first", Box::new(move || Some(vec![definition.clone()])));
    let is_stopping = Arc::new(AtomicBool::new(false));
    let stopping = Arc::clone(&is_stopping);
    let read = move || {
        (!stopping.load(Ordering::Relaxed)).then(|| vec![BlobRoot::Folder(model[0]), BlobRoot::File(table)])
    };
    fixture.history().add_blob_roots("the second", Box::new(read));
    let kept = [&build[..], &model, &[table]].concat();
    blobs.put(b"loose".to_vec()).unwrap();
    assert_eq!(fixture.history().sweep_blobs(Duration::ZERO).unwrap().blobs, 1);
    is_stopping.store(true, Ordering::Relaxed);
    let error = fixture.history().sweep_blobs(Duration::ZERO).unwrap_err();
    assert!(error.to_string().contains("the second"), "{error}");
    assert!(blobs.find_missing(&kept).unwrap().is_empty());
}

#[test]
fn blobs_referenced_indirectly_by_a_job_specification_are_kept() {
    let mut fixture = HistoryFixture::new();
    let blobs = fixture.history().inner.blobs.clone();
    let put = |text: &str| blobs.put(text.as_bytes().to_vec()).unwrap();
    let input = put("input");
    let later_input = put("later input");
    let mentioned = put("only named in a user's file");
    let step = put(&format!(r#"{{"path": "blob:{input}"}}"#));
    let plan = put(&format!(r#"{{"steps": ["{step}"]}}"#));
    let data = put(&format!(r#"{{"checksum": "{mentioned}"}}"#));
    let later = format!(r#"{{"path": "blob:{later_input}"}}"#);
    let body = format!(r#"{{"plan": "{plan}", "data": "blob:{data}", "job": "blob:{}"}}"#, put(&later));
    fixture.submit(submission("parent", 1, &body));
    fixture.submit(submission("named-before", 1, &later));
    fixture.history().sweep_blobs(Duration::ZERO).unwrap();
    assert_eq!(blobs.find_missing(&[plan, step, input, data, later_input, mentioned]).unwrap(), [mentioned]);
}

#[test]
fn nothing_is_removed_if_the_results_of_an_attempt_cannot_be_read() {
    for is_tree in [false, true] {
        let mut fixture = HistoryFixture::new();
        let blobs = fixture.history().inner.blobs.clone();
        let run = fixture.submit(submission("run", 1, "{}"));
        let fence = fixture.start(run, 0);
        // Simulate results in a format that a later release might write.
        let artifacts = if is_tree {
            let tree = blobs.put(b"another kind of directory".to_vec()).unwrap();
            Artifacts { default: Some(tree), ..Artifacts::default() }.encode()
        } else {
            b"other results".to_vec()
        };
        let report = Box::new(Report { artifacts, ..report(fence, End::Succeeded) });
        fixture.apply(vec![Command::Observed(Observation::Ended { node: NodeId(1), report })]);
        let model = blobs.put(b"the model of the run".to_vec()).unwrap();
        let error = fixture.history().sweep_blobs(Duration::ZERO).unwrap_err().to_string();
        assert!(error.contains("it is not known which blobs are still needed"), "{error}");
        assert!(blobs.find_missing(&[model]).unwrap().is_empty());
        assert!(fixture.history().find_missing_blobs().is_ok(), "what can be read is still fetched");
    }
}

#[test]
fn nothing_is_removed_if_a_reference_cannot_be_read() {
    let mut fixture = HistoryFixture::new();
    let blobs = fixture.history().inner.blobs.clone();
    let run = fixture.submit(submission("run", 1, "{}"));
    let fence = fixture.start(run, 0);
    let [_, tree, _] = end_with_artifacts(&mut fixture, &blobs, fence, "run");
    let loose = blobs.put(b"loose".to_vec()).unwrap();
    let db = rusqlite::Connection::open(fixture.folder.path().join("blobs/small.db")).unwrap();
    db.execute("UPDATE small SET data = x'00' WHERE digest = ?1", [tree.as_bytes()]).unwrap();
    assert!(fixture.history().sweep_blobs(Duration::ZERO).is_err());
    assert!(blobs.find_missing(&[loose]).unwrap().is_empty());
}

#[test]
fn shared_content_is_measured_once_and_only_for_its_workspace() {
    let mut fixture = HistoryFixture::new();
    let blobs = fixture.history().inner.blobs.clone();
    let [[content, tree, log], _] = ["first", "second"].map(|name| {
        let run = fixture.submit(submission(name, 1, "{}"));
        let fence = fixture.start(run, 0);
        end_with_artifacts(&mut fixture, &blobs, fence, "both")
    });
    let mut meter = StorageMeter::new(fixture.history(), |_| Vec::new());
    meter.add("model", "best:1", vec![HeldContent::File(content)]).unwrap();
    let items = meter.measure_workspace("default").unwrap().largest;
    let mut measured: Vec<_> = items.iter().map(|item| (item.kind, item.name.as_str(), item.bytes)).collect();
    let size = |digest: Digest| blobs.len(&digest).unwrap().unwrap();
    let mut expected = [
        ("model", "best:1", size(content)),
        ("inputs", "first", 2),
        ("logs", "first", size(log)),
        ("outputs", "first", size(tree)),
    ];
    measured.sort_unstable();
    expected.sort_unstable();
    assert_eq!(measured, expected);
    assert!(
        StorageMeter::new(fixture.history(), |_| Vec::new())
            .measure_workspace("other")
            .unwrap()
            .kinds
            .is_empty()
    );
}

#[test]
fn the_files_of_a_quarantined_tree_are_kept() {
    let mut fixture = HistoryFixture::new();
    let blobs = fixture.history().inner.blobs.clone();
    let content = blobs.put(b"image".to_vec()).unwrap();
    let entry = |number| TreeEntry {
        path: format!("{number:0100}"),
        kind: TreeKind::File { digest: content, size: 5, executable: false },
    };
    let tree = blobs.put(FolderTree::new((0..2000).map(entry).collect()).unwrap().encode()).unwrap();
    fixture.submit(submission("run", 1, &format!(r#"{{"code":"tree:{tree}"}}"#)));
    let file = blobs.file_of(&tree).unwrap();
    std::fs::remove_file(&file).unwrap();
    std::fs::write(&file, "damaged").unwrap();
    assert!(!blobs.check(&tree).unwrap());

    assert!(fixture.history().sweep_blobs(Duration::ZERO).is_err());
    assert!(blobs.check(&content).unwrap());
    assert_eq!(fixture.history().find_missing_blobs().unwrap(), [tree]);
}

#[test]
fn a_damaged_small_job_counts_as_missing_until_it_is_stored_again() {
    let mut fixture = HistoryFixture::new();
    fixture.submit(submission("run", 1, "{}"));
    let db = rusqlite::Connection::open(fixture.folder.path().join("blobs/small.db")).unwrap();
    assert_eq!(db.execute("UPDATE small SET data = x'00'", []).unwrap(), 1);
    let history = fixture.history();
    assert_eq!(history.find_missing_blobs().unwrap(), [Digest::of(b"{}")]);
    assert!(StorageMeter::new(history, |_| Vec::new()).measure_workspace("default").is_ok());
    assert!(history.sweep_blobs(Duration::ZERO).is_err());

    history.inner.blobs.put(b"{}".to_vec()).unwrap();
    assert!(history.sweep_blobs(Duration::ZERO).is_ok());
}
