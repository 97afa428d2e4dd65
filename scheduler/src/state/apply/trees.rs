//! Adds children to runs, and ends parents.

use super::client::CommandReply;
use super::submit::SubmittedAs;
use super::{ApplyContext, IndexUpdate, State};
use crate::access::{AccessRole, SERVER_USER, principal};
use crate::command::{Outcome, RunResult, StepRecord, TreeCommand, TrialVerdict};
use crate::event::{Ending, What};
use crate::ids::{Fence, RunId};
use crate::job::{JobSettings, Submit};
use crate::limits::agreed;
use crate::message::{End, Report};
use crate::mutants::{self, Mutant};
use crate::refusal::{BrokenRule, Refusal, check_limit};
use crate::state::elements::Tries;
use crate::state::teams::QueueEntry;
use std::collections::BTreeSet;
use tidegate_types::names::check_name;

impl State {
    /// Submits a run, as a child if it names a parent.
    pub(super) fn submit_job(&mut self, submit: &Submit, context: &mut ApplyContext<'_>) -> CommandReply {
        // A mutant is a deliberate bug that only tests switch on.
        if mutants::is(Mutant::InheritSettings)
            && submit.settings == JobSettings::default()
            && let Some(settings) = self.settings.newest().cloned()
        {
            return self.submit(&Submit { settings, ..submit.clone() }, context);
        }

        let Some(name) = &submit.settings.tree.parent else { return self.submit(submit, context) };
        let parent = self.resolve_run(&submit.workspace, name)?;
        match self.find_run(&submit.workspace, &submit.name) {
            // A parent whose command is retried submits the same children again. `submit` answers with the existing run.
            Some((run, _)) if self.trees.parent(run) == Some(parent) => {
                return self.submit(submit, context);
            }
            Some((run, _)) => return Err(Refusal::NameConflict { name: submit.name.clone(), run }),
            None => {}
        }

        let bad = |reason: String| Err(Refusal::BadRun { run: submit.name.clone(), reason });
        let owner = self.owner(parent);
        let user = submit.settings.owner.as_deref().unwrap_or(SERVER_USER);

        // The child runs with the rights of the parent's owner, so only that user may submit it, or an owner of the
        // cluster, who could obtain those rights anyway.
        if !principal::covers(user, owner) && self.users.role(user, None) != Some(AccessRole::Owner) {
            return bad(format!("its parent {name} belongs to {owner}; submit it as {owner}"));
        }
        if self.has_steps(parent) {
            return bad(format!("its parent {name} has only its steps as children; name one of those"));
        }
        if !self.runs.get(parent).is_some_and(|run| run.takes_children()) {
            return bad(format!("its parent {name} has ended or is stopping; remove `parent_job_name`"));
        }
        if self.would_wait_for(submit, parent) {
            return bad(format!("it would wait for its parent {name}, which waits for it; change `after`"));
        }

        let no_step = None;
        self.add_child(parent, submit, no_step, SubmittedAs::Run, context)
    }

    /// Returns `true` if a prerequisite of `job` cannot end before `parent` does.
    fn would_wait_for(&self, job: &Submit, parent: RunId) -> bool {
        let named = job.scheduling.after.iter();
        let mut next: Vec<RunId> =
            named.filter_map(|after| Some(self.find_run(&job.workspace, &after.run)?.0)).collect();
        let mut seen = BTreeSet::new();
        while let Some(id) = next.pop() {
            if let Some(run) = self.runs.get(id)
                && run.ended.is_none()
                && seen.insert(id)
            {
                next.extend(run.terms.iter().flat_map(|extras| &extras.after).map(|(run, _)| *run));
                next.extend(self.trees.children(id));
            }
        }
        seen.contains(&parent)
    }

