//! Adapts Raft's timing to disks that are slow or hang.
//!
//! Raft's timeouts assume that a write takes far less time than an election. Three rules hold when it does not:
//!
//! - A follower responds to heartbeats while it writes, so a slow disk does not look like a dead controller.
//! - An election is given the time that votes take to reach the disks.
//! - A leader steps down if its write is overdue and another voter has written the same entry.

use super::election_timeouts::{ELECTION_TICKS, TICK_MS};
use super::peer_message::{PeerMessage, PeerMessageKind};
use super::raft_node::Consensus;
use crate::mutants::{self, Mutant};
use std::collections::BTreeSet;

/// The number of ticks in a second.
const SECOND: u64 = 1000 / TICK_MS;
/// How long a leader's disk may lag behind that of another voter.
const STEP_DOWN_AFTER: u64 = 5 * SECOND;
/// Load follows the leader, so a controller that has stepped down waits twice as long the next time, up to this limit.
const MAX_STEP_DOWN_AFTER: u64 = 20 * SECOND;
/// After this time without stepping down, the limit is [`STEP_DOWN_AFTER`] again.
const BACK_OFF_LASTS: u64 = 600 * SECOND;
/// A disk that confirms no write for this long counts as failed.
const HUNG_AFTER: u64 = 10 * SECOND;
/// The extra time for the second election in a row. It doubles with each further one.
const FIRST_ELECTION_DELAY: u64 = SECOND / 2;

/// Times this controller's writes. All spans are in ticks.
#[derive(Default)]
pub(super) struct WriteTimer {
    /// How long the disk has had work without confirming any.
    waited: u64,
    /// How much of that time this controller has led a voter that was further.
    lagged: u64,
    /// How long the election clock still stands still.
    election_delay: u64,
    /// The last term in which this controller knew a leader.
    term_with_leader: u64,
    /// The last term that was given to the disk, and the number of that write.
    written_term: (u64, u64),
    /// The raised limit on `lagged`, and for how long it still holds.
    back_off: (u64, u64),
    /// The followers that respond to heartbeats while their disks keep them waiting. No change of members may count on them.
    pub(super) slow_peers: BTreeSet<u64>,
}

impl WriteTimer {
    pub(super) fn new(term: u64) -> WriteTimer {
        WriteTimer { term_with_leader: term, written_term: (term, 0), ..WriteTimer::default() }
    }
}

impl Consensus {
    /// Lets time pass for the writes in progress, and steps down if one is overdue.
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
            // A transfer would not do, because its message can be among those that wait for the disk.
            let term = self.term();
            self.node.raft.become_follower(term, raft::INVALID_ID);
            self.pin_timeout();
        }
    }

    /// Whether this controller leads, and holds up voters that could elect a leader without it.
    fn lags_as_leader(&self) -> bool {
        let members = self.members();
        if !self.leads() || members.voters.len().max(members.outgoing.len()) < 3 {
            return false;
        }
        let written = self.node.raft.raft_log.persisted;
        let is_further = |id: &u64| self.progress(*id).is_some_and(|other| other.matched > written);
        // No entry is replicated while a change of members waits for the disk, so no voter can get further.
        let holds_entries = self.pending.iter().any(|batch| !batch.committed.is_empty());
        holds_entries || members.voters.iter().chain(&members.outgoing).any(is_further)
    }

    /// Restarts the timer because the disk has confirmed a write.
    pub(super) fn note_confirmed_write(&mut self) {
        let waited = std::mem::take(&mut self.timer.waited);
        self.timer.lagged = 0;
        if self.leader().is_none() {
            // The voters' disks may be as slow as this one, or slower if elections keep failing.
            let elections = self.term().saturating_sub(self.timer.term_with_leader);
            let back_off = elections.checked_sub(2).map_or(0, |more| FIRST_ELECTION_DELAY << more.min(8));
            self.timer.election_delay = (2 * waited).max(back_off).min(HUNG_AFTER);
        }
    }

    /// Returns whether this tick is spent waiting for votes to be written, in place of counting towards the next election.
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

    /// Takes the responses to heartbeats from the messages that wait for the write `number`, if they need not wait. They promise
    /// only the term.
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
