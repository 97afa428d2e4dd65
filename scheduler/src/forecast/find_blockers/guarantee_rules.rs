//! Explains why a run that seems to be within its team's guarantee takes nothing back.

use crate::forecast::blocker::Blocker;
use crate::forecast::fork::IndexedFork;
use crate::forecast::quota_blockers::list_suitable_nodes;
use crate::ids::{NodeId, RunId};
use crate::state::run_quota::{RunQuotas, is_within_device_share};

/// Returns a blocker if the run `id` would be within its team's guarantee if that were only a sum of GPUs. `found` has the
/// blockers that are already known.
pub(super) fn find_device_rule(present: &IndexedFork, id: RunId, found: &[Blocker]) -> Option<Blocker> {
    let state = present.state();
    let run = state.run(id)?;
    let pool = state.pool(run.pool)?;
    let team = state.charged_team(id);
    let mut meters = state.run_quota().list_meters(&pool.settings);
    if !meters.any(|meter| meter.scope().unit.is_gpus() && meter.nominal(team) > 0)
        || found.iter().any(|blocker| matches!(blocker, Blocker::Reclaims { .. }))
    {
        return None;
    }

    let subject = state.find_subject(id, pool);
    let is_guaranteed = |ledger: &RunQuotas, node: NodeId| {
        ledger.count_guaranteed(&subject, state.find_holding(id, pool, run.need, run.members(), Some(node)))
            > 0
    };
    let mut nodes = list_suitable_nodes(state, id, run, pool);
    nodes.retain(|node| is_guaranteed(state.run_quota(), *node));
    if nodes.is_empty() {
        return None;
    }

    let by_devices = state.copy_quota_with_devices();
    if !nodes.iter().any(|node| is_guaranteed(&by_devices, *node)) {
        let rule = format!(
            "fractions count as the GPUs that they occupy, so the guarantee of team {team} has too few left for it"
        );
        return Some(Blocker::LimitRule { rule });
    }

    let exceeds_share = |node: &NodeId| {
        state.node(*node).map(|node| node.capacity(pool)).is_some_and(|size| {
            let each = run.need.on(size);
            each.gpu_milli > 0 && !is_within_device_share(&each, size)
        })
    };
    let has_guest = |node: &NodeId| {
        state.attempts_on(*node).any(|(_, attempt)| state.charged_team(attempt.slot.run) != team)
    };
    let rule = format!(
        "it asks for more CPUs or memory than its GPUs' share of a node, and the guarantee of team {team} covers only \
         that share"
    );
    (nodes.iter().all(exceeds_share) && nodes.iter().any(has_guest)).then_some(Blocker::LimitRule { rule })
}
