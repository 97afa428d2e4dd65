//! Decides whether a controller is fit to lead, and transfers leadership from one that is not to a voter that is.
//!
//! A controller is fit if its log has space, its driver reports no problem, and its clock agrees with the majority.
//! Elections ignore fitness: a fit voter with an older log must not block the only voter that can lead.
//!
//! A single file that does not fit makes no controller unfit. The leader hands over only if that helps the file.

use super::Core;
use crate::consensus::{PeerMessage, PeerMessageKind};
use crate::controllers::DesiredRole;
use crate::ids::ControllerId;
use crate::plan::membership::has_caught_up;
use crate::time::{Millis, WallMicros};
use std::collections::BTreeMap;

/// The delay between attempts to transfer leadership. It is needed because nothing is planned during a transfer.
const RETRY_AFTER: Millis = Millis::seconds(5);

/// The `reject_hint` of a `TimeoutNow` message to a successor that an operator has chosen. Raft ignores that field there.
const CHOSEN_BY_OPERATOR: u64 = 1;

/// The driver's latest [`Input::Space`](crate::Input::Space).
#[derive(Default)]
pub(super) struct FileSpace {
    pub(super) free: u64,
    pub(super) refused: Option<u64>,
    pub(super) holder: Option<ControllerId>,
}

fn is_response(kind: PeerMessageKind) -> bool {
    matches!(kind, PeerMessageKind::AppendResponse | PeerMessageKind::HeartbeatResponse)
}

/// What the other controllers have reported since this controller became the leader.
#[derive(Default)]
pub(super) struct FitnessReports {
    /// Whether each controller can store what a leader must.
    can_store: BTreeMap<u64, bool>,
    /// The size of the largest file that fits on each controller, in bytes.
    free: BTreeMap<u64, u64>,
    next_transfer: Millis,
    /// The controller to which an operator has asked this leader to hand over.
    pub(super) chosen_successor: Option<ControllerId>,
    /// Whether an entry must be proposed even without a command, to test whether this controller's disk is writable.
    pub(super) needs_probe: bool,
}

impl Core {
    /// Returns the reason why this controller is not fit to lead, if there is one. Only a leader judges its clock.
    pub fn describe_unfitness(&self) -> Option<String> {
        self.pressure.clone().or_else(|| self.driver_problem.clone()).or_else(|| self.describe_own_clock())
    }

    /// Lists the controllers that have told this leader that they cannot store results.
    pub fn list_unfit_peers(&self) -> Vec<u64> {
        let unfit = self.fitness.can_store.iter().filter(|(_, can_store)| self.is_leading() && !**can_store);
        unfit.map(|(id, _)| *id).filter(|id| self.members().contains(*id)).collect()
    }

    fn can_store(&self) -> bool {
        self.pressure.is_none() && self.driver_problem.is_none()
    }

    /// Adds to the outgoing `message` what the leader needs to judge this controller.
    pub(super) fn report_fitness(&self, message: &mut PeerMessage) {
        message.has_room = self.can_store();
        if message.kind == PeerMessageKind::HeartbeatResponse {
            message.reject_hint = self.moment.wall.0;
            // Raft and earlier releases ignore the index of this response.
            message.index = self.space.free;
        }
        let is_chosen = self.fitness.chosen_successor == Some(ControllerId(message.to));
        if message.kind == PeerMessageKind::TimeoutNow && is_chosen {
            message.reject_hint = CHOSEN_BY_OPERATOR;
        }
    }

    /// Records what the sender of `message` reports about its fitness.
    pub(super) fn note_fitness(&mut self, message: &PeerMessage) {
        if message.kind == PeerMessageKind::TimeoutNow && message.reject_hint == CHOSEN_BY_OPERATOR {
            self.chosen_term = message.term.checked_add(1);
        }
        if self.leading.is_none() || message.term != self.consensus.term() || !is_response(message.kind) {
            return;
        }
        self.fitness.can_store.insert(message.from, message.has_room);
        if message.kind == PeerMessageKind::HeartbeatResponse && message.reject_hint > 0 {
            self.fitness.free.insert(message.from, message.index);
            self.note_controller_clock(message.from, WallMicros(message.reject_hint));
        }
    }

    /// Returns `true` if controller `id` has the file that this one has refused, or space for it.
    fn can_take_refused_file(&self, id: u64) -> bool {
        let has_space = |bytes| self.fitness.free.get(&id).is_some_and(|free| *free >= bytes);
        self.space.holder == Some(ControllerId(id)) || self.space.refused.is_some_and(has_space)
    }

    /// Transfers leadership to a fit voter that has caught up, if this controller is unfit or that voter can take a file
    /// that this one has refused. Returns `true` if it started a transfer.
    pub(super) fn transfer_if_unfit(&mut self) -> bool {
        let now = self.moment.elapsed;
        let is_unfit = !self.can_store() || self.is_clock_outvoted();
        if (!is_unfit && self.space.refused.is_none())
            || self.leading.is_none()
            || self.consensus.is_changing()
            || self.consensus.is_transferring()
            || self.fitness.next_transfer > now
        {
            return false;
        }
        let committed = self.consensus.committed();
        let progress = |id: &u64| self.consensus.progress(*id);
        let fits = |id: &u64| {
            *id != self.id
                && self.fitness.can_store.get(id) == Some(&true)
                && (is_unfit || self.can_take_refused_file(*id))
                && self.has_plausible_clock(*id)
                && self
                    .state
                    .controller(ControllerId(*id))
                    .is_none_or(|other| other.wish == DesiredRole::Voter)
                && progress(id).is_some_and(|follower| has_caught_up(&follower, committed))
        };
        let voters = self.consensus.members().voters.iter().copied().filter(fits);
        let Some(to) = voters.max_by_key(|id| progress(id).map(|follower| follower.matched)) else {
            return false;
        };
        self.fitness.next_transfer = now.after(RETRY_AFTER);
        self.fitness.chosen_successor = None;
        self.consensus.transfer(to);
        self.consensus.is_transferring()
    }
}
