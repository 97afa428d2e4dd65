//! Changes to the membership of the Raft group, in the form in which log entries store them.

use crate::stored::{self, Unreadable};
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};
use serde::{Deserialize, Serialize};

/// A change to the membership of the Raft group. All steps take effect together; more than one step requires joint
/// consensus. A change without steps ends joint consensus.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipChange {
    /// The id and the new role of each affected controller.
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
    /// Creates the empty change, which ends joint consensus.
    pub fn leave_joint() -> MembershipChange {
        MembershipChange::default()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        stored::write(self)
    }

    /// Deserializes a change that `encode` wrote. Empty data decodes as the change that ends joint consensus, because
    /// the Raft library itself proposes that change in this form.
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

    /// Serializes the change in the Raft library's encoding. Only the controller that proposes the change reads these
    /// bytes.
    pub(super) fn to_proposal(&self) -> Vec<u8> {
        self.to_raft().write_to_bytes().expect("a membership change can be encoded")
    }
}