    /// Submits `job` as a child of `parent`, from which it inherits the settings that it does not state.
    /// `step` is set if the child is a step of a pipeline or sweep.
    fn add_child(
        &mut self,
        parent: RunId,
        job: &Submit,
        step: Option<StepRecord>,
        kind: SubmittedAs,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let depth = self.trees.ancestors(parent).count() as u64 + 1;
        check_limit("the number of parents above the run", depth, agreed::TREE_DEPTH)?;
        let parent_run = self.runs.get(parent).ok_or_else(|| Refusal::UnknownRun(parent.to_string()))?;

        let mut submit = job.clone();
        check_name(BrokenRule::RunName.text(), &submit.name)?;
        if let Some((run, _)) = self.runs.find(parent_run.workspace, &submit.name) {
            return Err(Refusal::NameConflict { name: submit.name, run });
        }

        // The child inherits the priority, unless the parent has it from its partition. That one holds only there, and the
        // child may go to another partition.
        if !submit.settings.tree.has_own_priority && !self.has_priority_of_partition(parent) {
            submit.priority = parent_run.priority;
        }
        let team = &mut submit.scheduling.team;
        if let Some(team) = team.as_ref() {
            check_name("team", team)?;
        } else if !parent_run.team().is_empty() {
            *team = Some(parent_run.team().to_owned());
        }

        // The owner must still have the right to the child's team. The parent's team is checked only if the owner chose it, and
        // not an operator. A step that already has its result skips that check: it enters no queue, and may be the very step
        // that reports the refusal of that team.
        let mut checked_team = team.as_deref();
        if checked_team == Some(parent_run.team()) {
            checked_team = if kind == SubmittedAs::EndedStep { None } else { self.find_chosen_team(parent) };
        }
        let entry =
            QueueEntry { team: checked_team, ..QueueEntry::new(self.owner(parent), &submit.workspace) };
        self.check_queue_access(entry).map_err(|denial| denial.into_refusal(&submit.name))?;

        // The child also inherits a hold, the class, the partitions, the owner and the time for which it is kept.
        submit.settings.starts_held |= parent_run.elements.is_held();
        let has_steps = submit.settings.tree.has_steps;
        if submit.settings.class.is_none() {
            submit.settings.class = self.find_inherited_class(parent, &submit, has_steps);
        }
        if submit.settings.partitions.is_none() {
            let partitions = self.list_inherited_partitions(parent, &submit, has_steps);
            submit.settings.reset_partitions(&partitions);
        }
        let inherited = self.settings(parent);
        submit.settings.owner = inherited.and_then(|inherited| inherited.owner.clone());
        submit.settings.keep_until =
            submit.settings.keep_until.max(inherited.and_then(|inherited| inherited.keep_until));

        let outcome = self.submit_to(parent_run.workspace, &submit, kind, context)?;
        if let Outcome::Submitted { run, .. } = outcome {
            self.trees.link(run, parent, step);
            // A new child makes pending decisions of the parent's driver outdated.
            self.trees.revise(Some(parent), self.applied);
        }
        Ok(outcome)
    }

    /// Applies a decision of the driver of a pipeline or a sweep.
    /// The driver is the reconciler that chooses the steps of the run `parent`. The parent's revision is the last log entry
    /// that may have changed that choice, and `revise` advances it.
    pub(super) fn steer(&mut self, command: &TreeCommand, context: &mut ApplyContext<'_>) -> CommandReply {
        let (TreeCommand::Step { parent, .. }
        | TreeCommand::Cancel { parent, .. }
        | TreeCommand::End { parent, .. }
        | TreeCommand::Stop { parent, .. }
        | TreeCommand::Resume { parent, .. }) = *command;
        let run = self.runs.get(parent).ok_or_else(|| Refusal::UnknownRun(parent.to_string()))?;
        let current_revision = match self.trees.revisions.get(&parent) {
            Some(revision) if run.takes_children() => *revision,
            _ => return Err(Refusal::AlreadyEnded(run.name.to_string())),
        };

        match command {
            TreeCommand::Step { job, record, result, .. } => {
                return self.add_step(parent, job, record, result.as_ref(), context);
            }
            // The driver has decided on an outdated view of the steps, and will decide again.
            TreeCommand::Cancel { revision, .. } | TreeCommand::End { revision, .. }
                if *revision != current_revision && !mutants::is(Mutant::StaleDecision) => {}
            TreeCommand::Cancel { positions, .. } => {
                for position in positions {
                    if let Some(step) = self.trees.step_at(parent, *position) {
                        let all_elements = None;
                        self.cancel_elements(step, all_elements, context);
                    }
                }
                self.trees.revise(Some(parent), self.applied);
            }
            TreeCommand::End { result, .. } => {
                // The parent has no attempt, but history identifies every result by a fencing number.
                let fence = result_fence(context)?;
                self.conclude(parent, fence, result, context);
            }
            TreeCommand::Stop { trials, .. } => self.stop_trials(parent, trials, context),
            TreeCommand::Resume { positions, .. } => {
                for position in positions {
                    self.resume_trial(parent, *position, context);
                }
                self.trees.revise(Some(parent), self.applied);
            }
        }
        Ok(Outcome::Done)
    }

