//! Checks how tries are counted. Failures of the program use up the run's retries, and failures of the system use up
//! the agreed number of tries. Evictions, preemptions, rejections and attempts that are given back use up neither. An
//! element fails exactly when its tries are used up. A run that starts once has no tries but its retries.
//!
//! The members of a gang share one count: the first failure counts, and the other members restart because of it.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::vm::is_rejection;
use std::collections::BTreeMap;
use tidegate_scheduler::event::{Ending, NodeChange, What};
use tidegate_scheduler::ids::{Fence, NodeId, RunId, Slot};
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::message::{End, Report, StopCause};
use tidegate_scheduler::state::runs::Attempt;

#[derive(Clone, Copy, Debug, Default)]
struct CountedTries {
    user: u16,
    system: u16,
}

#[derive(Clone, Copy, Debug, Default)]
struct RunTries {
    retries: u16,
    is_gang: bool,
    starts_once: bool,
    /// Whether a member of the gang has failed, so that the other members are stopped and restart with it.
    restarts: bool,
    is_over: bool,
}

/// An attempt that has not ended.
#[derive(Clone, Copy, Debug)]
struct LiveAttempt {
    slot: Slot,
    node: NodeId,
    /// Whether the attempt was stopped in favour of other runs, so that its end does not count.
    for_others: bool,
    /// Whether a stall rule has stopped the attempt. That rule decides whether the attempt fails.
    is_stalled: bool,
}

#[derive(Default)]
pub(crate) struct TriesAreCounted {
    runs: BTreeMap<RunId, RunTries>,
    tries: BTreeMap<Slot, CountedTries>,
    live: BTreeMap<Fence, LiveAttempt>,
}

fn is_of_the_program(report: Option<&Report>) -> Option<bool> {
    match report.map(|report| &report.end) {
        None | Some(End::System { .. } | End::Stopped) => Some(false),
        Some(End::Exited { .. } | End::Signaled { .. } | End::TimedOut) => Some(true),
        Some(End::Succeeded | End::CannotStart { .. } | End::GivenBack { .. } | End::Stalled { .. }) => None,
    }
}

/// A run that is ahead of its deadline, resized or moved to cheaper VMs, or whose node is drained or booked, continues elsewhere: this is no failure.
fn moves(attempt: &Attempt) -> bool {
    matches!(
        attempt.stopping,
        Some(
            StopCause::Postponed
                | StopCause::Economizing
                | StopCause::Drained
                | StopCause::NodeLeaving
                | StopCause::Booked
                | StopCause::Growing
                | StopCause::Shrinking
        )
    )
}

impl TriesAreCounted {
    /// Returns the slot under which the tries of `slot` are counted. For a gang, this is always the first element.
    fn counted_slot(&self, slot: Slot) -> Slot {
        match self.runs.get(&slot.run) {
            Some(RunTries { is_gang: true, .. }) => Slot { element: 0, ..slot },
            _ => slot,
        }
    }

    /// Records the end of the attempt in `slot`. Returns whether it was stopped in favour of other runs or for a stall.
    fn attempt_ended(&mut self, slot: Slot) -> bool {
        let fence = self.live.iter().find(|(_, live)| live.slot == slot).map(|(fence, _)| *fence);
        fence
            .and_then(|fence| self.live.remove(&fence))
            .is_some_and(|live| live.for_others || live.is_stalled)
    }

    fn check_requeue(&mut self, slot: Slot, report: Option<&Report>) -> Option<String> {
        let for_others = self.attempt_ended(slot);
        let others = self.live.values().any(|live| live.slot.run == slot.run);
        let run = self.runs.get_mut(&slot.run)?;
        let RunTries { retries, is_gang, restarts, starts_once, .. } = *run;
        run.restarts = is_gang && others;
        let is_own =
            is_of_the_program(report) == Some(true) || report.is_some_and(|report| is_rejection(&report.end));
        if starts_once && !restarts && !is_own {
            return Some(format!("{slot:?} starts once, but is queued again after {report:?}"));
        }
        let is_free =
            |report: &Report| matches!(report.end, End::GivenBack { .. }) || is_rejection(&report.end);
        if for_others || restarts || report.is_some_and(is_free) {
            return None;
        }
        let counted = self.counted_slot(slot);
        let tries = self.tries.entry(counted).or_default();
        match is_of_the_program(report) {
            Some(true) => tries.user += 1,
            Some(false) => tries.system += 1,
            None => return Some(format!("{slot:?} is queued again after {report:?}")),
        }
        let used_up = tries.user > retries || tries.system >= agreed::SYSTEM_TRIES;
        used_up.then(|| {
            format!("{slot:?} is queued again although its tries are used up: {tries:?}, {retries} retries")
        })
    }

    fn check_failure(&mut self, slot: Slot, report: Option<&Report>) -> Option<String> {
        let is_stalled = self.live.values().any(|live| live.slot == slot && live.is_stalled);
        let for_others = self.attempt_ended(slot);
        let RunTries { retries, restarts, starts_once, .. } =
            self.runs.get(&slot.run).copied().unwrap_or_default();
        let tries = self.tries.get(&self.counted_slot(slot)).copied().unwrap_or_default();
        let used_up = match is_of_the_program(report) {
            Some(true) => tries.user >= retries,
            Some(false) => tries.system + 1 >= agreed::SYSTEM_TRIES,
            None => report.is_some_and(|report| matches!(report.end, End::CannotStart { .. })),
        };
        let is_interrupted = for_others || is_of_the_program(report) != Some(true);
        let right = (is_stalled || (starts_once && is_interrupted) || (used_up && !for_others)) && !restarts;
        (!right).then(|| {
            format!("{slot:?} failed for good before its tries were used up: {tries:?}, {retries} retries")
        })
    }

