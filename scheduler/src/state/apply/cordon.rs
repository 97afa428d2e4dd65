//! Applies the drains that clients request. Draining a node or a pool releases no node, and stops runs only at a
//! deadline.

use super::client::CommandReply;
use super::stops::StopRequest;
use super::{ApplyContext, IndexUpdate, State};
use crate::command::{ClusterDrain, Outcome};
use crate::event::NodeChange;
use crate::ids::{Fence, NodeId, PoolId};
use crate::limits::agreed;
use crate::message::StopCause;
use crate::refusal::Refusal;
use crate::state::nodes::{Node, NodePhase};
use crate::time::{Millis, WallMicros};

/// Truncates a reason for storage.
fn shortened(reason: &str) -> String {
    reason.chars().take(agreed::REASON).collect()
}

impl State {
    /// Cordons the node `id`, so that no run starts on it until it is resumed.
    pub(super) fn cordon(
        &mut self,
        id: NodeId,
        with_pool: bool,
        reason: &str,
        context: &mut ApplyContext<'_>,
    ) {
        let reason = reason.to_owned();
        self.record_node(id, NodeChange::Cordoned { reason: reason.clone() }, context);
        self.set_phase(id, NodePhase::Cordoned { with_pool, reason }, context);
    }

    /// Drains a node that has just become ready if a client drained its pool meanwhile.
    pub(super) fn cordon_with_pool(&mut self, id: NodeId, context: &mut ApplyContext<'_>) {
        let pool = self.nodes.get(&id).map(|node| node.pool);
        if let Some(reason) = pool.and_then(|pool| self.pool_drain(pool)).map(str::to_owned) {
            self.cordon(id, true, &reason, context);
        }
    }

    /// Lets runs start on a node again, unless a health check of its machine fails.
    pub(super) fn end_cordon(&mut self, id: NodeId, context: &mut ApplyContext<'_>) {
        self.record_node(id, NodeChange::Resumed, context);
        self.set_phase(id, NodePhase::Ready, context);
        self.cordon_unhealthy(id, context);
    }

    pub(super) fn drain_node_for_client(
        &mut self,
        id: NodeId,
        reason: &str,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let is_own_machine = self.is_own_machine(id);
        let node = self.nodes.get(&id).ok_or(Refusal::UnknownNode(id))?;

        if node.is_ready() || node.is_cordoned() {
            self.cordon(id, false, &shortened(reason), context);
        } else if !is_own_machine {
            return Err(Refusal::UnknownNode(id));
        }

        if let Some(machine) = self.machines.node_mut(id) {
            machine.drained = Some(shortened(reason));
        }
        Ok(Outcome::Done)
    }

    pub(super) fn drain_within(
        &mut self,
        id: NodeId,
        reason: &str,
        time: Millis,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let outcome = self.drain_node_for_client(id, reason, context)?;

        // A lost machine is not cordoned and has no runs, so it needs no deadline.
        if let Some(node) = self.nodes.get_mut(&id).filter(|node| node.is_cordoned()) {
            node.drain_deadline = Some(WallMicros(self.wall.0.saturating_add(time.0.saturating_mul(1000))));
        }
        Ok(outcome)
    }

    /// Requests the runs on the node `id` to stop, if the deadline of its drain has passed.
    pub(super) fn vacate(&mut self, id: NodeId, context: &mut ApplyContext<'_>) -> Option<()> {
        let node =
            self.nodes.get(&id).filter(|node| node.drain_deadline.is_some_and(|at| at <= self.wall))?;
        let fences: Vec<Fence> =
            node.attempts.iter().copied().filter(|fence| self.is_running(*fence)).collect();
        let reason = format!("stopped at the deadline for draining node {id}");
        self.stop_attempts(&fences, &StopRequest::new(StopCause::Drained).with_reason(reason), context);
        Some(())
    }

