//! S9: checks that a stopping attempt is allowed to end by itself. An attempt is taken from its agent before its report
//! only for a cause outside the scheduler: its node is gone, failed, silent or replaced, or the cluster is stopped at
//! once. Each agent receives the run's own grace period.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use std::collections::BTreeSet;
use tidegate_scheduler::command::{Command, Observation, PlanCommand, ReleaseReason};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_scheduler::message::{StopCause, ToWorker};
use tidegate_scheduler::time::Millis;

pub(crate) struct GraceIsGiven;

/// Returns the nodes and attempts that `commands` report as lost for a cause outside the scheduler.
fn collect_lost(commands: &[Command]) -> (BTreeSet<NodeId>, BTreeSet<Fence>) {
    let mut nodes = BTreeSet::new();
    let mut attempts = BTreeSet::new();
    for command in commands {
        match command {
            Command::Observed(Observation::NodeEvicted { node, notice }) if *notice == Millis(0) => {
                nodes.insert(*node);
            }
            Command::Observed(
                Observation::NodeFailed { node, .. }
                | Observation::NodeRefused { node, .. }
                | Observation::NodeLost { node }
                | Observation::NodeGone { node }
                | Observation::NodeReady { node, .. },
            )
            | Command::Plan(PlanCommand::ReleaseNode { node, reason: ReleaseReason::Stopped }) => {
                nodes.insert(*node);
            }
            Command::Observed(Observation::AttemptLost { fence }) => {
                attempts.insert(*fence);
            }
            Command::Client { .. } | Command::Observed(_) | Command::Plan(_) => {}
        }
    }
    (nodes, attempts)
}

impl Checker for GraceIsGiven {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let (nodes, attempts) = collect_lost(at.commands);
        for event in &at.changes.events {
            let What::Requeued { fence, report: None, .. } = &event.what else { continue };
            let node = at.before.attempt(*fence).map(|attempt| attempt.node);
            if !attempts.contains(fence) && node.is_some_and(|node| !nodes.contains(&node)) {
                problems.push(format!(
                    "S9 grace: entry {}: {fence} is given up, and nothing reported it or its node as lost",
                    at.index
                ));
            }
        }
        for (fence, attempt) in
            at.after.attempts().filter(|(_, attempt)| attempt.stopping == Some(StopCause::Drained))
        {
            if at.before.attempt(fence).is_some_and(|earlier| earlier.stopping.is_none()) {
                coverage.mark(Mark::DrainDeadline);
                let is_due = |node| {
                    at.after
                        .node(node)
                        .and_then(|node| node.drain_deadline)
                        .is_some_and(|deadline| deadline <= at.after.wall())
                };
                if !at
                    .after
                    .attempts()
                    .any(|(_, other)| other.slot.run == attempt.slot.run && is_due(other.node))
                {
                    problems.push(format!(
                        "S9 grace: entry {}: {fence} is stopped before the deadline of a drain",
                        at.index
                    ));
                }
            }
        }
        for (node, message) in &at.changes.sends {
            match message {
                ToWorker::Start(start) => {
                    let requested = at.after.run(start.slot.run).map(|run| run.grace);
                    if requested.is_some_and(|requested| requested != start.grace) {
                        problems.push(format!(
                            "S9 grace: {node} is told a grace period of {:?}, and the run asks for {requested:?}",
                            start.grace
                        ));
                    }
                }
                ToWorker::Stop { cause: StopCause::Evicted, .. } => coverage.mark(Mark::EvictedMidRun),
                ToWorker::Stop { cause: StopCause::Preempted, .. } => coverage.mark(Mark::Preempted),
                ToWorker::Stop { cause: StopCause::Postponed, .. } => coverage.mark(Mark::Postponed),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_external_losses_excuse_a_missing_grace_period() {
        let node = NodeId(1);
        let evicted = |notice| Command::Observed(Observation::NodeEvicted { node, notice: Millis(notice) });
        let release = |reason| Command::Plan(PlanCommand::ReleaseNode { node, reason });
        assert_eq!(collect_lost(&[evicted(1), release(ReleaseReason::Evicted)]), Default::default());
        assert_eq!(collect_lost(&[evicted(0)]).0, [node].into());
        assert_eq!(collect_lost(&[release(ReleaseReason::Stopped)]).0, [node].into());
        assert_eq!(
            collect_lost(&[Command::Observed(Observation::AttemptLost { fence: Fence(3) })]).1,
            [Fence(3)].into()
        );
    }
}
