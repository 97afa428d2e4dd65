//! Tracks the VMs of all pools: the state of each VM, and the time for which it is billed.

use std::collections::BTreeMap;

use tidegate_scheduler::event::NodeChange;
use tidegate_scheduler::forecast::NodeLoss;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::Millis;

use super::costs::{HeldResources, TeamUse};
use super::gauge::{PoolGauge, VmUse};
use super::provider::{PoolProviderModel, VmSite};
use super::waits::WaitsByLimit;
use crate::scenario::{PlannedPool, PricedSize, Scenario};

/// A pool and the accumulated usage of its VMs and jobs.
#[derive(Debug)]
pub(super) struct PoolLedger<'a> {
    pub(super) plan: &'a PlannedPool,
    pub(super) size: &'a PricedSize,
    pub(super) gauge: PoolGauge,
    pub(super) provider: PoolProviderModel<'a>,
    requested: u64,
    pub(super) refused: u64,
    pub(super) evictions: u64,
    /// The total billed time of the pool's VMs, in milliseconds, computed from the start and the end of each VM.
    pub(super) billed: u64,
    /// The usage of each team, indexed by team number.
    pub(super) teams: Vec<TeamUse>,
    /// The vCPUs and the thousandths of GPUs that jobs had allocated, each times milliseconds.
    pub(super) taken: [u128; 2],
    /// The indices of the scenario's quotas that the pool's VMs count against.
    quotas: Vec<usize>,
}

/// The phase of a VM, as the provider sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VmPhase {
    /// The provider was out of stock and refused the request.
    Refused,
    Booting,
    Ready,
    /// The VM still exists, but no new job starts on it.
    Leaving,
    /// The provider has evicted the VM, which is no longer billed.
    Taken,
}

#[derive(Clone, Copy, Debug)]
struct SimulatedVm {
    pool: usize,
    /// The VM's index among all VMs requested for its pool.
    number: u64,
    /// The node's resources if it is a machine with a size of its own, or `None` if it has the pool's size.
    capacity: Option<Resources>,
    phase: VmPhase,
    jobs: u32,
    requested: Millis,
    /// The pool's wait clocks at the time the VM was requested.
    waits: WaitsByLimit,
    /// The time at which the VM became ready, or `None` if it is not ready yet or a job has started on it.
    fresh: Option<Millis>,
    was_notified: bool,
    site: VmSite,
}

impl SimulatedVm {
    fn current_use(&self) -> Option<VmUse> {
        match self.phase {
            VmPhase::Refused | VmPhase::Taken => None,
            VmPhase::Booting => Some(VmUse::Boot),
            VmPhase::Ready | VmPhase::Leaving if self.jobs > 0 => Some(VmUse::Busy),
            VmPhase::Ready => Some(VmUse::Idle),
            VmPhase::Leaving => Some(VmUse::Drain),
        }
    }
}

/// All pools and their VMs.
#[derive(Debug)]
pub(super) struct Vms<'a> {
    pub(super) pools: Vec<PoolLedger<'a>>,
    vms: BTreeMap<NodeId, SimulatedVm>,
    /// The current and the peak number of vCPUs that count against each quota of the scenario.
    quotas: Vec<(u64, u64)>,
}

