//! Explains why a run that seems to be within its team's guarantee takes nothing back.

use crate::forecast::blocker::Blocker;
use crate::forecast::fork::IndexedFork;
use crate::forecast::quota_blockers::list_suitable_nodes;
use crate::ids::{NodeId, RunId};
use crate::state::run_quota::{RunQuotas, is_within_device_share};

/// Returns a blocker if the run `id` would be within its team's guarantee if that were only a sum of GPUs. `found` has the
/// blockers that are already known.
///
/// A guarantee is narrower than that sum in two ways, and the blocker states the one that applies.
pub(super) fn find_device_rule(present: &IndexedFork, id: RunId, found: &[Blocker]) -> Option<Blocker> {
    let state = present.state();
    let run = state.run(id)?;
    let pool = state.pool(run.pool)?;
    let team = state.charged_team(id);
    let mut meters = state.run_quota().list_meters(&pool.settings);
    let has_guarantee = meters.any(|meter| meter.scope().unit.is_gpus() && meter.nominal(team) > 0);
    let reclaims = found.iter().any(|blocker| matches!(blocker, Blocker::Reclaims { .. }));
    // There is nothing to explain without a guarantee of GPUs, or if the run is reclaiming it already.
    if !has_guarantee || reclaims {
        return None;
    }

    // Find the nodes on which the plain sum would be within the guarantee. `subject` names the run's quota accounts, and
    // `holding` is what it would hold on a node.
    let subject = state.find_subject(id, pool);
    let is_guaranteed = |ledger: &RunQuotas, node: NodeId| {
        let holding = state.find_holding(id, pool, run.need, run.members(), Some(node));
        ledger.count_guaranteed(&subject, holding) > 0
    };
    let mut nodes = list_suitable_nodes(state, id, run, pool);
    nodes.retain(|node| is_guaranteed(state.run_quota(), *node));
    if nodes.is_empty() {
        return None;
    }

    // The first rule: a fraction counts as the whole GPU that it occupies. This copy of the quota ledger counts that way.
    let by_devices = state.copy_quota_with_devices();
    if !nodes.iter().any(|node| is_guaranteed(&by_devices, *node)) {
        let rule = format!(
            "fractions count as the GPUs that they occupy, so the guarantee of team {team} has too few left for it"
        );
        return Some(Blocker::LimitRule { rule });
    }

    // The second rule: a guaranteed GPU comes only with its proportional share of the node's CPUs and memory. That is the
    // cause if the run exceeds the share on every node, and there is a run of another team that it could otherwise preempt.
    let exceeds_share = |node: &NodeId| {
        let Some(node) = state.node(*node) else { return false };
        let size = node.capacity(pool);
        let each = run.need.on(size);
        each.gpu_milli > 0 && !is_within_device_share(&each, size)
    };
    let has_run_of_other_team = |node: &NodeId| {
        state.attempts_on(*node).any(|(_, attempt)| state.charged_team(attempt.slot.run) != team)
    };
    if !nodes.iter().all(exceeds_share) || !nodes.iter().any(has_run_of_other_team) {
        return None;
    }

    let rule = format!(
        "it asks for more CPUs or memory than its GPUs' share of a node, and the guarantee of team {team} covers only \
         that share"
    );
    Some(Blocker::LimitRule { rule })
}
