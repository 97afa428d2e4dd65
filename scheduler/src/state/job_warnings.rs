//! Describes the limits that will affect a job although the core accepts it.

use super::State;
use super::quota::Now;
use super::run_quota::{Holding, QuotaCause};
use crate::access::SERVER_USER;
use crate::duration::{format_exact, format_span};
use crate::gpus::Devices;
use crate::ids::PoolId;
use crate::job::Submit;
use crate::machine::GPU_LABEL;
use crate::run_quota::RunQuotaKey;
use crate::time::Millis;

impl State {
    /// Returns whether any pool or quota could cause a [warning](State::list_limit_warnings).
    pub fn has_run_limits(&self) -> bool {
        !self.pool_options.is_empty() || !self.run_quota.is_empty()
    }

    /// Describes a time that `job` states, and that the pool `id` would shorten. `preparation` is the time limit that the
    /// job states for its preparation.
    pub fn find_exceeded_bound(
        &self,
        id: PoolId,
        job: &Submit,
        preparation: Option<Millis>,
    ) -> Option<String> {
        let mut bounded = job.clone();
        self.apply_run_rules(id, &mut bounded).ok()?;
        let name = &self.pool(id)?.settings.name;
        if bounded.grace < job.grace {
            let bound = format_exact(bounded.grace.0);
            let asked = format_exact(job.grace.0);
            return Some(format!(
                "pool {name} allows a grace period of at most {bound}, and the job asks for {asked}; lower `grace_period`"
            ));
        }

        let max = self.find_max_time(id, &bounded).filter(|max| preparation > Some(*max))?;
        Some(format!("pool {name} stops `prepare` after {}; lower `prepare_timeout`", format_exact(max.0)))
    }

    /// Returns the longest time limit that the pool `id` allows `job`.
    fn find_max_time(&self, id: PoolId, job: &Submit) -> Option<Millis> {
        let owner = job.settings.owner.as_deref().unwrap_or(SERVER_USER);
        if self.is_exempt(owner, &job.workspace) {
            return None;
        }
        self.find_job_rules(id, job).limits.time
    }

    /// Lists the warnings for submitting `job` to the pool `id` at `now`.
    pub fn list_limit_warnings(&self, id: PoolId, mut job: Submit, now: Now) -> Vec<String> {
        // Give the job the pool's defaults. A job that breaks a rule gets a refusal instead of warnings.
        if self.apply_run_rules(id, &mut job).is_err() {
            return Vec::new();
        }
        let Some(pool) = self.pool(id) else { return Vec::new() };
        let name = &pool.settings.name;
        let owner = job.settings.owner.as_deref().unwrap_or(SERVER_USER);
        let mut warnings = Vec::new();

        // An owner whose run exceeded its expected time has a penalty for a while. It matters only to a job that expects to end
        // before its time limit, in a pool that limits run times.
        let expects_less_than_limit =
            job.scheduling.expected_time.is_some_and(|time| Some(time) < job.settings.find_time_limit());
        if expects_less_than_limit
            && self.find_max_time(id, &job).is_some()
            && let Some(left) = self.find_overrun_penalty(id, owner, now.time)
        {
            warnings.push(format!(
                "an earlier run of yours exceeded its `expected_time`, so for the next {} pool {name} backfills your runs \
                 by their time limit",
                format_span(left.0)
            ));
        }

        // The quotas below depend on the team, so give the job its owner's default team, as a submission would.
        if job.scheduling.team.is_none() {
            let teams = self.list_teams_of(owner, &job.workspace);
            job.scheduling.team = teams.first().map(|team| (*team).to_owned());
        }

        // What holds the run back in its first partition need not do so in the others.
        if job.settings.partitions.as_ref().is_none_or(|choice| choice.alternatives.is_empty()) {
            warnings.extend(self.warn_of_size(id, &job, now));
            warnings.extend(self.warn_of_budget(id, &job, now));
            warnings.extend(self.warn_of_empty_partition(id, &job));
        }
        warnings
    }

