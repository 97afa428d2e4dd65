//! Tests of copying history from another controller.

use super::*;
use crate::copy::{CopyChunk, CopyError};
use crate::{HistoryError, RunFilter, tombstones};
use tidegate_wire::history::{CopyCursor, LogPosition};

/// The tables that queries read.
const ROWS: [&str; 7] = ["runs", "tags", "attempts", "elements", "canceled", "events", "checkpoints"];

/// A history without a scheduler state.
pub(super) struct HistoryReplica {
    folder: TempDir,
    history: Option<RunHistory>,
}

impl HistoryReplica {
    pub(super) fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let history = Some(open(folder.path()));
        Self { folder, history }
    }

    /// Shares the blob store with other histories, to save time.
    pub(super) fn with(blobs: &BlobStore) -> Self {
        let folder = TempDir::new().unwrap();
        let history = Some(RunHistory::open(&folder.path().join("history.db"), blobs.clone()).unwrap());
        Self { folder, history }
    }

    pub(super) fn history(&self) -> &RunHistory {
        self.history.as_ref().unwrap()
    }

    fn reopen(&mut self) {
        self.history = None;
        self.history = Some(open(self.folder.path()));
    }

    pub(super) fn rows(&self) -> String {
        dump(self.folder.path(), &ROWS)
    }
}

pub(super) fn rows(fixture: &HistoryFixture) -> String {
    dump(fixture.folder.path(), &ROWS)
}

/// Copies a whole history with at most `full` bytes per piece. Returns the pieces.
pub(super) fn copy(from: &RunHistory, complete: u64, to: &RunHistory, full: usize) -> Vec<CopyChunk> {
    from.mark_applied(complete).unwrap();
    let mut chunks = Vec::new();
    loop {
        let chunk = from.export_up_to(&to.copy_cursor(), full).unwrap();
        let chunk = CopyChunk::decode(&chunk.encode()).unwrap();
        to.import(&chunk).unwrap();
        let last = chunk.is_last();
        assert!(last || to.is_behind());
        chunks.push(chunk);
        if last {
            return chunks;
        }
    }
}

