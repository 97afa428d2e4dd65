//! Stores time series of samples in a database of their own. Each controller records its own samples; they are not
//! replicated or backed up.

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use rusqlite::{Connection, ErrorCode};

use tidegate_store::StoreError;
use tidegate_store::sqlite::{self, DatabaseFormat};

const FORMAT: DatabaseFormat = DatabaseFormat {
    schema: "
        CREATE TABLE samples (
            series TEXT NOT NULL, at INTEGER NOT NULL, a REAL, b REAL, c REAL, d REAL, PRIMARY KEY (series, at)
        ) WITHOUT ROWID;
        PRAGMA user_version = 1;",
    version: 1,
    upgrades: &[],
    indexes: "",
    synchronous: "NORMAL",
    autocheckpoint: 1000,
    checks_pages: false,
};

/// The values of one sample. Their meaning depends on the series.
pub type SampleValues = [Option<f64>; 4];

/// The method by which the samples of one time step are combined into one.
#[derive(Clone, Copy, Debug)]
pub enum Thinning {
    Highest,
    Mean,
}

/// A database of named time series. Times are seconds since 1970. The file is opened when it is first needed.
#[derive(Debug)]
pub struct SeriesStore {
    path: PathBuf,
    db: Mutex<Option<Connection>>,
}

impl SeriesStore {
    pub fn new(path: PathBuf) -> SeriesStore {
        SeriesStore { path, db: Mutex::default() }
    }

    /// Adds one sample with the time `at` to each series named in `samples`.
    ///
    /// # Errors
    /// When the database cannot be written.
    pub fn add(&self, at: u64, samples: &[(String, SampleValues)]) -> Result<(), StoreError> {
        self.with(|db| {
            let transaction = db.transaction()?;
            for (series, [a, b, c, d]) in samples {
                let insert = "INSERT OR REPLACE INTO samples VALUES (?1, ?2, ?3, ?4, ?5, ?6)";
                transaction.prepare_cached(insert)?.execute((series, at, a, b, c, d))?;
            }
            transaction.commit()
        })
    }

    /// Removes all samples before the time `at`.
    ///
    /// # Errors
    /// When the database cannot be written.
    pub fn forget_before(&self, at: u64) -> Result<(), StoreError> {
        self.with(|db| db.execute("DELETE FROM samples WHERE at < ?1", [at]).map(drop))
    }

    /// Returns the samples of `series` from the time `since` on, reduced by `thinning` to at most `points` steps of
    /// equal length. Also returns the length of a step in seconds.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn read(
        &self,
        series: &str,
        since: u64,
        (points, thinning): (u64, Thinning),
    ) -> Result<(Vec<(u64, SampleValues)>, u64), StoreError> {
        let of = match thinning {
            Thinning::Highest => "max",
            Thinning::Mean => "avg",
        };
        let rows = "FROM samples WHERE series = ?1 AND at >= ?2";
        self.with(|db| {
            let bounds = format!("SELECT coalesce(min(at), 0), coalesce(max(at), 0) {rows}");
            let (first, last): (u64, u64) = db.query_row(&bounds, (series, since), |row| row.try_into())?;
            let step = (last - first) / points + 1;
            let query = format!(
                "SELECT max(at), {of}(a), {of}(b), {of}(c), {of}(d) {rows} GROUP BY (at - ?3) / ?4 ORDER BY 1"
            );
            let mut query = db.prepare_cached(&query)?;
            let samples = query.query_map((series, since, first, step), |row| {
                Ok((row.get(0)?, [row.get(1)?, row.get(2)?, row.get(3)?, row.get(4)?]))
            })?;
            Ok((samples.collect::<Result<_, _>>()?, step))
        })
    }

    /// Runs `work` on the database, which is opened first if necessary. A damaged file is deleted, since nothing
    /// depends on samples.
    fn with<T>(&self, work: impl FnOnce(&mut Connection) -> rusqlite::Result<T>) -> Result<T, StoreError> {
        let mut kept = self.db.lock().unwrap_or_else(PoisonError::into_inner);
        let mut db = kept.take().map_or_else(|| self.open(), Ok)?;
        let done = work(&mut db);
        if done.as_ref().is_err_and(is_damage) {
            drop(db);
            sqlite::delete(&self.path)?;
        } else {
            *kept = Some(db);
        }
        done.map_err(|error| StoreError::database(&self.path, error))
    }

    fn open(&self) -> Result<Connection, StoreError> {
        let probe = || Connection::open(&self.path)?.query_row("PRAGMA schema_version", [], |_| Ok(()));
        if self.path.exists() && probe().is_err_and(|error| is_damage(&error)) {
            tracing::warn!(path = %self.path.display(), "the samples are damaged, and begin anew");
            sqlite::delete(&self.path)?;
        }
        sqlite::open_writer(&self.path, &FORMAT)
    }
}

fn is_damage(error: &rusqlite::Error) -> bool {
    matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_downsampled_and_pruned_and_a_damaged_file_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("series.db");
        std::fs::write(&path, [7; 4096]).unwrap();
        let store = SeriesStore::new(path);
        for at in 0..10 {
            store.add(100 + at, &[("a".to_owned(), [Some(at as f64), None, None, None])]).unwrap();
        }
        let firsts = |thinning| {
            let (samples, _) = store.read("a", 0, (2, thinning)).unwrap();
            samples.into_iter().map(|(at, values)| (at, values[0].unwrap())).collect::<Vec<_>>()
        };
        assert_eq!(firsts(Thinning::Highest), [(104, 4.0), (109, 9.0)]);
        assert_eq!(firsts(Thinning::Mean), [(104, 2.0), (109, 7.0)]);
        store.forget_before(109).unwrap();
        assert_eq!(firsts(Thinning::Mean), [(109, 9.0)]);
        assert_eq!(store.read("b", 0, (2, Thinning::Mean)).unwrap().0, []);
    }
}
