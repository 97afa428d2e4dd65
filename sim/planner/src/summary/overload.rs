//! Detects whether a pool gets more work than it can do. A simulation continues until all jobs have ended, so its final
//! state does not show an overload.

use crate::cluster::{ClusterOutcome, Limit, part_of_vm, total_work};
use crate::scenario::Scenario;
use crate::workload::Workload;

/// The minimum backlog that counts as an overload, as a fraction of the jobs and of their work. A smaller one may be
/// chance.
const MIN_BACKLOG: f64 = 0.02;

/// Returns `true` if all jobs arrive within twice their mean run time. Their arrival rate then does not indicate how
/// many nodes they need.
pub(crate) fn is_batch(window: f64, mean_run_time: f64) -> bool {
    window < 2.0 * mean_run_time
}

/// The load from the jobs of one pool that arrived in the cost window. Times are in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PoolLoad {
    jobs: f64,
    /// The total work of the jobs, in VM-milliseconds.
    work: f64,
    /// The number of jobs that were still waiting at the end of the window.
    waiting_jobs: f64,
    waiting_work: f64,
    /// The sum of the run times of all jobs.
    runs: f64,
    /// The start and end of the last period during which some job was always waiting.
    queue: (u64, u64),
    window: u64,
    /// Whether some jobs had not started when the scenario ended.
    is_cut_off: bool,
}

impl PoolLoad {
    /// Computes the load of each pool, in the order of the scenario.
    pub(super) fn for_pools(
        workload: &Workload,
        scenario: &Scenario,
        outcome: &ClusterOutcome,
    ) -> Vec<PoolLoad> {
        let from = outcome.window.from.0;
        let until = outcome.window.until.0;
        let mut loads = vec![PoolLoad { window: until - from, ..PoolLoad::default() }; scenario.pools.len()];
        let sizes: Vec<_> = scenario.pools.iter().map(|pool| scenario.size(&pool.size)).collect();
        for (job, simulated) in workload.jobs.iter().zip(&outcome.jobs) {
            let submitted = job.submitted.0 / 1000;
            let pool = simulated.pool.map(usize::from).filter(|_| (from..until).contains(&submitted));
            let Some((pool, size)) = pool.and_then(|pool| Some((pool, sizes[pool]?))) else { continue };
            let vms = part_of_vm(job, &size.capacity) as f64 / 1000.0 * f64::from(job.instances);
            let runs = total_work(job, scenario).0 as f64;
            let work = vms * runs;
            // Boot time does not count as backlog, because more nodes would not boot any faster.
            let waited = simulated.waits.total().since(simulated.waits.of(Limit::Boot)).0;
            let starts = match simulated.outcome.started {
                Some(started) => (submitted + waited).min(started.0 / 1000),
                None => (outcome.ended.0 / 1000).max(until),
            };
            let load = &mut loads[pool];
            load.jobs += 1.0;
            load.work += work;
            load.runs += runs;
            load.is_cut_off |= simulated.outcome.started.is_none();
            if starts >= until {
                load.waiting_jobs += 1.0;
                load.waiting_work += work;
            }
            let (since, ends) = load.queue;
            load.queue = if submitted > ends { (submitted, starts) } else { (since, ends.max(starts)) };
        }
        loads
    }

    /// Returns the number of nodes that the work would keep busy throughout the window.
    pub(super) fn nodes(&self) -> f64 {
        self.work / self.window as f64
    }

    /// Returns the fraction of the work that is still waiting at the end of the window. Returns 0 if that queue lasts
    /// for less than half a window, or if the jobs are a batch that gets done, since a peak is not an overload.
    pub(super) fn overload(&self) -> f64 {
        let lasts = self.queue.1.saturating_sub(self.queue.0) >= self.window / 2;
        let is_large =
            self.waiting_jobs > MIN_BACKLOG * self.jobs && self.waiting_work > MIN_BACKLOG * self.work;
        let is_batch = is_batch(self.window as f64, self.runs / self.jobs);
        if lasts && is_large && (self.is_cut_off || !is_batch) { self.waiting_work / self.work } else { 0.0 }
    }
}
