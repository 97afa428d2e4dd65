//! Tracks the node sizes of a pool in which each machine is one node with its full capacity.

use super::client::CommandReply;
use super::{ApplyContext, IndexUpdate, State};
use crate::command::Outcome;
use crate::gpus::Gpus;
use crate::ids::{NodeId, PoolId};
use crate::refusal::Refusal;
use crate::resources::Resources;
use crate::state::nodes::Node;

/// The capacity of a pool of unequal machines while it is empty. It has one vCPU because quota calculations divide by
/// that number.
pub(super) const NO_MACHINE: Resources = Resources { vcpu: 1, memory_mib: 0, gpu_milli: 0 };

/// Refuses a machine whose `size` is not valid for a node.
pub(super) fn check_size(pool: &str, size: &Resources) -> Result<(), Refusal> {
    if size.vcpu > 0 && size.gpu_milli.is_multiple_of(1000) && size.gpu_milli <= 1000 * Gpus::COUNT as u32 {
        return Ok(());
    }
    let reason =
        format!("the machine has {size}; a node needs 1 vCPU or more, and 0 to {} whole GPUs", Gpus::COUNT);
    Err(Refusal::BadPool { pool: pool.to_owned(), reason })
}

/// Returns the refusal for stating a node size for a pool of unequal machines.
pub(super) fn stated_size(pool: &str) -> Refusal {
    let reason = "each of its machines is one node with what it has; leave the size of a node out, or make another pool";
    Refusal::BadPool { pool: pool.to_owned(), reason: reason.to_owned() }
}

impl State {
    /// Updates the pool's sizes and capacity when a node is removed, added or resized.
    /// `removed` is the node's old size and `added` its new one. Does nothing in a pool whose nodes are all alike.
    pub(super) fn count_size(
        &mut self,
        id: PoolId,
        removed: Option<Resources>,
        added: Option<Resources>,
        context: &mut ApplyContext<'_>,
    ) {
        let Some(pool) = self.pools.get_mut(&id) else { return };
        let Some(sizes) = &mut pool.sizes else { return };
        if let Some(count) = removed.and_then(|removed| sizes.get_mut(&removed)) {
            *count -= 1;
        }
        if let Some(added) = added {
            *sizes.entry(added).or_default() += 1;
        }
        sizes.retain(|_, count| *count > 0);

        // The pool's capacity is the most of each resource that any node has, or a placeholder while it has no node.
        let max = sizes.keys().fold(NO_MACHINE, |max, size| max.max_of_each(size));
        let before = std::mem::replace(&mut pool.settings.size.capacity, max);
        if before == max {
            return;
        }

        // Team usage is stored as a fraction of the pool's capacity, so rescale it to the new capacity.
        for (_, attempt) in self.attempts.iter() {
            if let Some(run) = self.runs.get(attempt.slot.run).filter(|run| run.pool == id) {
                pool.remove_team_use(run.team(), attempt.resources.dominant_part(&before), self.now);
                pool.add_team_use(run.team(), attempt.resources.dominant_part(&max), self.now);
            }
        }

        // The usage of each person is such a fraction too. History gets the new capacity.
        let settings = pool.settings.clone();
        self.recount_personal_use(id);
        self.record_pool(&settings, context);
    }

    /// Handles a repeated join. In a pool of unequal machines, the node is resized if the machine's capacity has changed.
    pub(super) fn join_again(
        &mut self,
        nodes: Vec<NodeId>,
        size: Resources,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let [id] = nodes[..] else { return Ok(Outcome::Machine { nodes }) };
        self.resize_node(id, size, context)?;
        Ok(Outcome::Machine { nodes })
    }

    /// Gives the node `id` a new `size`, if it has a size of its own. A node with attempts cannot change.
    fn resize_node(
        &mut self,
        id: NodeId,
        size: Resources,
        context: &mut ApplyContext<'_>,
    ) -> Result<(), Refusal> {
        let now = self.moment();
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let Some(before) = node.size.filter(|before| *before != size) else { return Ok(()) };
        let Some(pool) = self.pools.get(&node.pool) else { return Ok(()) };

        check_size(&pool.settings.name, &size)?;
        if !node.attempts.is_empty() {
            let reason =
                format!("{id} has runs, so it cannot change from {before} to {size}; drain it first");
            return Err(Refusal::BadPool { pool: pool.settings.name.clone(), reason });
        }

        // Charge quota for the new size in place of the old one.
        self.quota.refund(&pool.account(), node.stage(), before.vcpu.into(), now);
        self.quota.charge(&pool.account(), node.stage(), size.vcpu.into(), now);
        // The node is empty, so it has what a new node of this size would have free.
        let Node { pool, free, gpus, .. } = Node::requested(node.pool, size, self.now);
        node.size = Some(size);
        node.free = free;

        // The GPUs may have been renumbered, so their records are no longer valid.
        if std::mem::replace(&mut node.gpus, gpus) != gpus {
            self.gpus.remove(&id);
        }
        self.count_size(pool, Some(before), Some(size), context);
        context.touch(IndexUpdate::Node(id));
        Ok(())
    }
}
