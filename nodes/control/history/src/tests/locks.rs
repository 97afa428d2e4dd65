//! Tests that other programs, such as a backup, can read the database of a running server.

use std::env;
use std::process::Command as Process;

use super::*;

const DATABASE: &str = "TIDEGATE_TEST_DATABASE";

#[test]
#[ignore = "the other program that the next test starts"]
fn another_program_reads_the_database() {
    let db = rusqlite::Connection::open(env::var(DATABASE).expect("started by the next test")).unwrap();
    let runs: i64 = db.query_row("SELECT count(*) FROM runs", [], |row| row.get(0)).unwrap();
    assert!(runs > 0);
}

/// The last connection to a database removes its write-ahead log. If this process has lost its locks, another program wrongly
/// considers itself the last one.
#[test]
fn another_reader_does_not_remove_the_write_ahead_log() {
    let mut fixture = HistoryFixture::new();
    let first = fixture.submit(submission("first", 1, "{}"));
    assert!(fixture.history().run(first).unwrap().is_some());
    fixture.history().flush().unwrap();
    let database = fixture.folder.path().join("history.db");
    // Opening the database a second time in this process must not release its locks.
    drop(tidegate_store::sqlite::open_writer(&database, &crate::schema::FORMAT).unwrap());
    let other = Process::new(env::current_exe().unwrap())
        .args(["--ignored", "--exact", "history::tests::locks::another_program_reads_the_database"])
        .env(DATABASE, &database)
        .output()
        .unwrap();
    assert!(other.status.success(), "{other:?}");
    assert!(fixture.folder.path().join("history.db-wal").exists(), "the database is still open here");
    let second = fixture.submit(submission("second", 1, "{}"));
    for run in [first, second] {
        assert!(fixture.history().run(run).unwrap().is_some());
    }
    fixture.reopen();
    assert!(fixture.history().run(second).unwrap().is_some());
}
