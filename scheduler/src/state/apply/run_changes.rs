//! Applies holds, changes of settings and deletions of runs.

mod repairs;

use super::client::CommandReply;
use super::{ApplyContext, IndexUpdate, State, submit};
use crate::command::Outcome;
use crate::event::What;
use crate::ids::{Fence, RunId};
use crate::job::{Ending, JobSettings, RunSetting};
use crate::message::ToWorker;
use crate::refusal::{BrokenRule, Refusal};
use crate::state::migration;
use crate::state::runs::{Band, Run, RunExtras};
use std::collections::BTreeSet;
use tidegate_types::names::check_name;

impl State {
    pub(super) fn hold(
        &mut self,
        workspace: &str,
        name: &str,
        held: bool,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let id = self.resolve_run(workspace, name)?;
        match self.runs.get_mut(id) {
            Some(run) if run.ended.is_none() => run.elements.set_held(held),
            _ => return Err(Refusal::AlreadyEnded(name.to_owned())),
        }

        context.touch(IndexUpdate::Run(id));
        context.event(What::Held { run: id, held });
        self.hold_descendants(id, held, context);
        Ok(Outcome::Done)
    }

    pub(super) fn set_run(
        &mut self,
        workspace: &str,
        name: &str,
        settings: &[RunSetting],
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let id = self.resolve_run(workspace, name)?;
        if settings.iter().any(|setting| matches!(setting, RunSetting::Repair(_))) {
            return self.repair_run(id, settings, context);
        }
        if let Some(user) = context.user()
            && !self.pool_options.is_empty()
        {
            self.check_changed_limits(id, settings, user)?;
        }
        self.change_run_settings(id, name, settings, context)
    }

    /// Applies settings that have been checked against the limits of the run's pool.
    pub(super) fn change_run_settings(
        &mut self,
        id: RunId,
        name: &str,
        settings: &[RunSetting],
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        // A run that has ended without completing may still get settings that prepare its retry.
        let prepares_retry = settings.iter().any(is_for_retry);
        let may_change = |run: &&mut Run| {
            run.ended.is_none() || (prepares_retry && run.elements.ending() != Some(Ending::Completed))
        };
        let Some(run) = self.runs.get_mut(id).filter(may_change) else {
            return Err(Refusal::AlreadyEnded(name.to_owned()));
        };
        check_changeable(run, settings)?;

        let previous_priority = run.priority;
        let previous_team = run.team().to_owned();
        let previous_time = run.expected_time();

        // Change a copy, so that a refusal leaves the run as it was.
        let mut priority = run.priority;
        let mut time_limit = None;
        let mut extras = run.terms.as_deref().cloned().unwrap_or_default();
        for setting in settings {
            match setting {
                RunSetting::Priority(new) => priority = *new,
                RunSetting::Team(new) => extras.team = new.as_deref().map(Box::from),
                RunSetting::ExpectedTime(new) => extras.expected_time = *new,
                RunSetting::MaxConcurrent(new) => extras.max_concurrent = *new,
                RunSetting::TimeLimit(new) => time_limit = Some(*new),
                // The caller applies a repair, and `change_kept_files` below applies the other two.
                RunSetting::Repair(_) | RunSetting::KeepBytes(_) | RunSetting::Scratch(_) => {}
                RunSetting::Resume { element, from } => extras.resume_from(*element, *from),
            }
        }
        check_change(run, &extras)?;

        // The index finds the run by its demand, so give it the demand from before the change.
        context.touch(IndexUpdate::Settings(id, run.demand()));
        if priority != run.priority {
            run.priority = priority;
            run.band = Band::of(priority);
        }
        // Most runs have no extras, and store none.
        run.terms = if extras == RunExtras::default() { None } else { Some(Box::new(extras)) };

        // Agents enforce the time limit, so those with running attempts must learn of it.
        if let Some(limit) = time_limit {
            self.settings.change(id, |settings| settings.attempts.time_limit = Some(limit));
            for (_, fence) in run.elements.placed() {
                if let Some(attempt) = self.attempts.get(&fence) {
                    context.send(attempt.node, ToWorker::TimeLimit { fence, limit });
                }
            }
        }

        // The run's expected end moves with its expected time, or with its time limit if backfill plans with that.
        let has_new_time =
            run.expected_time() != previous_time || (time_limit.is_some() && run.backfill_time().is_some());
        // A run that has moved may have its team only from its home pool. Naming that team makes it the run's own. Later
        // retries need to know whether the owner could have chosen the new team.
        let names_team = settings.iter().any(|setting| matches!(setting, RunSetting::Team(Some(_))));
        let was_inherited = names_team && self.confirm_team(id);
        if was_inherited || self.run(id).is_some_and(|run| run.team() != previous_team) {
            self.record_team_change(id);
        }

        // Carry the change over to the agents that may resume the run, the files that are kept, the settings that it gets back
        // in its home pool, and the partitions that it may switch to.
        self.require_agents_to_resume(id, settings);
        self.change_kept_files(id, settings);
        self.change_home_terms(id, settings);
        self.bind_to_partition(id, settings);
        self.update_backfill_time(id, context);
        // In older logs, running attempts keep their expected ends.
        if has_new_time && self.has_reached(migration::UPDATED_ENDS) {
            self.update_expected_ends(id, context);
        }

        context.event(What::RunSet { run: id, settings: settings.to_vec() });
        self.set_descendants(id, previous_priority, &previous_team, context);
        Ok(Outcome::Done)
    }

