//! Finds room for the runs of a half-empty VM on VMs that stay anyway.

use super::{EmptiableVm, MERGE_TIME, Merges, VmTenant, measure_use, place_on};
use crate::command::Place;
use crate::gpus::Devices;
use crate::ids::{Fence, NodeId, PoolId};
use crate::packing::{FreeCapacity, free_capacity};
use crate::plan::moves::run_moves::check_pool;
use crate::plan::offers::QueueOwner;
use crate::plan::pass::Plan;
use crate::plan::savings::BusyPools;
use crate::state::nodes::Node;
use crate::state::pools::Pool;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The maximum number of emptier VMs of which one merge asks whether they could be emptied instead.
const RIVALS: usize = 8;

/// Where the tenants of a VM would go.
pub(super) struct SpareRoom<'a> {
    pub(super) places: BTreeMap<Fence, (PoolId, Place)>,
    /// The tenants for which there is no room.
    pub(super) rest: Vec<VmTenant<'a>>,
}

/// A VM on which a tenant fits.
struct MergeHost {
    pool: PoolId,
    node: NodeId,
    devices: Devices,
    /// How full the VM is without the tenant.
    used: u64,
    /// How full it is with the tenant, and what it then has free.
    after: (u64, FreeCapacity),
}

impl<'a> Merges<'a> {
    /// Places the tenants of `vm` on the fullest VMs that stay anyway.
    ///
    /// Of two VMs that could be emptied, the emptier one goes. Otherwise each would send its runs to the other.
    pub(super) fn fill_spare_room(
        &self,
        vm: &EmptiableVm<'a>,
        busy: &BusyPools,
        plan: &Plan,
    ) -> SpareRoom<'a> {
        let could_go = |node: NodeId| {
            let rival = self.inspect(node, None, plan);
            rival.is_some_and(|rival| self.place_tenants(&rival, busy, plan, &mut |_| true).rest.is_empty())
        };
        let mut rivals = BTreeMap::new();
        self.place_tenants(vm, busy, plan, &mut |host| {
            if host.used >= vm.used {
                return true;
            }
            let may_ask = rivals.len() < RIVALS;
            !*rivals.entry(host.node).or_insert_with(|| !may_ask || could_go(host.node))
        })
    }

    fn place_tenants(
        &self,
        vm: &EmptiableVm<'a>,
        busy: &BusyPools,
        plan: &Plan,
        stays: &mut dyn FnMut(&MergeHost) -> bool,
    ) -> SpareRoom<'a> {
        let mut filled = BTreeMap::new();
        let mut room = SpareRoom { places: BTreeMap::new(), rest: Vec::new() };
        for &tenant in &vm.tenants {
            let mut hosts = Vec::new();
            for pool in
                self.list_pools(vm, tenant).into_iter().filter(|(id, _)| !busy.contains(self.index, *id))
            {
                hosts.extend(self.list_hosts(tenant, pool, &filled, plan).filter(|host| host.node != vm.id));
            }
            hosts.sort_by_key(|host| Reverse(host.after.0));

            match hosts.into_iter().find(|host| stays(host)) {
                Some(MergeHost { pool, node, devices, after: (_, left), .. }) => {
                    filled.insert(node, left);
                    room.places.insert(tenant.fence, (pool, Place { node, devices }));
                }
                None => room.rest.push(tenant),
            }
        }
        room
    }

    /// Lists the pools on whose VMs `tenant` may continue: that of its `vm`, or those of the same tier that it is offered.
    fn list_pools(&self, vm: &EmptiableVm<'a>, tenant: VmTenant<'_>) -> Vec<(PoolId, &'a Pool)> {
        let state = self.input.state;
        let id = tenant.attempt.slot.run;
        let mut pools = state.list_offer_pools(id);
        if pools.is_empty() {
            pools.push((tenant.run.pool, vm.pool));
        } else {
            let is_of_queue = |pool: &Pool| QueueOwner::of_pool(pool) == QueueOwner::of_pool(vm.pool);
            pools.extend(state.pools().filter(|(_, pool)| is_of_queue(pool) && state.may_lodge_in(id, pool)));
        }
        pools.retain(|&(to, pool)| {
            pool.settings.tier == vm.pool.settings.tier
                && check_pool(state, id, &tenant.run.demand(), (to, pool)).is_ok()
        });
        pools
    }

    /// Lists the busy VMs of a pool on which `tenant` fits. `filled` has what earlier tenants have left of some.
    fn list_hosts(
        &self,
        tenant: VmTenant<'a>,
        (id, pool): (PoolId, &'a Pool),
        filled: &BTreeMap<NodeId, FreeCapacity>,
        plan: &Plan,
    ) -> impl Iterator<Item = MergeHost> {
        let state = self.input.state;
        let run = tenant.attempt.slot.run;
        let lodges = state.may_lodge_in(run, pool) && !state.holds_offer_of(run, pool);
        let nodes = self.index.pool_nodes(id).map(|nodes| nodes.hosts(&tenant.run.need)).unwrap_or_default();

        nodes.into_iter().filter_map(move |(node, _)| {
            let found = state.node(node).filter(|found| self.is_usable(node, found, plan))?;
            let is_busy = state.attempts_on(node).any(|(_, attempt)| attempt.stopping.is_none());
            if !is_busy || (lodges && !self.has_cpus_to_spare(node, found)) {
                return None;
            }

            let free = filled.get(&node).copied().unwrap_or_else(|| free_capacity(&found.free, found.gpus));
            let (devices, left) = place_on(&free, &tenant.run.need)?;
            let [used, after] = [&free, &left].map(|free| measure_use(pool.capacity(), free));
            let host = MergeHost { pool: id, node, devices, used, after: (after, left) };
            self.is_within_price(run, tenant.run, pool, &left).then_some(host)
        })
    }

    /// Returns whether a run without GPUs may use the free CPUs of a GPU VM: no GPU is left that would need them, and a run
    /// with GPUs has been there long enough to be likely to stay.
    fn has_cpus_to_spare(&self, id: NodeId, node: &Node) -> bool {
        let state = self.input.state;
        let mut attempts = state.attempts_on(id).map(|(_, attempt)| attempt);
        node.free.gpu_milli < 1000
            && attempts.any(|attempt| {
                let is_settled = self.input.now.since(attempt.placed) >= MERGE_TIME;
                // A size that a job has named may not suit other programs, as one with Arm processors.
                let is_general = state
                    .settings(attempt.slot.run)
                    .is_some_and(|settings| !settings.offers.is_empty() && !settings.price_bound.is_stated);
                attempt.resources.gpu_milli > 0 && attempt.stopping.is_none() && is_settled && is_general
            })
    }
}
