//! Low-priority nodes beside the dedicated ones of a pool: runs move there when the pool can get no node.

use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;

use super::sizing::free_name;
use crate::scenario::{Evictions, PlannedPool, PricedSize, Scenario};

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
    let dedicated = &scenario.pools[pool];
    let name = free_name(scenario, format!("{}-low-priority", dedicated.name));
    let mut twin =
        PlannedPool { name, min_nodes: 0, max_nodes: nodes, instead_of: None, ..dedicated.clone() };
    twin.policy.fallbacks.clear();
    make_low_priority(scenario, &mut twin);
    scenario.pools[pool].policy.fallbacks.push(twin.name.clone());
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

/// Makes a pool low-priority. Its VMs fare like those of the scenario's low-priority pool, or as is assumed.
pub(super) fn make_low_priority(scenario: &Scenario, pool: &mut PlannedPool) {
    let known = scenario.pools.iter().find(|pool| pool.tier == Tier::LowPriority);
    pool.tier = Tier::LowPriority;
    if let Some(known) = known {
        pool.evictions.clone_from(&known.evictions);
        pool.notice = known.notice;
        pool.stock_outs = known.stock_outs;
    } else {
        pool.evictions = vec![Evictions::Exponential { mean: LIFE }];
        pool.notice = NOTICE;
        pool.stock_outs = None;
    }
}

/// Whether the VMs of a pool are evicted, and dedicated ones could stand in. A fallback must keep its name, and so its tier.
pub(super) fn can_be_dedicated(scenario: &Scenario, pool: usize) -> bool {
    let pool = &scenario.pools[pool];
    pool.tier == Tier::LowPriority
        && !pool.evictions.is_empty()
        && scenario.pools.iter().all(|other| !other.policy.fallbacks.contains(&pool.name))
}

/// Puts a pool of dedicated VMs in the place of a low-priority one.
pub(super) fn make_dedicated(scenario: &mut Scenario, pool: usize) {
    let name = free_name(scenario, format!("{}-dedicated", scenario.pools[pool].name));
    let pool = &mut scenario.pools[pool];
    let old = std::mem::replace(&mut pool.name, name);
    pool.instead_of.get_or_insert(old);
    pool.tier = Tier::Dedicated;
    pool.evictions = Vec::new();
    pool.notice = Millis(0);
    pool.stock_outs = None;
}

/// Whether low-priority VMs of this pool's size are known to cost less than its own.
pub(super) fn is_cheaper(size: &PricedSize) -> bool {
    size.low_priority.zip(size.dedicated).is_some_and(|(low, dedicated)| low < dedicated)
}
