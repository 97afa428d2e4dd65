//! Applies the joining and leaving of machines. Their nodes exist as long as they are members.

use super::client::CommandReply;
use super::unequal_machines::{NO_MACHINE, check_size, stated_size};
use super::{ApplyContext, IndexUpdate, State};
use crate::command::{Outcome, PoolSettings};
use crate::event::NodeChange;
use crate::ids::{ContentId, NodeId, PoolId};
use crate::limits::agreed;
use crate::machine::{Admits, DOMAIN_LABEL, JoinToken, JoiningMachine, Labels};
use crate::message::{StopCause, ToWorker};
use crate::refusal::{Refusal, check_limit};
use crate::resources::{Resources, VmSize};
use crate::state::machines::{MACHINES_REGION, MachineNode, nodes_on};
use crate::state::migration;
use crate::state::nodes::{Node, NodePhase};
use crate::state::pools;
use crate::state::quota::Stage;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_types::names::check_name;

/// The reason shown for the node of a machine that has joined, until its agent attaches.
const NOT_CONNECTED: &str = "its agent has not connected yet";

impl State {
    /// Creates or changes a pool of machines that join.
    pub(super) fn apply_machine_pool(
        &mut self,
        settings: &PoolSettings,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        // All pools of machines count as one region for quota.
        let settings = settings.clone().with_region(MACHINES_REGION.to_owned());
        let known = self.workspace(&settings.workspace).and_then(|id| self.find_pool(id, &settings.name));
        if known.is_some_and(|(id, _)| !self.machines.has_pool(id)) {
            let reason = "its nodes are VMs of a provider; choose another name".to_owned();
            return Err(Refusal::BadPool { pool: settings.name.clone(), reason });
        }

        // The pool has exactly the nodes that have joined. Without a stated size, it keeps the one that it has.
        let nodes = known.map_or(0, |(_, pool)| pool.nodes);
        let mut settings = settings.with_min_instances(nodes).with_max_instances(nodes);
        let is_new = known.is_none();
        let has_size = settings.has_size();
        // A new pool without a node size is unequal: each machine becomes one node of its own size, and the pool has a
        // placeholder capacity until the first joins. Such a pool cannot be given a size later.
        match known {
            Some((_, pool)) if has_size && pool.is_unequal() => return Err(stated_size(&settings.name)),
            _ if has_size => {}
            Some((_, pool)) => settings.size = pool.settings.size.clone(),
            None => settings.size.capacity = NO_MACHINE,
        }

        let outcome = self.apply_pool(&settings, context)?;
        let workspace = self.workspace(&settings.workspace);
        if let Some((id, _)) = workspace.and_then(|workspace| self.find_pool(workspace, &settings.name)) {
            self.machines.add_pool(id);
            // Having a table of node sizes is what marks a pool as unequal.
            if is_new
                && !has_size
                && let Some(pool) = self.pools.get_mut(&id)
            {
                pool.sizes = Some(BTreeMap::new());
            }
            // A pruned pool was taken out of use, but kept its machines. Applying it again ends the drain that this caused.
            let was_pruned = self.pools.get_mut(&id).is_some_and(|pool| std::mem::take(&mut pool.is_pruned));
            if was_pruned {
                self.follow_pool_drain(id, context);
            }
        }
        Ok(outcome)
    }

    /// Takes a pool of machines out of use until it is applied again. Its record stays, since its nodes refer to it.
    pub(super) fn prune_pool(
        &mut self,
        workspace: &str,
        name: &str,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let id = self.open_pool(workspace, name)?;
        if !self.machines.has_pool(id) {
            let reason =
                "its nodes are VMs of a provider, so it has no machines to keep; delete it".to_owned();
            return Err(Refusal::BadPool { pool: name.to_owned(), reason });
        }

        let pool = self.pools.get_mut(&id).ok_or_else(|| Refusal::UnknownPool(name.to_owned()))?;
        if pool.open_runs > 0 {
            return Err(Refusal::PoolInUse { pool: name.to_owned(), runs: pool.open_runs });
        }
        pool.is_pruned = true;
        self.follow_pool_drain(id, context);
        Ok(Outcome::Done)
    }

