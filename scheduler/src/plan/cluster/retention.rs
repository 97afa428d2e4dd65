//! Drops runs that ended long ago.

use crate::command::PlanCommand;
use crate::ids::RunId;
use crate::plan::pass::{Plan, PlanInput};
use crate::time::Millis;

/// The maximum number of ended runs that one pass checks. If users keep more than that, newer runs are not dropped
/// either.
const RUNS_PER_PASS: usize = 65_536;
/// The maximum number of runs that one pass drops. A submission may have to wait until history has deleted them.
const DROPPED_PER_PASS: usize = 1000;
/// The time until the next pass while more runs are due.
const PAUSE: Millis = Millis(500);

pub(crate) fn retain(input: &PlanInput<'_>, plan: &mut Plan) {
    let limits = input.limits;
    let ended = input.state.list_due_runs(limits.max_age(), limits.retained_runs, input.now);
    let due =
        ended.take(RUNS_PER_PASS).map(|(_, run)| run).filter(|run| !input.state.is_kept(*run, input.wall));
    let forget: Vec<RunId> = due.take(DROPPED_PER_PASS).collect();
    if forget.len() == DROPPED_PER_PASS {
        plan.look_again_at(input.now.after(PAUSE));
    }
    if !forget.is_empty() {
        plan.commands.push(PlanCommand::Forget { runs: forget });
    }
}
