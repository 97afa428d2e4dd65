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
            let (bound, asked) = (format_exact(bounded.grace.0), format_exact(job.grace.0));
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
        self.find_job_rules(id, job).limits.time.filter(|_| !self.is_exempt(owner, &job.workspace))
    }

    /// Lists the warnings for submitting `job` to the pool `id` at `now`.
    pub fn list_limit_warnings(&self, id: PoolId, mut job: Submit, now: Now) -> Vec<String> {
        let mut warnings = Vec::new();
        // A job that breaks a rule gets a refusal instead.
        let is_accepted = self.apply_run_rules(id, &mut job).is_ok();
        let Some(pool) = self.pool(id).filter(|_| is_accepted) else { return warnings };
        let (name, owner) = (&pool.settings.name, job.settings.owner.as_deref().unwrap_or(SERVER_USER));
        let max = self.find_max_time(id, &job);
        let is_shorter =
            job.scheduling.expected_time.is_some_and(|time| Some(time) < job.settings.find_time_limit());
        if let Some(left) = max.and(self.find_overrun_penalty(id, owner, now.time)).filter(|_| is_shorter) {
            warnings.push(format!(
                "an earlier run of yours exceeded its `expected_time`, so for the next {} pool {name} backfills your runs \
                 by their time limit",
                format_span(left.0)
            ));
        }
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
        let unused = self.copy_unused_quota(now);
        unused.list_obstacles(&subject, &[holding], now).into_iter().find_map(|obstacle| {
            let QuotaCause::Limit(limit) = obstacle.cause else { return None };
            let (key, scale) = (&obstacle.key, obstacle.key.scope.unit.scale());
            (obstacle.needed > limit).then(|| {
                format!(
                    "the limit on {key} is {}, and the run needs {} by itself, so it can start only in an operator's \
                     booking; ask for less, or ask an operator to raise the limit",
                    limit / scale,
                    obstacle.needed.div_ceil(scale)
                )
            })
        })
    }

    /// Returns a warning if `job` is expected to use more than is left of one of its budgets.
    fn warn_of_budget(&self, id: PoolId, job: &Submit, now: Now) -> Option<String> {
        let (pool, subject) = (self.pool(id)?, self.find_job_subject(id, job)?);
        let time = job.scheduling.expected_time.or(job.settings.find_time_limit()).unwrap_or_default();
        // A budget for one GPU model applies if the run may get that model.
        let model = job.settings.require.get(GPU_LABEL).map(String::as_str);
        let hold = |node| {
            let names = self.find_gpu_names(node);
            (names, model.map_or(Devices::ALL, |model| names.select(Some(model), 0)))
        };
        let each = Holding {
            resources: job.need.on(pool.capacity()),
            elements: job.count.into(),
            running: if job.scheduling.gang.is_some() { 1 } else { job.count.into() },
            ..Holding::default()
        };
        self.run_quota.list_meters(&pool.settings).find_map(|meter| {
            let (key, left) = meter.list_budgets_left(&subject, now).into_iter().min_by_key(|(_, left)| *left)?;
            let on_nodes = self.nodes().filter(|(_, node)| node.pool == id).map(|(node, _)| hold(node));
            let holdings = [each].into_iter().chain(on_nodes.map(|(names, devices)| Holding { names, devices, ..each }));
            let rate = holdings.map(|holding| meter.measure(&subject, &[holding])).find(|rate| *rate > 0)?;
            if left == 0 {
                return Some(format!("the budget for {key} is used up, so the run may wait until its next period"));
            }
            let needed = u128::from(rate) * u128::from(time.0);
            let [needed_hours, left_hours] = [needed, left].map(|amount| {
                let tenths = amount / (u128::from(key.scope.unit.scale()) * 360_000);
                format!("{}.{}", tenths / 10, tenths % 10)
            });
            (needed > left).then(|| {
                format!(
                    "the run may use {needed_hours} hours of the budget for {key}, which has {left_hours} left; once that \
                     is used up, nothing more starts or restarts until the next period"
                )
            })
        })
    }
}
