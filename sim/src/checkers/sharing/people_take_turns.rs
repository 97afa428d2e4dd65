//! Checks that, with `order: people`, the first start of a pass does not overtake the run of a colleague who has a
//! lower share, if that run needs no more resources.

use super::list_planned_starts;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::constraints::NaiveConstraints;
use crate::naive::demand::NaiveDemand;
use crate::naive::restrictions::is_restricted;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::runs::startable;
use crate::naive::shares::NaiveOrder;
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::ids::{NodeId, RunId};
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::runs::Run;

pub(crate) struct PeopleTakeTurns;

/// Finds a run that should have started on `nodes` instead of run `id`.
fn find_passed_run(at: &AppliedEntry<'_>, id: RunId, nodes: &[NodeId]) -> Option<RunId> {
    let state = at.before;
    // Skip gangs and passes with claims, which follow their own ordering rules.
    let run = state.run(id).filter(|_| nodes.len() == 1 && state.claims().next().is_none())?;
    let pool = state.pool(run.pool).filter(|pool| pool.settings.order == QueueOrder::People)?;
    if is_restricted(state, run.pool, at.after.wall()) {
        return None;
    }
    let of_team =
        state.runs().iter().filter(|(_, other)| (other.pool, other.team()) == (run.pool, run.team()));
    let waiting: Vec<(RunId, &Run)> = of_team.filter(|(_, other)| startable(other) > 0).collect();
    let asks_no_more = |other: &Run| match (other.need, run.need) {
        // In a pool with owners, a smaller run may fall outside the guarantee, because it uses none of the resource
        // that its team owns.
        (Need::Part(own), Need::Part(started)) if !state.run_quota().has_owners(&pool.settings) => {
            started.fits(&own)
        }
        (own, started) => own == started,
    };
    let is_rival = |(other, waiting): &(RunId, &Run)| {
        let demand = NaiveDemand::of(waiting);
        (waiting.band, demand.members) == (run.band, 1)
            && demand.time <= NaiveDemand::of(run).time
            && asks_no_more(waiting)
            && state.owner(*other) != state.owner(id)
            && state.charged_team(*other) == state.charged_team(id)
    };
    let mut rivals = waiting.iter().enumerate().filter(|(_, other)| is_rival(other)).peekable();
    rivals.peek()?;
    let quota = NaiveRunQuota::for_pass(state, at.after.moment());
    let constraints = NaiveConstraints::new(state, run.pool, pool, &quota);
    let order = NaiveOrder::new(state, &quota, pool, &waiting, at.after.now());
    let share = order.find_personal_share(waiting.iter().position(|(other, _)| *other == id)?);
    let mut ahead = rivals.filter(|(index, _)| order.find_personal_share(*index).compare(share).is_lt());
    ahead.find(|(_, (id, other))| constraints.admits(*id, other.need, nodes)).map(|(_, (other, _))| *other)
}

impl Checker for PeopleTakeTurns {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        if let Some((run, nodes, false)) = list_planned_starts(at).first()
            && let Some(passed) = find_passed_run(at, *run, nodes)
        {
            problems.push(format!(
                "people take turns: entry {}: {run} starts before {passed}, whose owner has a lower share",
                at.index
            ));
        }
    }
}
