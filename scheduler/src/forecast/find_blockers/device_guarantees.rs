//! Names the pool setting `guarantees` where it decides whether a run gets its team's guarantee.

use crate::command::ClientCommand;
use crate::forecast::blocker::Blocker;
use crate::forecast::fork::IndexedFork;
use crate::forecast::sharing_blockers::find_stop_blockers;
use crate::ids::RunId;
use crate::policy::GuaranteeBasis;

/// Returns a blocker if the run `id` would reclaim under the other value of its pool's setting, and does not under the
/// present one, or the reverse. `found` has the blockers that are already known.
pub(super) fn find_basis_rule(present: &IndexedFork, id: RunId, found: &[Blocker]) -> Option<Blocker> {
    let state = present.state();
    let run = state.run(id)?;
    let pool = state.pool(run.pool)?;
    let team = state.charged_team(id);
    let mut meters = state.run_quota().list_meters(&pool.settings);
    if !meters.any(|meter| meter.scope().unit.is_gpus() && meter.nominal(team) > 0) {
        return None;
    }

    // Ask the solver again, on a fork with the other value.
    let is_by_device = state.guarantees_devices(run.pool);
    let mut options = Box::new(state.pool_options(run.pool));
    options.guarantees = if is_by_device { GuaranteeBasis::Amounts } else { GuaranteeBasis::Devices };
    let name = &pool.settings.name;
    let workspace = pool.settings.workspace.clone();
    let mut other = present.clone();
    other
        .fork
        .apply_request(ClientCommand::SetPoolOptions { workspace, pool: name.clone(), options })
        .ok()?;

    let has_reclaim =
        |blockers: &[Blocker]| blockers.iter().any(|blocker| matches!(blocker, Blocker::Reclaims { .. }));
    let reclaims = has_reclaim(found);
    if reclaims == has_reclaim(&find_stop_blockers(&other, id, run, pool)) {
        return None;
    }

    let rule = match (is_by_device, reclaims) {
        (false, false) => format!(
            "it is within the guarantee of team {team}, but other teams hold the CPUs or memory that its GPUs need, or \
             fractions of those GPUs; with `guarantees: devices`, pool {name} would take them back"
        ),
        (true, true) => format!(
            "pool {name} has `guarantees: devices`, so team {team} takes back whole GPUs with their share of CPUs and memory"
        ),
        (true, false) => format!(
            "pool {name} has `guarantees: devices`, so fractions count as whole GPUs, and the guarantee of team {team} has \
             too few left for it"
        ),
        (false, true) => return None,
    };
    Some(Blocker::LimitRule { rule })
}
