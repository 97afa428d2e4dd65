//! Builds scenarios that differ in the number of nodes in their pools. Quotas are raised with the nodes where
//! necessary.

use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::resources::Tier;

use super::baseline::UnlimitedBaseline;
use super::low_priority;
use super::search::Found;
use crate::scenario::{Commitment, CommitmentKind, PlannedPool, PlannedQuota, Scenario};

/// The region for owned machines. No quota counts such machines, so they are put in a region without quotas.
const OWN_REGION: &str = "own machines";

/// The positions of the curve's points, in steps from the answer.
const NEIGHBOURS: [i32; 4] = [-1, 1, -2, 3];

/// The kind of nodes that a search counts. Each list has one number for each pool of the `Sizing`.
#[derive(Clone, Debug)]
pub(super) enum NodeMix {
    /// Nodes of the kind that the pool already has.
    Alike,
    /// Nodes that are always ready and never released.
    Ready,
    /// Dedicated nodes, even in pools whose low-priority nodes get evicted.
    Dedicated,
    /// The dedicated nodes among the given total for each pool. The rest of the total is low-priority.
    DedicatedOf(Vec<u32>),
    /// Nodes of which up to the given number are reserved or owned. The others are rented in the given tier when jobs
    /// need them.
    Beyond(Vec<u32>, Tier),
}

/// The pools whose number of nodes a search chooses, and the kind of those nodes.
#[derive(Clone, Debug)]
pub(super) struct Sizing<'a> {
    pub(super) base: &'a Scenario,
    pub(super) baseline: &'a UnlimitedBaseline,
    pub(super) pools: Vec<usize>,
    pub(super) mix: NodeMix,
}

