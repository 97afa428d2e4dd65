//! Connects the leader's clock with the cluster's time.
//!
//! That time is stored only in entries, and usage and budgets are counted by it. So a new leader adds the time since the last
//! entry, by the wall clock. Clocks can be wrong, and a cluster can be off for days, so it adds at most [`LONGEST_QUIET`]; and
//! while something is counted, the leader writes an entry that often.

use super::Core;
use crate::time::Millis;

const LONGEST_QUIET: Millis = Millis::seconds(60);

/// The start of leadership, on the leader's clock and in the cluster's time.
pub(super) struct LeaderClock {
    pub(super) term: u64,
    pub(super) elapsed: Millis,
    pub(super) cluster: Millis,
    pub(super) next_watch: Millis,
}

impl Core {
    /// The cluster's time with which this controller begins to lead.
    pub(super) fn resumed_time(&self) -> Millis {
        let quiet = Millis(self.moment.wall.0.saturating_sub(self.state.wall().0) / 1000);
        self.state.now().after(if self.is_counting() { quiet.min(LONGEST_QUIET) } else { Millis(0) })
    }

    /// Whether an entry is due even without a command.
    pub(super) fn must_store_time(&self) -> bool {
        self.cluster_now().since(self.state.now()) >= LONGEST_QUIET && self.is_counting()
    }

    fn is_counting(&self) -> bool {
        let state = &self.state;
        let uses_budget = || state.nodes().next().is_some() && state.quota().has_budget();
        !state.is_standby() && (state.attempts().next().is_some() || uses_budget())
    }
}
