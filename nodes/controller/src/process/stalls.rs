//! Work that the reconcilers have begun and not finished. After a minute it is a stall, which users see as a warning.
//!
//! Stalls are kept in memory, since a log that cannot be written is one of their causes.

use crate::controller::Controller;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::{StallSubject, StallView};
use tidegate_os::locked;
use tokio::time::Instant;

const STALLED_AFTER: Duration = Duration::from_secs(60);
const REASON_LENGTH: usize = 400;

/// The unfinished work of one controller.
#[derive(Clone, Default)]
pub struct PendingWork(Arc<Mutex<PendingTable>>);

#[derive(Default)]
struct PendingTable {
    /// By the time at which the work began, and a serial number.
    entries: BTreeMap<(Instant, u64), StallView>,
    serial: u64,
}

/// Work is unfinished until this is dropped.
pub struct PendingEntry {
    work: PendingWork,
    since: Instant,
    serial: u64,
}

impl PendingWork {
    pub fn begin(&self, reconciler: &str, subject: Option<StallSubject>, since: Instant) -> PendingEntry {
        let mut table = locked(&self.0);
        table.serial += 1;
        let serial = table.serial;
        let reason = "it still waits for a disk, a datastore, a registry or other controllers".to_owned();
        let stall = StallView { reconciler: reconciler.to_owned(), subject, seconds: 0, reason };
        table.entries.insert((since, serial), stall);
        PendingEntry { work: self.clone(), since, serial }
    }

    /// The oldest first.
    pub fn stalls(&self) -> Vec<StallView> {
        let table = locked(&self.0);
        // The elements of an array are checked one by one, but their run needs only one warning.
        let mut seen = BTreeSet::new();
        let mut stalls = Vec::new();
        for ((since, _), stall) in &table.entries {
            if since.elapsed() < STALLED_AFTER {
                break;
            }
            if seen.insert((&stall.reconciler, &stall.subject)) {
                stalls.push(StallView { seconds: since.elapsed().as_secs(), ..stall.clone() });
            }
        }
        stalls
    }
}

impl PendingEntry {
    pub fn age(&self) -> Duration {
        self.since.elapsed()
    }

    pub fn set_reason(&self, reason: &str) {
        if let Some(stall) = locked(&self.work.0).entries.get_mut(&(self.since, self.serial)) {
            stall.reason = format!("{reason:.REASON_LENGTH$}").replace(char::is_control, " ");
        }
    }
}

impl Drop for PendingEntry {
    fn drop(&mut self) {
        locked(&self.work.0).entries.remove(&(self.since, self.serial));
    }
}

impl Controller {
    pub fn pending_work(&self) -> &PendingWork {
        &self.0.handles.process.pending
    }

    /// Why the leader makes no progress on a run or an asset. A follower knows that as of its last question.
    pub fn stall_warnings(&self, subject: &StallSubject) -> Vec<String> {
        let warnings = |stalls: &[StallView]| -> Vec<String> {
            let own = stalls.iter().filter(|stall| stall.subject.as_ref() == Some(subject));
            // Without the exact time, because a client that waits prints each text that it has not seen yet.
            own.map(|stall| format!("{subject} has been stalled for over a minute: {}", stall.reason))
                .collect()
        };
        if self.leadership().borrow().leading {
            warnings(&self.pending_work().stalls())
        } else {
            warnings(&self.0.handles.process.leader.borrow().stalls)
        }
    }
}
