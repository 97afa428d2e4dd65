//! Explains why a waiting run has not moved to a fallback, or back to its own pool.

use super::blocker::Blocker;
use super::fork::IndexedFork;
use crate::duration::format_span;
use crate::ids::RunId;
use crate::plan::{MoveObstacle, find_fallback_obstacles};
use std::collections::BTreeMap;
use std::fmt;

/// Returns the reasons why `run` stays in its current pool. Pools that have the same obstacle share one blocker.
pub(super) fn find_reasons(present: &IndexedFork, run: RunId) -> Vec<Blocker> {
    let found = find_fallback_obstacles(&present.fork.plan_input(), &present.index, run);
    let state = present.state();

    // Where a pool's limits are the obstacle, also state the rule that the run would break.
    let limiting = found.blocked.iter().filter(|(obstacle, _)| *obstacle == MoveObstacle::Limits);
    let rules = Vec::from_iter(limiting.filter_map(|(_, name)| {
        let (pool, _) = state.find_pool(state.run(run)?.workspace, name)?;
        Some(Blocker::LimitRule { rule: state.describe_move_violation(run, pool)? })
    }));

    let delayed = group(found.delayed)
        .map(|(due, pools)| Blocker::FallbackNotDue { pools, left_ms: due.since(present.now()).0 });
    let blocked = group(found.blocked).map(|(obstacle, pools)| Blocker::CannotMove { pools, obstacle });
    delayed.chain(blocked).chain(rules).collect()
}

fn group<K: Ord>(pools: Vec<(K, String)>) -> impl Iterator<Item = (K, Vec<String>)> {
    let mut groups: BTreeMap<K, Vec<String>> = BTreeMap::new();
    for (key, pool) in pools {
        groups.entry(key).or_default().push(pool);
    }
    groups.into_iter()
}

pub(super) fn write_delay(f: &mut fmt::Formatter<'_>, pools: &[String], left_ms: u64) -> fmt::Result {
    let pools = pools.join(" or ");
    let left = format_span(left_ms);
    write!(f, "it may fall back to pool {pools} in {left}, when it has waited for `fallback_after`")
}

pub(super) fn write_obstacle(
    f: &mut fmt::Formatter<'_>,
    pools: &[String],
    obstacle: MoveObstacle,
) -> fmt::Result {
    let why = match obstacle {
        MoveObstacle::PartlyPlaced => {
            ", because some of its elements run here and a run uses one pool at a time"
        }
        MoveObstacle::Closed => ", which is drained, is being deleted or does not exist",
        MoveObstacle::TooSmall => ", whose nodes are too small for it",
        MoveObstacle::Labels => {
            ", whose VMs were not known to have the GPU model or labels that it requires when it was submitted"
        }
        MoveObstacle::BuildTools => ", whose VMs lack a tool that its environment needs",
        MoveObstacle::Limits => ", whose limits for runs it exceeds",
        MoveObstacle::Quota => ", where a quota would keep it from starting",
        MoveObstacle::Full => ", which has no free capacity for it and can get no node",
    };
    write!(f, "it cannot move to pool {}{why}", pools.join(" or "))
}
