//! Applies the health checks of nodes. While a check fails, no run starts on the node, but runs that are already there
//! continue.

use super::{ApplyContext, State};
use crate::ids::NodeId;
use crate::message::Report;
use crate::mutants::{self, Mutant};
use crate::state::migration;
use crate::state::nodes::{Node, NodePhase};

impl State {
    /// Returns the reason why a health check of the node `id` fails, or `None` if none does.
    pub fn health_problem(&self, id: NodeId) -> Option<&str> {
        match self.machines.node(id) {
            Some(machine) => machine.problem.as_deref(),
            None => self.node(id)?.problem.as_deref(),
        }
    }

    /// Returns the failing health check for which the node `id` is cordoned. Returns `None` if the node is not
    /// cordoned, or is cordoned by a client or a quarantine.
    pub fn cordoning_problem(&self, id: NodeId) -> Option<&str> {
        let NodePhase::Cordoned { with_pool: false, reason } = &self.node(id)?.phase else { return None };
        self.health_problem(id).filter(|problem| *problem == reason.as_str())
    }

    /// Applies a node's report of its health checks. `problem` is `None` if all checks pass.
    pub(super) fn on_machine_checked(
        &mut self,
        id: NodeId,
        problem: Option<&str>,
        context: &mut ApplyContext<'_>,
    ) {
        let is_revocation_final = self.has_reached(migration::FINAL_REVOCATIONS);
        // A node that belongs to no joined machine stores its problem elsewhere.
        let Some(machine) = self.machines.node_mut(id) else {
            return self.on_local_node_checked(id, problem, context);
        };

        // A report that was in flight during the revocation must not lift the cordon. Older logs replay with that report
        // applied.
        if machine.is_revoked && is_revocation_final {
            return;
        }

        machine.problem = problem.map(str::to_owned);
        let is_drained = machine.drained.is_some();
        match self.nodes.get(&id).map(|node| &node.phase) {
            // This does nothing if the checks pass.
            Some(NodePhase::Ready) => self.cordon_unhealthy(id, context),
            // A new VM that cannot take runs counts as a failed boot, because the next VM would have the same problem.
            Some(NodePhase::Requested | NodePhase::Booting) => {
                if let Some(problem) = problem {
                    self.on_node_failed(id, problem, context);
                }
            }
            // An occasional passing health check does not lift a quarantine for a high failure rate.
            Some(_) if self.quarantine_evidence(id).is_some() => {}
            // No client has drained the node, so re-evaluate its cordon. This either lifts the cordon or updates its
            // reason.
            Some(NodePhase::Cordoned { with_pool: false, .. }) if !is_drained => {
                self.end_cordon(id, context);
                self.cordon_with_pool(id, context);
            }
            // A disconnected or drained machine is re-evaluated when it reconnects or is resumed.
            Some(_) | None => {}
        }
    }

    fn on_local_node_checked(&mut self, id: NodeId, problem: Option<&str>, context: &mut ApplyContext<'_>) {
        if !self.has_reached(migration::NODE_HEALTH) || self.health_problem(id) == problem {
            return;
        }

        let was_cordoned = self.cordoning_problem(id).is_some();
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.problem = problem.map(Into::into);
        if was_cordoned {
            self.end_cordon(id, context);
            self.cordon_with_pool(id, context);
        } else {
            self.cordon_unhealthy(id, context);
        }
    }

    /// Returns `true` if the attempt in `report` did not start because a health check of `node` fails. The agent
    /// reports the check before the attempt.
    pub(super) fn is_refused_start(&self, node: NodeId, report: &Report) -> bool {
        self.has_reached(migration::REFUSED_STARTS)
            && report.end.is_system()
            && report.started.0 == 0
            && self.health_problem(node).is_some()
            && !mutants::is(Mutant::ChargeRejection)
    }

    /// Cordons the node `id` if it is ready and one of its health checks fails.
    pub(super) fn cordon_unhealthy(&mut self, id: NodeId, context: &mut ApplyContext<'_>) {
        let is_ready =
            self.nodes.get(&id).is_some_and(Node::is_ready) && !mutants::is(Mutant::UseRejectingNode);
        if is_ready && let Some(problem) = self.health_problem(id).map(str::to_owned) {
            self.cordon(id, false, &problem, context);
        }
    }
}
