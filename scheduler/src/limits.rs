//! All limits and timeouts of the core.

use crate::time::Millis;
use crate::version;
use serde::{Deserialize, Serialize};
pub use tidegate_types::limits::agreed;

/// Limits and timeouts of one controller. Clusters use the defaults.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Limits {
    /// The time for which a silent node is trusted. After that, no run starts on the node.
    pub lease: Millis,
    /// The time for which a silent node keeps its runs before they are queued again.
    pub lost_after: Millis,
    /// The time within which a node's agent must attach, counted from the request for the node.
    pub boot_timeout: Millis,
    /// Interval between checks for silent nodes.
    pub watch_every: Millis,
    pub commands_per_entry: usize,
    /// The approximate size, in bytes, at which no more commands are added to an entry.
    pub bytes_per_entry: usize,
    /// The maximum number of placements of one planning pass.
    pub placements_per_pass: usize,
    /// The time that a run waits before it gets a reservation on nodes whose runs have no `expected_time`.
    #[serde(default = "default_reservation_delay")]
    pub patience: Millis,
    /// The number of entries after a snapshot that triggers the next snapshot.
    pub entries_per_snapshot: u64,
    /// The number of bytes of entries after a snapshot that triggers the next snapshot.
    pub bytes_per_snapshot: u64,
    /// The number of bytes of applied entries that stay in memory if the cluster has a single controller.
    pub tail_bytes: u64,
    /// The number of bytes of applied entries that stay in memory if the Raft group has several members.
    pub replicated_tail_bytes: u64,
    /// The maximum number of bytes of entries that a leader keeps in memory for a slow follower. A follower that is
    /// further behind gets a snapshot.
    pub lagging_bytes: u64,
    /// The time for which ended runs stay in the state.
    pub retention: Millis,
    /// The maximum number of ended runs that stay in the state.
    pub retained_runs: u64,
    /// The highest machine version that this controller supports.
    #[serde(default = "newest")]
    pub machine_version: u32,
    /// Whether the driver stores files and history in addition to the log. If so, membership changes wait for the
    /// driver's `Input::Surveyed`.
    #[serde(default)]
    pub needs_surveys: bool,
    /// Whether ended runs outlast `retention`. The driver, which can read results, then deletes those that left none.
    #[serde(default)]
    pub keeps_results: bool,
}

fn default_reservation_delay() -> Millis {
    Millis::seconds(3600)
}

fn newest() -> u32 {
    version::NEWEST
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            lease: Millis::seconds(3),
            lost_after: Millis::seconds(60),
            boot_timeout: Millis::seconds(600),
            watch_every: Millis(500),
            commands_per_entry: 4096,
            bytes_per_entry: 1 << 20,
            placements_per_pass: 1024,
            patience: default_reservation_delay(),
            entries_per_snapshot: 200_000,
            bytes_per_snapshot: 256 << 20,
            tail_bytes: 1 << 20,
            replicated_tail_bytes: 8 << 20,
            lagging_bytes: 64 << 20,
            retention: Millis::seconds(30 * 24 * 3600),
            retained_runs: 1_000_000,
            machine_version: version::NEWEST,
            needs_surveys: false,
            keeps_results: false,
        }
    }
}

impl Limits {
    /// Returns these limits with the retention that an operator has set. What is not set removes no run.
    #[must_use]
    pub fn with_retention(self, days: Option<u64>, runs: Option<u64>) -> Limits {
        let age = days.map(|days| Millis::seconds(days.saturating_mul(86_400)));
        Limits {
            retention: age.unwrap_or(Limits::default().retention),
            keeps_results: age.is_none(),
            retained_runs: runs.unwrap_or(u64::MAX),
            ..self
        }
    }

    /// Returns the time after which the planner removes an ended run, whatever it has left.
    pub fn max_age(&self) -> Millis {
        if self.keeps_results { Millis::NEVER } else { self.retention }
    }
}
