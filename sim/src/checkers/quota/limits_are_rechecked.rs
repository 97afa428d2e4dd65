//! Checks that a planned command is validated again when it is applied, since a limit may have been lowered meanwhile.
//! That is rare in a simulation, so each plan is applied once more on a fork, after such a change.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::runs;
use std::collections::BTreeMap;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{ClientCommand, Command, Entry, PlanCommand, RunLimits};
use tidegate_scheduler::ids::{RunId, WorkspaceId};

pub(crate) struct LimitsAreRechecked;

/// Returns the number of elements that `plan` starts in each workspace. It leaves out those in which a run starts on
/// a claim, which has its slots already.
fn starts(state: &State, plan: &[Command]) -> BTreeMap<WorkspaceId, u32> {
    let started = |command: &Command| -> Option<(RunId, u32)> {
        match command {
            Command::Plan(PlanCommand::Start { slot, .. }) => Some((slot.run, 1)),
            Command::Plan(PlanCommand::StartGang { run, places }) => Some((*run, places.len() as u32)),
            _ => None,
        }
    };
    let mut starts = BTreeMap::new();
    for (run, elements) in plan.iter().filter_map(started) {
        if let Some(run) = state.run(run) {
            *starts.entry(run.workspace).or_default() += elements;
        }
    }
    for (id, _) in plan.iter().filter_map(started).filter(|(id, _)| runs::has_paid_claim(state, *id)) {
        starts.retain(|workspace, _| state.run(id).is_none_or(|run| run.workspace != *workspace));
    }
    starts
}

/// Applies a plan on a fork after lowering the workspace's limit to one element less than would then run.
fn judge(state: &State, moment: &State, plan: &[Command]) -> Vec<String> {
    let mut broken = Vec::new();
    for (workspace, elements) in starts(state, plan) {
        let max = runs::count_running(state, workspace) + elements - 1;
        let lowered = ClientCommand::SetWorkspace {
            workspace: state.workspace_name(workspace).to_owned(),
            limits: RunLimits::default().with_max_running(Some(max)),
        };
        let lowered = Command::Client { key: None, command: lowered };
        let commands = [lowered].into_iter().chain(plan.iter().cloned()).collect();
        let mut fork = state.fork();
        fork.apply(state.applied() + 1, &Entry { now: moment.now(), wall: moment.wall(), commands });
        let running = runs::count_running(&fork, workspace);
        if running > max {
            broken.push(format!("{running} elements of {workspace} would run, and at most {max} may"));
        }
    }
    broken
}

impl Checker for LimitsAreRechecked {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        // An upgrade in the same entry would turn a claim that has no slots yet into a paid one.
        let is_upgrade =
            |command: &Command| matches!(command, Command::Plan(PlanCommand::RaiseVersion { .. }));
        let planned =
            at.commands.iter().filter(|command| matches!(command, Command::Plan(_)) && !is_upgrade(command));
        let plan: Vec<Command> = planned.cloned().collect();
        let broken = judge(at.before, at.after, &plan);
        let titled = |what| format!("limits are rechecked: entry {}: {what}", at.index);
        problems.extend(broken.into_iter().map(titled));
    }
}

#[cfg(all(test, feature = "mutants"))]
mod tests {
    use super::*;
    use crate::example::{add_node, apply, part, pool, request, submit};
    use tidegate_scheduler::command::{Place, Scheduling, Submit};
    use tidegate_scheduler::ids::PoolId;
    use tidegate_scheduler::mutants::{self, Mutant};

    #[test]
    fn a_gang_start_beyond_a_lowered_limit_is_detected() {
        let mut state = State::new();
        let scheduling = Scheduling::default().with_gang(Some(Default::default()));
        let gang = Submit { scheduling, ..submit("a", 2, part(1)) };
        apply(&mut state, vec![request(pool("main", 1)), request(ClientCommand::Submit(Box::new(gang)))]);
        let place = Place { node: add_node(&mut state, PoolId(1)), devices: Default::default() };
        let start = PlanCommand::StartGang { run: RunId(1), places: vec![place, place] };
        let judged = || judge(&state, &state, &[Command::Plan(start.clone())]);
        assert_eq!(judged(), Vec::<String>::new());
        assert_eq!(mutants::with(Some(Mutant::CrowdWorkspace), judged).len(), 1);
    }
}