    pub(super) fn add_join_token(&mut self, id: ContentId, token: &JoinToken) -> CommandReply {
        if let Admits::Workers { workspace, pool, node } = &token.admits {
            check_name("workspace", workspace)?;
            check_name("pool name", pool)?;
            if node.is_some_and(|node| node.vcpu == 0) {
                let reason = "a node needs at least 1 vCPU".to_owned();
                return Err(Refusal::BadPool { pool: pool.clone(), reason });
            }
            let known = self.workspace(workspace).and_then(|id| self.find_pool(id, pool));
            if known.is_some_and(|(id, _)| !self.machines.has_pool(id)) {
                return Err(pool_of_vms(pool));
            }
            if node.is_some() && known.is_some_and(|(_, pool)| pool.is_unequal()) {
                return Err(stated_size(pool));
            }
        }

        if let Admits::Successor { of } = token.admits
            && !self.controllers.contains(&of)
        {
            return Err(Refusal::UnknownController(of));
        }

        self.machines.drop_expired_tokens(self.wall);
        let count = self.machines.tokens().count() as u64 + 1;
        check_limit("the number of join tokens", count, agreed::JOIN_TOKENS as u64)?;
        self.machines.add_token(id, token.clone());
        Ok(Outcome::Done)
    }

    pub(super) fn remove_join_token(&mut self, id: &ContentId) -> CommandReply {
        if self.machines.remove_token(id) { Ok(Outcome::Done) } else { Err(Refusal::BadJoinToken) }
    }

    /// Returns what the join token `id` admits, or a refusal if the token is unknown, expired or used up.
    fn check_join_token(&self, id: &ContentId) -> Result<Admits, Refusal> {
        let token = self.machines.token(id).filter(|token| token.expires > self.wall && token.uses > 0);
        token.map(|token| token.admits.clone()).ok_or(Refusal::BadJoinToken)
    }

    fn use_token(&mut self, id: &ContentId) {
        if let Some(token) = self.machines.token_mut(id) {
            token.uses = token.uses.saturating_sub(1);
        }
    }

    pub(super) fn join_controller(
        &mut self,
        token: &ContentId,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let outcome = match self.check_join_token(token)? {
            Admits::Controllers { voter } => self.add_controller(voter, None, context),
            // The old controller may have been removed since the token was created.
            Admits::Successor { of } => {
                self.add_controller(true, self.controllers.contains(&of).then_some(of), context)
            }
            Admits::Workers { .. } => {
                Err(Refusal::OtherJoinToken { admits: "workers".into(), wanted: "controller".into() })
            }
        }?;
        self.use_token(token);
        Ok(outcome)
    }

