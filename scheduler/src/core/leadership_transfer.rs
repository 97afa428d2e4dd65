//! Transfers leadership from a leader without disk space to a voter that has space.
//!
//! Each controller reports its disk space in its responses to the leader. Elections ignore disk space: a voter with
//! space but an older log must not block the only voter that can lead.

use super::Core;
use crate::consensus::{PeerMessage, PeerMessageKind};
use crate::controllers::DesiredRole;
use crate::ids::ControllerId;
use crate::plan::membership::has_caught_up;
use crate::time::Millis;

/// The delay between attempts to transfer leadership. It is needed because nothing is planned during a transfer.
const RETRY_AFTER: Millis = Millis::seconds(5);

fn is_response(kind: PeerMessageKind) -> bool {
    matches!(kind, PeerMessageKind::AppendResponse | PeerMessageKind::HeartbeatResponse)
}

impl Core {
    /// Records in the outgoing `message` whether this controller has disk space.
    pub(super) fn report_disk_space(&self, message: &mut PeerMessage) {
        message.has_room = self.pressure.is_none();
    }

    /// Records whether the sender of `message` has disk space.
    pub(super) fn note_disk_space(&mut self, message: &PeerMessage) {
        if self.leading.is_none() || message.term != self.consensus.term() || !is_response(message.kind) {
            return;
        }
        if message.has_room {
            self.disk_space.with_space.insert(message.from)
        } else {
            self.disk_space.with_space.remove(&message.from)
        };
    }

    /// Transfers leadership if this controller's disk has no space, and a voter with space has caught up. Returns
    /// `true` if it started a transfer.
    pub(super) fn transfer_without_disk_space(&mut self) -> bool {
        let now = self.moment.elapsed;
        if self.pressure.is_none()
            || self.leading.is_none()
            || self.consensus.is_changing()
            || self.consensus.is_transferring()
            || self.disk_space.next_transfer > now
        {
            return false;
        }
        let committed = self.consensus.committed();
        let progress = |id: &u64| self.consensus.progress(*id);
        let fits = |id: &u64| {
            *id != self.id
                && self.disk_space.with_space.contains(id)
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
        self.disk_space.next_transfer = now.after(RETRY_AFTER);
        self.consensus.transfer(to);
        self.consensus.is_transferring()
    }
}
