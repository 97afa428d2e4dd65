//! Counts the requests of a deployment at this controller.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU32;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The upper bounds of the histogram of latency, in seconds.
pub(crate) const LATENCY_BOUNDS: [f64; 12] =
    [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0, 60.0];

#[derive(Default)]
pub(crate) struct RequestMeter {
    /// The requests that were let in and have not ended, and those of them that have no slot yet.
    pub(super) open: AtomicU32,
    pub(crate) waiting: AtomicU32,
    counts: Mutex<RequestCounts>,
}

#[derive(Clone, Default)]
pub(crate) struct RequestCounts {
    pub(crate) by_status: BTreeMap<u16, u64>,
    /// For each bound, the requests whose answer began within it.
    pub(crate) within: [u64; LATENCY_BOUNDS.len()],
    pub(crate) latency: Duration,
    /// The requests that waited for a first instance, and for how long.
    pub(crate) cold: (u64, Duration),
    pub(crate) dropped_samples: u64,
    /// When this controller last asked the leader for an instance.
    pub(super) woken: Option<Instant>,
}

impl RequestCounts {
    pub(crate) fn total(&self) -> u64 {
        self.by_status.values().sum()
    }

    pub(crate) fn errors(&self) -> u64 {
        self.by_status
            .iter()
            .filter(|(status, _)| matches!(status, 429 | 500..))
            .map(|(_, count)| count)
            .sum()
    }
}

impl RequestMeter {
    pub(crate) fn counts(&self) -> MutexGuard<'_, RequestCounts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self, status: u16, latency: Duration) {
        let mut counts = self.counts();
        *counts.by_status.entry(status).or_default() += 1;
        counts.latency += latency;
        for (within, bound) in counts.within.iter_mut().zip(LATENCY_BOUNDS) {
            *within += u64::from(latency.as_secs_f64() <= bound);
        }
    }
}
