//! Accounts for the resource usage of each user's runs, by calendar month.

use super::State;
use super::quota::Now;
use super::runs::Attempt;
use crate::access::principal;
use crate::allowance::Period;
use crate::ids::WorkspaceId;
use crate::limits::agreed;
use crate::state::migration;
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The dimensions by which usage is broken down.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UsageKey {
    /// The start of the month, in UTC.
    pub month: WallMicros,
    pub workspace: WorkspaceId,
    /// The run's team, or else the team of the pool that the run was submitted to. Empty if neither has a team.
    pub team: Box<str>,
    pub user: Box<str>,
}

/// Resource usage summed over attempts. Each attempt counts from its placement on a node until its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Used {
    /// The number of attempts that ended in the month, or are still running.
    pub attempts: u64,
    /// The total running time of the attempts, in milliseconds.
    pub time: u64,
    /// The CPU usage, in vCPU-milliseconds.
    pub vcpu: u64,
    /// The GPU usage, in thousandths of a GPU multiplied by milliseconds.
    pub gpu: u64,
}

/// The usage of ended attempts, by month, workspace, team and user. Forks of the state share the map until one of them
/// writes to it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UsageByMonth(Arc<BTreeMap<UsageKey, Used>>);

impl UsageByMonth {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn rename_owner(&mut self, from: &str, to: &str) {
        let keys: Vec<UsageKey> = self.0.keys().filter(|key| &*key.user == from).cloned().collect();
        for key in keys {
            let used = Arc::make_mut(&mut self.0).remove(&key).unwrap_or_default();
            self.add(UsageKey { user: to.into(), ..key }, used);
        }
    }

    pub(crate) fn add(&mut self, key: UsageKey, used: Used) {
        let all = Arc::make_mut(&mut self.0);
        all.entry(key).or_default().add(used);
        let newest = all.last_key_value().map(|(key, _)| key.month).unwrap_or_default();
        let oldest = WallMicros(newest.0.saturating_sub(agreed::USAGE_KEPT.0 * 1000));
        while let Some(first) = all.first_entry().filter(|first| first.key().month < oldest) {
            first.remove();
        }
    }
}

/// The origin of an attempt's GPUs, in enough detail to determine their model.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GpuSource {
    /// A machine that reports this GPU model.
    Model(Box<str>),
    /// A node of this VM size. Only the driver knows the size's GPU model.
    VmSize(Box<str>),
}

/// GPU usage in thousandths of a GPU multiplied by milliseconds, keyed by the usage dimensions and the source of the
/// GPUs.
pub type GpuUsage = BTreeMap<(UsageKey, GpuSource), u64>;

/// The GPU usage of the attempts that have ended since machine version 5.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct GpuUsageByMonth(Arc<GpuUsage>);

impl GpuUsageByMonth {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn rename_owner(&mut self, from: &str, to: &str) {
        let keys: Vec<_> = self.0.keys().filter(|(key, _)| &*key.user == from).cloned().collect();
        for key in keys {
            let used = Arc::make_mut(&mut self.0).remove(&key).unwrap_or_default();
            self.add(UsageKey { user: to.into(), ..key.0 }, key.1, used);
        }
    }

    /// Adds the usage `used`, split equally among `sources`, which has one entry for each GPU.
    fn add_shared(&mut self, key: &UsageKey, sources: &[GpuSource], used: u64) {
        for source in sources {
            self.add(key.clone(), source.clone(), used / sources.len() as u64);
        }
    }

    fn add(&mut self, key: UsageKey, source: GpuSource, used: u64) {
        let all = Arc::make_mut(&mut self.0);
        let oldest = WallMicros(key.month.0.saturating_sub(agreed::USAGE_KEPT.0 * 1000));
        let sum = all.entry((key, source)).or_default();
        *sum = sum.saturating_add(used);
        while let Some(first) = all.first_entry().filter(|first| first.key().0.month < oldest) {
            first.remove();
        }
    }
}

impl Used {
    fn add(&mut self, other: Used) {
        self.attempts = self.attempts.saturating_add(other.attempts);
        self.time = self.time.saturating_add(other.time);
        self.vcpu = self.vcpu.saturating_add(other.vcpu);
        self.gpu = self.gpu.saturating_add(other.gpu);
    }
}