    /// Adds the nodes of a machine that presents a join token, and creates its pool if that does not exist.
    pub(super) fn join_machine(
        &mut self,
        joining: &JoiningMachine,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        check_name("name of a machine", &joining.name)?;
        check_labels(&joining.labels)?;

        // A machine whose key is known keeps its nodes, and needs no token.
        let known = self.machines.nodes_with_key(joining.key);
        if !known.is_empty() {
            let outcome = self.join_again(known.clone(), joining.capacity, context)?;
            for node in known {
                self.set_domain(node, &joining.labels, context);
            }
            return Ok(outcome);
        }

        // The token names the pool, and may give the size of its nodes in case the pool must be created.
        let Admits::Workers { workspace, pool, node } = self.check_join_token(&joining.token)? else {
            return Err(Refusal::OtherJoinToken { admits: "controllers".into(), wanted: "worker".into() });
        };
        let found = self.workspace(&workspace).and_then(|id| Some(self.find_pool(id, &pool)?.0));

        // A pool of VMs with this name may have been created after the token was issued. Older logs replay without this check.
        if self.has_reached(migration::JOINS_CHECK_POOL)
            && found.is_some_and(|id| !self.machines.has_pool(id))
        {
            return Err(pool_of_vms(&pool));
        }

        // The size of each node; `None` if the whole machine becomes one node.
        let node_size = match found.and_then(|id| self.pools.get(&id)) {
            Some(known) if known.deleting => return Err(Refusal::PoolDeleting(pool)),
            Some(known) if known.is_unequal() => None,
            Some(known) => Some(*known.capacity()),
            // A new pool takes the token's size. Without one, older logs replay with the size of the first machine.
            None if node.is_some() || self.has_reached(migration::UNEQUAL_MACHINES) => node,
            None => Some(joining.capacity),
        };
        let count = count_nodes(joining, &pool, node_size)?;
        let id = match found {
            Some(id) => id,
            None => self.ensure_machine_pool(&workspace, &pool, node_size, context)?,
        };

        // A reinstalled machine replaces the old one of the same name. It could also be a different host, so the old
        // machine's runs are requeued only when their leases have expired.
        for before in self.machines.nodes_with_name(&joining.name) {
            self.end_membership(before, "another machine has joined with its name", context);
        }

        self.use_token(&joining.token);
        let machine = MachineNode {
            name: joining.name.as_str().into(),
            key: joining.key,
            labels: Arc::new(joining.labels.clone()),
            drained: None,
            is_revoked: false,
            problem: None,
        };
        // Only a node that is a whole machine has a size of its own. The pool counts those sizes, and its number of nodes.
        let own_size = if node_size.is_some() { None } else { Some(joining.capacity) };
        let nodes =
            (0..count).map(|_| self.add_machine_node(id, machine.clone(), own_size, context)).collect();
        self.count_size(id, None, own_size, context);
        self.count_machine_nodes(id, context);
        Ok(Outcome::Machine { nodes })
    }

    fn ensure_machine_pool(
        &mut self,
        workspace: &str,
        name: &str,
        node_size: Option<Resources>,
        context: &mut ApplyContext<'_>,
    ) -> Result<PoolId, Refusal> {
        let capacity = node_size.unwrap_or(NO_MACHINE);

        // Quota is counted per VM family, so each pool of machines gets its own family.
        let size = VmSize { name: name.into(), family: name.into(), capacity, hourly_price_micros: 0 };
        let settings = PoolSettings::new(name, size, 0)
            .with_workspace(workspace.to_owned())
            .with_region(MACHINES_REGION.to_owned())
            .with_order(self.default_order());

        pools::check(&settings)?;
        let workspace = self.ensure_workspace(workspace);
        let id = self.add_pool(workspace, settings.clone());
        if let Some(pool) = self.pools.get_mut(&id) {
            pool.sizes = if node_size.is_some() { None } else { Some(BTreeMap::new()) };
        }
        self.machines.add_pool(id);
        context.touch(IndexUpdate::Pool(id));
        self.record_pool(&settings, context);
        Ok(id)
    }

    fn add_machine_node(
        &mut self,
        pool_id: PoolId,
        machine: MachineNode,
        size: Option<Resources>,
        context: &mut ApplyContext<'_>,
    ) -> NodeId {
        self.next_node += 1;
        let id = NodeId(self.next_node);
        let now = self.moment();

        if let Some(pool) = self.pools.get_mut(&pool_id) {
            pool.nodes += 1;
            let phase = NodePhase::Unusable { reason: NOT_CONNECTED.into() };
            let capacity = size.unwrap_or(*pool.capacity());
            let node = Node { phase, size, ..Node::requested(pool_id, capacity, self.now) };
            let account = pool.account();
            let vcpu = u64::from(capacity.vcpu);
            self.nodes.insert(id, node);
            self.quota.charge(&account, Stage::Bound, vcpu, now);
        }

        self.set_domain(id, &machine.labels, context);
        self.machines.add_node(id, machine);
        context.touch(IndexUpdate::Node(id));
        self.record_node(id, NodeChange::Requested, context);
        id
    }

    /// Puts a node into the domain that its machine names, if it names one.
    fn set_domain(&mut self, id: NodeId, labels: &Labels, context: &mut ApplyContext<'_>) {
        if self.has_reached(migration::GPU_RECORDS)
            && let Some(domain) = labels.get(DOMAIN_LABEL)
            && let Some(node) = self.nodes.get_mut(&id)
        {
            node.domain = domain.as_str().into();
            context.touch(IndexUpdate::Node(id));
        }
    }

