//! Keeps the quota of the VMs on which a gang's distant reservation counts.
//!
//! The gang's pool releases those VMs, or never rents them, until the start is near. The other pools of its owner would
//! otherwise take their quota, and the start would move away with each long run there. Between owners, guarantees and fair
//! share decide instead, and serverless runs have one queue for all their pools.

use crate::ids::{PoolId, RunId};
use crate::index::Index;
use crate::plan::pass::PlanInput;
use crate::plan::scaling::node_count::elements_per_node;
use crate::state::pools::Pool;
use crate::state::runs::Run;
use crate::time::Millis;
use std::cmp::Reverse;

/// The number of a pool's waiting runs that are compared with the gangs.
const MAX_RUNS_COMPARED: usize = 256;

/// The quota that one pool has to leave to the gangs of other pools.
pub(crate) struct KeptQuota<'a> {
    input: &'a PlanInput<'a>,
    pool: &'a Pool,
    /// There is at least one.
    gangs: Vec<KeepingGang<'a>>,
    /// The number of nodes that the pool may request beside the kept quota.
    free_nodes: u64,
}

/// A [pinned](crate::State::pinned_run) gang whose pool has fewer nodes than it needs.
struct KeepingGang<'a> {
    id: RunId,
    run: &'a Run,
    /// The next expected end in its pool, before which it cannot start.
    earliest: Millis,
}

impl<'a> KeptQuota<'a> {
    /// Returns what the pool `id` has to leave to others, or `None` if that costs it no node.
    pub(crate) fn find(input: &'a PlanInput<'a>, index: &Index, id: PoolId) -> Option<KeptQuota<'a>> {
        let state = input.state;
        if !state.quota().has_allowances() {
            return None;
        }
        let pool = state.pool(id).filter(|pool| pool.offer.is_none() && !state.machines().has_pool(id))?;

        let mut quota = None;
        let mut gangs = Vec::new();
        for (other_id, other) in state.pools().filter(|(other, _)| *other != id) {
            let Some((gang, run)) = other.pinned_run.and_then(|gang| Some((gang, state.run(gang)?))) else {
                continue;
            };
            let needed = run.members().div_ceil(elements_per_node(other.capacity(), &run.need));
            let missing = needed.min(other.settings.max_instances).saturating_sub(other.nodes);
            let is_waiting = run.pool == other_id && run.startable() > 0;
            if missing > 0
                && is_waiting
                && !state.machines().has_pool(other_id)
                && other.account().owner() == pool.account().owner()
            {
                let earliest = index.list_ends(other_id).next().map_or(input.now, |(end, _)| end);
                let vcpu = u64::from(other.capacity().vcpu) * u64::from(missing);
                quota.get_or_insert_with(|| state.quota().clone()).grant(
                    &other.account(),
                    vcpu,
                    input.moment(),
                );
                gangs.push(KeepingGang { id: gang, run, earliest });
            }
        }

        let [free_nodes, without_gangs] = [&quota?, state.quota()]
            .map(|quota| quota.room(&pool.account(), pool.capacity().vcpu.into(), input.moment()));
        (free_nodes < without_gangs).then_some(KeptQuota { input, pool, gangs, free_nodes })
    }

    /// Returns the first gang whose quota the run `id` may not take, if there is one.
    pub(crate) fn find_keeper(&self, id: RunId, run: &Run) -> Option<RunId> {
        let binding = self.gangs.iter().find(|gang| !gang.yields_to(id, run) && !self.ends_before(run, gang));
        binding.map(|gang| gang.id)
    }

    /// Returns how many nodes the pool may request for the run `id`.
    pub(crate) fn count_nodes_for(&self, id: RunId, run: &Run) -> u64 {
        if self.find_keeper(id, run).is_some() { self.free_nodes } else { u64::MAX }
    }

    /// Returns how many nodes the pool `id` may request for its queue.
    pub(crate) fn count_nodes_for_queue(&self, index: &Index, id: PoolId) -> u64 {
        let Some(queue) = index.queue(id) else { return self.free_nodes };
        let ids = queue.shapes().flat_map(|(.., shape)| shape.runs()).map(|(rank, _)| rank.run());
        let waiting = ids.take(MAX_RUNS_COMPARED).filter_map(|id| Some((id, self.input.state.run(id)?)));
        let waiting = Vec::from_iter(waiting);

        // A node that is rented for a short run could go to a longer one, unless none waits.
        if waiting.iter().all(|(id, run)| self.find_keeper(*id, run).is_none()) {
            return u64::MAX;
        }

        let ahead = waiting.iter().filter(|(id, run)| self.gangs.iter().all(|gang| gang.yields_to(*id, run)));
        let count_nodes =
            |run: &Run| run.startable().div_ceil(elements_per_node(self.pool.capacity(), &run.need));
        let needed: u64 = ahead.map(|(_, run)| u64::from(count_nodes(run))).sum();
        let coming = index.pool_nodes(id).map_or(0, |nodes| nodes.coming().len() as u64);
        self.free_nodes.max(needed.saturating_sub(coming))
    }

    /// Returns whether a VM that is rented for `run` now is gone again before `gang` can start.
    fn ends_before(&self, run: &Run, gang: &KeepingGang<'_>) -> bool {
        let ready = self.input.now.after(self.pool.usual_boot_time());
        let end = ready.after(run.demand().time).after(self.pool.settings.idle_time_before_scale_down);
        end <= gang.earliest && end != Millis::NEVER
    }
}

impl KeepingGang<'_> {
    /// The gang itself may use its quota elsewhere. So may a run that is ahead of it, or that has a deadline.
    fn yields_to(&self, id: RunId, run: &Run) -> bool {
        (Reverse(run.band), id) <= (Reverse(self.run.band), self.id) || run.is_timed()
    }
}
