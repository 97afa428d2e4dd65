//! Opens, reads and syncs SQLite databases, for both the blob store and the run history.

pub mod checksums;

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock, RwLockWriteGuard, TryLockError};
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};
use tidegate_os::locked;

use crate::StoreError;

/// The schema and settings of a database.
pub struct DatabaseFormat {
    /// The SQL script that creates the tables. It must end by setting `user_version` to `version`.
    pub schema: &'static str,
    /// The newest schema version that this release supports.
    pub version: i64,
    /// Upgrade scripts: the first one upgrades from version 1 to 2, and so on. Each must end by setting `user_version`.
    pub upgrades: &'static [&'static str],
    /// The SQL script for indexes and tables that later releases have added. They are created where they are missing,
    /// and do not change `version`, because older releases can write a database that has them.
    pub indexes: &'static str,
    /// The value of SQLite's `synchronous` pragma.
    pub synchronous: &'static str,
    /// The number of pages in the write-ahead log above which a commit also checkpoints; 0 means never.
    pub autocheckpoint: u32,
    /// Whether the database may have [`checksums`].
    pub checks_pages: bool,
}

/// Opens the writing connection and creates the database if necessary.
pub fn open_writer(path: &Path, format: &DatabaseFormat) -> Result<Connection, StoreError> {
    make_private(path)?;
    let wrap = |error| StoreError::database(path, error);
    let db = try_open_writer(path, format).map_err(wrap)?;
    let found: i64 = db.query_row("PRAGMA user_version", [], |row| row.get(0)).map_err(wrap)?;
    if found != format.version {
        return Err(StoreError::Format { path: path.to_owned(), found, known: format.version });
    }
    Ok(db)
}

/// Creates a new database file with private permissions, which SQLite copies to its side files. An existing file must not
/// be opened here, because closing it would release all locks that SQLite holds on it in this process.
fn make_private(path: &Path) -> Result<(), StoreError> {
    match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(StoreError::io("create", path, error))
        }
        _ => Ok(()),
    }
}

fn try_open_writer(path: &Path, format: &DatabaseFormat) -> rusqlite::Result<Connection> {
    let mut db = connect(path, OpenFlags::SQLITE_OPEN_READ_WRITE, format.checks_pages)?;
    db.busy_timeout(Duration::from_secs(10))?;
    db.set_prepared_statement_cache_capacity(64);
    // `auto_vacuum` must be set before the first table is created, and is required by `release_pages`.
    db.pragma_update(None, "auto_vacuum", "INCREMENTAL")?;
    db.pragma_update(None, "journal_mode", "WAL")?;
    db.pragma_update(None, "synchronous", format.synchronous)?;
    db.pragma_update(None, "wal_autocheckpoint", format.autocheckpoint)?;
    db.pragma_update(None, "cache_size", -8192)?;
    // Otherwise the write-ahead log keeps the size of the largest transaction.
    db.pragma_update(None, "journal_size_limit", 32 << 20)?;
    let transaction = db.transaction()?;
    let version: i64 = transaction.query_row("PRAGMA user_version", [], |row| row.get(0))?;
    match version {
        0 => transaction.execute_batch(format.schema)?,
        found => {
            for (upgrade, from) in format.upgrades.iter().zip(1..).filter(|(_, from)| *from >= found) {
                tracing::info!(path = %path.display(), from, "upgrading the database to the next format");
                transaction.execute_batch(upgrade)?;
            }
        }
    }
    // Skip the indexes for a newer format, which may lack their tables. The caller rejects such a database.
    if version <= format.version {
        transaction.execute_batch(format.indexes)?;
    }
    transaction.commit()?;
    // Keep statement journals in memory: once one spills to a file, all later ones of the transaction do too. Set this
    // only after creating the indexes, whose sorting also uses the temporary store.
    db.pragma_update(None, "temp_store", "MEMORY")?;
    // A killed process may have left commits in the write-ahead log that were never synced.
    checkpoint(&db, "TRUNCATE")?;
    Ok(db)
}

/// Moves the write-ahead log into the database file and syncs it.
pub fn checkpoint(db: &Connection, mode: &str) -> rusqlite::Result<()> {
    db.query_row(&format!("PRAGMA wal_checkpoint({mode})"), [], |_| Ok(()))
}

/// Makes all commits durable. The sync goes through SQLite, because opening and closing the file directly would release
/// all locks that SQLite holds on it in this process.
pub fn sync(db: &Connection, format: &DatabaseFormat) -> rusqlite::Result<()> {
    db.pragma_update(None, "synchronous", "FULL")?;
    // With `FULL` a commit syncs the whole write-ahead log. SQLite syncs only if the commit writes a page; setting
    // `user_version` always writes the first page.
    let synced = db.pragma_update(None, "user_version", format.version);
    db.pragma_update(None, "synchronous", format.synchronous)?;
    synced
}