    pub(super) fn resume_node(&mut self, id: NodeId, context: &mut ApplyContext<'_>) -> CommandReply {
        let node = self.nodes.get(&id).ok_or(Refusal::UnknownNode(id))?;
        if self.machines.node(id).is_some_and(|machine| machine.is_revoked) {
            return Err(Refusal::UnknownNode(id));
        }

        match &node.phase {
            NodePhase::Ready => {}
            NodePhase::Unusable { .. } if self.is_own_machine(id) => {}
            NodePhase::Cordoned { .. } => {
                if let Some(pool) = self.pools.get(&node.pool)
                    && self.pool_drain(node.pool).is_some()
                {
                    return Err(Refusal::PoolDrained { node: id, pool: pool.settings.name.clone() });
                }
                self.failing.remove(&id);
                self.end_cordon(id, context);
            }
            NodePhase::Requested
            | NodePhase::Booting
            | NodePhase::Draining { .. }
            | NodePhase::Unusable { .. }
            | NodePhase::Leaving => return Err(Refusal::UnknownNode(id)),
        }

        if let Some(machine) = self.machines.node_mut(id) {
            machine.drained = None;
        }
        Ok(Outcome::Done)
    }

    /// Returns the id of the pool called `name` in `workspace`, or a refusal if the pool does not exist or is being
    /// deleted.
    pub(super) fn open_pool(&self, workspace: &str, name: &str) -> Result<PoolId, Refusal> {
        let found = self.workspace(workspace).and_then(|workspace| self.find_pool(workspace, name));
        match found {
            Some((_, pool)) if pool.deleting => Err(Refusal::PoolDeleting(name.to_owned())),
            Some((id, pool)) if !pool.is_pruned => Ok(id),
            Some(_) | None => Err(Refusal::UnknownPool(name.chars().take(300).collect())),
        }
    }

    pub(super) fn drain_pool(
        &mut self,
        workspace: &str,
        name: &str,
        reason: &str,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let id = self.open_pool(workspace, name)?;
        self.drained_pools.insert(id, shortened(reason));
        self.follow_pool_drain(id, context);
        Ok(Outcome::Done)
    }

    pub(super) fn resume_pool(
        &mut self,
        workspace: &str,
        name: &str,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let id = self.open_pool(workspace, name)?;
        self.drained_pools.remove(&id);
        self.follow_pool_drain(id, context);
        Ok(Outcome::Done)
    }

    /// Cordons the nodes of the pool `id` if it is drained, and resumes them otherwise. Nodes that a client drained
    /// individually stay as they are.
    pub(super) fn follow_pool_drain(&mut self, id: PoolId, context: &mut ApplyContext<'_>) {
        let is_cordoned = |node: &Node| matches!(node.phase, NodePhase::Cordoned { with_pool: true, .. });
        if let Some(reason) = self.pool_drain(id).map(str::to_owned) {
            for node in self.filter_pool_nodes(id, |node| node.is_ready() || is_cordoned(node)) {
                self.cordon(node, true, &reason, context);
            }
        } else {
            for node in self.filter_pool_nodes(id, is_cordoned) {
                self.end_cordon(node, context);
            }
        }
        context.touch(IndexUpdate::Pool(id));
    }

    pub(super) fn set_drain(
        &mut self,
        drain: Option<ClusterDrain>,
        context: &mut ApplyContext<'_>,
    ) -> Outcome {
        let before = self.drain.unwrap_or_default();
        self.drain = drain.map(|drain| ClusterDrain {
            force: drain.force || before.force,
            persists: drain.persists || before.persists,
        });
        for (pool, _) in self.pools.iter() {
            context.touch(IndexUpdate::Pool(pool));
        }
        Outcome::Done
    }

    fn filter_pool_nodes(&self, pool: PoolId, is_wanted: impl Fn(&Node) -> bool) -> Vec<NodeId> {
        let nodes = self.nodes.iter().filter(|(_, node)| node.pool == pool && is_wanted(node));
        nodes.map(|(id, _)| id).collect()
    }
}
