//! Keeps a database of summaries beside history, so that lists and totals need not read all runs.
//!
//! Writers know nothing of it. Before each use it catches up by the same marks as a [copy](super::copy) does: the log
//! entry that last changed each row, and the records of removed rows. It can be deleted at any time, and is built again.

use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rusqlite::{Connection, Params};
use tidegate_os::locked;

use super::blob_gc::measure;
use super::tombstones::RemovedRows;
use super::{RunHistory, tracking};
use tidegate_store::StoreError;
use tidegate_store::sqlite::{self, DatabaseFormat, checksums};
use tidegate_store::tracking::JOB_PREFIX;

const FORMAT: DatabaseFormat = DatabaseFormat {
    schema: "
        -- The row of `applied` in history as of the last update.
        CREATE TABLE position (log_index INTEGER NOT NULL, events INTEGER NOT NULL, floor INTEGER NOT NULL);
        INSERT INTO position VALUES (0, 0, 0);

        -- The runs of a workspace, and those of each of its experiments.
        CREATE TABLE lists (
            id INTEGER PRIMARY KEY,
            workspace TEXT NOT NULL,
            kind INTEGER NOT NULL,
            name TEXT NOT NULL,
            runs INTEGER NOT NULL DEFAULT 0,
            UNIQUE (workspace, kind, name)
        );
        CREATE TABLE metrics (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE);
        -- Tracked runs by their row in history, and jobs that have logged nothing by their negated number.
        CREATE TABLE listed (id INTEGER PRIMARY KEY, key TEXT NOT NULL, entry BLOB NOT NULL);
        -- Each list, sorted by each metric.
        CREATE TABLE ranked (
            list INTEGER, metric INTEGER, value INTEGER, started INTEGER, job INTEGER, id INTEGER,
            PRIMARY KEY (list, metric, value, started, job, id)
        ) WITHOUT ROWID;

        -- Ranges of runs and of tracked items. The version is another one after each change in the range.
        CREATE TABLE blocks (block INTEGER PRIMARY KEY, version INTEGER NOT NULL);
        -- What the part of a workspace in a block stores.
        CREATE TABLE measured (
            block INTEGER NOT NULL,
            workspace TEXT NOT NULL,
            runs BLOB NOT NULL,
            expired BLOB NOT NULL,
            entries BLOB NOT NULL,
            UNIQUE (block, workspace)
        );
        PRAGMA user_version = 1;",
    version: 1,
    upgrades: &[],
    indexes: "",
    synchronous: "NORMAL",
    autocheckpoint: 1000,
    checks_pages: true,
};

/// The index of one history. Its file is opened when it is first needed.
pub(crate) struct HistoryIndex {
    path: PathBuf,
    db: Mutex<Option<Connection>>,
}

/// The jobs and the tracked items that may have changed or gone, in ascending order.
pub(crate) struct ChangedRows {
    pub(crate) jobs: Vec<i64>,
    pub(crate) items: Vec<i64>,
}

/// How far a history has come.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct IndexedPosition {
    /// The log entry, and the number of its events.
    applied: (i64, i64),
    floor: i64,
}

#[derive(Debug, thiserror::Error)]
enum IndexError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Query(#[from] rusqlite::Error),
    #[error("history is being copied")]
    Behind,
}

impl HistoryIndex {
    pub(crate) fn beside(history: &Path) -> HistoryIndex {
        HistoryIndex { path: history.with_file_name("history-index.db"), db: Mutex::default() }
    }

    /// Deletes the index, because it describes another file of history.
    pub(crate) fn discard(&self) -> Result<(), StoreError> {
        let mut db = locked(&self.db);
        *db = None;
        sqlite::delete(&self.path)
    }
}

impl RunHistory {
    /// Brings the index up to date, so that the next query has little to catch up on. Returns `false` if the index
    /// cannot be used now.
    pub fn update_index(&self) -> bool {
        self.use_index(|_, _| Ok(())).is_some()
    }

    /// Calls `work` with history and its index, both as of the same moment. Returns `None` if that fails, for example on a
    /// full disk. The caller then reads history itself, and so reports any fault of history.
    pub(crate) fn use_index<T>(
        &self,
        work: impl FnOnce(&Connection, &Connection) -> rusqlite::Result<T>,
    ) -> Option<T> {
        let index = &self.inner.index;
        // Lock first, so that the index never sees an older state of history after a newer one.
        let mut kept = locked(&index.db);
        // Keep the errors from the pool of readers, which would take a damaged index for a damaged history.
        let done = self.inner.readers.read(|history| {
            let history = history.unchecked_transaction()?;
            Ok(self.catch_up(&history, &mut kept).and_then(|db| Ok(work(&history, db)?)))
        });
        match done.ok()? {
            Ok(result) => return Some(result),
            Err(IndexError::Behind | IndexError::Store(StoreError::DiskFull { .. })) => {}
            Err(error) => {
                tracing::warn!(%error, "the index of run history cannot be used, and is built again");
                *kept = None;
                if let Err(error) = sqlite::delete(&index.path) {
                    tracing::warn!(%error, "the index of run history cannot be removed");
                }
            }
        }
        None
    }

