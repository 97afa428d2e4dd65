//! Gives a run that moves to a fallback the defaults and bounds of that pool, and takes them back when it leaves.

use super::{ApplyContext, IndexUpdate, State};
use crate::ids::{PoolId, RunId};
use crate::job::{RunSetting, Submit};
use crate::state::guests::RuledTerms;
use crate::state::migration;
use crate::state::runs::Band;

impl State {
    fn read_terms(&self, id: RunId) -> Option<RuledTerms> {
        let run = self.run(id)?;
        let settings = self.settings(id);
        Some(RuledTerms {
            need: run.need,
            priority: run.priority,
            is_protected: run.is_protected(),
            grace: run.grace,
            expected_time: run.terms.as_ref().and_then(|extras| extras.expected_time),
            time_limit: self.attempt_settings(id).time_limit,
            class: settings.and_then(|settings| settings.class.clone()),
            stall_rules: settings.and_then(|settings| settings.stall_rules.clone()),
        })
    }

    fn read_home_terms(&self, id: RunId) -> Option<RuledTerms> {
        self.find_home_terms(id).cloned().or_else(|| self.read_terms(id))
    }

    /// Returns the settings that the run `id` would have in the pool `to`, and the rule there that it breaks, if any.
    fn find_terms_in(&self, id: RunId, to: PoolId) -> Option<(RuledTerms, Option<String>)> {
        let run = self.run(id)?;
        let pool = self.pool(to)?;
        let home = self.read_home_terms(id)?;
        // At home, and in a pool without rules, the run has the settings that it was admitted with.
        if self.home_pool(id) == Some(to) || !self.has_run_rules(to) {
            return Some((home, None));
        }
        if self.has_partitions(to) {
            let reason =
                format!("pool {} has partitions, and so takes no runs from other pools", pool.settings.name);
            return Some((home, Some(reason)));
        }

        // Pool rules apply to submissions, so describe the run as one, with the settings that it has at home.
        let mut submit = Submit {
            workspace: pool.settings.workspace.clone(),
            count: run.submitted_count(),
            priority: home.priority,
            grace: home.grace,
            ..Submit::new(&*run.name, home.need, run.digest)
        };
        submit.scheduling.team = Some(self.charged_team(id).to_owned());
        submit.scheduling.gang = run.gang();
        submit.scheduling.protected = home.is_protected;
        submit.scheduling.expected_time = home.expected_time;
        submit.scheduling.deadline = run.terms.as_ref().and_then(|extras| extras.deadline);
        submit.settings = self.settings(id).cloned().unwrap_or_default();
        submit.settings.partitions = None;
        // The run keeps its class only if the new pool has one of that name.
        let options = self.pool_options.get(&to);
        let is_class_of_pool =
            |class: &String| options.is_some_and(|options| options.classes.contains_key(class));
        submit.settings.class = home.class.clone().filter(is_class_of_pool);
        submit.settings.attempts.time_limit = home.time_limit;
        submit.settings.stall_rules = home.stall_rules;

        // This fills the pool's defaults into `submit`. Defaults for CPUs and memory can enlarge the need.
        let mut violation = self.impose_run_rules(to, &mut submit);
        if violation.is_none() && submit.need != home.need && !pool.can_hold(&submit.need) {
            violation =
                Some(format!("the defaults of pool {} make it too large for its nodes", pool.settings.name));
        }

        let terms = RuledTerms {
            need: submit.need,
            priority: submit.priority,
            is_protected: submit.scheduling.protected,
            grace: submit.grace,
            expected_time: submit.scheduling.expected_time,
            time_limit: submit.settings.attempts.time_limit,
            class: submit.settings.class.or(home.class),
            stall_rules: submit.settings.stall_rules,
        };
        Some((terms, violation))
    }

    /// Describes the rule of the pool `to` that keeps the run `id` from moving there, if any.
    pub(crate) fn describe_move_violation(&self, id: RunId, to: PoolId) -> Option<String> {
        self.find_terms_in(id, to)?.1
    }

    /// Gives the run `id` its settings for the pool `to`. Returns those that it has at home, in the pool that it was submitted
    /// to, if they differ, so that the caller can keep them for its return.
    pub(super) fn adopt_terms(
        &mut self,
        id: RunId,
        to: PoolId,
        context: &mut ApplyContext<'_>,
    ) -> Option<Box<RuledTerms>> {
        // In older logs, a run that moves keeps its settings.
        if !self.has_reached(migration::HELD_LIMITS) {
            return None;
        }
        let home = self.read_home_terms(id)?;
        // A broken rule is ignored here, where only the settings are needed.
        let (terms, _) = self.find_terms_in(id, to)?;

        if terms != self.read_terms(id)? {
            // The run's charge against quotas of queued runs depends on its class. It is made again after the command.
            self.refund_queued_run(id);
            let run = self.runs.get_mut(id)?;
            // The index finds the run by its demand, so give it the demand from before the change.
            context.touch(IndexUpdate::Settings(id, run.demand()));

            // An unchanged priority keeps the band to which waiting has raised the run.
            if run.priority != terms.priority {
                run.priority = terms.priority;
                run.band = Band::of(terms.priority);
            }
            run.need = terms.need;
            run.grace = terms.grace;
            let extras = run.terms.get_or_insert_default();
            extras.protected = terms.is_protected;
            extras.expected_time = terms.expected_time;

            self.settings.change(id, |settings| {
                settings.attempts.time_limit = terms.time_limit;
                settings.class.clone_from(&terms.class);
                settings.stall_rules.clone_from(&terms.stall_rules);
            });
        }

        if terms == home { None } else { Some(Box::new(home)) }
    }

    /// Lets a client's `changes` to a guest outlast its stay.
    pub(super) fn change_home_terms(&mut self, id: RunId, changes: &[RunSetting]) {
        let Some(home) = self.guests.get_mut(&id).and_then(|guest| guest.home_terms.as_mut()) else { return };
        for change in changes {
            match change {
                RunSetting::Priority(priority) => home.priority = *priority,
                RunSetting::ExpectedTime(time) => home.expected_time = *time,
                RunSetting::TimeLimit(limit) => home.time_limit = Some(*limit),
                _ => {}
            }
        }
    }
}
