//! Builds variations of a plan with one node more or less, and with the quota adjusted to match.

use super::Case;
use crate::scenario::{Commitment, CommitmentKind};
use crate::scenario::{PlannedPool, PricedSize, Scenario};
use tidegate_scheduler::sorting::CompactSort;

/// The maximum number of pools that are varied. Each costs two more simulations per seed, so only the largest ones are
/// varied.
const MAX_POOLS: usize = 3;

/// Returns, for each of the largest pools of `base`, a case with one node more and a case with one node less.
/// `find_price` gives the hourly price of owning a further machine.
pub fn steps(base: &Case, find_price: &dyn Fn(&PricedSize) -> Option<u64>) -> Vec<Case> {
    let scenario = &base.scenario;
    let size = |pool: &PlannedPool| scenario.size(&pool.size);
    let mut pools: Vec<usize> =
        (0..scenario.pools.len()).filter(|at| !scenario.pools[*at].is_offer).collect();
    let vcpu = |at: &usize| {
        let pool = &scenario.pools[*at];
        size(pool).map_or(0, |size| u64::from(size.capacity.vcpu) * u64::from(pool.max_nodes))
    };
    pools.compact_sort_by_key(|at| std::cmp::Reverse(vcpu(at)));
    pools.truncate(MAX_POOLS);
    let changed = |at: usize, more: bool| {
        let pool = &scenario.pools[at];
        // Shrinking a pool of machines removes its last machine, whose size may differ from the pool's.
        let last = pool.machines.get(pool.max_nodes as usize - 1).filter(|_| !more);
        let name =
            describe_step(pool, scenario.size(last.map_or(&pool.size, |machine| &machine.size))?, more);
        Some(Case {
            name,
            scenario: apply_step(scenario, at, more, size(pool).and_then(find_price))?,
            ..base.clone()
        })
    };
    pools.into_iter().flat_map(|at| [changed(at, true), changed(at, false)]).flatten().collect()
}

fn describe_step(pool: &PlannedPool, size: &PricedSize, more: bool) -> String {
    let (sign, label) = if more { ('+', "more") } else { ('-', "less") };
    format!("{sign}{} vCPU of {}: one node {label} in pool {}", size.capacity.vcpu, size.family, pool.name)
}

/// Returns `scenario` with one node added to pool `at` if `more`, or else removed. Each quota of the pool changes by
/// the node's vCPUs. Returns `None` if the pool would have no node, or if the scenario would be invalid.
fn apply_step(scenario: &Scenario, at: usize, more: bool, price: Option<u64>) -> Option<Scenario> {
    let mut changed = scenario.clone();
    let pool = &mut changed.pools[at];
    let nodes = if more { pool.max_nodes + 1 } else { pool.max_nodes - 1 };
    if pool.min_nodes == pool.max_nodes {
        pool.min_nodes = nodes;
    }
    pool.min_nodes = pool.min_nodes.min(nodes);
    pool.max_nodes = nodes;
    // Only today's machines are paid for, so the price of the new one is averaged over the pool.
    if more && pool.is_paid && pool.commitment.is_none() {
        pool.commitment = Some(Commitment {
            kind: CommitmentKind::Owned,
            hourly: price.map(|price| price / u64::from(nodes)),
        });
    }
    let pool = scenario.pools.get(at)?;
    let size = scenario.size(&scenario.pools[at].size)?;
    for quota in changed.quotas.iter_mut().filter(|quota| quota.counts(pool, size)) {
        let vcpu = u64::from(size.capacity.vcpu);
        quota.vcpu = if more { quota.vcpu + vcpu } else { quota.vcpu.saturating_sub(vcpu) };
    }
    (nodes > 0 && changed.check().is_ok()).then_some(changed)
}
