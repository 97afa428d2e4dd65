//! The requests of clients, as the clients see them.

use crate::events::CallKind;
use tidegate_scheduler::command::ClientCommand;

/// A request of a client.
pub(crate) struct ClientRequest {
    pub(crate) client: u64,
    pub(crate) what: CallKind,
    pub(crate) attempt: u32,
    pub(crate) has_response: bool,
    /// The controller that the requested one replaces.
    pub(crate) replaces: Option<u64>,
}

impl ClientRequest {
    /// Describes a request that was never answered.
    pub(crate) fn describe(&self) -> String {
        let mut text = format!("{:?}", self.what);
        text.truncate(text.floor_char_boundary(200));
        format!("client {} after {} attempts: {text}", self.client, self.attempt)
    }

    /// Whether the request may still change membership.
    pub(crate) fn changes_members(&self) -> bool {
        let CallKind::Command { command, .. } = &self.what else { return false };
        let changes =
            matches!(**command, ClientCommand::AddController { .. } | ClientCommand::RemoveController { .. });
        changes && !self.has_response
    }
}
