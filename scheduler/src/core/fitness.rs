//! Decides whether a controller is fit to lead, and transfers leadership from one that is not to a voter that is.
//!
//! A controller is fit if its log has space, its driver reports no problem, and its clock agrees with the majority.
//! Elections ignore fitness: a fit voter with an older log must not block the only voter that can lead.

use super::Core;
use crate::consensus::{PeerMessage, PeerMessageKind};
use crate::controllers::DesiredRole;
use crate::ids::ControllerId;
use crate::plan::membership::has_caught_up;
use crate::time::{Millis, WallMicros};
use std::collections::BTreeMap;

/// The delay between attempts to transfer leadership. It is needed because nothing is planned during a transfer.
const RETRY_AFTER: Millis = Millis::seconds(5);

fn is_response(kind: PeerMessageKind) -> bool {
    matches!(kind, PeerMessageKind::AppendResponse | PeerMessageKind::HeartbeatResponse)
}

/// What the other controllers have reported since this controller became the leader.
#[derive(Default)]
pub(super) struct FitnessReports {
    /// Whether each controller can store what a leader must.
    can_store: BTreeMap<u64, bool>,
    next_transfer: Millis,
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
        }
    }

    /// Records what the sender of `message` reports about its fitness.
    pub(super) fn note_fitness(&mut self, message: &PeerMessage) {
        if self.leading.is_none() || message.term != self.consensus.term() || !is_response(message.kind) {
            return;
        }
        self.fitness.can_store.insert(message.from, message.has_room);
        if message.kind == PeerMessageKind::HeartbeatResponse && message.reject_hint > 0 {
            self.note_controller_clock(message.from, WallMicros(message.reject_hint));
        }
    }

    /// Transfers leadership if this controller is unfit, and a fit voter has caught up. Returns `true` if it started a
    /// transfer.
    pub(super) fn transfer_if_unfit(&mut self) -> bool {
        let now = self.moment.elapsed;
        if (self.can_store() && !self.is_clock_outvoted())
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
        self.consensus.transfer(to);
        self.consensus.is_transferring()
    }
}
