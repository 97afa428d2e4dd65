//! Applies changes to the options of a pool, and the pool's defaults and limits to its runs.

mod partitions;

use super::client::CommandReply;
use super::job_defaults::apply_rules;
use super::{ApplyContext, IndexUpdate, State};
use crate::access::{AccessRole, SERVER_USER, principal};
use crate::command::{Outcome, Submit};
use crate::ids::{PoolId, RunId};
use crate::job::{AttemptSettings, JobSettings, RunSetting, StatedSettings};
use crate::mutants::{self, Mutant};
use crate::partition::RuleSelector;
use crate::policy::PoolOptions;
use crate::refusal::Refusal;
use crate::resources::{Need, Resources};
use crate::run_rules::{RunRules, RunValues, find_spare_capacity};
use crate::state::migration;
use crate::state::pools::Pool;
use crate::state::run_quota::{Holding, QuotaCause, QuotaSubject};
use crate::state::teams::{AccessDenial, QueueEntry};
use crate::time::Millis;
use std::ops::RangeInclusive;

/// The range of the longest grace period in a pool that sets none. Within it, the pool's time limit decides.
const DEFAULT_GRACE_BOUND: RangeInclusive<Millis> = Millis::seconds(30)..=Millis::seconds(15 * 60);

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
        if !self.machines.has_pool(id) && options.partitions.values().any(|one| !one.machines.is_empty()) {
            let reason =
                "only machines that join have names; remove `machines` from its partitions".to_owned();
            return Err(Refusal::BadPool { pool: name.to_owned(), reason });
        }

        let is_reordered = options.short_first != self.puts_short_first(id);
        if options.is_empty() {
            self.pool_options.remove(&id);
        } else {
            self.pool_options.insert(id, options.clone());
        }

        if is_reordered {
            self.rank_runs_again(id, context);
        }
        self.touch_gpu_nodes(context);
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

    /// Returns the class of a job in `pool`: the one that it has `named`, or else the pool's default class.
    pub fn resolve_class<'a>(&'a self, pool: PoolId, named: Option<&'a str>) -> Option<&'a str> {
        named.or_else(|| self.pool_options.get(&pool)?.default_class.as_deref())
    }

    /// Returns whether the pool `id` may change or refuse the jobs that are submitted to it.
    pub(crate) fn has_run_rules(&self, id: PoolId) -> bool {
        self.pool_options.contains(&id)
            || self.pool(id).is_some_and(|pool| self.run_quota.has_owners(&pool.settings))
    }

    /// Returns the limits on what the run `id` holds, or `None` if none can apply to it.
    pub(crate) fn find_limits_of(&self, id: RunId) -> Option<RunValues> {
        let run = self.run(id).filter(|run| self.pool_options.contains(&run.pool))?;
        let is_exempt = self.is_exempt(self.owner(id), self.workspace_name(run.workspace));
        if !self.has_reached(migration::HELD_LIMITS) || is_exempt {
            return None;
        }
        Some(self.find_rules_of(id).limits)
    }

    /// Returns the settings for the agent of an attempt, with the limits that only the agent can enforce.
    pub(super) fn build_attempt_settings(&self, id: RunId) -> AttemptSettings {
        let limits = self.find_limits_of(id).unwrap_or_default();
        let mut settings = self.attempt_settings(id);
        settings.preparation_limit = limits.time;
        settings.limits_idle_gpus = limits.on_idle_gpus.is_some();
        settings
    }

    /// Returns the longest grace period in `pool` under `rules`, or `None` if any is allowed.
    fn find_grace_bound(&self, pool: &Pool, RunRules { defaults, limits, .. }: &RunRules) -> Option<Millis> {
        if !self.has_reached(migration::HELD_LIMITS) {
            return None;
        }
        if limits.grace.is_some() {
            return limits.grace;
        }

        // A pool with guarantees needs a bound even without a time limit, or owners would wait for their borrowers.
        let (min, max) = DEFAULT_GRACE_BOUND.into_inner();
        let time = match limits.time {
            Some(time) => time,
            None if self.run_quota.has_owners(&pool.settings) => max,
            None => return None,
        };
        Some(time.clamp(min, max).max(defaults.grace.unwrap_or_default()))
    }

    /// Removes a deleted user from the `users` of all classes, partitions and teams, which must not be open to a namesake.
    pub(super) fn remove_from_classes(&mut self, user: &str) {
        let pools: Vec<PoolId> = self.pool_options.iter().map(|(id, _)| id).collect();
        for id in pools {
            let Some(options) = self.pool_options.get_mut(&id) else { continue };
            for access in options.class_access.values_mut() {
                access.users.remove(user);
            }
            for users in options.partitions.values_mut().filter_map(|one| one.allowed_users.as_mut()) {
                users.remove(user);
            }
            for rules in options.team_rules.values_mut() {
                rules.users.remove(user);
            }
        }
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
        if has_steps {
            return Some(class);
        }
        let is_serverless = child.pool.is_none() && child.scheduling.serverless.is_some();
        if is_serverless {
            return None;
        }

        let pool = self.resolve_pool(self.run(parent)?.workspace, child).ok()?;
        let has_class = self.pool_options.get(&pool)?.classes.contains_key(&class);
        has_class.then_some(class)
    }

    /// Returns whether a [`principal`] is exempt from the limits of the pools in a workspace.
    pub(crate) fn is_exempt(&self, principal: &str, workspace: &str) -> bool {
        self.users.role(principal, Some(workspace)) >= Some(AccessRole::Operator)
            || mutants::is(Mutant::SkipPoolLimits)
    }

    /// Applies the defaults of the pool `id` to a job, and checks the pool's limits, as submitting the job does.
    ///
    /// # Errors
    /// The job names a class that the pool does not have, exceeds a limit, or could start only by leaving GPUs without
    /// CPUs.
    pub fn apply_run_rules(&self, id: PoolId, submit: &mut Submit) -> Result<(), Refusal> {
        let found = self.impose_run_rules(id, submit);
        found.map_or(Ok(()), |reason| Err(Refusal::BadRun { run: submit.name.clone(), reason }))
    }

    /// Applies the defaults and bounds of the pool `id` to a job, and describes the first rule that the job breaks.
    pub(super) fn impose_run_rules(&self, id: PoolId, submit: &mut Submit) -> Option<String> {
        if submit.settings.partitions.is_some() || self.has_partitions(id) {
            self.impose_partitions(id, submit)
        } else {
            self.impose_selected_rules(id, submit)
        }
    }

    /// Gives a job whose partition is settled the defaults of the pool `id`, and describes the first rule that it breaks.
    /// Returns `None` if it breaks none. The job's class, partition and team select which of the pool's rules apply.
    fn impose_selected_rules(&self, id: PoolId, submit: &mut Submit) -> Option<String> {
        let pool = self.pool(id)?;
        let refuse = |reason: String| Some(format!("pool {} {reason}", pool.settings.name));

        // The job's class must exist.
        submit.settings.class = self.select_job_rules(id, submit).class.map(str::to_owned);
        let classes = self.pool_options.get(&id).into_iter().flat_map(|options| options.classes.keys());
        if let Some(class) = &submit.settings.class
            && classes.clone().all(|known| known != class)
        {
            let known = classes.map(String::as_str).collect::<Vec<_>>().join(", ");
            let advice =
                if known.is_empty() { "remove `class`".into() } else { format!("choose one of {known}") };
            return refuse(format!("has no class {class}; {advice}"));
        }

        // Its owner must have access to that class and partition.
        let owner = submit.settings.owner.as_deref().unwrap_or(SERVER_USER);
        let is_exempt = self.is_exempt(owner, &submit.workspace);
        let selector = self.select_job_rules(id, submit);
        let entry = QueueEntry {
            class: selector.class.map(|class| (id, class)),
            rules: Some((id, selector)),
            ..QueueEntry::new(owner, &submit.workspace)
        };
        if let Err(AccessDenial::Class(reason)) = self.check_queue_access(entry) {
            return Some(reason);
        }

        // Fill in the defaults and check the limits, from which operators are exempt. A long grace period is cut, not refused.
        let rules = self.find_selected_rules(id, selector);
        if let Some(reason) = apply_rules(&rules, pool.capacity(), submit, is_exempt) {
            return Some(format!("{} {reason}", describe_place(pool, self.select_job_rules(id, submit))));
        }
        if !is_exempt && let Some(bound) = self.find_grace_bound(pool, &rules) {
            submit.grace = submit.grace.min(bound);
        }
        // Last, a job without GPUs must fit beside the CPUs and memory that are kept for the GPUs.
        refuse(self.describe_stranding(id, pool, submit.need)?)
    }

    /// Returns a message if a run without GPUs fits on no node of `pool` once the CPUs and memory that the GPUs need
    /// are reserved. Otherwise returns `None`.
    fn describe_stranding(&self, id: PoolId, pool: &Pool, need: Need) -> Option<String> {
        let share = self.find_run_rules(id, None).find_share_of_gpu()?;
        let Need::Part(part @ Resources { gpu_milli: 0, .. }) = need else { return None };
        let sizes = pool.sizes.as_ref().map_or(vec![pool.capacity()], |sizes| sizes.keys().collect());
        let spare = sizes.into_iter().map(|size| find_spare_capacity(size, &share));
        if spare.clone().any(|spare| spare.fits(&part)) {
            return None;
        }

        let max = spare.max()?;
        Some(format!(
            "keeps {share} for each GPU, which leaves runs without GPUs at most {max} of a node, and it asks for {part}; \
             ask for less, or choose another pool"
        ))
    }

    /// Refuses a submission that would exceed a limit on queued runs.
    pub(super) fn check_queue_limit(&self, id: PoolId, submit: &Submit) -> Result<(), Refusal> {
        let Some(subject) = self.find_job_subject(id, submit) else { return Ok(()) };
        let count = if submit.scheduling.gang.is_some() { 1 } else { submit.count };
        self.check_queued(&submit.name, &subject, count)
    }

    /// Returns the accounts that a job would be charged to in the pool `id`, or `None` if there is no run quota.
    pub(crate) fn find_job_subject<'a>(&'a self, id: PoolId, submit: &'a Submit) -> Option<QuotaSubject<'a>> {
        if self.run_quota.is_empty() {
            return None;
        }
        let pool = self.pool(id)?;
        let selector = self.select_job_rules(id, submit);
        Some(QuotaSubject {
            pool: &pool.settings,
            team: submit.scheduling.team.as_deref().or(pool.settings.team.as_deref()).unwrap_or_default(),
            user: principal::user_of(submit.settings.owner.as_deref().unwrap_or(SERVER_USER)),
            class: selector.class.unwrap_or_default(),
            partition: selector.partition.unwrap_or_default(),
            is_session: submit.settings.is_session,
        })
    }

    /// Returns how many more trials like `submit` the sweep `parent` may queue, or `None` if no quota can limit that.
    pub fn count_queue_room(&self, parent: RunId, submit: &Submit) -> Option<u64> {
        let above = self.run(parent)?;
        let is_serverless = submit.pool.is_none() && submit.scheduling.serverless.is_some();
        if is_serverless {
            return None;
        }
        let pool = self.resolve_pool(above.workspace, submit).ok()?;

        // Charge the trial as its submission would, with what it inherits from the sweep.
        let inherited = self.find_inherited_class(parent, submit, false);
        let partitions = self.list_inherited_partitions(parent, submit, false);
        let mut subject = self.find_job_subject(pool, submit)?;
        subject.user = principal::user_of(self.owner(parent));
        if submit.settings.partitions.is_none()
            && let Some(first) = partitions.first()
        {
            subject.partition = first;
        }
        if submit.scheduling.team.is_none() && !above.team().is_empty() {
            subject.team = above.team();
        }

        let default =
            self.pool_options.get(&pool).and_then(|own| own.find_default_class(subject.team, subject.user));
        subject.class =
            submit.settings.class.as_deref().or(inherited.as_deref()).or(default).unwrap_or_default();

        let one_trial = Holding { queued: 1, ..Holding::default() };
        Some(self.run_quota.count_allowed(&subject, &[one_trial], self.moment()))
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
                let key = obstacle.key;
                let used = obstacle.used;
                let reason = format!(
                    "the limit on {key} is {limit}, with {used} queued now and {count} more here; submit fewer, wait until \
                     some have started, or cancel some"
                );
                return Err(Refusal::BadRun { run: run.to_owned(), reason });
            }
        }
        Ok(())
    }

    /// Refuses `changes` by `user` that would take a run, or one of its open descendants, beyond the limits of its pool or of
    /// its home pool, the one that it was submitted to. Operators are exempt.
    pub(super) fn check_changed_limits(
        &self,
        id: RunId,
        changes: &[RunSetting],
        user: &str,
    ) -> Result<(), Refusal> {
        // Collect the changed values that limits apply to.
        let mut values = RunValues::default();
        let mut team = None;
        for change in changes {
            match change {
                RunSetting::Team(new) => team = Some(new.as_deref().unwrap_or_default()),
                RunSetting::Priority(priority) => values.priority = Some(*priority),
                // A time limit of 0 means none.
                RunSetting::TimeLimit(time) => {
                    values.time = Some(if time.0 == 0 { Millis::NEVER } else { *time })
                }
                _ => {}
            }
        }

        let descendants = self.descendants(id).into_iter();
        let open = descendants.filter(|child| self.run(*child).is_some_and(|run| run.ended.is_none()));
        for id in [id].into_iter().chain(open) {
            let Some(run) = self.run(id) else { continue };
            // The run's class, partition and team, with the new team if there is one, select the rules that apply to it.
            let mut own_selector = self.select_run_rules(id);
            own_selector.team = team.unwrap_or(own_selector.team);
            if team.is_some() && !self.is_exempt(user, self.workspace_name(run.workspace)) {
                self.check_changed_team(id, own_selector, values)?;
            }
            // If the run's partition has been removed, no limit would bound the change.
            if values != RunValues::default() && !self.is_exempt(user, self.workspace_name(run.workspace)) {
                self.check_partition_exists(id)?;
            }

            // A run that has moved keeps the change when it returns home, and its return is never checked. So check the home's
            // limits now, for the class that the run has there. Older logs replay without this.
            let home = if self.has_reached(migration::HELD_LIMITS) { self.home_pool(id) } else { None };
            let home_class =
                self.find_home_terms(id).map_or(own_selector.class, |terms| terms.class.as_deref());
            let at_home = home.map(|home| (home, RuleSelector { class: home_class, ..own_selector }));
            for (pool_id, selector) in [(run.pool, own_selector)].into_iter().chain(at_home) {
                let Some(pool) = self.pool(pool_id) else { continue };
                let limits = self.find_selected_rules(pool_id, selector).limits;
                if let Some(reason) = limits.describe_violation(values)
                    && !self.is_exempt(user, &pool.settings.workspace)
                {
                    let reason = format!("{} {reason}", describe_place(pool, selector));
                    return Err(Refusal::BadRun { run: run.name.to_string(), reason });
                }
            }
        }
        Ok(())
    }

    /// Refuses to give the run `id` the team of `selector` if the rules of its pool forbid that. `changed` has the values
    /// that change together with the team.
    fn check_changed_team(
        &self,
        id: RunId,
        selector: RuleSelector<'_>,
        changed: RunValues,
    ) -> Result<(), Refusal> {
        let Some(run) = self.run(id) else { return Ok(()) };
        let home = self.home_pool(id).unwrap_or(run.pool);
        let Some((pool, options)) = self.pool(home).zip(self.pool_options.get(&home)) else { return Ok(()) };

        let entry = QueueEntry { rules: Some((home, selector)), ..self.start_entry_of(id) };
        self.check_queue_access(entry).map_err(|denial| denial.into_refusal(&run.name))?;
        if options.team_rules.is_empty() {
            return Ok(());
        }

        // The whole run must be within the limits of the new team.
        let time = self.settings(id).and_then(JobSettings::find_time_limit);
        let mut values = RunValues::of_run(run.need, run.priority, run.is_protected(), time);
        values.nodes = Some(run.members());
        values.gpus =
            Some(run.need.on(pool.capacity()).gpu_milli.saturating_mul(run.members()).div_ceil(1000));
        let Some(reason) = options.find_rules(selector).limits.describe_violation(changed.or(values)) else {
            return Ok(());
        };
        let reason = format!("for that team, {} {reason}", describe_place(pool, selector));
        Err(Refusal::BadRun { run: run.name.to_string(), reason })
    }

    /// Returns the highest priority that the owner of a run may give it, or `None` if there is no limit.
    pub(crate) fn find_max_priority(&self, id: RunId) -> Option<u8> {
        let run = self.run(id)?;
        if self.is_exempt(self.owner(id), self.workspace_name(run.workspace)) {
            return None;
        }
        self.find_rules_of(id).limits.priority
    }

    /// Returns whether the limits of the pool `to` allow the run `id` to move there. A run may always return to its
    /// home pool.
    pub(crate) fn meets_limits_of(&self, id: RunId, to: PoolId) -> bool {
        let Some((run, pool)) = self.run(id).zip(self.pool(to)) else { return false };
        if self.has_reached(migration::HELD_LIMITS) {
            return self.describe_move_violation(id, to).is_none();
        }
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
    pub(super) fn keep_stated(&self, pool: PoolId, mut stated: StatedSettings) -> StatedSettings {
        stated.grace &= self.has_reached(migration::DEFAULT_GRACE);
        let may_move = self.pool(pool).is_some_and(|pool| !pool.settings.policy.fallbacks.is_empty());
        if may_move && self.has_reached(migration::HELD_LIMITS) {
            // A fallback's defaults must not replace what the job states.
            return stated;
        }

        let mut kept = StatedSettings::default();
        if may_move || !self.pool_options.is_empty() {
            kept.time_limit = stated.time_limit;
        }
        kept
    }
}

fn describe_place(pool: &Pool, selector: RuleSelector<'_>) -> String {
    let pool = &pool.settings.name;
    match (selector.class, selector.partition) {
        (None, None) => format!("pool {pool}"),
        (Some(class), None) => format!("class {class} of pool {pool}"),
        (None, Some(partition)) => format!("partition {partition} of pool {pool}"),
        (Some(class), Some(partition)) => format!("class {class} in partition {partition} of pool {pool}"),
    }
}