impl<'a> Sizing<'a> {
    pub(super) fn of_nodes(base: &'a Scenario, baseline: &'a UnlimitedBaseline) -> Sizing<'a> {
        Sizing { base, baseline, pools: baseline.pools.clone(), mix: NodeMix::Alike }
    }

    pub(super) fn with(&self, mix: NodeMix) -> Sizing<'a> {
        Sizing { mix, ..self.clone() }
    }

    /// Returns the range of node counts to search for `self.pools[at]`: from the fewest that the pool can work with to
    /// as many as its jobs can use with any seed.
    pub(super) fn range(&self, at: usize) -> (u32, u32) {
        let min = self.baseline.demands[self.pools[at]].min_nodes;
        let used = self.baseline.max_vms[self.pools[at]];
        let top = |more: u32| (used + used / 2 + more).clamp(min, agreed::INSTANCES);
        match &self.mix {
            NodeMix::Alike | NodeMix::Ready | NodeMix::Dedicated => (min, top(0)),
            NodeMix::DedicatedOf(all) => (1, all[at]),
            NodeMix::Beyond(fixed, _) => (min, top(fixed[at])),
        }
    }

    /// Returns the upper end of the search range of each pool.
    pub(super) fn top(&self) -> Vec<u32> {
        (0..self.pools.len()).map(|at| self.range(at).1).collect()
    }

    /// Returns the distance, in nodes, between neighbouring curve points for a pool with `nodes` nodes.
    pub(super) fn step(nodes: u32) -> i32 {
        (nodes as i32 / 12).max(1)
    }

    /// Changes each pool's count in `nodes` by the result of `by` for that count, without moving it out of the pool's
    /// range.
    pub(super) fn shift_nodes(&self, nodes: &[u32], by: impl Fn(u32) -> i32) -> Vec<u32> {
        let one = |(at, nodes): (usize, &u32)| {
            let (min, top) = self.range(at);
            nodes.saturating_add_signed(by(*nodes)).clamp(min.min(*nodes), top.max(*nodes))
        };
        nodes.iter().enumerate().map(one).collect()
    }

    /// Builds the search result for the node counts `nodes`, including its neighbours.
    pub(super) fn to_found(&self, nodes: Vec<u32>) -> Found {
        let moved = |by: &dyn Fn(u32) -> i32| {
            let moved = self.shift_nodes(&nodes, by);
            (moved != nodes).then(|| self.scenario(&moved))
        };
        let steps = NEIGHBOURS.into_iter();
        let mut around = Vec::new();
        for near in steps.filter_map(|steps| moved(&|nodes| steps * Sizing::step(nodes))) {
            if !around.contains(&near) {
                around.push(near);
            }
        }
        let pools = self.pools.clone();
        let mix = self.mix.clone();
        Found { pools, mix, scenario: self.scenario(&nodes), less: moved(&|_| -1), around, nodes }
    }

    /// Builds the search result for `near`, a neighbour of the result `of`. Returns `None` if `near` is not one of its
    /// neighbours.
    pub(super) fn neighbour(&self, of: &Found, near: &Scenario) -> Option<Found> {
        let sizing = Sizing { pools: of.pools.clone(), mix: of.mix.clone(), ..self.clone() };
        let moved =
            |steps: i32| sizing.to_found(sizing.shift_nodes(&of.nodes, |nodes| steps * Sizing::step(nodes)));
        NEIGHBOURS.into_iter().map(moved).find(|found| found.scenario == *near)
    }

    /// Builds the scenario in which each pool of the sizing has the number of nodes given in `nodes`.
    pub(super) fn scenario(&self, nodes: &[u32]) -> Scenario {
        let mut scenario = self.base.clone();
        let mut chosen = self.pools.clone();
        for (at, (&number, &nodes)) in self.pools.iter().zip(nodes).enumerate() {
            set_nodes(&mut scenario.pools[number], nodes);
            match &self.mix {
                NodeMix::Dedicated if low_priority::can_be_dedicated(self.base, number) => {
                    low_priority::make_dedicated(&mut scenario, number)
                }
                NodeMix::Alike | NodeMix::Dedicated => {}
                NodeMix::Ready => scenario.pools[number].min_nodes = nodes,
                NodeMix::DedicatedOf(all) if all[at] <= nodes => low_priority::remove(&mut scenario, number),
                NodeMix::DedicatedOf(all) => {
                    chosen.push(low_priority::add(&mut scenario, number, all[at] - nodes))
                }
                NodeMix::Beyond(fixed, tier) => {
                    chosen.extend(self.divide(&mut scenario, number, fixed[at], *tier))
                }
            }
            self.price_added_machines(&mut scenario, number);
        }
        self.raise_quotas(&mut scenario, &chosen);
        scenario
    }

    /// Makes `fixed` nodes of pool `number` reserved or owned. Jobs that find none of them free go to a new pool that
    /// rents the remaining nodes in `tier`. Returns the index of the new pool, if one was added.
    fn divide(&self, scenario: &mut Scenario, number: usize, fixed: u32, tier: Tier) -> Option<usize> {
        let whole = scenario.pools[number].clone();
        let name = whole.name.clone();
        let fixed = fixed.min(whole.max_nodes);
        let instead_of = whole.instead_of.clone().or_else(|| Some(name.clone()));
        let mut rented =
            PlannedPool { min_nodes: 0, max_nodes: whole.max_nodes - fixed, is_paid: false, ..whole.clone() };
        if tier == Tier::LowPriority || whole.is_paid {
            let way = if tier == Tier::LowPriority { "low-priority" } else { "on-demand" };
            rented.name = free_name(scenario, format!("{name}-{way}"));
            rented.instead_of = instead_of.clone();
        }
        if tier == Tier::LowPriority {
            low_priority::make_low_priority(self.base, &mut rented);
        }
        if fixed == 0 {
            scenario.pools[number] = rented;
            return None;
        }
        let mut first = PlannedPool { min_nodes: fixed, max_nodes: fixed, ..whole };
        if let Some(commitment) = self.baseline.commitments[number].filter(|_| !first.is_paid) {
            first.name = free_name(scenario, format!("{name}-{}", commitment.kind));
            first.commitment = Some(commitment);
            first.instead_of = instead_of;
            first.stock_outs = None;
            if commitment.kind == CommitmentKind::Owned {
                first.is_paid = true;
                first.region = OWN_REGION.to_owned();
            }
        }
        let is_rented = rented.max_nodes > 0;
        if is_rented {
            first.policy.fallbacks.insert(0, rented.name.clone());
            scenario.pools.push(rented);
        }
        scenario.pools[number] = first;
        is_rented.then_some(scenario.pools.len() - 1)
    }

    /// Prices the machines that were added to the paid pool `number`. Only today's machines are already paid for, so
    /// the price of the added ones is spread over all nodes of the pool.
    fn price_added_machines(&self, scenario: &mut Scenario, number: usize) {
        let today = &self.base.pools[number];
        let pool = &mut scenario.pools[number];
        if today.is_paid && today.commitment.is_none() && pool.max_nodes > today.max_nodes {
            let given = self.baseline.commitments[number].and_then(|commitment| commitment.hourly);
            let price = given.or_else(|| self.base.size(&pool.size)?.dedicated);
            let added = u64::from(pool.max_nodes - today.max_nodes);
            let all = u64::from(pool.max_nodes);
            let hourly = price.map(|price| price * added / all);
            pool.commitment = Some(Commitment { kind: CommitmentKind::Owned, hourly });
        }
    }

    /// Raises the quotas that do not allow all nodes of the chosen pools. Quotas of other pools stay as they are.
    fn raise_quotas(&self, scenario: &mut Scenario, chosen: &[usize]) {
        let needs = |quota: &PlannedQuota| -> u64 {
            if !chosen.iter().any(|pool| counts(scenario, quota, &scenario.pools[*pool])) {
                return 0;
            }
            let counted = scenario.pools.iter().enumerate().filter(|(_, pool)| counts(scenario, quota, pool));
            let vcpu = counted.map(|(number, pool)| {
                let used = self.baseline.max_vms.get(number).filter(|_| !chosen.contains(&number));
                u64::from(used.map_or(pool.max_nodes, |used| pool.max_nodes.min(*used)))
                    * vcpu(scenario, pool)
            });
            vcpu.sum()
        };
        let needed: Vec<u64> = scenario.quotas.iter().map(needs).collect();
        for (quota, needed) in scenario.quotas.iter_mut().zip(needed) {
            quota.vcpu = quota.vcpu.max(needed.saturating_sub(quota.borrow));
        }
        cover_teams(scenario);
    }
}