impl<'a> PoolLedger<'a> {
    pub(super) fn new(
        scenario: &Scenario,
        plan: &'a PlannedPool,
        size: &'a PricedSize,
        seed: u64,
        teams: usize,
    ) -> PoolLedger<'a> {
        let quotas = scenario.quotas.iter().enumerate().filter(|(_, quota)| quota.counts(plan, size));
        PoolLedger {
            plan,
            size,
            gauge: PoolGauge::default(),
            provider: PoolProviderModel::new(plan, seed),
            requested: 0,
            refused: 0,
            evictions: 0,
            billed: 0,
            teams: vec![TeamUse::default(); teams],
            taken: [0; 2],
            quotas: quotas.map(|(number, _)| number).collect(),
        }
    }

    /// Charges `team` for the `time` that a job's instances have spent on VMs. Each instance is charged for the largest
    /// fraction that it takes of any resource of its VM.
    pub(super) fn charge(&mut self, team: usize, held: HeldResources, time: TeamUse) {
        let used = &mut self.teams[team];
        used.work += held.to_node_time(time.work);
        used.lost += held.to_node_time(time.lost);
        used.checkpoints += held.to_node_time(time.checkpoints);
        for (taken, amount) in self.taken.iter_mut().zip(held.to_resource_time(time.total())) {
            *taken += amount;
        }
    }

    /// Returns the total number of VMs that have existed in the pool.
    pub(super) fn vms(&self) -> u64 {
        self.requested - self.refused
    }
}

