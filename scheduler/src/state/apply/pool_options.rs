//! Applies changes to the options of a pool, and the pool's defaults and limits to its runs.

use super::client::CommandReply;
use super::job_defaults::apply_rules;
use super::{ApplyContext, IndexUpdate, State};
use crate::access::{AccessRole, SERVER_USER, principal};
use crate::command::{Outcome, Submit};
use crate::ids::{PoolId, RunId};
use crate::job::{JobSettings, RunSetting, StatedSettings};
use crate::mutants::{self, Mutant};
use crate::policy::PoolOptions;
use crate::refusal::Refusal;
use crate::resources::{Need, Resources};
use crate::run_rules::{RunRules, RunValues, find_spare_capacity};
use crate::state::pools::Pool;
use crate::state::run_quota::{Holding, QuotaCause, QuotaSubject};
use crate::time::Millis;

impl State {
    pub(super) fn set_pool_options(
        &mut self,
        workspace: &str,
        name: &str,
        options: &PoolOptions,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let id = self.open_pool(workspace, name)?;
        options.check(name)?;
        if options.is_empty() {
            self.pool_options.remove(&id);
        } else {
            self.pool_options.insert(id, options.clone());
        }
        self.touch_gpu_nodes(id, context);
        context.touch(IndexUpdate::Pool(id));
        Ok(Outcome::Done)
    }

    /// Returns the defaults and limits for runs of `class` in `pool`. If the pool has no such class, returns the pool's
    /// own rules.
    pub fn find_run_rules(&self, pool: PoolId, class: Option<&str>) -> RunRules {
        let Some(options) = self.pool_options.get(&pool) else { return RunRules::default() };
        let class = class.and_then(|class| options.classes.get(class));
        class.map_or(options.rules, |class| options.rules.with_class(class))
    }

    /// Returns the class that `child` inherits from `parent`. A child inherits the class only if its pool has that
    /// class too, or if it only passes the class on to its steps.
    pub(super) fn find_inherited_class(
        &self,
        parent: RunId,
        child: &Submit,
        has_steps: bool,
    ) -> Option<String> {
        let class = self.settings(parent)?.class.clone()?;
        let has_class = || {
            let is_serverless = child.pool.is_none() && child.scheduling.serverless.is_some();
            let pool =
                self.resolve_pool(self.run(parent)?.workspace, child).ok().filter(|_| !is_serverless)?;
            self.pool_options.get(&pool)?.classes.get(&class)
        };
        (has_steps || has_class().is_some()).then_some(class)
    }

    /// Returns whether a [`principal`] is exempt from the limits of the pools in a workspace.
    fn is_exempt(&self, principal: &str, workspace: &str) -> bool {
        self.users.role(principal, Some(workspace)) >= Some(AccessRole::Operator)
            || mutants::is(Mutant::SkipPoolLimits)
    }

    /// Applies the defaults of the pool `id` to a job, and checks the pool's limits, as submitting the job does.
    ///
    /// # Errors
    /// The job names a class that the pool does not have, exceeds a limit, or could start only by leaving GPUs without
    /// CPUs.
    pub fn apply_run_rules(
        &self,
        id: PoolId,
        submit: &mut Submit,
        settings: &mut JobSettings,
    ) -> Result<(), Refusal> {
        let Some(pool) = self.pool(id) else { return Ok(()) };
        let run = submit.name.clone();
        let refuse = |class: Option<&str>, reason: String| Refusal::BadRun {
            run: run.clone(),
            reason: format!("{} {reason}", describe_place(pool, class)),
        };
        let classes = self.pool_options.get(&id).into_iter().flat_map(|options| options.classes.keys());
        if let Some(class) =
            settings.class.as_ref().filter(|class| classes.clone().all(|known| known != *class))
        {
            let known = classes.map(String::as_str).collect::<Vec<_>>().join(", ");
            let advice =
                if known.is_empty() { "remove `class`".into() } else { format!("choose one of {known}") };
            return Err(refuse(None, format!("has no class {class}; {advice}")));
        }
        let is_exempt = self.is_exempt(settings.owner.as_deref().unwrap_or(SERVER_USER), &submit.workspace);
        let rules = self.find_run_rules(id, settings.class.as_deref());
        if let Some(reason) = apply_rules(&rules, submit, settings, is_exempt) {
            return Err(refuse(settings.class.as_deref(), reason));
        }
        self.describe_stranding(id, pool, submit.need).map_or(Ok(()), |reason| Err(refuse(None, reason)))
    }

    /// Returns a message if a run without GPUs fits on no node of `pool` once the CPUs and memory that the GPUs need
    /// are reserved. Otherwise returns `None`.
    fn describe_stranding(&self, id: PoolId, pool: &Pool, need: Need) -> Option<String> {
        let share = self.find_run_rules(id, None).find_share_of_gpu()?;
        let Need::Part(part @ Resources { gpu_milli: 0, .. }) = need else { return None };
        let sizes = pool.sizes.as_ref().map_or(vec![pool.capacity()], |sizes| sizes.keys().collect());
        let spare = sizes.into_iter().map(|size| find_spare_capacity(size, &share));
        let max = spare.clone().max().filter(|_| !spare.clone().any(|spare| spare.fits(&part)))?;
        Some(format!(
            "keeps {share} for each GPU, which leaves runs without GPUs at most {max} of a node, and it asks for {part}; \
             ask for less, or choose another pool"
        ))
    }

