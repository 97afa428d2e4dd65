//! Membership changes, as log entries carry them.

use crate::stored::{self, Unreadable};
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};
use serde::{Deserialize, Serialize};

/// A membership change. All steps take effect together; more than one step needs joint consensus. A change without
/// steps ends joint consensus.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipChange {
    /// The new role of each controller.
    pub steps: Vec<(u64, Role)>,
}

/// A controller's role after a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    Voter,
    Learner,
    /// Removed from the group.
    Gone,
}

impl MembershipChange {
    /// Ends joint consensus.
    pub fn leave_joint() -> MembershipChange {
        MembershipChange::default()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        stored::write(self)
    }

    /// Reads what `encode` wrote. Empty data ends joint consensus, as the Raft library itself proposes it.
    pub(super) fn decode(data: &[u8]) -> Result<MembershipChange, Unreadable> {
        if data.is_empty() { Ok(MembershipChange::default()) } else { stored::read(data) }
    }

    pub(super) fn to_raft(&self) -> ConfChangeV2 {
        let mut change = ConfChangeV2::default();
        if !self.steps.is_empty() {
            // Leave joint consensus explicitly, because the library's automatic exit does not survive a change of leader.
            let transition = match self.steps.len() {
                1 => ConfChangeTransition::Auto,
                _ => ConfChangeTransition::Explicit,
            };
            change.set_transition(transition);
        }
        let steps = self.steps.iter().map(|(id, role)| {
            let mut single = ConfChangeSingle::default();
            single.set_change_type(match role {
                Role::Voter => ConfChangeType::AddNode,
                Role::Learner => ConfChangeType::AddLearnerNode,
                Role::Gone => ConfChangeType::RemoveNode,
            });
            single.node_id = *id;
            single
        });
        change.set_changes(steps.collect());
        change
    }

    /// The change in the Raft library's encoding. Only the controller that proposes it reads these bytes.
    pub(super) fn to_proposal(&self) -> Vec<u8> {
        self.to_raft().write_to_bytes().expect("a membership change can be encoded")
    }
}