/// Raises each regional quota to at least the sum of its teams' quotas.
pub(super) fn cover_teams(scenario: &mut Scenario) {
    let key = |quota: &PlannedQuota| (quota.region.clone(), quota.family.clone(), quota.tier);
    for at in 0..scenario.quotas.len() {
        if scenario.quotas[at].team.is_none() {
            let region = key(&scenario.quotas[at]);
            let teams = scenario.quotas.iter().filter(|quota| quota.team.is_some() && key(quota) == region);
            let owned = teams.map(|quota| quota.vcpu).sum();
            scenario.quotas[at].vcpu = scenario.quotas[at].vcpu.max(owned);
        }
    }
}

/// Sets the maximum number of nodes of `pool`. A pool of fixed size stays fixed, so its minimum is set too.
pub(super) fn set_nodes(pool: &mut PlannedPool, nodes: u32) {
    let is_fixed = pool.min_nodes == pool.max_nodes;
    pool.max_nodes = nodes;
    pool.min_nodes = if is_fixed { nodes } else { pool.min_nodes.min(nodes) };
}

/// Returns `name`, with a number appended if a pool of `scenario` already has that name.
pub(super) fn free_name(scenario: &Scenario, name: String) -> String {
    let is_free = |name: &String| scenario.pools.iter().all(|pool| pool.name != *name);
    if is_free(&name) {
        return name;
    }
    (2..scenario.pools.len() + 2).map(|number| format!("{name}-{number}")).find(is_free).unwrap_or(name)
}

pub(super) fn counts(scenario: &Scenario, quota: &PlannedQuota, pool: &PlannedPool) -> bool {
    scenario.size(&pool.size).is_some_and(|size| quota.counts(pool, size))
}

/// Returns the number of vCPUs of one VM of `pool`, or 0 if its size is unknown.
pub(super) fn vcpu(scenario: &Scenario, pool: &PlannedPool) -> u64 {
    scenario.size(&pool.size).map_or(0, |size| size.capacity.vcpu.into())
}

/// Returns `true` if low-priority VMs could replace those of `pool`, that is, if its VMs are dedicated and not already
/// paid for.
pub(super) fn can_be_low_priority(pool: &PlannedPool) -> bool {
    pool.tier == Tier::Dedicated && !pool.is_paid
}