    /// Changes what is stored of a run's files. No message is sent, because an agent asks while a run is over its limit.
    fn change_kept_files(&mut self, id: RunId, changes: &[RunSetting]) {
        for change in changes {
            if let RunSetting::KeepBytes(bytes) = change {
                self.settings.change(id, |settings| settings.attempts.keep_bytes = Some(*bytes));
            } else if let RunSetting::Scratch(paths) = change {
                self.settings.change(id, |settings| settings.scratch.clone_from(paths));
            }
        }
    }

    /// Keeps a run off the agents that could not resume it from the checkpoints which `changes` choose.
    fn require_agents_to_resume(&mut self, id: RunId, changes: &[RunSetting]) {
        let needs = changes.iter().filter_map(|change| {
            if let RunSetting::Resume { from, .. } = change { Some(from.min_agent_protocol()) } else { None }
        });
        let Some(needed @ 1..) = needs.max() else { return };
        self.settings.change(id, |own| own.min_agent_protocol = own.min_agent_protocol.max(needed));
        let require = self.settings(id).map_or(0, JobSettings::requirement_hash);
        if let Some(run) = self.runs.get_mut(id) {
            run.terms.get_or_insert_default().require = require;
        }
    }

    /// Applies a run's new expected time to its running attempts. It replaces any prediction, which rested on the old time.
    fn update_expected_ends(&mut self, id: RunId, context: &mut ApplyContext<'_>) {
        let Some(run) = self.run(id) else { return };
        let time = run.backfill_time().unwrap_or(run.expected_time());
        let fences: Vec<Fence> = run.elements.placed().map(|(_, fence)| fence).collect();
        for fence in fences {
            if let Some(attempt) = self.attempt(fence).filter(|attempt| attempt.stopping.is_none()) {
                self.expect_end(fence, attempt.placed.after(time), context);
            }
        }
    }

    /// Removes an ended run. History removes its logs and outputs.
    pub(super) fn delete_run(
        &mut self,
        workspace: &str,
        name: &str,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let id = self.resolve_run(workspace, name)?;
        if self.runs.get(id).is_some_and(|run| run.ended.is_none()) {
            return Err(Refusal::NotEnded(name.to_owned()));
        }
        // A tree of runs is deleted only from its root.
        if let Some(root) = self.trees.ancestors(id).last().and_then(|root| self.runs.get(root)) {
            let reason = format!("it is part of run {}; delete that run, with all its children", root.name);
            return Err(Refusal::BadRun { run: name.to_owned(), reason });
        }

        // A run that depends on this run may still need to read its outputs.
        let successors =
            self.descendants(id).into_iter().chain([id]).flat_map(|run| self.runs.successors(run));
        let newest_open = successors.filter(|(_, run)| run.ended.is_none()).max_by_key(|(id, _)| *id);
        if let Some((_, by)) = newest_open {
            return Err(Refusal::StillNeeded { run: name.to_owned(), by: by.name.to_string() });
        }

        // A run that ended in this same entry may still be in the index, which could not locate it after the deletion.
        // Rebuild the affected queues.
        if self.runs.get(id).is_some_and(|run| run.ended == Some(self.now)) {
            let runs = self.descendants(id).into_iter().chain([id]).filter_map(|run| self.runs.get(run));
            let pools: BTreeSet<_> = runs.filter(|run| run.has_pool()).map(|run| run.pool).collect();
            for pool in pools {
                context.touch(IndexUpdate::Order(pool));
            }
        }

        self.forget_runs(vec![id], context);
        Ok(Outcome::Done)
    }
}

/// Returns whether an ended run may get `setting`, in preparation for a retry.
fn is_for_retry(setting: &RunSetting) -> bool {
    use RunSetting::{KeepBytes, Repair, Resume, Scratch, TimeLimit};
    matches!(setting, TimeLimit(_) | Resume { .. } | Repair(_) | KeepBytes(_) | Scratch(_))
}

/// Refuses settings of a command for a run that has only steps.
fn check_changeable(run: &Run, settings: &[RunSetting]) -> Result<(), Refusal> {
    let passes_down = |setting: &RunSetting| matches!(setting, RunSetting::Priority(_) | RunSetting::Team(_));
    if run.has_pool() || settings.iter().all(passes_down) {
        return Ok(());
    }
    let reason =
        "it runs no command itself, so only its priority and team can change; change one of its steps";
    Err(Refusal::BadRun { run: run.name.to_string(), reason: reason.into() })
}

/// Refuses settings with which the run could not have been submitted.
fn check_change(run: &Run, extras: &RunExtras) -> Result<(), Refusal> {
    let team = extras.team.as_deref();
    if let Some(team) = team {
        check_name("team", team)?;
    }
    if team.unwrap_or_default() != run.team() && run.elements.counts().placed > 0 {
        let reason = BrokenRule::TeamChangedWhileRunning.text();
        return Err(Refusal::BadRun { run: run.name.to_string(), reason: reason.into() });
    }
    submit::check_extras(&run.name, run.elements.count(), extras)
}
