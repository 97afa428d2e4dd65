//! Low-priority nodes beside the dedicated ones of a pool: runs move there when the pool can get no node.

use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;

use crate::scenario::{Evictions, PlannedPool, PricedSize, Scenario, StockOuts};

/// What is assumed if the scenario has no low-priority pool: one in ten VMs is evicted each hour, half a minute after a
/// notice.
const LIFE: Millis = Millis::seconds(10 * 3600);
const NOTICE: Millis = Millis::seconds(30);

/// What is assumed, as a sentence.
pub(super) const ASSUMPTION: &str = "The scenario has no low-priority pool that says how often VMs are evicted: each is taken to live for 10 hours on average, with a notice of 30 s.";

/// Gives a pool this many low-priority nodes, and returns the number of the pool that has them.
pub(super) fn add(scenario: &mut Scenario, pool: usize, nodes: u32) -> usize {
    if let Some(twin) = twin(scenario, pool) {
        scenario.pools[twin].max_nodes = nodes;
        scenario.pools[twin].min_nodes = scenario.pools[twin].min_nodes.min(nodes);
        return twin;
    }
    let (evictions, notice, stock_outs) = market(scenario);
    let dedicated = &mut scenario.pools[pool];
    let name = format!("{}-low-priority", dedicated.name);
    dedicated.policy.fallbacks.push(name.clone());
    let mut policy = dedicated.policy.clone();
    policy.fallbacks.clear();
    let (tier, min_nodes, max_nodes) = (Tier::LowPriority, 0, nodes);
    let twin = PlannedPool {
        name,
        tier,
        min_nodes,
        max_nodes,
        policy,
        stock_outs,
        evictions,
        notice,
        ..dedicated.clone()
    };
    scenario.pools.push(twin);
    scenario.pools.len() - 1
}

/// Lets no run of a pool move to its low-priority nodes.
pub(super) fn remove(scenario: &mut Scenario, pool: usize) {
    if let Some(twin) = twin(scenario, pool) {
        let name = scenario.pools[twin].name.clone();
        scenario.pools[pool].policy.fallbacks.retain(|fallback| *fallback != name);
    }
}

/// The low-priority pool that takes over the runs of a pool already.
pub(super) fn twin(scenario: &Scenario, pool: usize) -> Option<usize> {
    let dedicated = &scenario.pools[pool];
    scenario.pools.iter().position(|other| {
        other.tier == Tier::LowPriority
            && (&other.size, &other.region, &other.team)
                == (&dedicated.size, &dedicated.region, &dedicated.team)
            && dedicated.policy.fallbacks.contains(&other.name)
    })
}

/// Whether the scenario tells what happens to low-priority VMs.
pub(super) fn is_known(scenario: &Scenario) -> bool {
    scenario.pools.iter().any(|pool| pool.tier == Tier::LowPriority)
}

fn market(scenario: &Scenario) -> (Vec<Evictions>, Millis, Option<StockOuts>) {
    let known = scenario.pools.iter().find(|pool| pool.tier == Tier::LowPriority);
    known.map_or_else(
        || (vec![Evictions::Exponential { mean: LIFE }], NOTICE, None),
        |pool| (pool.evictions.clone(), pool.notice, pool.stock_outs),
    )
}

/// Whether low-priority VMs of this pool's size are known to cost less than its own.
pub(super) fn is_cheaper(size: &PricedSize) -> bool {
    size.low_priority.zip(size.dedicated).is_some_and(|(low, dedicated)| low < dedicated)
}
