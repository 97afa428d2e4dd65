//! L3, for the pools that the naive pass does not model: checks that something starts if a run fits on the resources
//! that it may use, and no run that could be ahead of it is blocked.
//!
//! So GPUs beside a broken one are used, nothing idles before a booking, and what a holder leaves idle is lent. The
//! condition is only sufficient, so it needs no model of reservations.

use super::steady_pool::{
    WaitingRun, has_surplus, is_budget_spent, is_near_running_limit, list_starts, list_waiting,
};
use crate::checkers::overdue::OverdueDecisions;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::{NaiveBooking, list_upcoming, measure_span};
use crate::naive::capacity::NaivePoolCapacity;
use crate::naive::constraints::{NaiveConstraints, is_constrained};
use crate::naive::demand::NaiveDemand;
use crate::naive::gpus::has_places;
use crate::naive::restrictions::is_restricted;
use crate::naive::run_quota::NaiveRunQuota;
use std::cell::LazyCell;
use tidegate_scheduler::ids::{NodeId, PoolId, RunId};
use tidegate_scheduler::state::pools::Pool;

#[derive(Default)]
pub(crate) struct FittingRunsStart {
    overdue: OverdueDecisions,
}

/// Returns whether `booking` certainly lets the run `waiting` start on its nodes now.
fn is_open_to(at: &AppliedEntry<'_>, booking: &NaiveBooking<'_>, waiting: &WaitingRun<'_>) -> bool {
    let (wall, demand) = (at.after.wall(), NaiveDemand::of(waiting.run));
    let is_lent =
        || demand.may_cross && !booking.is_maintenance() && booking.list_waiting_holders().next().is_none();
    booking.is_held_by(waiting.id)
        || booking.windows.iter().all(|window| {
            if window.from <= wall { is_lent() } else { demand.lead < measure_span(wall, window.from) }
        })
}

/// Finds a waiting run that fits in pool `id` although the pass started nothing there.
fn find_fitting_run(
    at: &AppliedEntry<'_>,
    id: PoolId,
    pool: &Pool,
    coverage: &mut Coverage,
) -> Option<RunId> {
    let state = at.before;
    let waiting = list_waiting(state, id, pool);
    if waiting.is_empty()
        || state.claims().any(|(_, claim)| claim.pool == id)
        || list_starts(at).iter().any(|(run, _)| waiting.iter().any(|waiting| waiting.id == *run))
        || is_budget_spent(at)
        || is_near_running_limit(at, pool)
        || has_surplus(state, id, pool)
    {
        return None;
    }
    let (bookings, nodes) = (
        list_upcoming(state, at.after.wall(), at.commands),
        NaivePoolCapacity::of(state, id, at.silent?).list_free(),
    );
    let quota = LazyCell::new(|| NaiveRunQuota::for_pass(state, at.after.moment()));
    let constraints = LazyCell::new(|| NaiveConstraints::new(state, id, pool, &quota));
    let fits = |run: &WaitingRun<'_>| {
        let is_open = |node: &NodeId| {
            bookings.iter().all(|booking| !booking.parts.contains_key(node) || is_open_to(at, booking, run))
                && (!is_constrained(state, id)
                    || (run.run.gang().is_none() && constraints.admits(run.id, run.run.need, &[*node])))
        };
        let open = nodes.iter().filter(|(node, free)| free.count_fitting(&run.run.need) > 0 && is_open(node));
        run.run.failed_on().is_none() && has_places(state, run.id, &open.cloned().collect::<Vec<_>>())
    };
    coverage.mark(Mark::RestrictedWaitJudged);
    let (fitting, blocked): (Vec<&WaitingRun<'_>>, Vec<_>) = waiting.iter().partition(|run| fits(run));
    // Owners go first. An owner that fits only on nodes where it would borrow may also reserve other nodes.
    let has_owners = state.run_quota().has_owners(&pool.settings);
    let is_first = |run: &&WaitingRun<'_>| {
        blocked.iter().all(|other| !has_owners && run.is_ahead_of(other))
            && !(has_owners && waiting.iter().any(|other| constraints.depends_on_node(other.run.need)))
    };
    fitting.into_iter().find(is_first).map(|run| run.id)
}

impl Checker for FittingRunsStart {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        // Check only pools of machines. A pool of VMs is restricted only while an elastic run keeps free nodes for
        // itself.
        let of_machines = at.before.pools().filter(|(id, _)| at.before.machines().has_pool(*id));
        let restricted = of_machines.filter(|(id, _)| is_restricted(at.before, *id, at.after.wall()));
        let fitting = restricted.filter_map(|(id, pool)| find_fitting_run(at, id, pool, coverage));
        let owed = fitting.map(|run| format!("{run} has fitted, and nothing has started")).collect();
        problems.extend(self.overdue.find(at, owed).map(|what| format!("L3 fitting runs: {what}")));
    }
}
