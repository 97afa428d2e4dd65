//! Applies dependencies between runs.

use super::{ApplyContext, IndexUpdate, State};
use crate::command::{After, DependsOn};
use crate::event::{Ending, What};
use crate::ids::{RunId, WorkspaceId};
use crate::job::{AfterMilestone, Milestone};
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::refusal::{BrokenRule, Refusal, check_limit};
use crate::state::elements::ElementState;
use crate::state::migration;
use crate::state::runs::Run;
use std::collections::BTreeSet;

/// Returns whether a run has reached a milestone or has missed it, or `None` while that is open.
fn judge_milestone(run: &Run, milestone: Milestone) -> Option<bool> {
    match milestone {
        Milestone::Started => (run.elements.counts().waiting == 0).then_some(true),
        Milestone::ElementEnded { element, on } => match run.elements.state(element) {
            Some(ElementState::Waiting(_) | ElementState::Placed(_)) => None,
            Some(ElementState::Ended(ending)) => Some(on.is_met_by(ending)),
            None => Some(false),
        },
    }
}

impl State {
    /// Refuses a submission with a milestone that can never be reached.
    pub(super) fn check_milestones(
        &self,
        workspace: WorkspaceId,
        name: &str,
        milestones: &[AfterMilestone],
    ) -> Result<(), Refusal> {
        let limit = agreed::PREREQUISITES as u64;
        check_limit(BrokenRule::TooManyPrerequisites.text(), milestones.len() as u64, limit)?;

        for AfterMilestone { run, milestone, .. } in milestones {
            let unknown = || Refusal::UnknownRun(run.chars().take(300).collect());
            let (_, prerequisite) = self.runs.find(workspace, run).ok_or_else(unknown)?;

            if let Milestone::ElementEnded { element, .. } = *milestone
                && element >= prerequisite.submitted_count()
            {
                let last = prerequisite.submitted_count().saturating_sub(1);
                let reason = format!("it waits for element {element} of {run}, whose last element is {last}");
                return Err(Refusal::BadRun { run: name.to_owned(), reason });
            }
            if judge_milestone(prerequisite, *milestone) == Some(false) {
                return Err(Refusal::PrerequisiteNotMet { run: name.to_owned(), after: run.clone() });
            }
        }
        Ok(())
    }

    /// Lists the milestones of a run, each with the run that must reach it and with what has become of it.
    pub(super) fn list_milestones(
        &self,
        id: RunId,
    ) -> impl Iterator<Item = (RunId, &AfterMilestone, Option<bool>)> {
        self.settings(id).into_iter().flat_map(|settings| &settings.milestones).filter_map(move |after| {
            let (first, run) = self.runs.find(self.runs.get(id)?.workspace, &after.run)?;

            // Ignore a newer run that has reused the name of a deleted prerequisite.
            if first >= id {
                return None;
            }
            Some((first, after, judge_milestone(run, after.milestone)))
        })
    }

    /// Lists the milestones for which a run still waits.
    pub fn list_awaited_milestones(&self, id: RunId) -> Vec<AfterMilestone> {
        let open = self
            .list_milestones(id)
            .filter(|(first, _, verdict)| verdict.is_none() && self.dependents.contains(&(*first, id)));
        open.map(|(_, after, _)| after.clone()).collect()
    }

    /// Returns the first run that has missed a milestone of this one.
    pub(super) fn find_missed_milestone(&self, id: RunId) -> Option<RunId> {
        self.list_milestones(id).find(|(.., verdict)| *verdict == Some(false)).map(|(first, ..)| first)
    }

    /// Releases or cancels the runs whose milestones were decided by the events from `first_event` on.
    pub(super) fn settle_milestones(&mut self, first_event: usize, context: &mut ApplyContext<'_>) {
        if self.dependents.is_empty() {
            return;
        }

        let changed = context.changes.events[first_event..].iter().filter_map(|event| match event.what {
            What::Started { slot, .. } | What::Ended { slot, .. } | What::Abandoned { slot, .. } => {
                Some(slot.run)
            }
            What::Canceled { run, .. } => Some(run),
            _ => None,
        });

        for prerequisite in changed.collect::<BTreeSet<_>>() {
            let waiting = self.dependents.range((prerequisite, RunId(0))..=(prerequisite, RunId(u64::MAX)));
            let waiting = waiting.map(|((_, run), ())| run);
            let decided: Vec<RunId> =
                waiting.filter(|run| self.is_decided_by_milestones(*run, prerequisite)).collect();
            for dependent in decided {
                self.dependents.remove(&(prerequisite, dependent));
                self.settle_dependent(dependent, prerequisite, context);
            }
        }
    }

    /// Returns whether `dependent` need not wait for `prerequisite` any longer, because that has missed a milestone, or
    /// has reached all of them and its end does not matter.
    fn is_decided_by_milestones(&self, dependent: RunId, prerequisite: RunId) -> bool {
        let verdicts = || self.list_milestones(dependent).filter(|(run, ..)| *run == prerequisite);
        if verdicts().any(|(.., verdict)| verdict == Some(false)) {
            return true;
        }

        let has_reached_all =
            verdicts().next().is_some() && verdicts().all(|(.., verdict)| verdict.is_some());
        has_reached_all && self.required_ends(dependent, prerequisite).next().is_none()
    }

