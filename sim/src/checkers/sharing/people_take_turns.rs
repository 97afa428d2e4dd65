//! With `order: people`, the first start of a pass does not pass an equal run of a colleague who has a lower share.

use super::list_planned_starts;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::constraints::NaiveConstraints;
use crate::naive::demand::NaiveDemand;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::runs::startable;
use crate::naive::shares::NaiveShare;
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::ids::{NodeId, RunId};
use tidegate_scheduler::state::runs::Run;

pub(crate) struct PeopleTakeTurns;

/// Finds a run that should have had this place instead.
fn find_passed_run(at: &AppliedEntry<'_>, id: RunId, nodes: &[NodeId]) -> Option<RunId> {
    let state = at.before;
    // Gangs and claimants have rights of their own.
    let run = state.run(id).filter(|_| nodes.len() == 1 && state.claims().next().is_none())?;
    let pool = state.pool(run.pool).filter(|pool| pool.settings.order == QueueOrder::People)?;
    let is_equal = |(other, waiting): &(RunId, &Run)| {
        (waiting.pool, waiting.band, waiting.team()) == (run.pool, run.band, run.team())
            && state.owner(*other) != state.owner(id)
            && state.charged_team(*other) == state.charged_team(id)
            && NaiveDemand::of(waiting) == NaiveDemand::of(run)
            && startable(waiting) > 0
    };
    let mut equals = state.runs().iter().filter(is_equal).map(|(other, _)| other).peekable();
    equals.peek()?;
    let quota = NaiveRunQuota::for_pass(state, at.after.moment());
    let constraints = NaiveConstraints::new(state, run.pool, pool, &quota);
    let find_share = |id| NaiveShare::of_person(&quota, pool, run.team(), state.owner(id), at.after.now());
    equals.find(|other| {
        find_share(*other).compare(find_share(id)).is_lt() && constraints.admits(*other, run.need, nodes)
    })
}

impl Checker for PeopleTakeTurns {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        if let Some((run, nodes)) = list_planned_starts(at).first()
            && let Some(passed) = find_passed_run(at, *run, nodes)
        {
            problems.push(format!(
                "people take turns: entry {}: {run} starts before the equal {passed}, whose owner has a lower share",
                at.index
            ));
        }
    }
}
