//! S6: elements move only along the allowed graph, and an ended element stays ended unless a client retries it.
//!
//! ```text
//! Waiting -> Placed -> Ended            Placed -> Waiting (queued again)
//!    \-> Ended (cancelled)              Ended -> Waiting  (only by a client's retry, and not if completed)
//! ```
//!
//! The members of a gang go back together: completed members wait again when another one is lost or retried.
//! An elastic gang gains or loses elements only while all of them wait.

use crate::checkers::{AppliedEntry, Checker, is_due};
use crate::coverage::{Coverage, Mark};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{ClientCommand, Command};
use tidegate_scheduler::event::{Ending, What};
use tidegate_scheduler::ids::{Fence, RunId, Slot};
use tidegate_scheduler::state::elements::ElementState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ElementStage {
    Waiting,
    Placed(Fence),
    Ended(Ending),
}

#[derive(Default)]
pub(crate) struct StatesFollowTheGraph {
    runs: BTreeMap<RunId, Vec<ElementStage>>,
    ended: BTreeMap<RunId, Ending>,
    gangs: BTreeSet<RunId>,
}

impl StatesFollowTheGraph {
    fn stage(&mut self, slot: Slot) -> Option<&mut ElementStage> {
        self.runs.get_mut(&slot.run)?.get_mut(slot.element as usize)
    }

    fn transition(
        &mut self,
        slot: Slot,
        may: impl Fn(ElementStage) -> bool,
        to: ElementStage,
        at: u64,
        problems: &mut Vec<String>,
    ) {
        let ended = self.ended.contains_key(&slot.run);
        let Some(stage) = self.stage(slot) else {
            return problems.push(format!("S6 graph: entry {at}: {slot:?} is unknown, and becomes {to:?}"));
        };
        if !may(*stage) || ended {
            let from = *stage;
            problems.push(format!(
                "S6 graph: entry {at}: {slot:?} goes from {from:?} to {to:?}; its run has ended: {ended}"
            ));
            return;
        }
        *stage = to;
    }

    fn retry(&mut self, run: RunId, only: Option<u32>) {
        self.ended.remove(&run);
        let is_gang = self.gangs.contains(&run);
        let Some(stages) = self.runs.get_mut(&run) else { return };
        for (element, stage) in stages.iter_mut().enumerate() {
            let requested = is_gang || only.is_none_or(|only| only as usize == element);
            let again = match stage {
                ElementStage::Ended(Ending::Completed) => is_gang,
                ElementStage::Ended(Ending::Failed | Ending::Canceled) => true,
                ElementStage::Waiting | ElementStage::Placed(_) => false,
            };
            if requested && again {
                *stage = ElementStage::Waiting;
            }
        }
    }

    /// Sets a completed member back to waiting; returns whether this entry lost another member of its gang.
    fn restart_member(&mut self, run: RunId, element: Option<u32>, at: &AppliedEntry<'_>) -> bool {
        let lost = |what: &What| matches!(what, What::Requeued { slot, .. } if slot.run == run);
        let stage = element.and_then(|element| self.stage(Slot { run, element }));
        match stage {
            Some(stage) if *stage == ElementStage::Ended(Ending::Completed) => *stage = ElementStage::Waiting,
            _ => return false,
        }
        self.gangs.contains(&run) && at.changes.events.iter().any(|event| lost(&event.what))
    }

    fn run_ended(&mut self, run: RunId, ending: Ending, at: u64, problems: &mut Vec<String>) {
        let stages = self.runs.get(&run).map_or(&[][..], Vec::as_slice);
        let has = |ending| stages.contains(&ElementStage::Ended(ending));
        let all = stages.iter().all(|stage| matches!(stage, ElementStage::Ended(_)));
        let right = match (has(Ending::Failed), has(Ending::Canceled)) {
            (true, _) => Ending::Failed,
            (false, true) => Ending::Canceled,
            (false, false) => Ending::Completed,
        };
        if !all || right != ending || self.ended.insert(run, ending).is_some() {
            problems.push(format!("S6 graph: entry {at}: {run} ended as {ending:?} with {stages:?}"));
        }
    }

    fn compare(&self, at: u64, state: &State, problems: &mut Vec<String>) {
        for (id, stages) in &self.runs {
            for (element, stage) in stages.iter().enumerate() {
                let is = state.element(Slot { run: *id, element: element as u32 }).map(|state| match state {
                    ElementState::Waiting(_) => ElementStage::Waiting,
                    ElementState::Placed(fence) => ElementStage::Placed(fence),
                    ElementState::Ended(ending) => ElementStage::Ended(ending),
                });
                if is != Some(*stage) {
                    problems.push(format!(
                        "S6 graph: entry {at}: element {element} of {id} is {stage:?} by history, and the state has \
                         {is:?}"
                    ));
                }
            }
            if state.run(*id).is_some_and(|run| run.ended.is_some() != self.ended.contains_key(id)) {
                problems.push(format!(
                    "S6 graph: entry {at}: state and history differ in whether {id} has ended"
                ));
            }
        }
    }