    /// Looks up the runs that a submission depends on.
    pub(super) fn resolve_prerequisites(
        &self,
        workspace: WorkspaceId,
        after: &[After],
    ) -> Result<Vec<(RunId, DependsOn)>, Refusal> {
        let limit = agreed::PREREQUISITES as u64;
        check_limit(BrokenRule::TooManyPrerequisites.text(), after.len() as u64, limit)?;
        let find = |after: &After| match self.runs.find(workspace, &after.run) {
            Some((run, _)) => Ok((run, after.on)),
            None => Err(Refusal::UnknownRun(after.run.chars().take(300).collect())),
        };
        let mut found = after.iter().map(find).collect::<Result<Vec<_>, _>>()?;
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    /// Returns the first prerequisite in `after` that has ended, but not as required.
    pub(super) fn first_unmet(&self, after: &[(RunId, DependsOn)]) -> Option<RunId> {
        let meets = |(run, on): &&(RunId, DependsOn)| self.runs.get(*run)?.meets(*on);
        after.iter().find(|after| meets(after) == Some(false)).map(|(run, _)| *run)
    }

    /// Makes a run wait for its prerequisites that have not ended.
    pub(super) fn wait_for_prerequisites(&mut self, id: RunId) {
        let Some(run) = self.runs.get(id) else { return };
        let after = run.terms.as_ref().map(|extras| extras.after.clone()).unwrap_or_default();
        let open = |run: &RunId| self.runs.get(*run).is_some_and(|run| run.ended.is_none());

        // A run that is named twice with different conditions is waited for once.
        let awaited = self.list_milestones(id).filter(|(.., verdict)| verdict.is_none()).map(|(run, ..)| run);
        let open: BTreeSet<RunId> =
            after.into_iter().map(|(run, _)| run).chain(awaited).filter(open).collect();

        for prerequisite in &open {
            self.dependents.insert((*prerequisite, id), ());
        }
        if let Some(run) = self.runs.get_mut(id) {
            run.pending = open.len() as u32;
        }
    }

    /// Removes the dependencies of a run that has ended.
    pub(super) fn drop_dependencies(&mut self, id: RunId) {
        let Some(run) = self.runs.get_mut(id).filter(|run| run.pending > 0) else { return };
        run.pending = 0;
        let after = run.terms.as_ref().map(|extras| extras.after.clone()).unwrap_or_default();
        let awaited: Vec<RunId> = self.list_milestones(id).map(|(run, ..)| run).collect();
        for prerequisite in after.into_iter().map(|(run, _)| run).chain(awaited) {
            self.dependents.remove(&(prerequisite, id));
        }
    }

    /// Releases or cancels the runs that waited for ended ones, and in turn those that waited for them.
    pub(super) fn settle_dependents(&mut self, context: &mut ApplyContext<'_>) {
        while let Some(ended) = context.changes.closed.pop() {
            if self.runs.get(ended).is_none_or(|run| !run.elements.is_over()) {
                continue;
            }

            let waiting = self.dependents.range((ended, RunId(0))..=(ended, RunId(u64::MAX)));
            let waiting: Vec<RunId> = waiting.map(|((_, run), ())| run).collect();
            for dependent in waiting {
                self.dependents.remove(&(ended, dependent));
                self.settle_dependent(dependent, ended, context);
            }
        }
    }

    /// Returns the conditions that the run `dependent` places on how the run `ended` must end.
    fn required_ends(&self, dependent: RunId, ended: RunId) -> impl Iterator<Item = DependsOn> + '_ {
        let extras = self.runs.get(dependent).and_then(|run| run.terms.as_ref());
        let after = extras.map(|extras| extras.after.as_slice()).unwrap_or_default();
        after.iter().filter(move |(run, _)| *run == ended).map(|(_, on)| *on)
    }

    /// Ends the wait of the run `id` for the prerequisite `ended`, and cancels the run if its conditions are not met.
    fn settle_dependent(&mut self, id: RunId, ended: RunId, context: &mut ApplyContext<'_>) {
        let Some(prerequisite) = self.runs.get(ended) else { return };
        let met = self.required_ends(id, ended).all(|on| prerequisite.meets(on) == Some(true))
            && self.list_milestones(id).all(|(run, _, verdict)| run != ended || verdict == Some(true));

        // The run is not needed if it handles a failure that did not occur, or depends on a run that was not needed.
        let lacks_failure = |on: DependsOn| on == DependsOn::Failed && prerequisite.meets(on) == Some(false);
        let not_needed = self.has_reached(migration::JOB_SETTINGS)
            && (prerequisite.is_not_needed() || self.required_ends(id, ended).any(lacks_failure));

        let Some(run) = self.runs.get_mut(id) else { return };
        run.pending = run.pending.saturating_sub(1);
        if met || mutants::is(Mutant::StartInVain) {
            run.queued = self.now;
            run.waits_since = self.now;
            context.touch(IndexUpdate::Run(id));
        } else {
            run.elements.set_not_needed(not_needed);
            context.event(What::PrerequisiteNotMet { run: id, after: ended });
            self.cancel_elements(id, None, context);
        }
    }

    /// Returns the name of the prerequisite `run`, and its ending if it has ended.
    pub fn prerequisite(&self, run: RunId) -> Option<(&str, Option<Ending>)> {
        self.runs.get(run).map(|run| (&*run.name, run.ending()))
    }
}
