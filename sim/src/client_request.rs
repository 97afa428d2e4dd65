//! The requests of clients, as the clients see them.

use crate::events::CallKind;
use tidegate_scheduler::command::ClientCommand;

/// A request of a client.
pub(crate) struct ClientRequest {
    pub(crate) client: u64,
    pub(crate) what: CallKind,
    pub(crate) attempt: u32,
    pub(crate) has_response: bool,
    /// For a request that adds a controller, the controller that the new one replaces, if any.
    pub(crate) replaces: Option<u64>,
}

impl ClientRequest {
    /// Describes the request, for reporting that it never got a response.
    pub(crate) fn describe(&self) -> String {
        let mut text = format!("{:?}", self.what);
        text.truncate(text.floor_char_boundary(200));
        format!("client {} after {} attempts: {text}", self.client, self.attempt)
    }

    /// Returns `true` if the request adds or removes a controller and has no response yet, so that it may still change
    /// the membership.
    pub(crate) fn changes_members(&self) -> bool {
        let CallKind::Command { command, .. } = &self.what else { return false };
        let changes =
            matches!(**command, ClientCommand::AddController { .. } | ClientCommand::RemoveController { .. });
        changes && !self.has_response
    }
}
