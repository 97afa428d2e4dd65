//! Explains why a run within its team's guarantee waits, although the pool has enough GPUs that are free or lent.

use super::blocker::Blocker;
use super::quota_blockers::list_suitable_nodes;
use crate::action::Hint;
use crate::ids::RunId;
use crate::state::State;
use std::collections::BTreeMap;
use std::fmt;

/// Returns a `Blocker::Scattered` if the run `id` is within its guarantee, and only the placement of other owners' runs
/// keeps it from starting. `found` has the blockers that are already known.
pub(super) fn find_scattered_runs(state: &State, id: RunId, found: &[Blocker]) -> Option<Blocker> {
    // There is nothing to explain if other runs are already going to give way.
    let makes_room = |blocker: &Blocker| {
        matches!(
            blocker,
            Blocker::Reclaims { .. } | Blocker::AwaitsShrink { .. } | Blocker::AwaitsMove { .. }
        )
    };
    if found.iter().any(makes_room) {
        return None;
    }

    let run = state.run(id)?;
    let pool = state.pool(run.pool)?;
    let members = run.members();
    let ledger = state.copy_quota_with_devices();
    let subject = state.find_subject(id, pool);

    // Survey the nodes on which the guarantee applies, as if all teams without a guarantee had left them. Amounts are in
    // thousandths of a GPU.
    let mut total_gpus = 0;
    let mut needed_gpus = u64::MAX;
    let mut fitting_members = 0;
    let mut guaranteed_use: BTreeMap<&str, u64> = BTreeMap::new();
    for node in list_suitable_nodes(state, id, run, pool) {
        // `holding` is what the run would hold on this node, and `meter` has the guarantees that cover it. Only guarantees of
        // GPUs are explained here.
        let holding = state.find_holding(id, pool, run.need, members, Some(node));
        if ledger.count_guaranteed(&subject, holding) == 0 {
            continue;
        }
        let meter = ledger.find_owning_meter(&pool.settings, &holding)?;
        if !meter.scope().unit.is_gpus() {
            return None;
        }

        // The runs of teams with a guarantee stay on the node. What they use counts only up to that guarantee.
        let node_gpus = u64::from(state.node(node)?.capacity(pool).gpu_milli);
        let mut gpus_left = node_gpus;
        for (_, attempt) in state.attempts_on(node) {
            let team = state.charged_team(attempt.slot.run);
            let guarantee = meter.nominal(team);
            if guarantee > 0 {
                let held = u64::from(attempt.resources.gpu_milli);
                gpus_left = gpus_left.saturating_sub(held);
                let used = guaranteed_use.entry(team).or_default();
                *used = guarantee.min(*used + held);
            }
        }

        // A member that takes a whole node has another size on each node, so the smallest total counts.
        let gpus_per_member = u64::from(holding.resources.gpu_milli);
        total_gpus += node_gpus;
        fitting_members += gpus_left.checked_div(gpus_per_member)?;
        needed_gpus = needed_gpus.min(gpus_per_member * u64::from(members));
    }

    // The guaranteed runs are scattered if they leave enough GPUs in all, but too few together on the nodes.
    let guaranteed_gpus: u64 = guaranteed_use.values().sum();
    let is_enough_in_all = total_gpus.saturating_sub(guaranteed_gpus) >= needed_gpus;
    let fits = fitting_members >= u64::from(members);
    if guaranteed_gpus == 0 || fits || !is_enough_in_all {
        return None;
    }

    Some(Blocker::Scattered {
        pool: pool.settings.name.clone(),
        team: subject.team.to_owned(),
        defragments: state.pool_options.get(&run.pool).is_some_and(|options| options.defragments),
    })
}

pub(super) fn write_reason(f: &mut fmt::Formatter<'_>, pool: &str, team: &str) -> fmt::Result {
    write!(
        f,
        "it is within the guarantee of team {team}, but that covers a number of GPUs and no particular machine, and \
         other guaranteed runs are spread over the nodes of pool {pool}"
    )
}

pub(super) fn build_hint(defragments: bool) -> Hint {
    Hint::plain(if defragments {
        "`defragment` moves only single, preemptible runs that have a checkpoint"
    } else {
        "with `defragment: true`, the pool would move those that have a checkpoint"
    })
}
