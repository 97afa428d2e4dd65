//! Propagates what clients do to a run, such as cancels, holds and retries, to its descendants.

use super::client::CommandReply;
use super::{ApplyContext, IndexUpdate, State};
use crate::command::{Outcome, RunSelector, TrialVerdict};
use crate::event::{Ending, What};
use crate::ids::RunId;
use crate::job::RunSetting;
use crate::mutants::{self, Mutant};
use crate::refusal::Refusal;
use crate::state::elements::Tries;
use crate::state::runs::{Band, Run};
use std::collections::BTreeSet;

fn has_failures(run: &Run) -> bool {
    let counts = run.elements.counts();
    counts.failed + counts.canceled > 0
}

impl State {
    /// Cancels all descendants, and returns the number of cancelled elements.
    pub(super) fn cancel_children(&mut self, id: RunId, context: &mut ApplyContext<'_>) -> u64 {
        if mutants::is(Mutant::ShallowCancel) {
            return 0;
        }
        let goes_on = |run: &Run| run.ended.is_none() && !run.cancel_requested;
        let children = self.trees.children(id).filter(|child| self.runs.get(*child).is_some_and(goes_on));
        let children: Vec<RunId> = children.collect();
        children.into_iter().map(|child| self.cancel_elements(child, None, context)).sum()
    }

    /// Holds or releases all descendants. That includes those that have ended, since they may be retried.
    pub(super) fn hold_descendants(&mut self, id: RunId, held: bool, context: &mut ApplyContext<'_>) {
        self.trees.revise(Some(id), self.applied);
        if mutants::is(Mutant::ShallowHold) {
            return;
        }

        for child in self.descendants(id) {
            let Some(run) = self.runs.get_mut(child).filter(|run| run.elements.is_held() != held) else {
                continue;
            };
            run.elements.set_held(held);
            if run.ended.is_none() {
                self.trees.revise(Some(child), self.applied);
                context.touch(IndexUpdate::Run(child));
                context.event(What::Held { run: child, held });
            }
        }
    }

    /// Propagates a new priority or team to the descendants that had the previous value. A descendant with running
    /// elements keeps its team, because their usage is charged to that team.
    pub(super) fn set_descendants(
        &mut self,
        id: RunId,
        previous_priority: u8,
        previous_team: &str,
        context: &mut ApplyContext<'_>,
    ) {
        let Some(run) = self.runs.get(id) else { return };
        let priority = run.priority;
        let team = Some(run.team().to_owned()).filter(|team| !team.is_empty());
        let changes_team = run.team() != previous_team;

        let mut pools = BTreeSet::new();
        for child in self.descendants(id) {
            // A completed run never runs again, while a failed one may be retried.
            let Some(run) = self.runs.get_mut(child).filter(|run| run.ending() != Some(Ending::Completed))
            else {
                continue;
            };

            let mut settings = Vec::new();
            if priority != previous_priority && run.priority == previous_priority {
                run.priority = priority;
                run.band = Band::of(priority);
                settings.push(RunSetting::Priority(priority));
            }
            if changes_team && run.team() == previous_team && run.elements.counts().placed == 0 {
                run.terms.get_or_insert_default().team = team.as_deref().map(Box::from);
                settings.push(RunSetting::Team(team.clone()));
            }

            if !settings.is_empty() {
                pools.insert(run.pool);
                context.event(What::RunSet { run: child, settings });
            }
        }

        // Priority and team decide a run's place in the queue, so rebuild the affected queues.
        for pool in pools {
            context.touch(IndexUpdate::Order(pool));
        }
    }

    /// Retries a run, and all its descendants that failed or were cancelled. Runs that have completed are left
    /// unchanged.
    /// `id` is the run that `which` names, and `which` may select one element. The reply counts the retried elements.
    pub(super) fn retry_tree(
        &mut self,
        id: RunId,
        which: &RunSelector,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let bad = |reason: String| Err(Refusal::BadRun { run: which.run.clone(), reason });
        if let Some(above) = self.stopped_ancestors(id).last() {
            let name = &above.name;
            return bad(format!("it is part of run {name}, which has ended or is stopping; retry that run"));
        }
        let is_stopping = |run: &Run| run.ended.is_none() && !run.takes_children();
        if self.trees.open_children(id) > 0 && self.runs.get(id).is_some_and(is_stopping) {
            return bad("its children are still stopping; retry it when it has ended".to_owned());
        }

        // Check all descendants first, so that a refusal changes nothing. A retry of one element leaves them alone, but a
        // pipeline or sweep is always retried as a whole.
        let is_whole = which.element.is_none() || self.has_steps(id);
        let descendants = if is_whole { self.not_completed_below(id) } else { Vec::new() };
        let failed = descendants.iter().filter_map(|run| self.runs.get(*run)).filter(|run| has_failures(run));
        for run in failed.clone() {
            self.check_pool_remains(run)?;
        }
        let has_failed_descendants = failed.count() > 0;

        // The owner must still have the right to the team, pool and class of each run that enters a queue.
        self.check_retry_access(id)?;
        for child in &descendants {
            if self.runs.get(*child).is_some_and(|run| run.has_pool() && has_failures(run)) {
                self.check_retry_access(*child)?;
            }
        }

        // The run itself may have nothing to retry. It is then reopened only for its descendants.
        let mut elements = match self.retry_member(id, which.element, context) {
            Err(Refusal::NothingToRetry(_)) if has_failed_descendants => 0,
            Ok(elements) => elements,
            Err(refusal) => return Err(refusal),
        };

        self.reopen_for_descendants(id, context);

        for child in descendants {
            // A child whose prerequisite is still not met stays cancelled.
            if self.stopped_ancestors(child).next().is_some() {
                continue;
            }
            let has_ended = self.runs.get(child).is_some_and(|run| run.ended.is_some());
            // A sweep limits how many trials run at once. So a trial is only marked, and the sweep's driver is prompted to
            // resume it.
            if has_ended && self.trees.trial(child).is_some() && !mutants::is(Mutant::RetryAllTrials) {
                self.trees.set_verdict(child, Some(TrialVerdict::Again));
                self.trees.revise(self.trees.parent(child), self.applied);
                elements += 1;
            } else {
                let all_elements = None;
                elements += self.retry_member(child, all_elements, context).unwrap_or(0);
            }
        }

        // End the run again if nothing was queued after all.
        self.close_if_over(id, context);
        Ok(Outcome::Touched { elements })
    }

