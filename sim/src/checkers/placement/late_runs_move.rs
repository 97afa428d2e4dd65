//! Checks that a run that waits for a low-priority VM beyond its deadline moves to a dedicated pool that has nodes for
//! it. The move may take some seconds, as it depends on other pools.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::offers::find_cheapest;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::runs::{requestable_nodes, startable};
use std::collections::BTreeMap;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

/// The time that a move may take. This is a little longer than the interval at which the planner re-examines other
/// pools.
const LATE: Millis = Millis::seconds(15);

#[derive(Default)]
pub(crate) struct LateRunsMove {
    /// For each late run, the time since which it has waited although another pool has nodes for it.
    since: BTreeMap<RunId, Millis>,
    /// The time of the last check.
    last: Millis,
}

fn is_late(run: &Run, now: Millis) -> bool {
    let deadline = run.terms.as_ref().and_then(|extras| extras.deadline);
    startable(run) > 0 && deadline.is_some_and(|deadline| run.queued.after(deadline) < now)
}

/// Returns `true` if the dedicated `pool` costs at most twice the cheapest VM that the run `id` could take instead, and has
/// at most twice the GPUs of its home.
fn is_in_proportion(state: &State, id: RunId, run: &Run, pool: &Pool) -> bool {
    let price = |pool: &Pool| pool.settings.size.hourly_price_micros;
    if let Some((_, cheapest)) = find_cheapest(state, id, Tier::Dedicated) {
        // A run may lodge on the spare CPUs of other sizes, but those are never rented for it.
        let is_own_offer = pool.offer.as_ref().is_some_and(|held| state.list_offers(id).contains(&held.id));
        return is_own_offer && price(pool) <= cheapest.size.hourly_price_micros.saturating_mul(2);
    }

    let Some(from) = state.pool(run.pool) else { return false };
    let home = state.home_pool(id).and_then(|home| state.pool(home)).unwrap_or(from);
    let mut others = state.pools().map(|(_, other)| other).filter(|other| {
        other.settings.tier == Tier::Dedicated && other.capacity().fits(from.capacity()) && price(other) > 0
    });
    pool.capacity().gpu_milli <= 2 * home.capacity().gpu_milli
        && others.all(|other| price(pool) <= price(other).saturating_mul(2))
}

/// Returns `true` if `pool` is a dedicated pool that could take `run`: no run waits for it, and it can request a node
/// for each element of `run`.
fn is_free_for(state: &State, run: &Run, id: PoolId, pool: &Pool, now: Millis) -> bool {
    let has_failed = pool.boot_failures > 0 || state.scarce().of(pool).is_some();
    pool.settings.tier == Tier::Dedicated
        && pool.workspace == run.workspace
        && !has_failed
        && state.pool(run.pool).is_some_and(|from| pool.capacity().fits(from.capacity()))
        && !state.runs().iter().any(|(_, other)| other.pool == id && startable(other) > 0)
        && requestable_nodes(state, id, now) >= run.elements.count()
}

/// Returns the late runs that should move, each with a pool to which it could move.
fn late(state: &State, now: Millis) -> BTreeMap<RunId, PoolId> {
    let is_cheap = |run: &Run| {
        state.pool(run.pool).is_some_and(|pool| pool.settings.tier == Tier::LowPriority && !pool.deleting)
    };
    // A move takes slots of the workspace, which claims, gangs and booting nodes may hold.
    let has_slots =
        |run: &Run| state.workspace_of(run.workspace).is_some_and(|own| own.limits.max_running.is_none());
    let late = state.runs().iter().filter(|(_, run)| is_late(run, now) && is_cheap(run) && has_slots(run));
    let admits = |run: RunId, id: PoolId, pool: &Pool| {
        let may_use = |team| state.check_team(state.owner(run), &pool.settings.workspace, Some(team)).is_ok();
        // The run quota may be claimed for VMs that boot in another pool.
        let is_claimed = state.run_quota().covers(&pool.settings) && state.quota_claims().next().is_some();
        state.pool_options(id).rules.is_empty()
            && !is_claimed
            && state.run(run).is_some_and(|late| is_in_proportion(state, run, late, pool))
            && pool.settings.team.as_deref().is_none_or(may_use)
            && !NaiveRunQuota::for_pass(state, state.moment()).forbids(state, run, pool)
    };
    let place = |late: RunId, run: &Run| {
        state
            .pools()
            .find(|(id, pool)| is_free_for(state, run, *id, pool, now) && admits(late, *id, pool))
            .map(|(id, _)| id)
    };
    late.filter_map(|(id, run)| Some((id, place(id, run)?))).collect()
}

impl Checker for LateRunsMove {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        let now = at.after.now();
        // Restart the timers if no leader was planning or the gap between entries was long, because the planner had no
        // chance to act.
        if at.silent.is_none() || now.since(std::mem::replace(&mut self.last, now)) > Millis::seconds(5) {
            self.since.clear();
        }
        let late = late(at.after, now);
        self.since.retain(|run, _| late.contains_key(run));
        for (run, pool) in late {
            let since = *self.since.entry(run).or_insert(now);
            if now.since(since) > LATE {
                problems.push(format!(
                    "late runs move: entry {}: {run} is late and still waits, although {pool} has had nodes for it since {since}",
                    at.index
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{apply, limit, part, request, settings, submit};
    use tidegate_scheduler::command::{ClientCommand, Scheduling, Submit};

    #[test]
    fn a_late_run_that_could_move_is_detected() {
        let mut state = State::new();
        let cheap = settings("cheap", 1).with_tier(Tier::LowPriority);
        let pool = |settings| request(ClientCommand::ApplyPool(Box::new(settings)));
        let deadline = Some(Millis(2000));
        let expected_time = Some(Millis(1000));
        let scheduling = Scheduling::default().with_deadline(deadline).with_expected_time(expected_time);
        let run = Submit { pool: Some("cheap".into()), scheduling, ..submit("a", 1, part(1)) };
        let run = request(ClientCommand::Submit(Box::new(run)));
        apply(&mut state, vec![pool(cheap), pool(settings("main", 1)), run]);
        assert!(late(&state, Millis(2000)).is_empty());
        assert_eq!(late(&state, Millis(2001)), [(RunId(1), PoolId(2))].into());
        apply(&mut state, vec![request(limit(Some(0)))]);
        assert!(late(&state, Millis(2001)).is_empty(), "there is no quota for a node");
    }
}
