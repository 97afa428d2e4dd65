//! The history of runs in SQLite. It is written from the replicated log, and outlasts the entries that a snapshot replaces.
//!
//! [`RunHistory::apply`] takes the scheduler's events in the order of the log. The position in the log is written in the same
//! transaction as the rows, so repeated events after a restart change nothing. The runs' specifications go into the blob
//! store. Commits are not synced, because the log has the events too: call [`RunHistory::flush`] before truncating the log.
//!
//! A controller that received a snapshot of the state never gets the events before it. History records this
//! [gap](RunHistory::set_gap) and fills it with a [copy](RunHistory::export) from another controller.
//!
//! - [`tracking`] is the part of history that holds what runs measured.
//! - [`SeriesStore`] holds a controller's samples over time.
//! - [`Scrub`] reads history and all blobs to detect damage.

mod audit_retention;
mod blob_gc;
mod checkpoints;
mod consistent_copy;
mod copy;
mod damage;
mod data_runs;
mod elements;
mod gap;
mod holdings;
mod index;
mod inputs;
mod labels;
mod late_report;
mod project;
mod query;
mod results;
mod rows;
mod run_list;
mod scans;
mod schema;
mod scrub;
mod series;
mod space;
mod tombstones;

#[cfg(test)]
mod tests;
pub mod tracking;

use std::borrow::Borrow;
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock, RwLock};

use rusqlite::{Connection, Transaction, TransactionBehavior};
use tidegate_types::event::{Event, What};

pub use blob_gc::measure::{MeasuredItem, StorageMeter, WorkspaceStorage};
pub use blob_gc::users::{BlobUser, BlobUses};
pub use blob_gc::{BlobRoot, ReadRoots, SelectExpired};
pub use checkpoints::CheckpointRow;
pub use consistent_copy::{PinnedHistory, PinnedView};
pub use copy::{CopyChunk, CopyError};
pub use data_runs::tag_of_use;
pub use holdings::{ContentOfJob, ContentRules, HeldContent};
pub use query::{EventFilter, HistoryCursor, HistoryPage, NotACursor};
pub use rows::{AttemptRow, ElementRow, RunRow};
pub use run_list::RunFilter;
pub use scrub::{SCRUB_STEP_BYTES, Scrub};
pub use series::{SampleValues, SeriesStore, Thinning};

use gap::HistoryProgress;
use index::HistoryIndex;
use tidegate_store::sqlite::{self, ReaderPool};
use tidegate_store::{BlobStore, StoreError};
use tidegate_wire::history::{CopyCursor, LogPosition};

/// An error of the run history.
#[derive(Debug, Clone, thiserror::Error)]
pub enum HistoryError {
    #[error("run history: {0}")]
    Store(#[from] StoreError),
    /// The digest of a run's specification differs from the one in its submission.
    #[error(
        "run history: the specification of run {run} does not match its digest; this is a bug, please report it"
    )]
    Body { run: String },
    /// Events are missing and must be copied from another controller.
    #[error(
        "run history ends at log entry {applied} and lacks the events up to entry {needs}; \
         it is incomplete until they have been copied from another controller"
    )]
    Behind {
        /// The newest log entry in this history.
        applied: u64,
        /// The log entry up to which events are missing.
        needs: u64,
    },
    /// It is not known which blobs the runs refer to, so none can be removed.
    #[error(
        "run history: {what} cannot be read ({reason}), so it is not known which blobs are still needed; \
         a newer release may have written them"
    )]
    Unreadable { what: String, reason: String },
    /// A copy from another controller cannot be imported, or a copy for it cannot be made.
    #[error("run history cannot be copied from another controller: {0}")]
    Copy(#[from] CopyError),
}

impl HistoryError {
    /// Returns `true` if the disk is full. The same write may succeed once there is space.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, HistoryError::Store(StoreError::DiskFull { .. }))
    }

    /// Returns `true` if the file of history, or another database, is corrupt.
    pub fn is_damaged_database(&self) -> bool {
        matches!(self, HistoryError::Store(error) if error.is_damaged_database())
    }

    /// Returns `true` if events are missing from this history; see [`RunHistory::is_behind`].
    pub fn is_behind(&self) -> bool {
        matches!(self, HistoryError::Behind { .. })
    }
}

/// The history of runs. Handles are cheap to clone and can be used by any thread. Calls block.
#[derive(Clone)]
pub struct RunHistory {
    inner: Arc<SharedHistory>,
}

struct SharedHistory {
    writer: Mutex<HistoryWriter>,
    readers: ReaderPool,
    index: HistoryIndex,
    blobs: BlobStore,
    /// The rule that selects the ended runs whose outputs are no longer needed. Without a rule, all outputs are kept.
    expired: OnceLock<SelectExpired>,
    /// The sources of references to blobs other than runs.
    roots: RwLock<Vec<blob_gc::RootSource>>,
    holdings: Mutex<holdings::Holdings>,
    verdicts: tracking::AwaitedVerdicts,
    /// A copy of [`HistoryWriter::is_behind`] that can be read without waiting for the writer.
    behind: AtomicBool,
    /// The number of times that the file was replaced. A search of several queries is incomplete if this changes
    /// meanwhile.
    replacements: AtomicU64,
}

struct HistoryWriter {
    db: Connection,
    /// The log position of the database.
    applied: LogPosition,
    /// The log position of the last event given since the process started. May be before `applied`.
    given: LogPosition,
    /// The log entry up to which events are missing and must be copied from another controller, if any are.
    needs: Option<u64>,
    /// The progress of an unfinished copy from another controller.
    copy: Option<CopyCursor>,
}