    fn catch_up<'a>(
        &self,
        history: &Connection,
        kept: &'a mut Option<Connection>,
    ) -> Result<&'a Connection, IndexError> {
        if history
            .prepare_cached("SELECT 1 FROM applied WHERE needs IS NOT NULL OR copy IS NOT NULL")?
            .exists([])?
        {
            return Err(IndexError::Behind);
        }
        let path = &self.inner.index.path;
        let now = read_position(history, "applied")?;
        let mut db = kept.take().map_or_else(|| self.open_index(), Ok)?;
        let mut before = read_position(&db, "position")?;
        let lacks_removals = now.floor != before.floor && now.floor >= before.applied.0;
        if before != IndexedPosition::default() && (now.applied < before.applied || lacks_removals) {
            drop(db);
            sqlite::delete(path)?;
            db = self.open_index()?;
            before = IndexedPosition::default();
        }

        let db = kept.insert(db);
        if now != before {
            self.inner.blobs.check_disk_space()?;
            let changed = find_changes(history, before.applied.0)?;
            let transaction = db.transaction()?;
            tracking::update_lists(history, &transaction, &changed)?;
            measure::invalidate_blocks(&transaction, &changed)?;
            let position = (now.applied.0, now.applied.1, now.floor);
            transaction.execute("UPDATE position SET log_index = ?1, events = ?2, floor = ?3", position)?;
            transaction.commit()?;
            sqlite::release_pages(db, u32::MAX >> 1)?;
        }
        Ok(db)
    }

    /// Opens the index. One without checksums may be damaged unnoticed, so an empty one takes its place.
    fn open_index(&self) -> Result<Connection, IndexError> {
        self.inner.blobs.check_disk_space()?;
        let path = &self.inner.index.path;
        if path.exists() {
            let db = sqlite::open_writer(path, &FORMAT)?;
            if checksums::has_checksums(&db)? {
                return Ok(db);
            }
        }

        sqlite::delete(path)?;
        let db = sqlite::open_writer(path, &FORMAT)?;
        checksums::add_checksums(&db)?;
        Ok(db)
    }
}

fn read_position(db: &Connection, table: &str) -> rusqlite::Result<IndexedPosition> {
    db.prepare_cached(&format!("SELECT log_index, events, floor FROM {table}"))?
        .query_row([], |row| Ok(IndexedPosition { applied: (row.get(0)?, row.get(1)?), floor: row.get(2)? }))
}

/// Finds what the log entries from `first` on have touched. That entry counts again, since it may have had more events.
fn find_changes(history: &Connection, first: i64) -> rusqlite::Result<ChangedRows> {
    if first == 0 {
        let jobs = list_numbers(history, "SELECT run FROM runs", [])?;
        return Ok(ChangedRows { jobs, items: list_numbers(history, "SELECT id FROM tracked", [])? });
    }
    let item = RemovedRows::Tracked.column();
    let points = RemovedRows::Points.column();
    let jobs = format!(
        "SELECT run FROM runs INDEXED BY runs_by_change WHERE changed >= ?1
         UNION ALL SELECT run FROM attempts INDEXED BY attempts_by_change WHERE changed >= ?1
         UNION ALL SELECT run FROM checkpoints INDEXED BY checkpoints_by_change WHERE log_index >= ?1
         UNION ALL SELECT run FROM gone WHERE changed >= ?1 AND element NOT IN ({item}, {points})"
    );
    // The start of a job's own tracked run comes from the job and from its attempts.
    let own = format!(
        "CROSS JOIN tracked t ON t.workspace = r.workspace AND t.kind = 1 AND t.key = printf('{JOB_PREFIX}%016x%08x', r.run"
    );
    let items = format!(
        "SELECT id FROM tracked INDEXED BY tracked_by_change WHERE changed >= ?1
         UNION ALL SELECT DISTINCT item FROM tracked_values INDEXED BY tracked_values_by_change WHERE changed >= ?1
         UNION ALL SELECT run FROM gone WHERE changed >= ?1 AND element = {item}
         UNION ALL SELECT t.id FROM runs r INDEXED BY runs_by_change {own}, 0) WHERE r.changed >= ?1
         UNION ALL SELECT t.id FROM attempts a INDEXED BY attempts_by_change CROSS JOIN runs r ON r.run = a.run
             {own}, a.element) WHERE a.changed >= ?1"
    );
    Ok(ChangedRows {
        jobs: list_numbers(history, &jobs, [first])?,
        items: list_numbers(history, &items, [first])?,
    })
}

fn list_numbers(db: &Connection, query: &str, values: impl Params) -> rusqlite::Result<Vec<i64>> {
    let mut numbers: Vec<i64> =
        db.prepare_cached(query)?.query_map(values, |row| row.get(0))?.collect::<Result<_, _>>()?;
    numbers.sort_unstable();
    numbers.dedup();
    Ok(numbers)
}