    /// Checks a client's retry, or the restart of a gang that lost a member.
    fn check_retry(
        &mut self,
        run: RunId,
        element: Option<u32>,
        at: &AppliedEntry<'_>,
        coverage: &mut Coverage,
        problems: &mut Vec<String>,
    ) {
        let index = at.index;
        if !self.ended.contains_key(&run) && self.gangs.contains(&run) {
            coverage.mark(Mark::GangRestarted);
            if !self.restart_member(run, element, at) {
                problems
                    .push(format!("S6 graph: entry {index}: gang {run} restarts, and no member was lost"));
            }
            return;
        }
        coverage.mark(Mark::Retried);
        if !was_requested(run, element, at) {
            problems.push(format!("S6 graph: entry {index}: {run} was retried, and no client asked for it"));
        }
        self.retry(run, element);
    }

    fn resize(&mut self, run: RunId, count: u32, index: u64, problems: &mut Vec<String>) {
        let earlier = self.runs.insert(run, vec![ElementStage::Waiting; count as usize]);
        if earlier.as_ref().is_none_or(|stages| stages.iter().any(|stage| *stage != ElementStage::Waiting)) {
            problems.push(format!("S6 graph: entry {index}: {run} is resized with the elements {earlier:?}"));
        }
    }

    fn forgotten(&mut self, runs: &[RunId], index: u64, problems: &mut Vec<String>) {
        for run in runs {
            self.runs.remove(run);
            self.gangs.remove(run);
            if self.ended.remove(run).is_none() {
                problems.push(format!("S6 graph: entry {index}: {run} was forgotten before it ended"));
            }
        }
    }

    fn follow(
        &mut self,
        what: &What,
        at: &AppliedEntry<'_>,
        coverage: &mut Coverage,
        problems: &mut Vec<String>,
    ) {
        let index = at.index;
        match what {
            What::Submitted { run, submit, .. } => {
                self.runs.insert(*run, vec![ElementStage::Waiting; submit.count as usize]);
                if super::is_submitted_gang(at, *run, submit) {
                    self.gangs.insert(*run);
                }
            }
            What::Started { slot, fence, .. } => {
                let waits = |from| from == ElementStage::Waiting;
                self.transition(*slot, waits, ElementStage::Placed(*fence), index, problems);
            }
            What::Ended { slot, ending, report, .. } => {
                let placed = ElementStage::Placed(report.fence);
                self.transition(*slot, |from| from == placed, ElementStage::Ended(*ending), index, problems);
            }
            What::Requeued { slot, fence, .. } => {
                let placed = ElementStage::Placed(*fence);
                self.transition(*slot, |from| from == placed, ElementStage::Waiting, index, problems);
            }
            What::Abandoned { slot, .. } => {
                let placed = |from| matches!(from, ElementStage::Placed(_));
                self.transition(*slot, placed, ElementStage::Ended(Ending::Failed), index, problems);
            }
            What::Canceled { run, from, to } => {
                for element in *from..*to {
                    let open = |from| !matches!(from, ElementStage::Ended(_));
                    let slot = Slot { run: *run, element };
                    self.transition(slot, open, ElementStage::Ended(Ending::Canceled), index, problems);
                }
            }
            What::RunEnded { run, ending } => self.run_ended(*run, *ending, index, problems),
            What::Retried { run, element } => self.check_retry(*run, *element, at, coverage, problems),
            What::Forgotten { runs } => self.forgotten(runs, index, problems),
            What::Resized { run, count } => self.resize(*run, *count, index, problems),
            What::CancelRequested { .. }
            | What::Promoted { .. }
            | What::ReportedLate { .. }
            | What::Tracked(_)
            | What::OwnerRenamed { .. }
            | What::Spent { .. }
            | What::StopRequested { .. }
            | What::Concluded { .. }
            | What::Moved { .. }
            | What::Incomplete { .. }
            | What::Checkpointed { .. }
            | What::Preempted { .. }
            | What::PrerequisiteNotMet { .. }
            | What::WorkspaceSet { .. }
            | What::PoolApplied { .. }
            | What::PoolSettings { .. }
            | What::Requested { .. }
            | What::Held { .. }
            | What::RunSet { .. }
            | What::PoolDeleted { .. }
            | What::QuotaSet { .. }
            | What::Node { .. } => {}
        }
    }
}

/// Returns `true` if a client requested a retry of this `run` and `element` in entry `at`.
fn was_requested(run: RunId, element: Option<u32>, at: &AppliedEntry<'_>) -> bool {
    // The run may have been submitted by the same entry.
    let name = at.after.run(run).map(|run| &*run.name);
    at.commands.iter().any(|command| match command {
        Command::Client { command: ClientCommand::Retry(which), .. } => {
            Some(&*which.run) == name && which.element == element
        }
        _ => false,
    })
}

impl Checker for StatesFollowTheGraph {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for event in &at.changes.events {
            self.follow(&event.what, at, coverage, problems);
        }
        if is_due(at.index, at.after) {
            self.compare(at.index, at.after, problems);
        }
    }

    fn at_rest(&mut self, state: &State, problems: &mut Vec<String>) {
        self.compare(state.applied(), state, problems);
    }
}