    /// Returns a warning if the pool `id` has machines, but the partition of `job` has none of them.
    fn warn_of_empty_partition(&self, id: PoolId, job: &Submit) -> Option<String> {
        let partition = job.settings.find_partition()?;
        let names = &self.pool_options.get(&id)?.partitions.get(partition)?.machines;
        let nodes = self.nodes().filter(|(_, node)| node.pool == id);
        let joined = Vec::from_iter(nodes.filter_map(|(node, _)| self.find_machine_name(node)));
        if names.is_empty() || joined.is_empty() || joined.iter().any(|name| names.contains(*name)) {
            return None;
        }
        Some(format!(
            "no machine of partition {partition} has joined, so the run waits; ask an operator to check its `machines`"
        ))
    }

    /// Returns a warning if one run of `job` exceeds a limit by itself, so that waiting does not help it.
    fn warn_of_size(&self, id: PoolId, job: &Submit, now: Now) -> Option<String> {
        // A fallback may have other limits.
        let pool = self.pool(id).filter(|pool| pool.settings.policy.fallbacks.is_empty())?;
        let subject = self.find_job_subject(id, job)?;
        let members = if job.scheduling.gang.is_some() { job.count } else { 1 };
        let holding = self.find_unrestricted_holding(pool, job.need, members, None);

        // Check against a ledger in which nothing is in use.
        let unused = self.copy_unused_quota(now);
        for obstacle in unused.list_obstacles(&subject, &[holding], now) {
            let QuotaCause::Limit(limit) = obstacle.cause else { continue };
            if obstacle.needed > limit {
                let key = &obstacle.key;
                let scale = key.scope.unit.scale();
                return Some(format!(
                    "the limit on {key} is {}, and the run needs {} by itself, so it can start only in an operator's \
                     booking; ask for less, or ask an operator to raise the limit",
                    limit / scale,
                    obstacle.needed.div_ceil(scale)
                ));
            }
        }
        None
    }

    /// Returns a warning if `job` is expected to use more than is left of one of its budgets.
    fn warn_of_budget(&self, id: PoolId, job: &Submit, now: Now) -> Option<String> {
        let pool = self.pool(id)?;
        let subject = self.find_job_subject(id, job)?;
        let time = job.scheduling.expected_time.or(job.settings.find_time_limit()).unwrap_or_default();
        let holding = Holding {
            resources: job.need.on(pool.capacity()),
            elements: job.count.into(),
            running: if job.scheduling.gang.is_some() { 1 } else { job.count.into() },
            ..Holding::default()
        };

        // A budget for one GPU model applies if the run may get that model.
        let model = job.settings.require.get(GPU_LABEL).map(String::as_str);
        let hold_on = |node| {
            let names = self.find_gpu_names(node);
            let devices = model.map_or(Devices::ALL, |model| names.select(Some(model), 0));
            Holding { names, devices, ..holding }
        };

        self.run_quota.list_meters(&pool.settings).find_map(|meter| {
            let budgets = meter.list_budgets_left(&subject, now);
            let (key, left) = budgets.into_iter().min_by_key(|(_, left)| *left)?;

            let nodes = self.nodes().filter(|(_, node)| node.pool == id);
            let holdings = [holding].into_iter().chain(nodes.map(|(node, _)| hold_on(node)));
            let rate = holdings.map(|holding| meter.measure(&subject, &[holding])).find(|rate| *rate > 0)?;
            describe_shortfall(&key, u128::from(rate) * u128::from(time.0), left)
        })
    }
}

/// Returns a warning if the budget for `key` is used up, or has less `left` than is `needed`.
fn describe_shortfall(key: &RunQuotaKey, needed: u128, left: u128) -> Option<String> {
    if left == 0 {
        return Some(format!("the budget for {key} is used up, so the run may wait until its next period"));
    }
    if needed <= left {
        return None;
    }

    let format_hours = |amount: u128| {
        let tenths = amount / (u128::from(key.scope.unit.scale()) * 360_000);
        format!("{}.{}", tenths / 10, tenths % 10)
    };
    let needed_hours = format_hours(needed);
    let left_hours = format_hours(left);
    Some(format!(
        "the run may use {needed_hours} hours of the budget for {key}, which has {left_hours} left; once that \
         is used up, nothing more starts or restarts until the next period"
    ))
}
