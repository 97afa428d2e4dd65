//! Adds low-priority nodes beside the dedicated ones of a pool. Runs move to them when the pool cannot get a node.

use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;

use super::sizing::free_name;
use crate::scenario::{Evictions, PlannedPool, PricedSize, Scenario};

/// The mean lifetime of a low-priority VM that is assumed if the scenario has no low-priority pool: one in ten VMs is
/// evicted each hour, half a minute after a notice.
const LIFE: Millis = Millis::seconds(10 * 3600);
const NOTICE: Millis = Millis::seconds(30);

/// A sentence that describes the assumed evictions.
pub(super) const ASSUMPTION: &str = "The scenario has no low-priority pool that says how often VMs are evicted: each is taken to live for 10 hours on average, with a notice of 30 s.";

/// Gives `pool` a low-priority fallback pool with `nodes` nodes, and returns the index of that fallback pool. An
/// existing one is reused.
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

/// Removes the low-priority twin of `pool` from its fallbacks, so that no run moves there.
pub(super) fn remove(scenario: &mut Scenario, pool: usize) {
    if let Some(twin) = twin(scenario, pool) {
        let name = scenario.pools[twin].name.clone();
        scenario.pools[pool].policy.fallbacks.retain(|fallback| *fallback != name);
    }
}

/// Returns the index of the low-priority pool that is already a fallback of `pool` and has the same size, region and
/// team, if there is one.
pub(super) fn twin(scenario: &Scenario, pool: usize) -> Option<usize> {
    let dedicated = &scenario.pools[pool];
    scenario.pools.iter().position(|other| {
        other.tier == Tier::LowPriority
            && (&other.size, &other.region, &other.team)
                == (&dedicated.size, &dedicated.region, &dedicated.team)
            && dedicated.policy.fallbacks.contains(&other.name)
    })
}

/// Returns `true` if the scenario has a low-priority pool, and so specifies how low-priority VMs are evicted.
pub(super) fn is_known(scenario: &Scenario) -> bool {
    scenario.pools.iter().any(|pool| pool.tier == Tier::LowPriority)
}

/// Makes `pool` low-priority. Evictions and stock-outs are copied from the scenario's first low-priority pool; if there
/// is none, `LIFE` and `NOTICE` are assumed.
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

/// Returns `true` if the VMs of `pool` get evicted and could be replaced by dedicated ones. A fallback pool cannot be
/// replaced: it must keep its name, and so its tier.
pub(super) fn can_be_dedicated(scenario: &Scenario, pool: usize) -> bool {
    let pool = &scenario.pools[pool];
    pool.tier == Tier::LowPriority
        && !pool.evictions.is_empty()
        && scenario.pools.iter().all(|other| !other.policy.fallbacks.contains(&pool.name))
}

/// Replaces the low-priority `pool` with a pool of dedicated VMs.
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

/// Returns `true` if both prices of `size` are known and the low-priority price is below the dedicated one.
pub(super) fn is_cheaper(size: &PricedSize) -> bool {
    size.low_priority.zip(size.dedicated).is_some_and(|(low, dedicated)| low < dedicated)
}