    fn record_retry(&mut self, run: RunId, element: Option<u32>, at: &AppliedEntry<'_>) {
        let Some(of_run) = self.runs.get_mut(&run) else { return };
        let was_over = std::mem::take(&mut of_run.is_over);
        if of_run.is_gang {
            // Reset the count only if the gang had ended. Otherwise it is restarting by itself, and its count
            // continues.
            if was_over {
                of_run.restarts = false;
                self.tries.remove(&Slot { run, element: 0 });
            }
            return;
        }
        let is_selected = |slot: &Slot| slot.run == run && element.is_none_or(|only| only == slot.element);
        // A retry resets the count only for elements that had ended.
        let over = |slot: &Slot| {
            use tidegate_scheduler::state::elements::ElementState;
            matches!(at.before.element(*slot), Some(ElementState::Ended(_)))
        };
        self.tries.retain(|slot, _| !(is_selected(slot) && over(slot)));
    }

    fn forget(&mut self, runs: &[RunId]) {
        self.runs.retain(|run, _| !runs.contains(run));
        self.tries.retain(|slot, _| !runs.contains(&slot.run));
    }

    fn forget_elements(&mut self, run: RunId, elements: std::ops::Range<u32>) {
        self.live.retain(|_, live| live.slot.run != run || !elements.contains(&live.slot.element));
    }

    fn record_move(&mut self, fence: Fence, at: &AppliedEntry<'_>) {
        if let Some(live) = self.live.get_mut(&fence) {
            live.for_others |= at.before.attempt(fence).is_some_and(moves);
        }
    }

    fn follow(&mut self, what: &What, at: &AppliedEntry<'_>) -> Option<String> {
        match what {
            What::Submitted { run, submit, .. } => {
                let is_gang = super::is_submitted_gang(at, *run, submit);
                let (retries, starts_once) = (submit.retries, at.after.starts_once(*run));
                self.runs.insert(*run, RunTries { retries, is_gang, starts_once, ..RunTries::default() });
            }
            What::Started { slot, fence, node, .. } => {
                let live = LiveAttempt { slot: *slot, node: *node, for_others: false, is_stalled: false };
                self.live.insert(*fence, live);
            }
            What::Preempted { fence, .. } => self.live.get_mut(fence)?.for_others = true,
            What::StopRequested { fence, .. } => self.live.get_mut(fence)?.for_others = true,
            What::Node {
                node, change: NodeChange::Evicted { .. } | NodeChange::Reclaimed { .. }, ..
            } => {
                for (fence, live) in self.live.iter_mut().filter(|(_, live)| live.node == *node) {
                    // An attempt that was already stopping keeps its original stop cause.
                    let is_stopping =
                        at.before.attempt(*fence).is_some_and(|attempt| attempt.stopping.is_some());
                    live.for_others |= !is_stopping;
                }
            }
            What::Requeued { slot, fence, report, .. } => {
                self.record_move(*fence, at);
                return self.check_requeue(*slot, report.as_deref());
            }
            What::Ended { slot, ending: Ending::Failed, report, .. } => {
                self.record_move(report.fence, at);
                return self.check_failure(*slot, Some(report));
            }
            What::Abandoned { slot, .. } => return self.check_failure(*slot, None),
            What::Ended { slot, ending, report, .. } => {
                self.attempt_ended(*slot);
                let right = *ending != Ending::Completed || report.end == End::Succeeded;
                return (!right).then(|| {
                    format!("{slot:?} counts as completed, and its command ended with: {}", report.end)
                });
            }
            What::Canceled { run, from, to } => self.forget_elements(*run, *from..*to),
            What::RunEnded { run, .. } => self.runs.get_mut(run)?.is_over = true,
            What::Retried { run, element } => self.record_retry(*run, *element, at),
            What::Forgotten { runs } => self.forget(runs),
            What::PrerequisiteNotMet { .. }
            | What::Promoted { .. }
            | What::ReportedLate { .. }
            | What::Tracked(_)
            | What::OwnerRenamed { .. }
            | What::Spent { .. }
            | What::Resized { .. }
            | What::Concluded { .. }
            | What::Moved { .. }
            | What::Incomplete { .. }
            | What::Checkpointed { .. }
            | What::WorkspaceSet { .. }
            | What::CancelRequested { .. }
            | What::PoolApplied { .. }
            | What::PoolSettings { .. }
            | What::Requested { .. }
            | What::Held { .. }
            | What::RunSet { .. }
            | What::PoolDeleted { .. }
            | What::QuotaSet { .. }
            | What::Node { .. } => {}
        }
        None
    }
}

impl Checker for TriesAreCounted {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        for fence in super::stalls_follow_rules::stalled_attempts(at) {
            self.live.entry(fence).and_modify(|live| live.is_stalled = true);
        }
        for event in &at.changes.events {
            let broken = self.follow(&event.what, at);
            problems.extend(broken.map(|what| format!("tries are counted: entry {}: {what}", at.index)));
        }
    }
}