impl<'a> Vms<'a> {
    pub(super) fn new(scenario: &'a Scenario, seed: u64, teams: usize) -> Vms<'a> {
        let sized = scenario.pools.iter().filter_map(|plan| Some((plan, scenario.size(&plan.size)?)));
        Vms {
            pools: sized.map(|(plan, size)| PoolLedger::new(scenario, plan, size, seed, teams)).collect(),
            vms: BTreeMap::new(),
            quotas: vec![(0, 0); scenario.quotas.len()],
        }
    }

    /// Returns the peak number of vCPUs that counted against the scenario's quota with index `number`.
    pub(super) fn peak_quota_use(&self, number: usize) -> u64 {
        self.quotas[number].1
    }

    fn count_quota(&mut self, pool: usize, exists: bool) {
        let pool = &self.pools[pool];
        let vcpu = u64::from(pool.size.capacity.vcpu);
        for quota in &pool.quotas {
            let (used, peak) = &mut self.quotas[*quota];
            *used = if exists { *used + vcpu } else { *used - vcpu };
            *peak = (*peak).max(*used);
        }
    }

    /// Applies `change` to VM `id`, and updates the pool's counts, bill and quota usage accordingly.
    fn update(&mut self, id: NodeId, now: Millis, change: impl FnOnce(&mut SimulatedVm)) {
        let Some(vm) = self.vms.get_mut(&id) else { return };
        let before = vm.current_use();
        change(vm);
        let after = vm.current_use();
        let number = vm.pool;
        let pool = &mut self.pools[vm.pool];
        pool.gauge.change(now, before, after);
        if before.is_some() && after.is_none() {
            pool.billed += now.since(vm.requested).0;
            pool.provider.give_back(std::mem::take(&mut vm.site));
            self.count_quota(number, false);
        }
    }

    /// Requests node `id` from the provider of `pool`. `capacity` is `Some` only for a machine with a size of its own.
    pub(super) fn request(&mut self, id: NodeId, pool: usize, capacity: Option<Resources>, now: Millis) {
        let ledger = &mut self.pools[pool];
        ledger.gauge.advance(now);
        let site = ledger.provider.request(now);
        let phase = if site.is_ok() { VmPhase::Booting } else { VmPhase::Refused };
        ledger.refused += u64::from(site.is_err());
        let vm = SimulatedVm {
            pool,
            number: ledger.requested,
            capacity,
            phase,
            jobs: 0,
            requested: now,
            waits: ledger.gauge.waits,
            fresh: None,
            was_notified: false,
            site: site.unwrap_or_default(),
        };
        ledger.requested += 1;
        ledger.gauge.change(now, None, vm.current_use());
        if vm.current_use().is_some() {
            self.count_quota(pool, true);
        }
        self.vms.insert(id, vm);
    }

    /// Records the `change` of node `id`. `pool` is the index of the node's pool.
    pub(super) fn sees(&mut self, id: NodeId, pool: usize, change: &NodeChange, now: Millis) {
        match change {
            NodeChange::Requested => self.request(id, pool, None, now),
            NodeChange::Ready => self.update(id, now, |vm| {
                vm.phase = VmPhase::Ready;
                vm.fresh = Some(now);
            }),
            NodeChange::Stays | NodeChange::Resumed => self.update(id, now, |vm| vm.phase = VmPhase::Ready),
            NodeChange::Evicted { notice_ms } => {
                if let Some(vm) = self.vms.get(&id).filter(|vm| !vm.was_notified) {
                    self.pools[pool].evictions += 1;
                    self.pools[pool].provider.record_eviction(vm.site, now);
                }
                let phase = if *notice_ms == 0 { VmPhase::Taken } else { VmPhase::Leaving };
                self.update(id, now, |vm| {
                    vm.phase = phase;
                    vm.was_notified = true;
                });
            }
            NodeChange::Gone => {
                self.update(id, now, |vm| vm.phase = VmPhase::Taken);
                self.vms.remove(&id);
            }
            NodeChange::Failed { .. }
            | NodeChange::Reclaimed { .. }
            | NodeChange::GivesWay { .. }
            | NodeChange::Lost
            | NodeChange::Released { .. }
            | NodeChange::Cordoned { .. } => self.update(id, now, |vm| {
                if !matches!(vm.phase, VmPhase::Refused | VmPhase::Taken) {
                    vm.phase = VmPhase::Leaving;
                }
            }),
        }
    }

    /// Starts an instance of a job on VM `id`. If the job had to wait for this VM to boot, returns the time at which
    /// the VM was requested and the pool's wait clocks at that time.
    pub(super) fn start_job(&mut self, id: NodeId, now: Millis) -> Option<(Millis, WaitsByLimit)> {
        let vm = self.vms.get(&id)?;
        let booted = vm.fresh.filter(|ready| *ready == now).map(|_| (vm.requested, vm.waits));
        self.update(id, now, |vm| {
            vm.jobs += 1;
            vm.fresh = None;
        });
        booted
    }

    /// Returns the index of the pool of VM `id`.
    pub(super) fn find_pool(&self, id: NodeId) -> Option<usize> {
        Some(self.vms.get(&id)?.pool)
    }

    /// Returns the resources of node `id` in `pool`.
    pub(super) fn find_capacity(&self, id: NodeId, pool: usize) -> Resources {
        self.vms.get(&id).and_then(|vm| vm.capacity).unwrap_or(self.pools[pool].size.capacity)
    }

    pub(super) fn end_job(&mut self, id: NodeId, now: Millis) {
        self.update(id, now, |vm| vm.jobs -= 1);
    }

    pub(super) fn is_refused(&self, id: NodeId) -> bool {
        self.vms.get(&id).is_some_and(|vm| vm.phase == VmPhase::Refused)
    }

    /// Returns the time at which VM `id` was requested and the time that it takes to boot, or `None` if the VM is
    /// unknown.
    pub(super) fn boots_in(&self, id: NodeId) -> Option<(Millis, Millis)> {
        let vm = self.vms.get(&id)?;
        Some((vm.requested, self.pools[vm.pool].provider.boots_in(vm.number)))
    }

    pub(super) fn sample_loss(&mut self, id: NodeId, now: Millis) -> Option<(Millis, NodeLoss)> {
        let vm = self.vms.get(&id)?;
        self.pools[vm.pool].provider.sample_loss(vm.number, vm.site, now)
    }

    pub(super) fn release_delay(&self, id: NodeId) -> Millis {
        let vm = self.vms.get(&id).filter(|vm| !matches!(vm.phase, VmPhase::Refused | VmPhase::Taken));
        vm.map_or(Millis(0), |vm| self.pools[vm.pool].plan.release)
    }

    /// Accounts for all VMs up to `end`, the end of the simulation.
    pub(super) fn finish(&mut self, end: Millis) {
        self.pools.iter_mut().for_each(|pool| pool.gauge.advance(end));
        for vm in self.vms.values().filter(|vm| vm.current_use().is_some()) {
            self.pools[vm.pool].billed += end.since(vm.requested).0;
        }
    }
}
