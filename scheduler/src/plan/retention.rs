//! Drops runs that ended long ago.

use super::pass::{Plan, Situation};
use crate::command::PlanCommand;
use crate::ids::RunId;

/// How many ended runs one pass checks. If users keep more than that, newer runs are not dropped either.
const RUNS_PER_PASS: usize = 65_536;

pub(super) fn retain(situation: &Situation<'_>, plan: &mut Plan) {
    let limits = situation.limits;
    let runs = situation.state.runs();
    let surplus = (runs.count_ended() as u64).saturating_sub(limits.retained_runs);
    let ended = (0..).zip(runs.ended());
    let forgotten =
        ended.take_while(|(at, (ended, _))| *at < surplus || ended.after(limits.retention) <= situation.now);
    let is_kept = |run: &RunId| situation.state.is_kept(*run, situation.wall);
    // Children go with their tree.
    let roots =
        forgotten.map(|(_, (_, run))| run).filter(|run| situation.state.trees().parent(*run).is_none());
    let forget: Vec<RunId> = roots.take(RUNS_PER_PASS).filter(|run| !is_kept(run)).collect();
    if !forget.is_empty() {
        plan.commands.push(PlanCommand::Forget { runs: forget });
    }
}