    /// Sets the minimum and maximum size of a pool of machines to its number of nodes. Such a pool has exactly the
    /// nodes that joined, so the planner must not scale it.
    pub(super) fn count_machine_nodes(&mut self, id: PoolId, context: &mut ApplyContext<'_>) {
        if !self.machines.has_pool(id) {
            return;
        }
        if let Some(pool) = self.pools.get_mut(&id) {
            pool.settings.min_instances = pool.nodes;
            pool.settings.max_instances = pool.nodes;
            context.touch(IndexUpdate::Pool(id));
        }
    }

    /// Queues the runs of a machine again, and stops them there. The machine stays a member.
    pub(super) fn stop_runs_of_machine(&mut self, id: NodeId, context: &mut ApplyContext<'_>) -> bool {
        let fences = self.fences_on(id);
        for fence in &fences {
            context.send(id, ToWorker::Stop { fence: *fence, cause: StopCause::NodeLeaving });
        }
        self.lose_attempts(id, "the cluster was stopped", context);
        !fences.is_empty()
    }

    pub(super) fn revoke_machine(&mut self, node: NodeId, context: &mut ApplyContext<'_>) -> CommandReply {
        let key = self.machines.node(node).map(|machine| machine.key);
        let key = key.ok_or(Refusal::NotAMachine(node))?;
        for id in self.machines.nodes_with_key(key) {
            self.end_membership(id, "the machine was revoked", context);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn on_machine_stopped(
        &mut self,
        node: NodeId,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        if self.machines.node(node).is_some_and(|machine| machine.is_revoked) {
            self.lose_attempts(node, "its machine was removed from the cluster", context);
            self.end_membership(node, "the machine was revoked", context);
        }
        Ok(Outcome::Done)
    }

    /// Removes a machine's node. A node with attempts is only cordoned until their leases expire, since they may still
    /// be running.
    fn end_membership(&mut self, id: NodeId, why: &str, context: &mut ApplyContext<'_>) {
        context.send(id, ToWorker::Leave);
        if let Some(machine) = self.machines.node_mut(id) {
            machine.is_revoked = true;
        }
        if self.nodes.get(&id).is_some_and(|node| !node.attempts.is_empty()) {
            self.cordon(id, false, why, context);
        } else if self.rentals.vm(id).is_some() {
            // A rented VM is billed until the cloud has deleted it, so its node cannot be removed yet.
            self.on_node_failed(id, why, context);
        } else {
            self.on_node_gone(id, context);
        }
    }
}

/// Returns the number of nodes that a machine gives `pool`, or refuses a machine that cannot give it any. Without a
/// `node_size`, the whole machine is one node.
fn count_nodes(joining: &JoiningMachine, pool: &str, node_size: Option<Resources>) -> Result<u32, Refusal> {
    let Some(node_size) = node_size else {
        check_size(pool, &joining.capacity)?;
        return Ok(1);
    };

    let count = nodes_on(&joining.capacity, &node_size);
    if count == 0 {
        return Err(Refusal::MachineTooSmall {
            machine: joining.name.clone(),
            pool: pool.to_owned(),
            has: joining.capacity.to_string(),
            needs: node_size.to_string(),
        });
    }
    Ok(count)
}

/// Returns the refusal for a machine, or a join token, that names a pool whose nodes come from a provider.
fn pool_of_vms(pool: &str) -> Refusal {
    let reason = "its nodes are VMs of a provider, and no machine can join them; choose another name, and the \
                  pool is made for the first machine";
    Refusal::BadPool { pool: pool.to_owned(), reason: reason.to_owned() }
}

/// Refuses labels that are too many or too long.
pub(super) fn check_labels(labels: &Labels) -> Result<(), Refusal> {
    check_limit("the number of labels", labels.len() as u64, agreed::LABELS as u64)?;
    let longest = labels.iter().map(|(name, value)| name.len().max(value.len())).max().unwrap_or(0);
    check_limit("the length of a label in bytes", longest as u64, agreed::LABEL_BYTES as u64)
}
