//! Tracks the renewal of the cluster's CA on the leader.

use super::Core;
use crate::command::{ClientCommand, Command, Observation};
use crate::ids::{ContentId, ControllerId, NodeId};
use crate::plan;
use crate::refusal::Refusal;

impl Core {
    /// Proposes to end the CA renewal once no member needs the previous CA.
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

    /// Refuses a command that ends a CA renewal while a connected controller has not stored the new CA, because the
    /// cluster would lose that controller. Other commands are returned unchanged.
    ///
    /// The check is made here because only the leader knows which controllers are connected.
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

    /// Handles a node presenting a certificate issued by `authority`. Logs an observation if this changes the node's
    /// status in the current CA renewal.
    pub(super) fn on_certified(&mut self, node: NodeId, authority: ContentId) {
        let has_changed = self.state.authority().renewal().is_some_and(|renewal| {
            renewal.is_behind(node) == (authority == renewal.new.id) && self.state.node(node).is_some()
        });
        if has_changed {
            self.observe(Observation::NodeCertified { node, authority });
        }
    }
}
