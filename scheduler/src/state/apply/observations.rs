//! Applies reports from agents, providers and the leader.

use super::{ApplyContext, IndexUpdate, State};
use crate::command::Observation;
use crate::event::{NodeChange, What};
use crate::ids::{Fence, NodeId, PoolId};
use crate::isolation::Isolation;
use crate::message::{End, Report, ToWorker};
use crate::mutants::{self, Mutant};
use crate::resources::Tier;
use crate::state::migration;
use crate::state::nodes::NodePhase;
use crate::time::Millis;

const SIGKILL: i32 = 9;

impl State {
    /// Passes an observation to its handler. Observations state facts, so they get no reply, and one about a node or attempt
    /// that is gone has no effect.
    pub(super) fn apply_observed(&mut self, observation: &Observation, context: &mut ApplyContext<'_>) {
        match observation {
            Observation::ControllerSeen { id, card } => self.on_controller_seen(*id, card, context),
            Observation::NodeBooting { node } => self.on_node_booting(*node, context),
            Observation::NodeCreated { node, vm, ago, .. } => {
                self.on_vm_created(*node, vm, *ago, context);
                self.on_node_booting(*node, context);
            }
            Observation::NodeReady { node, incarnation } => self.on_node_ready(*node, *incarnation, context),
            Observation::NodePlaced { node, domain } => {
                if let Some(node) = self.nodes.get_mut(node) {
                    node.domain = domain.as_str().into();
                }
                context.touch(IndexUpdate::Node(*node));
            }
            Observation::NodeReachable { node, address } => {
                if let Some(node) = self.nodes.get_mut(node) {
                    node.address = address.as_str().into();
                }
            }
            Observation::AgentIdentified { node, protocol } => {
                self.on_agent_identified(*node, *protocol, context)
            }
            Observation::NodeEvicted { node, notice } => self.on_node_evicted(*node, *notice, context),
            Observation::EndAnnounced { node, ends_in } => self.on_end_announced(*node, *ends_in, context),
            Observation::NodeRefused { node, scarce, reason } => {
                self.on_node_refused(*node, *scarce, reason, context);
            }
            Observation::Checkpointed { fence, content } => {
                let is_save = true;
                self.store_checkpoint(*fence, *content, is_save, context)
            }
            // A snapshot is a checkpoint in which the program has saved nothing new.
            Observation::SnapshotStored { fence, content } => {
                let is_save = false;
                self.store_checkpoint(*fence, *content, is_save, context)
            }
            Observation::SaveCaptured { fence, age } => self.on_save_captured(*fence, *age, context),
            Observation::NodeFailed { node, reason } => self.on_node_failed(*node, reason, context),
            Observation::NodeOverused { node, reason } => self.on_node_overused(*node, reason, context),
            Observation::NodeOutOfMemory { node, reason, suspects } => {
                self.on_node_out_of_memory(*node, reason, suspects, context);
            }
            Observation::GpusReported { node, records } => self.on_gpus_reported(*node, records, context),
            Observation::IsolationReported { node, isolation } => {
                self.set_isolation(*node, *isolation, context)
            }
            Observation::ToolsReported { node, missing } => self.on_tools_reported(*node, *missing, context),
            Observation::BillingEnded { node, ago } => {
                self.end_billing(*node, *ago);
            }
            Observation::Outage { span } => self.book_outage(*span),
            Observation::Stalls { node, stalls } => self.on_stalls_reported(*node, stalls, context),
            Observation::NodeLost { node } => self.on_node_lost(*node, context),
            Observation::NodeGone { node } => self.on_node_gone(*node, context),
            Observation::Ended { node, report } => self.attempt_ended(*node, report, context),
            Observation::LogsSalvaged { node, report } => self.on_late_report(*node, report, context),
            Observation::AttemptLost { fence } => {
                self.attempt_lost(*fence, "its agent no longer knows it", context);
            }
            Observation::MachineChecked { node, problem } => {
                self.on_machine_checked(*node, problem.as_deref(), context);
            }
            Observation::NodeCertified { node, authority } => {
                self.on_node_certified(*node, *authority, context);
            }
        }
    }

    fn on_node_booting(&mut self, id: NodeId, context: &mut ApplyContext<'_>) {
        if self.nodes.get(&id).is_some_and(|node| node.phase == NodePhase::Requested) {
            self.set_phase(id, NodePhase::Booting, context);
        }
    }