/// Releases up to `pages` unused pages to the file system.
pub fn release_pages(db: &Connection, pages: u32) -> rusqlite::Result<()> {
    let mut vacuum = db.prepare(&format!("PRAGMA incremental_vacuum({pages})"))?;
    let mut freed = vacuum.query([])?; // one row per page
    while freed.next()?.is_some() {}
    Ok(())
}

/// Removes a database and its side files. Only for caches, whose content can be fetched again.
pub fn delete(path: &Path) -> Result<(), StoreError> {
    for suffix in ["", "-wal", "-shm"] {
        let file = side_file(path, suffix);
        match std::fs::remove_file(&file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(StoreError::io("remove", &file, error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the path of the file with `suffix`, such as `-wal`, that SQLite keeps next to the database at `path`.
pub fn side_file(path: &Path, suffix: &str) -> PathBuf {
    let mut file = path.as_os_str().to_owned();
    file.push(suffix);
    file.into()
}

pub fn connect(path: &Path, access: OpenFlags, checks_pages: bool) -> rusqlite::Result<Connection> {
    // Omit the URI flag, because a directory name may contain '?'. Disable the mutex, because only one thread uses a
    // connection at a time.
    let flags = access | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    if checks_pages { checksums::open(path, flags) } else { Connection::open_with_flags(path, flags) }
}

/// A pool of read-only connections.
#[derive(Debug)]
pub struct ReaderPool {
    path: PathBuf,
    idle: Mutex<Vec<Connection>>,
    checks_pages: bool,
    /// A lock that each query holds for reading. It is held for writing while the database file is replaced.
    in_use: RwLock<()>,
    /// The first error that has shown the database to be damaged.
    pub damage: Mutex<Option<StoreError>>,
}

/// The maximum number of idle connections to keep. If more threads read at the same time, extra connections are opened
/// and closed.
const IDLE_READERS: usize = 8;

impl ReaderPool {
    pub fn new(path: PathBuf) -> Self {
        Self {
            path,
            idle: Mutex::default(),
            checks_pages: false,
            in_use: RwLock::default(),
            damage: Mutex::default(),
        }
    }

    /// Makes the pool verify page checksums, for a database that may have [`checksums`].
    pub fn checking_pages(self) -> Self {
        Self { checks_pages: true, ..self }
    }

    /// Makes the pool use the connection `db`, for queries that come one after another.
    pub fn starting_with(self, db: Connection) -> Self {
        Self { idle: Mutex::new(vec![db]), ..self }
    }

    /// Records `error` if it is the first to indicate a damaged database. Returns `true` if `error` indicates damage.
    pub fn note_damage(&self, error: &StoreError) -> bool {
        if error.is_damaged_database() {
            locked(&self.damage).get_or_insert_with(|| {
                tracing::error!(%error, "a database is damaged");
                error.clone()
            });
        }
        error.is_damaged_database()
    }

    /// Converts a SQLite error of this database to a `StoreError`, and records it if it indicates damage.
    pub fn wrap_error(&self, error: rusqlite::Error) -> StoreError {
        let error = StoreError::database(&self.path, error);
        self.note_damage(&error);
        error
    }

    /// Waits for the queries in progress, and closes all connections. New queries fail until the returned guard is
    /// dropped.
    pub fn exclude_readers(&self) -> RwLockWriteGuard<'_, ()> {
        let excluded = self.in_use.write().unwrap_or_else(PoisonError::into_inner);
        self.close();
        excluded
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Runs a query on a pooled connection.
    pub fn read<T>(&self, query: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, StoreError> {
        // Blocking on the lock could deadlock, because one query may run inside another.
        let in_use = self.in_use.try_read();
        if matches!(in_use, Err(TryLockError::WouldBlock)) {
            return Err(StoreError::damaged_database(&self.path, "it is being replaced; try again"));
        }
        let wrap = |error| self.wrap_error(error);
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let db = match idle {
            Some(db) => db,
            None => self.open().map_err(wrap)?,
        };
        // After a failed query the connection is not reused.
        let result = query(&db).map_err(wrap)?;
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < IDLE_READERS {
            idle.push(db);
        }
        Ok(result)
    }

    /// Closes the idle connections. The writer must close last, because the last connection cleans up the side files.
    pub fn close(&self) {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    pub fn open(&self) -> rusqlite::Result<Connection> {
        let db = connect(&self.path, OpenFlags::SQLITE_OPEN_READ_ONLY, self.checks_pages)?;
        db.busy_timeout(Duration::from_secs(10))?;
        db.set_prepared_statement_cache_capacity(64);
        Ok(db)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_format_is_refused_before_indexes_are_added() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("newer.db");
        Connection::open(&path).unwrap().execute_batch("PRAGMA user_version = 2").unwrap();
        let format = DatabaseFormat {
            schema: "",
            version: 1,
            upgrades: &[],
            indexes: "CREATE INDEX by_name ON runs (name)",
            synchronous: "OFF",
            autocheckpoint: 0,
            checks_pages: false,
        };
        assert!(matches!(open_writer(&path, &format), Err(StoreError::Format { found: 2, .. })));
    }
}