impl RunHistory {
    /// Opens the history in the file `path` and creates it if necessary. The runs' specifications go into `blobs`.
    ///
    /// # Errors
    /// When the file cannot be opened, is damaged, or was written by a newer release.
    pub fn open(path: &Path, blobs: BlobStore) -> Result<Self, HistoryError> {
        if !path.exists() {
            HistoryIndex::beside(path).discard()?;
        }
        let mut db = sqlite::open_writer(path, &schema::FORMAT)?;
        // Only warn, because a full disk must not keep the controller from starting just to build an index.
        if let Err(error) = inputs::backfill(&mut db, &blobs) {
            tracing::warn!(%error, "the inputs of earlier jobs were not indexed; the next start tries again");
        }
        if let Some(folder) = path.parent() {
            tidegate_store::sync_folder(folder)?;
        }
        let progress = HistoryProgress::read(&db).map_err(|error| StoreError::database(path, error))?;
        let HistoryProgress { applied, needs, copy, floor: _ } = progress;
        let writer = HistoryWriter { db, applied, given: LogPosition::default(), needs, copy };
        Ok(Self::assemble(writer, ReaderPool::new(path.to_owned()).checking_pages(), blobs))
    }

    fn assemble(writer: HistoryWriter, readers: ReaderPool, blobs: BlobStore) -> Self {
        let behind = AtomicBool::new(writer.is_behind());
        let inner = SharedHistory {
            writer: Mutex::new(writer),
            index: HistoryIndex::beside(readers.path()),
            readers,
            blobs,
            expired: OnceLock::new(),
            roots: RwLock::default(),
            holdings: Mutex::default(),
            verdicts: Mutex::default(),
            behind,
            replacements: AtomicU64::new(0),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Writes a batch of events, which must come in the order of the log. After a restart, repeat them from the first event of
    /// any entry that is not newer than [`applied_index`](Self::applied_index); known events change nothing.
    ///
    /// # Errors
    /// [`HistoryError::Behind`] while earlier events are missing, or when the database or the blob store cannot be written.
    /// Nothing of the batch is written then, and it can be given again.
    pub fn apply<E: Borrow<Event>>(&self, events: &[E]) -> Result<(), HistoryError> {
        let mut writer = self.writer();
        writer.check_gap()?;
        let HistoryWriter { db, applied, given, .. } = &mut *writer;
        let mut at = *given;
        let mut new = Vec::new();
        for event in events.iter().map(Borrow::borrow) {
            at = at.next(event.index);
            if at > *applied {
                new.push((at, event));
            }
        }
        if let Some((reached, _)) = new.last() {
            self.store_bodies(&new)?;
            let judged = write(db, &new, *reached)
                .map_err(|error| StoreError::database(self.inner.readers.path(), error))?;
            self.deliver_verdicts(judged);
            *applied = *reached;
        }
        *given = at;
        Ok(())
    }

    /// Stores the specifications of new runs. Must come before the rows are written, which refer to them.
    fn store_bodies(&self, events: &[(LogPosition, &Event)]) -> Result<(), HistoryError> {
        let submits = events.iter().filter_map(|(_, event)| match &event.what {
            What::Submitted { submit, .. } => Some(submit),
            _ => None,
        });
        let mut bodies = Vec::new();
        let mut expected = Vec::new();
        // Skip consecutive duplicates, because the runs of a batch often have the same specification.
        let mut previous = None;
        for submit in submits {
            let current = Some((submit.digest, &submit.body));
            if current == previous {
                continue;
            }
            previous = current;
            bodies.push(submit.body.clone());
            expected.push((&submit.name, submit.digest));
        }
        if bodies.is_empty() {
            return Ok(());
        }
        let stored = self.inner.blobs.put_many(bodies)?;
        for (digest, (run, expected)) in stored.into_iter().zip(expected) {
            if digest != expected.into() {
                return Err(HistoryError::Body { run: run.clone() });
            }
        }
        Ok(())
    }

    /// Returns the index of the newest log entry that has an event in this history, or that was
    /// [marked](Self::mark_applied). Returns 0 if there is none.
    pub fn applied_index(&self) -> u64 {
        self.writer().applied.index
    }

    /// Makes all written events durable. Afterwards the log may be truncated up to them.
    ///
    /// # Errors
    /// When syncing fails. The log must not be truncated then.
    pub fn flush(&self) -> Result<(), HistoryError> {
        let writer = self.writer();
        tombstones::prune(&writer.db, tombstones::MAX_RECORDS)
            .and_then(|()| sqlite::sync(&writer.db, &schema::FORMAT))
            .map_err(|error| self.inner.readers.wrap_error(error))?;
        Ok(())
    }
}

fn write(
    db: &mut Connection,
    events: &[(LogPosition, &Event)],
    reached: LogPosition,
) -> rusqlite::Result<Vec<tracking::JudgedBatch>> {
    let mut judged = Vec::new();
    let transaction: Transaction<'_> = db.transaction_with_behavior(TransactionBehavior::Immediate)?;
    for (place, event) in events {
        judged.extend(project::write(&transaction, place.events, event)?);
    }
    gap::write_place(&transaction, reached)?;
    transaction.commit().map(|()| judged)
}

impl Drop for SharedHistory {
    fn drop(&mut self) {
        self.readers.close();
    }
}

impl fmt::Debug for RunHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History").field("path", &self.inner.readers.path()).finish_non_exhaustive()
    }
}
