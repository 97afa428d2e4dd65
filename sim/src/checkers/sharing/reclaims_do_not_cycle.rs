//! Checks that reclaims do not repeat in a cycle. Unless something else has changed, a pool never stops the same
//! attempts for the same run again while the same other elements run.

use crate::checkers::placement::steady_pool::is_near_running_limit;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::bookings::list_upcoming;
use crate::naive::run_quota::NaiveRunQuota;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::command::{ClientCommand, Command, Observation};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{PoolId, RunId, Slot};
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::state::pools::Pool;

/// The circumstances of a reclaim: the run for which elements are stopped, the stopped elements, and the elements that
/// keep running.
type ReclaimScene = (RunId, BTreeSet<Slot>, BTreeSet<Slot>);

#[derive(Default)]
pub(crate) struct ReclaimsDoNotCycle {
    /// The reclaims in each pool since it was last disturbed, each with its entry.
    seen: BTreeMap<PoolId, BTreeMap<ReclaimScene, u64>>,
}

/// Returns whether a client, a fault or the natural end of an attempt changes what a pool should do.
fn is_disturbed(at: &AppliedEntry<'_>, id: PoolId, pool: &Pool) -> bool {
    let state = at.before;
    let quota = NaiveRunQuota::of(state, state.moment());
    let shares_quota = |run: RunId| {
        let other = state.run(run).and_then(|run| state.pool(run.pool));
        other.is_some_and(|other| quota.list_meters(pool).any(|meter| meter.covers(&other.settings)))
    };
    let changes_rules = |command: &Command| {
        use ClientCommand::{ChangeUser, SetGpuDrain, SetPoolOptions, SetQuota, SetRunQuota};
        matches!(
            command,
            Command::Client {
                command: SetRunQuota(_)
                    | SetQuota { .. }
                    | SetPoolOptions { .. }
                    | ChangeUser(_)
                    | SetGpuDrain { .. },
                ..
            } | Command::Observed(Observation::GpusReported { .. })
        )
    };
    let changes_pool = |what: &What| match what {
        What::RunSet { run, .. }
        | What::Held { run, .. }
        | What::Moved { run, .. }
        | What::Retried { run, .. }
        | What::CancelRequested { run, .. } => shares_quota(*run),
        What::Node { pool: name, .. } | What::PoolApplied { pool: name, .. } => *name == pool.settings.name,
        _ => false,
    };
    let mut ended = state.attempts().filter(|(fence, _)| at.after.attempt(*fence).is_none());
    let mut silent = at.silent.into_iter().flatten().filter_map(|node| state.node(*node));
    at.commands.iter().any(changes_rules)
        || at.changes.events.iter().any(|event| changes_pool(&event.what))
        || ended.any(|(_, attempt)| {
            attempt.stopping != Some(StopCause::Preempted) && shares_quota(attempt.slot.run)
        })
        || silent.any(|node| node.pool == id)
        || list_upcoming(state, state.wall(), &[]).iter().any(|booking| booking.pool == id)
        || is_near_running_limit(at, pool)
}

/// Lists the preemptions of an entry that take from another team in a pool with owners.
fn list_reclaims(at: &AppliedEntry<'_>) -> BTreeMap<(PoolId, RunId), BTreeSet<Slot>> {
    let (state, mut reclaims) = (at.before, BTreeMap::<_, BTreeSet<Slot>>::new());
    for event in &at.changes.events {
        if let What::Preempted { slot, by, .. } = event.what
            && let Some(run) =
                state.run(by).filter(|_| state.charged_team(by) != state.charged_team(slot.run))
            && state.pool(run.pool).is_some_and(|pool| state.run_quota().has_owners(&pool.settings))
        {
            reclaims.entry((run.pool, by)).or_default().insert(slot);
        }
    }
    reclaims
}

impl Checker for ReclaimsDoNotCycle {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        self.seen.retain(|id, _| at.before.pool(*id).is_some_and(|pool| !is_disturbed(at, *id, pool)));
        for ((pool, by), victims) in list_reclaims(at) {
            let running = at.after.attempts().map(|(_, attempt)| attempt).filter(|attempt| {
                attempt.stopping.is_none()
                    && at.after.node(attempt.node).is_some_and(|node| node.pool == pool)
            });
            let scene = (by, victims.clone(), running.map(|attempt| attempt.slot).collect());
            if let Some(earlier) = self.seen.entry(pool).or_default().insert(scene, at.index) {
                problems.push(format!(
                    "reclaims do not cycle: entry {}: {victims:?} are stopped for {by} in {pool}, as they were in entry {earlier}",
                    at.index
                ));
            }
        }
    }
}