fn fixture_with_three_runs() -> HistoryFixture {
    let mut fixture = HistoryFixture::new();
    for name in ["one", "two", "three"] {
        let run =
            fixture.submit(submission(name, 5, r#"{"tags": {"a": "b", "c": null}, "display_name": "D"}"#));
        let fence = fixture.start(run, 0);
        fixture.end(fence, End::Succeeded);
        fixture.cancel(name, None);
        fixture.retry(name, Some(2));
    }
    fixture
}

#[test]
fn a_new_controller_copies_everything_and_then_applies_events() {
    let mut fixture = fixture_with_three_runs();
    let mut new = HistoryReplica::new();
    let needs = fixture.state.applied();
    assert!(new.history().set_gap(needs).unwrap());
    assert!(new.history().is_behind());
    assert_eq!(new.history().gap(), Some(needs));
    new.reopen();
    assert!(new.history().is_behind(), "the gap is remembered after a restart");

    // Until the copy is complete, new events are refused.
    let later = fixture.submit(submission("later", 1, "{}"));
    let waiting: Vec<Event> = fixture.events.iter().filter(|event| event.index > needs).cloned().collect();
    let refused = new.history().apply(&waiting).unwrap_err();
    assert!(matches!(refused, HistoryError::Behind { applied: 0, needs: n } if n == needs), "{refused}");
    assert!(new.history().sweep_blobs(std::time::Duration::ZERO).unwrap_err().is_behind());

    let chunks = copy(fixture.history(), fixture.state.applied(), new.history(), 700);
    assert!(chunks.len() > 3, "{}", chunks.len());
    assert!(!new.history().is_behind());
    assert_eq!(new.history().gap(), None);
    assert_eq!(new.rows(), rows(&fixture));
    assert_eq!(new.history().applied_index(), fixture.history().applied_index());

    new.history().apply(&waiting).unwrap();
    assert_eq!(new.rows(), rows(&fixture), "the copy already had these events");
    let fence = fixture.start(later, 0);
    fixture.end(fence, End::Succeeded);
    let newest = &fixture.events[fixture.events.partition_point(|event| event.index <= needs)..];
    new.history().apply(newest).unwrap();
    assert_eq!(new.rows(), rows(&fixture));
}

#[test]
fn known_rows_are_not_sent_and_repeated_chunks_change_nothing() {
    let mut fixture = fixture_with_three_runs();
    let mut late = HistoryReplica::new();
    late.history().apply(&fixture.events).unwrap();
    let run = fixture.submit(submission("new", 3, "{}"));
    let whole = fixture.history().export_up_to(&CopyCursor::after(LogPosition::default()), 1 << 20).unwrap();
    let chunks = copy(fixture.history(), fixture.state.applied(), late.history(), 200);
    assert_eq!(late.rows(), rows(&fixture));
    let bytes: usize = chunks.iter().map(|chunk| chunk.changes.len()).sum();
    assert!(bytes < whole.changes.len() / 3, "{bytes} of {}", whole.changes.len());

    let before = dump(late.folder.path(), &["applied", "gone"]);
    late.history().import(chunks.last().unwrap()).unwrap();
    for chunk in &chunks[..chunks.len() - 1] {
        let refused = late.history().import(chunk).unwrap_err();
        assert!(matches!(refused, HistoryError::Copy(CopyError::OutOfPlace)), "{refused}");
    }
    copy(fixture.history(), fixture.state.applied(), late.history(), 1 << 20);
    late.reopen();
    assert!(!late.history().is_behind());
    assert_eq!(late.rows(), rows(&fixture));
    assert_eq!(dump(late.folder.path(), &["applied", "gone"]), before);

    // Repeating a chunk in the middle of a copy changes nothing either.
    fixture.cancel("new", None);
    fixture.apply(vec![Command::Plan(PlanCommand::Forget { runs: vec![run] })]);
    fixture.cancel("three", None);
    let first = fixture.history().export_up_to(&late.history().copy_cursor(), 1).unwrap();
    late.history().import(&first).unwrap();
    late.history().import(&first).unwrap();
    assert!(late.history().is_behind());
    copy(fixture.history(), fixture.state.applied(), late.history(), 100);
    assert_eq!(late.rows(), rows(&fixture));
}

#[test]
fn rows_removed_at_the_sender_are_removed_in_the_copy() {
    let mut fixture = fixture_with_three_runs();
    let late = HistoryReplica::new();
    late.history().apply(&fixture.events).unwrap();
    let runs: Vec<RunId> =
        ["one", "two"].map(|name| fixture.state.find_run("default", name).unwrap().0).into();
    for name in ["one", "two"] {
        fixture.cancel(name, None);
    }
    fixture.apply(vec![Command::Plan(PlanCommand::Forget { runs })]);
    fixture.retry("three", None);
    assert_eq!(fixture.history().list_runs(&RunFilter::default(), None, 10).unwrap().items.len(), 1);
    copy(fixture.history(), fixture.state.applied(), late.history(), 1 << 20);
    assert_eq!(late.rows(), rows(&fixture));
}

#[test]
fn a_history_too_far_behind_copies_everything() {
    let mut fixture = fixture_with_three_runs();
    let late = HistoryReplica::new();
    late.history().apply(&fixture.events).unwrap();
    for name in ["one", "two"] {
        fixture.cancel(name, None);
        let run = fixture.state.find_run("default", name).unwrap().0;
        fixture.apply(vec![Command::Plan(PlanCommand::Forget { runs: vec![run] })]);
    }
    tombstones::prune(&fixture.history().writer().db, 1).unwrap();
    let chunks = copy(fixture.history(), fixture.state.applied(), late.history(), 300);
    assert!(chunks[0].anew && chunks[1..].iter().all(|chunk| !chunk.anew));
    assert_eq!(late.rows(), rows(&fixture));

    // The copy can serve as a source too. It also lacks old records of removed rows, so this second copy starts from
    // scratch.
    let other = HistoryReplica::new();
    let base = fixture.events.len() / 2;
    other.history().apply(&fixture.events[..base]).unwrap();
    let chunks = copy(late.history(), fixture.state.applied(), other.history(), 300);
    assert!(chunks[0].anew);
    assert_eq!(other.rows(), rows(&fixture));
}

#[test]
fn history_can_be_exported_only_to_a_receiver_that_is_older() {
    let mut fixture = fixture_with_three_runs();
    let behind = HistoryReplica::new();
    behind.history().set_gap(fixture.state.applied()).unwrap();
    assert!(behind.history().export(&CopyCursor::after(LogPosition::default()), 0).unwrap_err().is_behind());
    let old = HistoryReplica::new();
    old.history().apply(&fixture.events[..4]).unwrap();
    let new = HistoryReplica::new();
    new.history().apply(&fixture.events[..8]).unwrap();
    assert!(old.history().export(&new.history().copy_cursor(), 0).unwrap_err().is_behind());

    // A copy can be continued from a newer history, but not from an older one.
    let third = HistoryReplica::new();
    third
        .history()
        .import(&new.history().export_up_to(&CopyCursor::after(LogPosition::default()), 400).unwrap())
        .unwrap();
    assert!(third.history().is_behind());
    assert!(old.history().export(&third.history().copy_cursor(), 0).unwrap_err().is_behind());
    fixture.cancel("three", None);
    copy(fixture.history(), fixture.state.applied(), third.history(), 400);
    assert_eq!(third.rows(), rows(&fixture));
}

#[test]
fn a_copy_that_does_not_fill_the_gap_leaves_history_incomplete() {
    let mut fixture = fixture_with_three_runs();
    let peer = HistoryReplica::new();
    peer.history().apply(&fixture.events).unwrap();
    let complete = fixture.state.applied();
    fixture.submit(submission("later", 1, "{}"));
    let late = HistoryReplica::new();
    late.history().set_gap(fixture.state.applied()).unwrap();
    copy(peer.history(), complete, late.history(), 1 << 20);
    assert_eq!(
        (late.history().applied_index(), late.history().gap()),
        (complete, Some(fixture.state.applied()))
    );
    // Entries without events count as copied once the sender has marked them as complete.
    copy(fixture.history(), fixture.state.applied() + 7, late.history(), 1 << 20);
    assert!(!late.history().is_behind());
    assert!(!late.history().set_gap(fixture.state.applied() + 7).unwrap());
    assert!(late.history().set_gap(fixture.state.applied() + 8).unwrap());
    assert!(late.history().mark_applied(1 << 40).unwrap_err().is_behind());
    late.history().accept_loss(fixture.state.applied() + 8).unwrap();
    assert!(!late.history().is_behind());
    assert_eq!(late.rows(), rows(&fixture));
}

#[test]
fn the_applied_index_survives_a_restart_and_earlier_events_are_ignored() {
    let mut fixture = fixture_with_three_runs();
    let before = fixture.dump();
    let index = fixture.state.applied();
    assert!(!fixture.history().set_gap(0).unwrap());
    fixture.history().mark_applied(index).unwrap();
    fixture.reopen();
    assert!(!fixture.history().set_gap(index).unwrap());
    assert_eq!(fixture.history().applied_index(), index);
    fixture.history().mark_applied(index - 1).unwrap();
    let again = fixture.events.clone();
    fixture.history().apply(&again).unwrap();
    let rows =
        |dump: &str| dump.lines().filter(|line| !line.starts_with("applied")).collect::<Vec<_>>().join("\n");
    assert_eq!(rows(&fixture.dump()), rows(&before));
    fixture.cancel("three", None);
    assert_eq!(fixture.history().applied_index(), index + 1);
}

#[test]
fn missing_blobs_are_listed_until_they_are_stored() {
    let mut fixture = HistoryFixture::new();
    let sender = fixture.history().inner.blobs.clone();
    let content = sender.put(b"print()".to_vec()).unwrap();
    let kind = tidegate_store::TreeKind::File { digest: content, size: 7, executable: false };
    let tree =
        tidegate_store::FolderTree::new(vec![tidegate_store::TreeEntry { path: "train.py".into(), kind }])
            .unwrap();
    let tree = sender.put(tree.encode()).unwrap();
    let body = format!(r#"{{"code": "tree:{tree}"}}"#);
    fixture.submit(submission("run", 1, &body));
    let new = HistoryReplica::new();
    copy(fixture.history(), fixture.state.applied(), new.history(), 1 << 20);
    let mut rounds = Vec::new();
    loop {
        let missing = new.history().find_missing_blobs().unwrap();
        if missing.is_empty() {
            break;
        }
        for digest in &missing {
            new.history().inner.blobs.put(sender.get(digest).unwrap().unwrap()).unwrap();
        }
        rounds.push(missing);
    }
    assert_eq!(rounds, [vec![Digest::of(body.as_bytes())], vec![tree], vec![content]]);
    assert_eq!(new.history().sweep_blobs(std::time::Duration::ZERO).unwrap().blobs, 0);
}

#[test]
fn the_list_of_missing_blobs_is_not_limited() {
    let mut fixture = HistoryFixture::new();
    let mut digests_not_stored = Vec::new();
    for run in 0..5_u32 {
        let digests: Vec<Digest> =
            (0..500).map(|at: u32| Digest::of(&[run, at].map(u32::to_be_bytes).concat())).collect();
        let named: Vec<String> = digests.iter().map(|digest| format!("\"blob:{digest}\"")).collect();
        fixture.submit(submission(&format!("run{run}"), 1, &format!("[{}]", named.join(","))));
        digests_not_stored.extend(digests);
    }
    let missing = fixture.history().find_missing_blobs().unwrap();
    assert_eq!(missing.len(), digests_not_stored.len());
    assert!(digests_not_stored.iter().all(|digest| missing.contains(digest)));
}

#[test]
fn damaged_or_invalid_chunks_are_refused_completely() {
    let fixture = fixture_with_three_runs();
    let chunk = fixture
        .history()
        .export(&CopyCursor::after(LogPosition::default()), fixture.state.applied())
        .unwrap();
    let bytes = chunk.encode();
    assert_eq!(CopyChunk::decode(&bytes), Ok(chunk.clone()));
    for at in [0, 31, 32, 40, bytes.len() / 2, bytes.len() - 1] {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert_eq!(CopyChunk::decode(&damaged), Err(CopyError::Damaged));
    }
    for length in [0, 32, 39, bytes.len() - 1] {
        assert_eq!(CopyChunk::decode(&bytes[..length]), Err(CopyError::Damaged));
    }
    let sealed = |rest: &[u8]| [Digest::of(rest).as_bytes(), rest].concat();
    let other = [&99_i64.to_le_bytes()[..], &bytes[40..]].concat();
    assert_eq!(CopyChunk::decode(&sealed(&other)), Err(CopyError::Format { found: 99 }));
    let nonsense = [&bytes[32..40], b"nonsense"].concat();
    assert!(matches!(CopyChunk::decode(&sealed(&nonsense)), Err(CopyError::Unreadable(_))));
    let large = vec![0; tidegate_wire::history::MAX_CHUNK_BYTES + 1];
    assert!(matches!(CopyChunk::decode(&large), Err(CopyError::TooLarge { .. })));

    let new = HistoryReplica::new();
    let empty = dump(new.folder.path(), &["applied"]);
    for changes in [
        &rmp_serde::to_vec(&(99, [0; 0], [(); 0])).unwrap()[..],
        &rmp_serde::to_vec(&(0, [1, 2], [(); 0])).unwrap(),
        &rmp_serde::to_vec(&(0, [1, 2, -99], [(); 0])).unwrap(),
        &rmp_serde::to_vec(&(0, (1, 2, "x"), [(); 0])).unwrap(),
        &rmp_serde::to_vec(&(0, (1, 2, ()), [(); 0])).unwrap(),
        b"\xc1",
        &chunk.changes[..chunk.changes.len() - 1],
    ] {
        let refused = new.history().import(&CopyChunk { changes: changes.to_vec(), ..chunk.clone() });
        assert!(matches!(refused, Err(HistoryError::Copy(CopyError::Unreadable(_)))), "{refused:?}");
    }
    assert_eq!(dump(new.folder.path(), &["applied"]), empty);
    assert_eq!(new.rows(), "");
    new.history().import(&chunk).unwrap();
    assert_eq!(new.rows(), rows(&fixture));
}

#[test]
fn changed_rows_are_found_by_an_index() {
    let fixture = HistoryFixture::new();
    let db = rusqlite::Connection::open(fixture.folder.path().join("history.db")).unwrap();
    for query in crate::copy::queries() {
        let plan: Vec<String> = db
            .prepare(&format!("EXPLAIN QUERY PLAN {query}"))
            .unwrap()
            .query_map([0, 0, 0], |row| row.get(3))
            .unwrap()
            .collect::<Result<_, _>>()
            .unwrap();
        assert!(plan.len() == 1 && plan[0].starts_with("SEARCH"), "{query}: {plan:?}");
    }
}
