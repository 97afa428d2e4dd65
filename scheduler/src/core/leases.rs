//! Grants leases to machines that joined. An attempt may run only under a valid lease, and is not restarted elsewhere
//! before that expires.
//!
//! The leader declares a node lost after `lost_after` of silence. A machine cannot know when its messages arrive, so its
//! lease counts from when it sent the request. A deposed leader could grant a lease that outlasts its successor's timeout,
//! so the reply waits until a quorum has confirmed the leadership.

use super::Core;
use super::pending_reads::{LeaseRequest, Reader};
use crate::command::{Command, Observation};
use crate::effect::Effect;
use crate::ids::NodeId;
use crate::message::ToWorker;
use crate::state::nodes::Node;
use crate::time::Millis;

impl Core {
    pub(super) fn on_lease_request(&mut self, node: NodeId, sent: Millis) {
        if !self.watch.has_attached(node) {
            return self.request_attach(node);
        }
        // A lost machine gets no lease, even if it reconnects before its loss is committed, because its attempts will
        // restart elsewhere.
        let is_trusted = self.state.node(node).is_some_and(Node::is_up) && !self.losing.contains(&node);
        if let Some(term) = self.leading_term().filter(|_| is_trusted) {
            self.reads.waiting.push(Reader::Machine(LeaseRequest { node, sent, term }));
        }
    }

    pub(super) fn renew_lease(&mut self, request: &LeaseRequest) {
        if self.leading_term() == Some(request.term) {
            let attempts = self.state.node(request.node).into_iter().flat_map(|node| &node.attempts);
            let message = ToWorker::Valid { sent: request.sent, fences: attempts.copied().collect() };
            self.effects.push_back(Effect::SendWorker { node: request.node, message });
            let message = ToWorker::Renewed { sent: request.sent, lost_after: self.limits.lost_after };
            self.effects.push_back(Effect::SendWorker { node: request.node, message });
        }
    }

    /// Records which machines the proposed `commands` declare lost. Once proposed, the declaration can no longer be
    /// withdrawn.
    pub(super) fn note_losses(&mut self, commands: &[Command]) {
        let lost = |command: &Command| match command {
            Command::Observed(Observation::NodeLost { node }) => Some(*node),
            _ => None,
        };
        let machines = self.state.machines();
        self.losing =
            commands.iter().filter_map(lost).filter(|node| machines.node(*node).is_some()).collect();
    }

    /// Marks as detached the machines that the entry in flight declared lost, once that entry is applied. Such a
    /// machine may have attached in the meantime, and becomes ready again only when it attaches once more.
    pub(super) fn settle_losses(&mut self) {
        for node in std::mem::take(&mut self.losing) {
            self.watch.detached(node);
        }
    }
}