impl State {
    /// Returns each user's usage in each month, including the attempts that are still running.
    pub fn usage(&self) -> BTreeMap<UsageKey, Used> {
        let mut all = BTreeMap::clone(&self.usage.0);
        for (_, attempt) in self.attempts() {
            for (key, used) in self.compute_usage(attempt) {
                all.entry(key).or_default().add(used);
            }
        }
        all
    }

    /// Returns the usage like [`State::usage`], but counts running attempts up to `now`, which may be later than the
    /// last log entry.
    pub fn usage_at(&self, now: Now) -> BTreeMap<UsageKey, Used> {
        State { now: now.time.max(self.now), wall: now.wall.max(self.wall), ..self.fork() }.usage()
    }

    /// Adds the usage of an attempt that is ending now to the monthly totals.
    pub(super) fn count_usage(&mut self, attempt: &Attempt) {
        let counts_sources = self.has_reached(migration::SHARED_POOLS);
        let sources = if counts_sources { self.list_gpu_sources(attempt) } else { Vec::new() };
        for (key, used) in self.compute_usage(attempt) {
            self.gpu_usage.add_shared(&key, &sources, used.gpu);
            self.usage.add(key, used);
        }
    }

    /// Returns the GPU usage of [`State::usage_at`], broken down by source. Attempts that ended under an earlier
    /// release are not included.
    pub fn gpu_usage_at(&self, now: Now) -> GpuUsage {
        let state = State { now: now.time.max(self.now), wall: now.wall.max(self.wall), ..self.fork() };
        let mut all = self.gpu_usage.clone();
        for (_, attempt) in state.attempts() {
            let sources = state.list_gpu_sources(attempt);
            for (key, used) in state.compute_usage(attempt) {
                all.add_shared(&key, &sources, used.gpu);
            }
        }
        Arc::unwrap_or_clone(all.0)
    }

    /// Lists the source of each GPU that an attempt holds.
    fn list_gpu_sources(&self, attempt: &Attempt) -> Vec<GpuSource> {
        let is_machine = self.machines.node(attempt.node).is_some();
        let find = |device| {
            let model = self.gpu_model(attempt.node).or_else(|| self.find_device_model(attempt.node, device));
            if is_machine && let Some(model) = model {
                return Some(GpuSource::Model(model.into()));
            }
            let pool = self.pool(self.node(attempt.node)?.pool)?;
            Some(GpuSource::VmSize(pool.settings.size.name.as_str().into()))
        };
        attempt.devices.iter().filter_map(find).collect()
    }

    /// Computes an attempt's usage up to now, with one entry for each month in which the attempt ran.
    fn compute_usage(&self, attempt: &Attempt) -> Vec<(UsageKey, Used)> {
        let Some(run) = self.run(attempt.slot.run) else { return Vec::new() };
        // A run without a team is charged to the team of its pool, except in older logs.
        let counts_pools = self.has_reached(migration::USAGE_OF_POOLS);
        let team = if counts_pools { self.charged_team(attempt.slot.run) } else { run.team() };

        // Measure the duration in cluster time, because the wall clock may have jumped during the attempt. Then count back from
        // the present wall time. All three are in milliseconds, and the wall clock in microseconds.
        let ran = self.now.since(attempt.placed).0;
        let end = self.wall.0 / 1000;
        let mut from = end.saturating_sub(ran);

        let mut parts = Vec::new();
        loop {
            let (month, next) = Period::Month.around(WallMicros(from * 1000));
            let to = end.min(next.0 / 1000);
            let time = to - from;
            let key = UsageKey {
                month,
                workspace: run.workspace,
                team: team.into(),
                user: principal::user_of(self.owner(attempt.slot.run)).into(),
            };
            // The attempt itself counts once, in its last month.
            let used = Used {
                attempts: u64::from(to == end),
                time,
                vcpu: time.saturating_mul(attempt.resources.vcpu.into()),
                gpu: time.saturating_mul(attempt.resources.gpu_milli.into()),
            };
            parts.push((key, used));

            if to == end {
                return parts;
            }
            from = to;
        }
    }
}