    /// Cancels the trials of `sweep` at the given positions, and records the verdict on each.
    fn stop_trials(&mut self, sweep: RunId, trials: &[(u32, TrialVerdict)], context: &mut ApplyContext<'_>) {
        for (position, verdict) in trials {
            let goes_on = |trial: &RunId| self.runs.get(*trial).is_some_and(|run| run.takes_children());
            if let Some(trial) = self.trees.step_at(sweep, *position).filter(goes_on) {
                self.trees.set_verdict(trial, Some(verdict.clone()));
                self.cancel_elements(trial, None, context);
            }
        }
        self.trees.revise(Some(sweep), self.applied);
    }

    /// Adds a step to `parent`, unless it has one at that position. A step that comes with its `result` ends at once.
    fn add_step(
        &mut self,
        parent: RunId,
        job: &Submit,
        record: &StepRecord,
        result: Option<&RunResult>,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        if let Some(run) = self.trees.step_at(parent, record.position)
            && !mutants::is(Mutant::StepTwice)
        {
            return Ok(Outcome::Submitted { run, known: true });
        }

        let Some(result) = result else {
            return self.add_child(parent, job, Some(record.clone()), SubmittedAs::Step, context);
        };

        let fence = result_fence(context)?;
        let outcome = self.add_child(parent, job, Some(record.clone()), SubmittedAs::EndedStep, context)?;
        if let Outcome::Submitted { run, .. } = outcome {
            self.conclude(run, fence, result, context);
        }
        Ok(outcome)
    }

    /// Ends the run `id`, which is never placed, with `result`.
    fn conclude(&mut self, id: RunId, fence: Fence, result: &RunResult, context: &mut ApplyContext<'_>) {
        let Some(run) = self.runs.get_mut(id) else { return };
        run.elements.place(0, fence);
        run.elements.end(0, result.ending);

        let why: String = result.why.chars().take(agreed::REASON).collect();
        let end = match result.ending {
            Ending::Completed => End::Succeeded,
            Ending::Failed => End::CannotStart { reason: why.clone() },
            Ending::Canceled => End::Stopped,
        };
        let report = Box::new(Report {
            fence,
            end,
            started: run.submitted,
            ended: context.wall,
            cpu_micros: 0,
            max_rss_kib: 0,
            artifacts: result.artifacts.clone(),
            notes: Vec::new(),
        });

        let reused = result.reused.map(|original| (original, self.owner(id).to_owned()));
        context.event(What::Concluded { run: id, ending: result.ending, why, reused, report });
        context.touch(IndexUpdate::Run(id));
        self.close_if_over(id, context);
    }

    /// Returns `true` if the run `id`, whose own elements have ended, must still wait for its children. Unless the run
    /// has completed, the children are cancelled, and the last one to end ends the run.
    pub(super) fn waits_for_children(&mut self, id: RunId, context: &mut ApplyContext<'_>) -> bool {
        if self.trees.children(id).next().is_none() {
            return false;
        }
        let Some(run) = self.runs.get_mut(id) else { return false };

        // A cancelled parent must not appear successful just because its own command had already completed.
        if run.cancel_requested && run.elements.count() == 1 && run.elements.counts().completed == 1 {
            run.elements.reopen(Tries::default());
            run.elements.cancel_waiting(None);
            context.event(What::Retried { run: id, element: Some(0) });
            context.event(What::Canceled { run: id, from: 0, to: 1 });
        }

        if self.trees.open_children(id) == 0 || mutants::is(Mutant::EndBeforeChildren) {
            return false;
        }
        if run.elements.ending() != Some(Ending::Completed) {
            self.cancel_children(id, context);
        }
        true
    }

    /// Updates the tree after the run `id` has ended, which may end its parent.
    pub(super) fn on_child_ended(&mut self, id: RunId, context: &mut ApplyContext<'_>) {
        self.trees.revisions.remove(&id);
        if !mutants::is(Mutant::MissEndOfStep) {
            self.trees.revise(self.trees.parent(id), self.applied);
        }
        if let Some(parent) = self.trees.set_open(id, false) {
            self.close_if_over(parent, context);
        }
    }
}

/// Allocates a fence for a result without an attempt, because history identifies every result by one.
fn result_fence(context: &mut ApplyContext<'_>) -> Result<Fence, Refusal> {
    context.fence().ok_or_else(|| Refusal::Unavailable("the log entry is full".to_owned()))
}
