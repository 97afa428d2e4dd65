//! Applies the health checks of machines that joined. While a check fails, no run starts on the machine's nodes, and runs
//! that are there go on.

use super::{ApplyContext, State};
use crate::ids::NodeId;
use crate::message::Report;
use crate::state::nodes::{Node, NodePhase};
use crate::version;

impl State {
    /// A machine reports whether its health checks pass.
    pub(super) fn on_machine_checked(
        &mut self,
        id: NodeId,
        problem: Option<&str>,
        context: &mut ApplyContext<'_>,
    ) {
        let Some(machine) = self.machines.node_mut(id) else { return };
        // A report that was in flight during the revocation must not lift the cordon.
        if machine.is_revoked && self.version >= version::FINAL_REVOCATIONS {
            return;
        }
        machine.problem = problem.map(str::to_owned);
        let is_drained = machine.drained.is_some();
        match self.nodes.get(&id).map(|node| &node.phase) {
            Some(NodePhase::Ready) => self.cordon_unhealthy(id, context),
            // A new VM that cannot take runs counts as a failed boot: the next one would be the same.
            Some(NodePhase::Requested | NodePhase::Booting) => {
                if let Some(problem) = problem {
                    self.on_node_failed(id, problem, context);
                }
            }
            // A check that passes now and then does not refute a high rate of failures.
            Some(_) if self.quarantine_evidence(id).is_some() => {}
            // No client has drained the node, so cordon it afresh: that lifts the cordon or updates its reason.
            Some(NodePhase::Cordoned { with_pool: false, .. }) if !is_drained => {
                self.end_cordon(id, context);
                self.cordon_with_pool(id, context);
            }
            // A machine that is away, or that a client drained, is looked at again when that ends.
            Some(_) | None => {}
        }
    }

    /// Whether an attempt has not started because a health check of its machine fails. The agent reports the check first.
    pub(super) fn is_refused_start(&self, node: NodeId, report: &Report) -> bool {
        self.version >= version::REFUSED_STARTS
            && report.end.is_system()
            && report.started.0 == 0
            && self.machines.node(node).is_some_and(|machine| machine.problem.is_some())
    }

    /// Lets no run start on a ready node if a health check of its machine fails.
    pub(super) fn cordon_unhealthy(&mut self, id: NodeId, context: &mut ApplyContext<'_>) {
        let is_ready = self.nodes.get(&id).is_some_and(Node::is_ready);
        let problem = self.machines.node(id).and_then(|machine| machine.problem.clone());
        if let Some(problem) = problem.filter(|_| is_ready) {
            self.cordon(id, false, &problem, context);
        }
    }
}
