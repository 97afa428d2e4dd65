//! Applies dependencies between runs.

use super::{ApplyContext, IndexUpdate, State};
use crate::command::{After, DependsOn};
use crate::event::{Ending, What};
use crate::ids::{RunId, WorkspaceId};
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::refusal::{BrokenRule, Refusal, check_limit};
use crate::version;
use std::collections::BTreeSet;

impl State {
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

    /// The first prerequisite that did not end as required.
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
        let open: BTreeSet<RunId> = after.into_iter().map(|(run, _)| run).filter(open).collect();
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
        for (prerequisite, _) in after {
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

    /// The ends of `ended` that `dependent` requires.
    fn required_ends(&self, dependent: RunId, ended: RunId) -> impl Iterator<Item = DependsOn> + '_ {
        let extras = self.runs.get(dependent).and_then(|run| run.terms.as_ref());
        let after = extras.map(|extras| extras.after.as_slice()).unwrap_or_default();
        after.iter().filter(move |(run, _)| *run == ended).map(|(_, on)| *on)
    }

    fn settle_dependent(&mut self, id: RunId, ended: RunId, context: &mut ApplyContext<'_>) {
        let Some(first) = self.runs.get(ended) else { return };
        let met = self.required_ends(id, ended).all(|on| first.meets(on) == Some(true));
        // The run is not needed if it handles a failure that did not occur, or depends on a run that was not needed.
        let not_needed = first.is_not_needed()
            || self
                .required_ends(id, ended)
                .any(|on| on == DependsOn::Failed && first.meets(on) == Some(false));
        let not_needed = not_needed && self.version >= version::JOB_SETTINGS;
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

    /// A prerequisite's name, and how it ended if it has.
    pub fn prerequisite(&self, run: RunId) -> Option<(&str, Option<Ending>)> {
        self.runs.get(run).map(|run| (&*run.name, run.ending()))
    }
}
