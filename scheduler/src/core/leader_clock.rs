//! Maps the leader's clock to the cluster time.
//!
//! The cluster time is stored only in entries, and usage and budgets are measured in it. A new leader therefore adds
//! the wall-clock time since the last entry. Clocks can be wrong, and a cluster can be down for days, so the leader
//! adds at most [`LONGEST_QUIET`]. While usage is being counted, the leader writes an entry at least that often.
//!
//! Each controller also remembers, on its monotonic clock, when the cluster last had a leader, and sends this to the
//! candidates that it votes for. A new leader thus knows an upper bound on the length of the outage, or else that the
//! whole cluster has restarted.

use super::Core;
use crate::command::Observation;
use crate::consensus::{PeerMessage, PeerMessageKind};
use crate::mutants::{self, Mutant};
use crate::time::{LONGEST_QUIET, Millis};

/// The time at which the cluster was last known to have a leader: `ago` before `at` on this controller's clock. It is
/// stored in two parts because the clock may have started after that time.
#[derive(Clone, Copy)]
pub(super) struct LeaderSeen {
    at: Millis,
    ago: Millis,
}

/// The time at which this controller became the leader, both on its own clock (`elapsed`) and in cluster time
/// (`cluster`).
pub(super) struct LeaderClock {
    pub(super) term: u64,
    pub(super) elapsed: Millis,
    pub(super) cluster: Millis,
    pub(super) next_watch: Millis,
}

impl Core {
    /// Returns the cluster time at which this controller's leadership starts.
    pub(super) fn resumed_time(&self) -> Millis {
        self.state.now().after(if self.is_counting() { self.quiet().min(LONGEST_QUIET) } else { Millis(0) })
    }

    /// Returns the wall-clock time since the last applied entry.
    fn quiet(&self) -> Millis {
        Millis(self.moment.wall.0.saturating_sub(self.state.wall().0) / 1000)
    }

    /// Records that the cluster had a leader `ago` before now, unless a more recent time is already known.
    pub(super) fn note_leader(&mut self, ago: Millis) {
        let ago = self.leaderless_for().map_or(ago, |known| known.min(ago));
        self.leader_seen = Some(LeaderSeen { at: self.moment.elapsed, ago });
    }

    /// Returns the time since the cluster was last known to have a leader, or `None` if neither this controller nor its
    /// voters have seen a leader since they started.
    pub(super) fn leaderless_for(&self) -> Option<Millis> {
        self.leader_seen.map(|seen| seen.ago.after(self.moment.elapsed.since(seen.at)))
    }

    /// Adds the time without a leader to the context of `message` if it is a vote response. Raft and earlier releases
    /// ignore the context of a vote.
    pub(super) fn report_last_leader(&self, message: &mut PeerMessage) {
        if message.kind == PeerMessageKind::RequestVoteResponse
            && let Some(span) = self.leaderless_for()
        {
            message.context = span.0.to_le_bytes().into();
        }
    }

    pub(super) fn note_last_leader(&mut self, message: &PeerMessage) {
        if message.kind == PeerMessageKind::RequestVoteResponse
            && let Ok(bytes) = message.context.as_slice().try_into()
        {
            self.note_leader(Millis(u64::from_le_bytes(bytes)));
        }
    }

    /// Logs an outage, so that VMs are billed for the time before this term that is not included in the cluster time.
    pub(super) fn report_outage(&mut self) {
        let bridged = self.cluster_now().since(self.state.now());
        let span = self.quiet().since(bridged).min(self.leaderless_for().unwrap_or(Millis::NEVER));
        if span > Millis(0) && self.state.is_billing() && !mutants::is(Mutant::ForgetOutage) {
            self.observe(Observation::Outage { span });
        }
    }

    /// Returns `true` if an entry must be proposed even without a command, to store the current times.
    pub(super) fn must_store_time(&self) -> bool {
        let was_set_back =
            self.state.wall() > self.moment.wall.after(LONGEST_QUIET) && !self.state.is_standby();
        was_set_back || (self.cluster_now().since(self.state.now()) >= LONGEST_QUIET && self.is_counting())
    }

    fn is_counting(&self) -> bool {
        let state = &self.state;
        let uses_budget = || state.nodes().next().is_some() && state.quota().has_budget();
        !state.is_standby()
            && (state.attempts().next().is_some()
                || state.is_billing()
                || uses_budget()
                || state.is_counting_bookings(self.moment.wall))
    }
}