    /// Reopens the run `id` if it is still ended after its own retry, because then only its descendants are retried.
    fn reopen_for_descendants(&mut self, id: RunId, context: &mut ApplyContext<'_>) {
        let has_steps = self.has_steps(id);
        let Some(run) = self.runs.get_mut(id).filter(|run| run.ended.is_some()) else { return };

        // A sweep can complete despite failed trials, so discard its result.
        if has_steps {
            run.elements.reopen(Tries::default());
            run.waits_since = self.now;
        }
        self.reopen(id);
        context.event(What::Retried { run: id, element: has_steps.then_some(0) });
    }

    /// Retries a trial that is waiting to be resumed. If that is refused, for example because its pool is gone, the trial
    /// keeps its ending.
    pub(super) fn resume_trial(&mut self, sweep: RunId, position: u32, context: &mut ApplyContext<'_>) {
        let is_due = |id: &RunId| {
            self.trees.trial(*id).is_some_and(|trial| trial.verdict == Some(TrialVerdict::Again))
        };
        let Some(id) = self.trees.step_at(sweep, position).filter(is_due) else { return };
        let Some(run) = self.runs.get(id) else { return };
        let workspace = self.workspace_name(run.workspace).to_owned();
        let trial = RunSelector { workspace, run: run.name.to_string(), element: None };
        if self.retry_tree(id, &trial, context).is_err() {
            self.trees.set_verdict(id, None);
        }
    }

    fn stopped_ancestors(&self, id: RunId) -> impl Iterator<Item = &Run> {
        self.trees.ancestors(id).filter_map(|run| self.runs.get(run)).filter(|run| !run.takes_children())
    }

    /// Returns the descendants of the run `id` that a retry applies to, parents first. Runs that are still stopping are
    /// left out.
    fn not_completed_below(&self, id: RunId) -> Vec<RunId> {
        let is_due = |run: &Run| run.ending().map_or(run.takes_children(), |end| end != Ending::Completed);
        let is_poor = |child: &RunId| {
            let verdict = self.trees.trial(*child).and_then(|trial| trial.verdict.as_ref());
            matches!(verdict, Some(TrialVerdict::Poor(_))) && !mutants::is(Mutant::RetryPoorTrial)
        };
        let due = self
            .trees
            .children(id)
            .filter(|child| self.runs.get(*child).is_some_and(is_due) && !is_poor(child));
        due.flat_map(|child| [child].into_iter().chain(self.not_completed_below(child))).collect()
    }

    /// Retries one run of a tree, or drops it if it is only a placeholder. Returns the number of elements affected.
    fn retry_member(
        &mut self,
        id: RunId,
        element: Option<u32>,
        context: &mut ApplyContext<'_>,
    ) -> Result<u64, Refusal> {
        let is_provisional = self.trees.step(id).is_some_and(|step| step.is_provisional);
        let is_placeholder = |run: &&Run| {
            let has_failed = run.ending().is_some_and(|ending| ending != Ending::Completed);
            has_failed && (!run.has_pool() || is_provisional && run.ended.is_some())
        };
        let run = match self.runs.get(id).filter(is_placeholder) {
            Some(run) if !self.has_steps(id) => run,
            _ => return self.retry_elements(id, element, context),
        };

        // A run that ended in this same entry may still be in the index, which could not locate it afterwards.
        if run.has_pool() && run.ended == Some(self.now) {
            context.touch(IndexUpdate::Order(run.pool));
        }

        // This stands for a step that could not be submitted, a stopped trial, or a step whose input is about to change.
        // Dropping it makes the driver submit the step again.
        self.trees.revise(self.trees.parent(id), self.applied);
        self.forget_runs(vec![id], context);
        Ok(1)
    }

    /// Reopens a run that has ended.
    pub(super) fn reopen(&mut self, id: RunId) {
        let Some(run) = self.runs.get_mut(id) else { return };
        run.cancel_requested = false;
        let workspace = run.workspace;
        let pool = run.pool;

        self.runs.set_ended(id, None);
        self.count_open_run(workspace, pool);
        self.wait_for_prerequisites(id);

        self.trees.set_open(id, true);
        self.trees.set_verdict(id, None);
        self.trees.revise(self.trees.parent(id), self.applied);
        if self.has_steps(id) {
            self.trees.revisions.insert(id, self.applied);
        }
    }
}