    fn on_agent_identified(&mut self, id: NodeId, protocol: u32, context: &mut ApplyContext<'_>) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.agent_protocol = Some(protocol);
            context.touch(IndexUpdate::Node(id));
        }
    }

    /// Handles an agent that attaches. A new `incarnation` means that the node has lost whatever ran on it.
    fn on_node_ready(&mut self, id: NodeId, incarnation: u64, context: &mut ApplyContext<'_>) {
        let Some(node) = self.nodes.get(&id) else { return };
        // After a restore from a backup, a machine counts as absent until its agent attaches.
        self.machines.absent.remove(&id);

        match node.phase {
            NodePhase::Requested | NodePhase::Booting => {
                let pool = node.pool;
                let took = self.now.since(node.requested);
                self.on_node_booted(id, pool, took, incarnation, context);
            }
            NodePhase::Ready | NodePhase::Draining { .. } | NodePhase::Cordoned { .. }
                if node.incarnation != incarnation =>
            {
                self.lose_attempts(id, "its node was recreated", context);
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.incarnation = incarnation;
                }
            }
            // A joined machine may come back after any silence, unless it was revoked. A VM that is unusable stays so.
            NodePhase::Unusable { .. }
                if self.is_own_machine(id)
                    && self.machines.node(id).is_some_and(|machine| !machine.is_revoked) =>
            {
                self.on_machine_returned(id, incarnation, context);
            }
            // The agent has only reconnected, or the node is beyond use.
            NodePhase::Ready
            | NodePhase::Draining { .. }
            | NodePhase::Unusable { .. }
            | NodePhase::Leaving
            | NodePhase::Cordoned { .. } => {}
        }
    }

    /// Makes a new node ready, whose boot `took` this long. A drain of its pool or a failing health check applies at once.
    fn on_node_booted(
        &mut self,
        id: NodeId,
        pool: PoolId,
        took: Millis,
        incarnation: u64,
        context: &mut ApplyContext<'_>,
    ) {
        self.on_vm_ready(id, pool);
        self.set_phase(id, NodePhase::Ready, context);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.incarnation = incarnation;
        }

        if let Some(pool) = self.pools.get_mut(&pool) {
            pool.boot_succeeded(took);
            if self.scarce.granted(pool) {
                // Other pools may have been waiting for the same shortage to end.
                context.touch(IndexUpdate::Quota);
            }
        }
        context.touch(IndexUpdate::Pool(pool));

        self.record_node(id, NodeChange::Ready, context);
        self.cordon_with_pool(id, context);
        if self.has_reached(migration::NODE_HEALTH) {
            self.cordon_unhealthy(id, context);
        }
    }

    /// Makes a machine's node ready when its agent attaches after joining, or after a long silence. Any drain or
    /// failing health check is applied again.
    fn on_machine_returned(&mut self, id: NodeId, incarnation: u64, context: &mut ApplyContext<'_>) {
        self.set_phase(id, NodePhase::Ready, context);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.incarnation = incarnation;
        }
        self.record_node(id, NodeChange::Ready, context);
        self.cordon_with_pool(id, context);
        if let Some(reason) = self.machines.node(id).and_then(|machine| machine.drained.clone()) {
            self.cordon(id, false, &reason, context);
        }
        self.cordon_unhealthy(id, context);
    }

    pub(super) fn on_node_failed(&mut self, id: NodeId, reason: &str, context: &mut ApplyContext<'_>) {
        let was_coming = self.nodes.get(&id).is_some_and(|node| node.is_coming());
        self.fail_node(id, reason, context);
        if was_coming {
            self.on_vm_failed(id, reason);
        }
    }

    /// Makes a node unusable, without blaming the image or the setup of its VM.
    pub(super) fn fail_node(&mut self, id: NodeId, reason: &str, context: &mut ApplyContext<'_>) {
        let Some(node) = self.nodes.get(&id) else { return };
        if matches!(node.phase, NodePhase::Unusable { .. } | NodePhase::Leaving) {
            return;
        }

        let pool = node.pool;
        let now = self.now;
        if node.is_coming() {
            if let Some(pool) = self.pools.get_mut(&pool) {
                pool.boot_failed(now, reason.to_owned());
            }
            context.touch(IndexUpdate::Pool(pool));
        }

        self.lose_attempts(id, &format!("its node failed: {reason}"), context);
        self.set_phase(id, NodePhase::Unusable { reason: reason.to_owned() }, context);
        self.record_node(id, NodeChange::Failed { reason: reason.to_owned() }, context);
    }

    fn on_node_overused(&mut self, id: NodeId, reason: &str, context: &mut ApplyContext<'_>) {
        for fence in self.fences_on(id) {
            let end = End::Signaled { signal: SIGKILL, out_of_memory: false };
            self.fail_killed_attempt(fence, end, reason, context);
        }
        self.on_node_failed(id, reason, context);
    }

    fn on_node_out_of_memory(
        &mut self,
        id: NodeId,
        reason: &str,
        suspects: &[Fence],
        context: &mut ApplyContext<'_>,
    ) {
        // An attempt that was alone on the node is to blame in any case.
        let mut culprits = self.fences_on(id);
        if culprits.len() > 1 {
            culprits.retain(|fence| suspects.contains(fence));
        }

        for fence in culprits {
            let Some(attempt) = self.attempt(fence) else { continue };
            let reason =
                format!("out of memory: it may use {} MiB, and {reason}", attempt.granted().memory_mib);
            let end = End::Signaled { signal: SIGKILL, out_of_memory: true };
            self.fail_killed_attempt(fence, end, &reason, context);
        }
        self.on_node_failed(id, reason, context);
    }

    fn on_node_lost(&mut self, id: NodeId, context: &mut ApplyContext<'_>) {
        if !self.nodes.get(&id).is_some_and(|node| node.is_up()) {
            return;
        }

        // A cloud may evict a low-priority VM without notice, so treat its loss as an eviction.
        let pool = self.nodes.get(&id).and_then(|node| self.pools.get(&node.pool));
        if self.rentals.vm(id).is_some() && pool.is_some_and(|pool| pool.settings.tier == Tier::LowPriority) {
            return self.on_node_evicted(id, Millis(0), context);
        }

        let is_revoked = self.machines.node(id).is_some_and(|machine| machine.is_revoked);
        let reason = if is_revoked && self.has_reached(migration::STOPPED_MACHINES) {
            "its machine was removed from the cluster, and its lease has ended"
        } else {
            "its node was silent for too long"
        };
        self.lose_attempts(id, reason, context);
        self.set_phase(id, NodePhase::Unusable { reason: "silent for too long".into() }, context);
        self.record_node(id, NodeChange::Lost, context);
    }

    /// Removes a node and every record of it, and refunds its quota.
    pub(super) fn on_node_gone(&mut self, id: NodeId, context: &mut ApplyContext<'_>) {
        let Some(node) = self.nodes.get(&id) else { return };
        let pool_id = node.pool;
        let stage = node.stage();
        let size = node.size;
        let now = self.moment();

        // These steps need the node, so they come before its removal. They update its VM size's eviction statistics, end its
        // attempts, inform history, and close its bill.
        self.record_lifetime(pool_id, self.now.since(node.requested));
        self.lose_attempts(id, "its node is gone", context);
        self.record_node(id, NodeChange::Gone, context);
        self.on_vm_gone(id, pool_id);
        self.withdraw_announced_end(id, pool_id, context);
        debug_assert!(self.fences_on(id).is_empty(), "{id} is removed while it has attempts");

        // Only nodes that are not confined have a record of their isolation, so this removes it.
        self.set_isolation(id, Isolation::Confined, context);
        self.nodes.remove(&id);
        self.machines.remove_node(id);
        self.authority.forget(id);
        self.failing.remove(&id);
        self.gpus.remove(&id);

        // Refund the quota in the stage in which it was charged. Only a node in a pool of unequal machines has its own `size`.
        if let Some(pool) = self.pools.get_mut(&pool_id) {
            pool.nodes -= 1;
            let account = pool.account();
            let vcpu = size.unwrap_or(*pool.capacity()).vcpu;
            if !mutants::is(Mutant::SkipRefund) {
                self.quota.refund(&account, stage, vcpu.into(), now);
            }
            context.touch(IndexUpdate::Quota);
        }

        context.touch(IndexUpdate::Node(id));
        context.touch(IndexUpdate::Pool(pool_id));
        // A pool of machines follows the number and the sizes of its nodes. A pool that is being deleted goes with its last
        // node.
        self.count_machine_nodes(pool_id, context);
        let added_size = None;
        self.count_size(pool_id, size, added_size, context);
        self.drop_pool_if_empty(pool_id, context);
    }

    fn attempt_ended(&mut self, node: NodeId, report: &Report, context: &mut ApplyContext<'_>) {
        // Acknowledge even a superseded or duplicate report, so that the agent can forget the attempt.
        context.send(node, ToWorker::Acknowledge { fence: report.fence });
        if self.attempts.get(&report.fence).is_some_and(|attempt| attempt.node == node) {
            self.accept_report(report, context);
        } else if mutants::is(Mutant::DropFence)
            && let Some(fence) = self.nodes.get(&node).and_then(|node| node.attempts.first().copied())
        {
            self.accept_report(&Report { fence, ..report.clone() }, context);
        } else {
            self.on_late_report(node, report, context);
        }
    }

    /// Forwards to history a report about an attempt that has already ended. The state no longer records where the
    /// attempt ran, so history checks that it was on `node`.
    fn on_late_report(&self, node: NodeId, report: &Report, context: &mut ApplyContext<'_>) {
        if self.has_reached(migration::LATE_REPORTS) && self.attempts.get(&report.fence).is_none() {
            context.event(What::ReportedLate { node, report: Box::new(report.clone()) });
        }
    }

    pub(super) fn lose_attempts(&mut self, node: NodeId, reason: &str, context: &mut ApplyContext<'_>) {
        for fence in self.fences_on(node) {
            self.attempt_lost(fence, reason, context);
        }
    }

    /// Changes a node's phase, and its charge in the quota ledger.
    pub(super) fn set_phase(&mut self, id: NodeId, phase: NodePhase, context: &mut ApplyContext<'_>) {
        let now = self.moment();
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };

        // Any change of phase supersedes a quarantine. Otherwise its expiry would also end a client's drain, for example.
        if let Some(failing) = self.failing.get_mut(&id) {
            failing.until = None;
            failing.evidence = None;
        }

        // Quota counts a node in one of three stages: requested, being created, or existing. A node serves if it takes runs
        // now, or will once it is ready.
        let old_stage = node.stage();
        let served = node.serves();
        debug_assert_ne!(node.phase, NodePhase::Leaving, "{id} was released, and cannot become {phase:?}");
        node.phase = phase;
        debug_assert!(node.is_up() || node.attempts.is_empty(), "{id} is {:?}, but has attempts", node.phase);
        node.drain_deadline = None;
        node.since = self.now;
        let new_stage = node.stage();

        if served && !node.serves() {
            // Other pools can start counting on this node's quota, so they must be replanned.
            context.touch(IndexUpdate::Quota);
        }

        // Move the node's charge to its new stage.
        if old_stage != new_stage
            && let Some(pool) = self.pools.get(&node.pool)
        {
            let account = pool.account();
            let vcpu = u64::from(node.capacity(pool).vcpu);
            self.quota.refund(&account, old_stage, vcpu, now);
            if !mutants::is(Mutant::LoseCharge) {
                self.quota.charge(&account, new_stage, vcpu, now);
            }
        }

        context.touch(IndexUpdate::Node(id));
    }

    pub(super) fn record_node(&self, node: NodeId, change: NodeChange, context: &mut ApplyContext<'_>) {
        let pool = self.nodes.get(&node).and_then(|node| self.pools.get(&node.pool));
        let pool = pool.map(|pool| pool.settings.name.clone()).unwrap_or_default();
        context.event(What::Node { node, pool, change });
    }

    pub(super) fn drop_pool_if_empty(&mut self, id: PoolId, context: &mut ApplyContext<'_>) {
        let Some(pool) = self.pools.get(&id) else { return };
        if !pool.deleting || pool.nodes > 0 || pool.open_runs > 0 {
            return;
        }
        let settings = pool.settings.clone();
        debug_assert!(self.nodes().all(|(_, node)| node.pool != id), "{id} is dropped before its nodes");

        self.pools.remove(&id);
        self.drained_pools.remove(&id);
        self.outcomes.remove(&id);
        self.pool_options.remove(&id);
        self.bookings.remove(&|stored| stored.pool == id);
        self.machines.remove_pool(id);
        self.rentals.pools.remove(&id);

        // Runs that moved from this pool to a fallback are no longer charged to this pool's team.
        self.run_quota = self.recount_quota();
        context.touch(IndexUpdate::Pool(id));
        context.event(What::PoolDeleted { workspace: settings.workspace, pool: settings.name });
    }
}
