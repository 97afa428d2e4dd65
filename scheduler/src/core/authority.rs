//! Follows the renewal of the cluster's CA on the leader.

use super::Core;
use crate::command::{ClientCommand, Command, Observation};
use crate::ids::{ContentId, ControllerId, NodeId};
use crate::plan;
use crate::refusal::Refusal;

impl Core {
    /// Ends the renewal once nobody needs the former CA.
    pub(super) fn propose_end_of_renewal(&mut self) {
        if self.leading.is_none() || !self.in_flight.is_empty() {
            return;
        }
        let over = plan::authority::is_over(&self.state, self.cluster_now());
        let Some(renewal) = self.state.authority().renewal().filter(|_| over) else { return };
        let command =
            Command::Client { key: None, command: ClientCommand::EndAuthorityRenewal { id: renewal.new.id } };
        self.enqueue_once(command);
    }

    /// Refuses to end a renewal while a controller that is connected has not stored the new authority: the cluster would lose
    /// it. Only the leader knows which are connected.
    pub(super) fn check_end_of_renewal(&self, command: ClientCommand) -> Result<ClientCommand, Refusal> {
        let ClientCommand::EndAuthorityRenewal { .. } = command.bare() else { return Ok(command) };
        let is_connected = |id: &ControllerId| {
            *id == self.id() || self.progress(*id).is_some_and(|progress| progress.active)
        };
        match self.state.controllers_behind().find(is_connected) {
            Some(id) => Err(Refusal::AuthorityNotStored(id)),
            None => Ok(command),
        }
    }

    /// A node has shown its certificate.
    pub(super) fn on_certified(&mut self, node: NodeId, authority: ContentId) {
        let has_changed = self.state.authority().renewal().is_some_and(|renewal| {
            renewal.is_behind(node) == (authority == renewal.new.id) && self.state.node(node).is_some()
        });
        if has_changed {
            self.observe(Observation::NodeCertified { node, authority });
        }
    }
}
