//! Adapts Raft's timing to disks that are slow or hang.
//!
//! Raft's timeouts assume that a write takes far less time than an election. Three rules hold when it does not:
//!
//! - A follower responds to heartbeats while it writes, so a slow disk does not look like a dead controller.
//! - An election is given the time that votes take to reach the disks.
//! - A leader steps down if its write is overdue and another voter has written the same entry.

use super::delays::WAITED_FOR_DISK;
use super::election_timeouts::{ELECTION_TICKS, TICK_MS};
use super::peer_message::{PeerMessage, PeerMessageKind};
use super::raft_node::Consensus;
use crate::mutants::{self, Mutant};
use std::collections::BTreeSet;

/// The number of ticks in a second.
const SECOND: u64 = 1000 / TICK_MS;
/// The time, in ticks, for which a leader's disk may lag behind that of another voter before the leader steps down.
const STEP_DOWN_AFTER: u64 = 5 * SECOND;
/// The upper limit, in ticks, on the back-off of the step-down timeout. Load follows the leader, so a controller that
/// has stepped down waits twice as long the next time.
const MAX_STEP_DOWN_AFTER: u64 = 20 * SECOND;
/// The time, in ticks, without stepping down after which the timeout returns to [`STEP_DOWN_AFTER`].
const BACK_OFF_LASTS: u64 = 600 * SECOND;
/// The time, in ticks, after which a disk that has confirmed no write counts as failed.
const HUNG_AFTER: u64 = 10 * SECOND;
/// The extra time, in ticks, that the second election in a row is given. It doubles with each further election.
const FIRST_ELECTION_DELAY: u64 = SECOND / 2;

/// Timers for this controller's disk writes. All durations are in ticks.
#[derive(Default)]
pub(super) struct WriteTimer {
    /// The time for which the disk has had pending writes without confirming any.
    waited: u64,
    /// The part of `waited` during which this controller was the leader while another voter was ahead of its disk.
    lagged: u64,
    /// The remaining time for which the election timer is paused.
    election_delay: u64,
    /// The last term in which this controller knew of a leader.
    term_with_leader: u64,
    /// The last term that was submitted to the disk, and the number of that write.
    written_term: (u64, u64),
    /// The raised limit on `lagged`, and the remaining time for which that limit applies.
    back_off: (u64, u64),
    /// The followers that respond to heartbeats while they wait for their disks. No membership change may rely on these
    /// followers.
    pub(super) slow_peers: BTreeSet<u64>,
}

impl WriteTimer {
    pub(super) fn new(term: u64) -> WriteTimer {
        WriteTimer { term_with_leader: term, written_term: (term, 0), ..WriteTimer::default() }
    }
}

impl Consensus {
    /// Advances the timers of the writes in progress by `ticks`, and steps down as leader if a write is overdue.
    pub(super) fn time_writes(&mut self, ticks: u64) {
        if self.leader().is_some() {
            self.timer.term_with_leader = self.term();
            self.timer.election_delay = 0;
        }
        let (raised_limit, lasts) = self.timer.back_off;
        self.timer.back_off.1 = lasts.saturating_sub(ticks);
        if !self.is_writing() {
            return;
        }
        self.timer.waited += ticks;
        if !self.lags_as_leader() || mutants::is(Mutant::LeadWithHungDisk) {
            return;
        }
        self.timer.lagged += ticks;
        let is_backing_off = lasts > 0 && !mutants::is(Mutant::StepDownInALoop);
        let limit = if is_backing_off { raised_limit } else { STEP_DOWN_AFTER };
        if self.timer.lagged >= limit {
            self.timer.back_off = ((2 * limit).min(MAX_STEP_DOWN_AFTER), BACK_OFF_LASTS);
            // Step down instead of transferring leadership, because the transfer message could also be stuck behind the
            // disk write.
            let term = self.term();
            self.node.raft.become_follower(term, raft::INVALID_ID);
            self.pin_timeout();
        }
    }

    /// Returns `true` if this controller is the leader, and its disk is delaying voters that could elect a leader
    /// without it.
    fn lags_as_leader(&self) -> bool {
        let members = self.members();
        if !self.leads() || members.voters.len().max(members.outgoing.len()) < 3 {
            return false;
        }
        let written = self.node.raft.raft_log.persisted;
        let is_further = |id: &u64| self.progress(*id).is_some_and(|other| other.matched > written);
        // Replication pauses while a membership change waits for the disk, so no voter can get ahead. Count that as
        // lagging too.
        let holds_entries = self.pending.iter().any(|batch| !batch.committed.is_empty());
        holds_entries || members.voters.iter().chain(&members.outgoing).any(is_further)
    }

    /// Restarts the timer because the disk has confirmed a write.
    pub(super) fn note_confirmed_write(&mut self) {
        let waited = std::mem::take(&mut self.timer.waited);
        self.timer.lagged = 0;
        if self.leader().is_none() {
            // Delay the next election, because the voters' disks may be as slow as the local disk, or slower if
            // elections keep failing.
            let elections = self.term().saturating_sub(self.timer.term_with_leader);
            let back_off = elections.checked_sub(2).map_or(0, |more| FIRST_ELECTION_DELAY << more.min(8));
            self.timer.election_delay = (2 * waited).max(back_off).min(HUNG_AFTER);
        }
    }

    /// Returns `true` if the current tick is spent waiting for votes to be written, and so must not count towards the
    /// election timeout.
    pub(super) fn delay_election(&mut self) -> bool {
        if self.leader().is_some() || mutants::is(Mutant::HurryElections) {
            return false;
        }
        if self.is_writing() {
            return true;
        }
        let left = self.timer.election_delay;
        self.timer.election_delay = left.saturating_sub(1);
        left > 0
    }

    /// Removes and returns the heartbeat responses in `held`, the messages that wait for the write `number`, if they
    /// can be sent early.
    ///
    /// A heartbeat response promises only the term, so it need not wait once the term is durable, unless the disk has
    /// hung.
    pub(super) fn take_heartbeat_responses(
        &mut self,
        number: u64,
        held: &mut Vec<PeerMessage>,
    ) -> Vec<PeerMessage> {
        if self.timer.written_term.0 != self.term() {
            self.timer.written_term = (self.term(), number);
        }
        let oldest_unconfirmed = self.pending.front().map_or(number, |batch| batch.number);
        let is_term_durable = self.timer.written_term.1 < oldest_unconfirmed;
        if !is_term_durable || self.timer.waited >= HUNG_AFTER || mutants::is(Mutant::HoldHeartbeats) {
            for response in
                held.iter_mut().filter(|message| message.kind == PeerMessageKind::HeartbeatResponse)
            {
                response.log_term = WAITED_FOR_DISK;
            }
            return Vec::new();
        }
        // Raft and earlier releases ignore `reject` in these responses, so it can report a slow disk.
        let reject = self.timer.waited >= ELECTION_TICKS as u64;
        let responses = held.extract_if(.., |message| message.kind == PeerMessageKind::HeartbeatResponse);
        responses.map(|response| PeerMessage { reject, ..response }).collect()
    }

    /// Records whether a follower reports a slow disk.
    pub(super) fn note_slow_peer(&mut self, message: &PeerMessage) {
        match (message.kind, message.reject) {
            (PeerMessageKind::HeartbeatResponse, true) => self.timer.slow_peers.insert(message.from),
            (PeerMessageKind::HeartbeatResponse, false) => self.timer.slow_peers.remove(&message.from),
            _ => false,
        };
    }
}
