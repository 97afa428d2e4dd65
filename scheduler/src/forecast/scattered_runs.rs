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
    let (pool, ledger, members) = (state.pool(run.pool)?, state.copy_quota_with_devices(), run.members());
    let subject = state.find_subject(id, pool);
    let (mut total, mut needed, mut places) = (0, u64::MAX, 0);
    let mut guaranteed_use: BTreeMap<&str, u64> = BTreeMap::new();
    for node in list_suitable_nodes(state, id, run, pool) {
        let holding = state.find_holding(id, pool, run.need, members, Some(node));
        if ledger.count_guaranteed(&subject, holding) == 0 {
            continue;
        }
        let meter = ledger
            .find_owning_meter(&pool.settings, &holding)
            .filter(|meter| meter.scope().unit.is_gpus())?;
        let mut left = u64::from(state.node(node)?.capacity(pool).gpu_milli);
        total += left;
        for (_, attempt) in state.attempts_on(node) {
            let (team, held) = (state.charged_team(attempt.slot.run), u64::from(attempt.resources.gpu_milli));
            if let nominal @ 1.. = meter.nominal(team) {
                left = left.saturating_sub(held);
                let used = guaranteed_use.entry(team).or_default();
                *used = nominal.min(*used + held);
            }
        }
        let each = u64::from(holding.resources.gpu_milli);
        places += left.checked_div(each)?;
        needed = needed.min(each * u64::from(members));
    }
    let used: u64 = guaranteed_use.values().sum();
    (used > 0 && places < u64::from(members) && total.saturating_sub(used) >= needed).then(|| {
        Blocker::Scattered {
            pool: pool.settings.name.clone(),
            team: subject.team.to_owned(),
            defragments: state.pool_options.get(&run.pool).is_some_and(|options| options.defragments),
        }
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
