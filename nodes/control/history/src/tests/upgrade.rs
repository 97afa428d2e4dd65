//! Tests of upgrading databases of older releases.

use super::*;
use crate::{EventFilter, HistoryError};
use tidegate_store::StoreError;
use tidegate_wire::history::{CopyCursor, LogPosition};

/// Rewrites the fixture's history in the format of version 1.
fn as_version_1(fixture: &mut HistoryFixture) {
    fixture.history = None;
    let path = fixture.folder.path().join("history.db");
    let old = fixture.folder.path().join("old.db");
    let db = rusqlite::Connection::open(&old).unwrap();
    db.execute_batch(include_str!("version_1.sql")).unwrap();
    db.execute("ATTACH ?1 AS new", [path.to_str().unwrap()]).unwrap();
    db.execute("DELETE FROM applied", []).unwrap();
    for table in ["applied", "runs", "tags", "attempts", "elements", "canceled", "events"] {
        let columns: Vec<String> = db
            .prepare(&format!("SELECT name FROM pragma_table_info('{table}', 'main')"))
            .unwrap()
            .query_map([], |row| row.get(0))
            .unwrap()
            .collect::<Result<_, _>>()
            .unwrap();
        let columns = columns.join(", ");
        db.execute(&format!("INSERT INTO {table} ({columns}) SELECT {columns} FROM new.{table}"), [])
            .unwrap();
    }
    drop(db);
    for suffix in ["", "-wal", "-shm"] {
        let _absent = std::fs::remove_file(tidegate_store::sqlite::side_file(&path, suffix));
    }
    std::fs::rename(&old, &path).unwrap();
}

#[test]
fn a_history_of_version_1_is_upgraded_and_can_be_copied() {
    let mut fixture = HistoryFixture::new();
    let run = fixture.submit(submission("array", 10, r#"{"tags": {"a": "b"}}"#));
    let fence = fixture.start(run, 3);
    fixture.end(fence, End::Exited { code: 2 });
    fixture.cancel("array", None);
    let query_results = |fixture: &HistoryFixture| {
        let history = fixture.history();
        let elements = history.list_elements(run, None, None, 100).unwrap();
        let attempts = history.list_attempts(Slot { run, element: 3 }).unwrap();
        (history.run(run).unwrap(), history.list_tags(run).unwrap(), elements, attempts)
    };
    let before = query_results(&fixture);
    as_version_1(&mut fixture);
    fixture.reopen();
    assert_eq!(query_results(&fixture), before);
    let again = fixture.events.clone();
    fixture.history().apply(&again).unwrap();
    fixture.retry("array", Some(5));
    fixture.reopen();

    let folder = TempDir::new().unwrap();
    let copy = open(folder.path());
    let mut chunks = 0;
    fixture.history().mark_applied(fixture.state.applied()).unwrap();
    loop {
        let chunk = fixture.history().export_up_to(&copy.copy_cursor(), 200).unwrap();
        assert_eq!(chunk.anew, chunks == 0, "version 1 has no records of removed rows");
        copy.import(&chunk).unwrap();
        chunks += 1;
        if chunk.is_last() {
            break;
        }
    }
    drop(copy);
    assert!(chunks > 2);
    let rows = |folder: &Path| dump(folder, &["runs", "tags", "attempts", "elements", "canceled", "events"]);
    assert_eq!(rows(folder.path()), rows(fixture.folder.path()));
}

#[test]
fn a_copy_from_an_upgraded_history_ends_without_new_events() {
    let mut fixture = HistoryFixture::new();
    for i in 0..20 {
        fixture.submit(submission(&format!("run{i}"), 1, "{}"));
    }
    as_version_1(&mut fixture);
    fixture.reopen();
    let mut cursor = CopyCursor::after(LogPosition::default());
    let mut chunks = 0;
    loop {
        let chunk = fixture.history().export_up_to(&cursor, 500).unwrap();
        cursor = chunk.next();
        chunks += 1;
        assert!(chunks < 100);
        if chunk.is_last() {
            break;
        }
    }
    assert!(chunks > 3);
}

#[test]
fn a_history_of_a_newer_release_is_refused() {
    let mut fixture = HistoryFixture::new();
    fixture.history = None;
    let path = fixture.folder.path().join("history.db");
    rusqlite::Connection::open(&path).unwrap().pragma_update(None, "user_version", 4).unwrap();
    let blobs = BlobStore::open(fixture.folder.path().join("blobs"), StoreOptions::default()).unwrap();
    let refused = RunHistory::open(&path, blobs).unwrap_err();
    assert!(
        matches!(refused, HistoryError::Store(StoreError::Format { found: 4, known: 3, .. })),
        "{refused}"
    );
}

/// A submission with a field that a later release might add.
#[derive(serde::Serialize)]
struct LaterSubmit<'a> {
    #[serde(flatten)]
    submit: &'a Submit,
    unheard: u32,
}

#[derive(serde::Serialize)]
enum LaterEvent {
    Teleported { run: u64 },
}

#[test]
fn values_of_other_releases_are_read_or_give_a_clear_error() {
    let mut fixture = HistoryFixture::new();
    let run = fixture.submit(submission("one", 1, "{}"));
    fixture.cancel("one", None);
    let submit = fixture.history().run(run).unwrap().unwrap().submit;
    let put = |fixture: &mut HistoryFixture, table: &str, column: &str, value: Vec<u8>| {
        fixture.history = None;
        let db = rusqlite::Connection::open(fixture.folder.path().join("history.db")).unwrap();
        db.execute(&format!("UPDATE {table} SET {column} = ?1"), [value]).unwrap();
        drop(db);
        fixture.reopen();
    };
    let later = rmp_serde::to_vec_named(&LaterSubmit { submit: &submit, unheard: 5 }).unwrap();
    put(&mut fixture, "runs", "submit", later);
    assert_eq!(fixture.history().run(run).unwrap().unwrap().submit, submit, "unknown fields are ignored");
    put(&mut fixture, "runs", "submit", rmp_serde::to_vec_named(&("name", "one")).unwrap());
    let refused = fixture.history().run(run).unwrap_err().to_string();
    assert!(refused.contains("Submit"), "the error must name the unreadable type: {refused}");
    let unknown = rmp_serde::to_vec_named(&LaterEvent::Teleported { run: 1 }).unwrap();
    put(&mut fixture, "events", "what", unknown);
    let refused = fixture.history().list_events(EventFilter::All, None, 10).unwrap_err().to_string();
    assert!(refused.contains("`Teleported`"), "the error must name the unknown variant: {refused}");
}
