//! Counts the requests of a deployment at this controller.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU32;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tidegate_os::locked;
use tokio::time::Instant;

/// The upper bounds of the histogram of latency, in seconds.
pub const LATENCY_BOUNDS: [f64; 12] =
    [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0, 60.0];

#[derive(Default)]
pub struct RequestMeter {
    /// The requests that were let in and have not ended, and those of them that have no slot yet.
    pub open: AtomicU32,
    pub waiting: AtomicU32,
    counts: Mutex<RequestCounts>,
}

#[derive(Clone, Default)]
pub struct RequestCounts {
    pub by_status: BTreeMap<u16, u64>,
    /// For each bound, the requests whose answer began within it.
    pub within: [u64; LATENCY_BOUNDS.len()],
    pub latency: Duration,
    /// The requests that waited for a first instance, and for how long.
    pub cold: (u64, Duration),
    pub dropped_samples: u64,
    /// When this controller last asked the leader for an instance.
    pub woken: Option<Instant>,
}

impl RequestCounts {
    pub fn total(&self) -> u64 {
        self.by_status.values().sum()
    }
}

impl RequestMeter {
    pub fn counts(&self) -> MutexGuard<'_, RequestCounts> {
        locked(&self.counts)
    }

    pub fn count(&self, status: u16, latency: Duration) {
        let mut counts = self.counts();
        *counts.by_status.entry(status).or_default() += 1;
        counts.latency += latency;
        for (within, bound) in counts.within.iter_mut().zip(LATENCY_BOUNDS) {
            *within += u64::from(latency.as_secs_f64() <= bound);
        }
    }
}
