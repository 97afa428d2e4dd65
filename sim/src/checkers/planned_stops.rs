//! Reads the stops of a plan, whichever machine version's commands express them.

use super::AppliedEntry;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, PlanCommand, StopRule};
use tidegate_scheduler::ids::{Fence, RunId};
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::state::runs::{Attempt, Run};

/// The planned stop of a single attempt, or of a gang, which its first member represents.
#[derive(Clone, Copy)]
pub(super) struct VictimStop<'a> {
    pub(super) fence: Fence,
    pub(super) attempt: &'a Attempt,
    pub(super) run: &'a Run,
    pub(super) cause: StopCause,
    /// The run that is to get the resources.
    pub(super) by: Option<RunId>,
    /// The rule, which commands name only from machine version 6 on.
    pub(super) rule: Option<&'a StopRule>,
}

/// Lists the stops of a `command` that was planned on `state`.
pub(super) fn read_stops<'a>(state: &'a State, command: &'a PlanCommand) -> Vec<VictimStop<'a>> {
    let mut stops = Vec::new();
    let mut add = |fences: &[Fence], cause, by, rule| {
        stops.extend(fences.iter().filter_map(|&fence| {
            let attempt = state.attempt(fence)?;
            Some(VictimStop { fence, attempt, run: state.run(attempt.slot.run)?, cause, by, rule })
        }));
    };
    match command {
        PlanCommand::Rearrange(decision) => {
            for stop in &decision.stops {
                add(&stop.fences, stop.rule.to_cause(), decision.by, Some(&stop.rule));
            }
        }
        PlanCommand::Preempt { run, victims } => add(victims, StopCause::Preempted, Some(*run), None),
        PlanCommand::Displace { by, victims, cause } => add(victims, *cause, *by, None),
        PlanCommand::Resize { run, by } => {
            let first = state.run(*run).and_then(|run| run.elements.placed().next()).map(|(_, fence)| fence);
            add(
                first.as_slice(),
                if by.is_some() { StopCause::Shrinking } else { StopCause::Growing },
                *by,
                None,
            );
        }
        _ => {}
    }
    stops.dedup_by(|one, other| one.run.gang().is_some() && one.attempt.slot.run == other.attempt.slot.run);
    stops
}

/// Lists the stops in the plan of an entry, including those that `apply` has refused.
pub(super) fn list_stops<'a>(at: &AppliedEntry<'a>) -> Vec<VictimStop<'a>> {
    let read = |command: &'a Command| match command {
        Command::Plan(command) => read_stops(at.before, command),
        Command::Client { .. } | Command::Observed(_) => Vec::new(),
    };
    at.commands.iter().flat_map(read).collect()
}
