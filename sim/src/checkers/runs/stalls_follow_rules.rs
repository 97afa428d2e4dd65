//! Checks that a run is stopped for a stall only if a rule requires it, and the stalls last reported for all its
//! members have lasted for the rule's time. The run then restarts or fails as that rule specifies.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use std::collections::BTreeMap;
use tidegate_scheduler::command::{Command, Observation, PlanCommand};
use tidegate_scheduler::event::{Ending, What};
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_scheduler::message::{StopCause, ToWorker};
use tidegate_scheduler::stall::{StallAction, StallKind, StallReport, StallRule};
use tidegate_scheduler::time::Millis;

#[derive(Default)]
pub(crate) struct StallsFollowRules {
    /// The latest report of each node, and when it was logged.
    reports: BTreeMap<NodeId, (Millis, Vec<StallReport>)>,
    /// The attempts that were stopped, and whether each must restart.
    restarts: BTreeMap<Fence, bool>,
}

/// Returns the attempts that entry `at` stops for a stall.
pub(super) fn stalled_attempts(at: &AppliedEntry<'_>) -> Vec<Fence> {
    let fences = at.changes.sends.iter().filter_map(|(_, message)| match message {
        ToWorker::Stop { fence, cause: StopCause::Stalled } => Some(*fence),
        _ => None,
    });
    fences.collect()
}

impl StallsFollowRules {
    /// Returns `true` if the attempt `fence` has been stalled in one of the given `kinds` for at least the time of
    /// `rule`.
    fn has_lasted(&self, fence: Fence, kinds: &[StallKind], rule: &StallRule, now: Millis) -> bool {
        self.reports.values().any(|(logged, stalls)| {
            let mut own = stalls.iter().filter(|stall| stall.fence == fence && kinds.contains(&stall.kind));
            own.any(|stall| stall.quiet.after(now.since(*logged)) >= rule.after)
        })
    }

    /// Records the stop of the attempt `fence` and its gang. Returns `None` if no rule allows the stop.
    fn stop(&mut self, fence: Fence, at: &AppliedEntry<'_>, coverage: &mut Coverage) -> Option<()> {
        let attempt = at.before.attempt(fence)?;
        let run = at.before.run(attempt.slot.run)?;
        let stopped = stalled_attempts(at);
        // Exclude members that are neither stopped by this entry nor still running, because they ended earlier in the
        // same entry.
        let is_member = |other: &Fence| {
            (*other == fence || run.gang().is_some())
                && (stopped.contains(other) || at.after.attempt(*other).is_some())
        };
        let members: Vec<Fence> = run.elements.placed().map(|(_, member)| member).filter(is_member).collect();
        let due = |rule: Option<StallRule>, kinds: &[StallKind]| {
            let rule = rule.filter(|rule| rule.action != StallAction::Report)?;
            members
                .iter()
                .all(|member| self.has_lasted(*member, kinds, &rule, at.after.now()))
                .then_some(rule)
        };
        let rules = at.before.stall_rules(attempt.slot.run);
        let rule = due(rules.no_progress, &[StallKind::NoProgress, StallKind::Silent])
            .or(due(rules.idle_gpus, &[StallKind::IdleGpus]))?;
        let restarts = rule.action == StallAction::Restart && attempt.tries.stalled < rule.max_restarts;
        coverage.mark(if restarts { Mark::StallRestarted } else { Mark::StallFailed });
        if members.len() > 1 {
            coverage.mark(Mark::GangStalled);
        }
        self.restarts.extend(members.iter().map(|member| (*member, restarts)));
        Some(())
    }
}

impl Checker for StallsFollowRules {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let mut broken =
            |what: String| problems.push(format!("stalls follow rules: entry {}: {what}", at.index));
        let stopped = stalled_attempts(at);
        for command in at.commands {
            if let Command::Observed(Observation::Stalls { node, stalls }) = command {
                self.reports.insert(*node, (at.after.now(), stalls.clone()));
            } else if let Command::Plan(PlanCommand::StopStalled { fence }) = command
                && stopped.contains(fence)
            {
                self.stop(*fence, at, coverage);
            }
        }
        for fence in stopped.iter().filter(|fence| !self.restarts.contains_key(fence)) {
            broken(format!("{fence} is stopped, although no rule is due"));
        }
        for event in &at.changes.events {
            let (fence, has_restarted) = match &event.what {
                What::Requeued { fence, .. } => (*fence, true),
                What::Ended { ending: Ending::Failed, report, .. } => (report.fence, false),
                _ => continue,
            };
            if self.restarts.remove(&fence) == Some(!has_restarted) {
                broken(format!(
                    "{fence} {} against its rule",
                    if has_restarted { "restarts" } else { "fails" }
                ));
            }
        }
    }
}
