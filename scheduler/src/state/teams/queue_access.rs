//! Checks that the owner of a run may still use its team, its pool and its class when the run enters a queue.
//!
//! A run that the scheduler requeues after a stop is never checked, so a change of rights interrupts no work.

use crate::ids::{PoolId, RunId};
use crate::job::JobSettings;
use crate::refusal::Refusal;
use crate::run_rules::RunValues;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Run;
use crate::version;

impl State {
    /// Checks that `owner` may queue runs in `pool`. A pool spends the quota of its team, so the members of other teams
    /// cannot use it.
    pub(crate) fn check_pool_access(&self, owner: &str, pool: &Pool) -> Result<(), Refusal> {
        match &pool.settings.team {
            Some(team) => self.check_team(owner, &pool.settings.workspace, Some(team)),
            None => Ok(()),
        }
    }

    /// Checks that the owner of the run `id` may submit further work like that run, as a retry or as a child.
    pub(in crate::state) fn check_current_team(&self, id: RunId) -> Result<(), Refusal> {
        let Some(run) = self.run(id) else { return Ok(()) };
        if self.version() < version::CURRENT_ACCESS
            || run.team().is_empty()
            || self.has_assigned_team(id, run)
        {
            return Ok(());
        }
        self.check_team(self.owner(id), self.workspace_name(run.workspace), Some(run.team()))
    }

    /// Returns whether an operator has moved the run, or a run above it, to its present team.
    fn has_assigned_team(&self, id: RunId, run: &Run) -> bool {
        let mut line = std::iter::once(id).chain(self.trees().ancestors(id)).filter_map(|id| self.run(id));
        line.any(|above| {
            above.team() == run.team() && above.terms.as_ref().is_some_and(|extras| extras.is_team_assigned)
        })
    }

    /// Records whether the team that the run `id` has just been given is one that its owner could not have chosen.
    pub(in crate::state) fn record_team_change(&mut self, id: RunId) {
        if let Some(extras) = self.runs.get_mut(id).and_then(|run| run.terms.as_mut()) {
            extras.is_team_assigned = false;
        }
        let is_assigned = self.check_current_team(id).is_err();
        if let Some(extras) = self.runs.get_mut(id).and_then(|run| run.terms.as_mut()) {
            extras.is_team_assigned = is_assigned;
        }
    }

    /// Refuses the retry of the run `id` if its owner has lost the right to its team, its pool or its class.
    pub(in crate::state) fn check_retry_access(&self, id: RunId) -> Result<(), Refusal> {
        let Some(run) = self.run(id) else { return Ok(()) };
        if self.version() < version::CURRENT_ACCESS {
            return Ok(());
        }
        let owner = self.owner(id);
        let refuse = |reason: String| Err(Refusal::BadRun { run: run.name.to_string(), reason });

        if self.check_current_team(id).is_err() {
            let team = run.team();
            return refuse(format!(
                "its owner {owner} may no longer submit runs for team {team}; submit the job again for another team"
            ));
        }

        // A fallback is the operator's choice, so a guest is checked where it was submitted.
        let home = self.home_pool(id).unwrap_or(run.pool);
        let Some(pool) = self.pool(home) else { return Ok(()) };
        if self.check_pool_access(owner, pool).is_err() {
            let name = &pool.settings.name;
            return refuse(format!(
                "pool {name} belongs to a team that its owner {owner} is not in; submit the job again to another pool"
            ));
        }

        match self.describe_lost_class(id, run, home) {
            Some(reason) => refuse(reason),
            None => Ok(()),
        }
    }

    /// Describes why the run `id` may no longer use the class that it has in the pool `home`, if that is so.
    fn describe_lost_class(&self, id: RunId, run: &Run, home: PoolId) -> Option<String> {
        let owner = self.owner(id);
        let pool = &self.pool(home)?.settings;
        let class = match self.find_home_terms(id) {
            Some(terms) => terms.class.as_deref()?,
            None => self.settings(id)?.class.as_deref()?,
        };
        if self.is_exempt(owner, &pool.workspace) {
            return None;
        }

        if self.pool_options.get(&home).is_some_and(|options| options.classes.contains_key(class)) {
            let reason = self.describe_closed_class(home, class, owner)?;
            return Some(format!("class {class} of pool {} {reason}", pool.name));
        }

        // The class is gone, which matters only if the run relied on its limits.
        let time = self.settings(id).and_then(JobSettings::find_time_limit);
        let values = RunValues::of_run(run.need, run.priority, run.is_protected(), time);
        let reason = self.find_run_rules(home, None).limits.describe_violation(values)?;
        Some(format!("pool {} no longer has class {class}, and {reason}", pool.name))
    }
}
