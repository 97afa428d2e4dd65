//! Stores what runs have measured: experiments, tracked runs and logged models, with their metrics, parameters, tags
//! and files.
//!
//! Requests pass through the log in batches that the core does not read. Each controller's history validates and
//! applies them in log order, so all controllers arrive at the same rows and the same verdicts. The controller that
//! sent a batch waits for the verdicts of its own history.

mod audit;
mod curve;
mod divergence;
mod item;
mod listing;
mod overview;
mod points;
mod read;
mod request;
mod resumption;
mod retention;
mod search;
mod values;
mod write;

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub use curve::{AttemptOnset, BucketedCurve, CurveWindow, PointBucket};
pub use divergence::{Divergence, is_loss};
pub use item::{DEFAULT_EXPERIMENT, ItemKind, TrackedItem, TrackedJob};
pub(crate) use listing::update_lists;
pub use overview::{ExperimentRow, KeyUse, LoggedKeys};
pub use points::{LoggedPoint, PointSummary};
pub use request::{
    NewItem, TextValue, TrackingAuthor, TrackingChange, TrackingRefusal, TrackingRequest, TrackingVerdict,
};
pub(crate) use retention::forget_job;
pub use search::RunScope;
pub use values::{ItemValues, RUN_NAME_TAG, StoredFile, ValueKind};
pub(crate) use write::{copy_job, write_batch};

use super::RunHistory;
use tidegate_store::tracking::{
    KeyKind, SearchFilter, SearchKey, SearchOrder, SearchValue, job_of_run_id, job_run_id,
};

/// The number of a batch, and a verdict for each of its requests.
pub(crate) type JudgedBatch = (u64, Vec<TrackingVerdict>);

/// The batches that this controller has sent, by number. The value is `None` until the batch is written, and then holds
/// its verdicts.
pub(crate) type AwaitedVerdicts = Mutex<HashMap<u64, Option<Vec<TrackingVerdict>>>>;

impl RunHistory {
    /// Joins [encoded](TrackingRequest::encode) requests into a batch for the log, and returns the batch. The batch's
    /// verdicts are kept until they are [taken](Self::take_verdicts). `number` must be unique in the cluster.
    pub fn begin_batch<'a>(&self, number: u64, requests: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
        self.verdicts().insert(number, None);
        let mut batch = number.to_le_bytes().to_vec();
        requests.for_each(|request| batch.extend_from_slice(request));
        batch
    }

    /// Removes and returns the verdicts on the requests of the batch `number`. Returns `None` if this history has not
    /// written the batch.
    pub fn take_verdicts(&self, number: u64) -> Option<Vec<TrackingVerdict>> {
        self.verdicts().remove(&number).flatten()
    }

    /// Stores the verdicts of the `judged` batches that this controller awaits. A batch is in the log twice if it was
    /// sent to two leaders; the first verdicts are kept then.
    pub(crate) fn deliver_verdicts(&self, judged: Vec<JudgedBatch>) {
        for (number, verdicts) in judged {
            if let Some(awaited) = self.verdicts().get_mut(&number) {
                awaited.get_or_insert(verdicts);
            }
        }
    }

    fn verdicts(&self) -> MutexGuard<'_, HashMap<u64, Option<Vec<TrackingVerdict>>>> {
        self.inner.verdicts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