    /// Refuses a submission that would exceed a limit on queued runs.
    pub(super) fn check_queue_limit(
        &self,
        id: PoolId,
        submit: &Submit,
        settings: &JobSettings,
    ) -> Result<(), Refusal> {
        let Some(pool) = self.pool(id).filter(|_| !self.run_quota.is_empty()) else { return Ok(()) };
        let subject = QuotaSubject {
            pool: &pool.settings,
            team: submit.scheduling.team.as_deref().or(pool.settings.team.as_deref()).unwrap_or_default(),
            user: principal::user_of(settings.owner.as_deref().unwrap_or(SERVER_USER)),
            class: settings.class.as_deref().unwrap_or_default(),
            is_session: settings.is_session,
        };
        let count = if submit.scheduling.gang.is_some() { 1 } else { submit.count };
        self.check_queued(&submit.name, &subject, count)
    }

    /// Refuses to queue `count` more elements of a run beyond a limit on queued runs.
    pub(super) fn check_queued(
        &self,
        run: &str,
        subject: &QuotaSubject<'_>,
        count: u32,
    ) -> Result<(), Refusal> {
        let holding = Holding { queued: count.into(), ..Holding::default() };
        for obstacle in self.run_quota.list_obstacles(subject, &[holding], self.moment()) {
            if let QuotaCause::Limit(limit) = obstacle.cause {
                let (key, used) = (obstacle.key, obstacle.used);
                let reason = format!(
                    "the limit on {key} is {limit}, with {used} queued now and {count} more here; submit fewer, wait until \
                     some have started, or cancel some"
                );
                return Err(Refusal::BadRun { run: run.to_owned(), reason });
            }
        }
        Ok(())
    }

    /// Refuses a change that would take a run, or one of its open descendants, beyond the limits of its pool.
    pub(super) fn check_changed_limits(
        &self,
        id: RunId,
        changes: &[RunSetting],
        user: &str,
    ) -> Result<(), Refusal> {
        let mut values = RunValues::default();
        for change in changes {
            match change {
                RunSetting::Priority(priority) => values.priority = Some(*priority),
                RunSetting::TimeLimit(time) => {
                    values.time = Some(if time.0 == 0 { Millis::NEVER } else { *time })
                }
                _ => {}
            }
        }
        let descendants = self.descendants(id).into_iter();
        let open = descendants.filter(|child| self.run(*child).is_some_and(|run| run.ended.is_none()));
        for id in [id].into_iter().chain(open) {
            let Some((run, pool)) = self.run(id).and_then(|run| Some((run, self.pool(run.pool)?))) else {
                continue;
            };
            let class = self.settings(id).and_then(|settings| settings.class.as_deref());
            if let Some(reason) = self.find_run_rules(run.pool, class).limits.describe_violation(values)
                && !self.is_exempt(user, &pool.settings.workspace)
            {
                let reason = format!("{} {reason}", describe_place(pool, class));
                return Err(Refusal::BadRun { run: run.name.to_string(), reason });
            }
        }
        Ok(())
    }

    /// Returns the highest priority that the owner of a run may give it, or `None` if there is no limit.
    pub(crate) fn find_max_priority(&self, id: RunId) -> Option<u8> {
        let run = self.run(id)?;
        let class = self.settings(id).and_then(|settings| settings.class.as_deref());
        let max = self.find_run_rules(run.pool, class).limits.priority;
        max.filter(|_| !self.is_exempt(self.owner(id), self.workspace_name(run.workspace)))
    }

    /// Returns whether the limits of the pool `to` allow the run `id` to move there. A run may always return to its
    /// home pool.
    pub(crate) fn meets_limits_of(&self, id: RunId, to: PoolId) -> bool {
        let Some((run, pool)) = self.run(id).zip(self.pool(to)) else { return false };
        if !self.pool_options.contains(&to) || self.home_pool(id) == Some(to) {
            return true;
        }
        let settings = self.settings(id);
        let time = settings.and_then(JobSettings::find_time_limit);
        let values = RunValues::of_run(run.need, run.priority, run.is_protected(), time);
        let limits = self.find_run_rules(to, settings.and_then(|settings| settings.class.as_deref())).limits;
        let is_exempt = self.is_exempt(self.owner(id), &pool.settings.workspace);
        (is_exempt || limits.describe_violation(values).is_none())
            && self.describe_stranding(to, pool, run.need).is_none()
    }

    /// Returns the part of a job's stated settings that the state keeps. The time limit decides to which other pools a
    /// run may move, and which of them `run explain` may suggest.
    pub(super) fn keep_stated(&self, pool: PoolId, stated: StatedSettings) -> StatedSettings {
        let may_move = self.pool(pool).is_some_and(|pool| !pool.settings.policy.fallbacks.is_empty());
        let mut kept = StatedSettings::default();
        kept.time_limit = stated.time_limit.filter(|_| may_move || !self.pool_options.is_empty());
        kept
    }
}

fn describe_place(pool: &Pool, class: Option<&str>) -> String {
    let pool = &pool.settings.name;
    class.map_or_else(|| format!("pool {pool}"), |class| format!("class {class} of pool {pool}"))
}
