//! Measures who waits: all runs, the runs of each size, and the work. Most runs are small, so a figure over all runs can
//! look good while most of the work waits.

use std::collections::BTreeMap;

use serde::Serialize;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_sim_base::Micros;

use super::largest::LargestRuns;
use crate::cluster::{ClusterOutcome, Fate, SimulatedJob};
use crate::percentile::percentile;
use crate::scenario::Scenario;
use crate::workload::{Workload, WorkloadJob};

/// The waits of a simulation from several points of view, in seconds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct WaitProfile {
    /// The unit of sizes: `GPU` if any run has a GPU, otherwise `node` or `vCPU`.
    pub unit: &'static str,
    pub mean: f64,
    pub p90: f64,
    /// The mean in which each run counts with its size multiplied by its run time, such as its GPU hours.
    pub weighted_mean: f64,
    pub largest_runs: Option<LargestRuns>,
    /// The runs of each size, the smallest first. Sizes up to the next power of two are taken together.
    pub sizes: Vec<SizeWaits>,
}

/// The waits of the runs of about one size, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct SizeWaits {
    /// The smallest size of these runs, summed over all nodes of a run.
    pub from: u64,
    /// The largest size of these runs.
    pub to: u64,
    pub runs: u64,
    /// The fraction of all work, such as GPU hours, that is in these runs.
    pub part_of_work: f64,
    pub mean: f64,
    pub p50: f64,
    pub p90: f64,
    pub p95: f64,
    pub p99: f64,
    pub worst: f64,
    /// The number of these runs that had not started at the end. They count with their wait until then.
    pub not_started: u64,
}

/// Selects the time that counts as a job's wait.
#[derive(Clone, Copy)]
pub(crate) enum CountedWait {
    UntilFirstStart,
    OfAllAttempts,
}

/// A job and its wait in a simulation.
pub(crate) struct JobWait<'a> {
    pub(crate) job: &'a WorkloadJob,
    pub(crate) wait: Micros,
    pub(crate) has_started: bool,
}

/// Returns the time until `job` first started, or until the `end` of the simulation if it did not.
pub(crate) fn find_first_wait(job: &WorkloadJob, simulated: &SimulatedJob, end: Micros) -> Micros {
    let waited = Micros::millis(simulated.waits.total().0);
    match simulated.outcome.started {
        None => waited.max(end.since(job.submitted)),
        // Both values can overstate the first wait: `waited` includes waits after evictions, and the simulation may
        // submit the job later than the workload does.
        Some(started) => waited.min(started.since(job.submitted)),
    }
}

/// The resource in which the sizes and the work of some jobs are measured.
struct WorkScale {
    unit: &'static str,
    each: fn(&WorkloadJob) -> u32,
}

impl WorkScale {
    fn of(waits: &[JobWait<'_>]) -> WorkScale {
        if waits.iter().any(|one| one.job.needs.gpu_milli > 0) {
            WorkScale { unit: "GPU", each: |job| job.needs.gpu_milli.div_ceil(1000) }
        } else if waits.iter().any(|one| one.job.whole_node) {
            WorkScale { unit: "node", each: |job| job.whole_node.into() }
        } else {
            WorkScale { unit: "vCPU", each: |job| job.needs.vcpu }
        }
    }

    fn measure_size(&self, job: &WorkloadJob) -> u64 {
        u64::from((self.each)(job)) * u64::from(job.instances.max(1))
    }

    fn measure_work(&self, job: &WorkloadJob) -> f64 {
        let part_of_gpu = f64::from(job.needs.gpu_milli) / 1000.0;
        let share = if part_of_gpu > 0.0 { part_of_gpu.min(1.0) } else { 1.0 };
        self.measure_size(job) as f64 * share * job.runs.0 as f64
    }
}

/// Returns the mean of `waits` in seconds, in which each job counts with its work.
pub(crate) fn find_weighted_mean(waits: &[JobWait<'_>]) -> f64 {
    let scale = WorkScale::of(waits);
    let all_work = waits.iter().map(|one| scale.measure_work(one.job)).sum::<f64>().max(1.0);
    waits.iter().map(|one| scale.measure_work(one.job) * one.wait.0 as f64 / 1e6).sum::<f64>() / all_work
}

fn find_size_class(size: u64) -> u64 {
    if size == 0 { 0 } else { size.next_power_of_two() }
}

fn list_seconds<'a>(waits: impl Iterator<Item = &'a JobWait<'a>>) -> Vec<f64> {
    let mut seconds = Vec::from_iter(waits.map(|one| one.wait.0 as f64 / 1e6));
    seconds.sort_unstable_by(f64::total_cmp);
    seconds
}

impl SizeWaits {
    /// Returns the entry of `profile` for runs of this size.
    pub(crate) fn find_in<'a>(&self, profile: &'a WaitProfile) -> Option<&'a SizeWaits> {
        profile.sizes.iter().find(|other| find_size_class(other.to) == find_size_class(self.to))
    }
}

impl WaitProfile {
    /// Measures the jobs of a simulation that come after the warm-up and can start.
    pub(crate) fn measure(
        workload: &Workload,
        scenario: &Scenario,
        outcome: &ClusterOutcome,
        counted: CountedWait,
    ) -> Option<WaitProfile> {
        let mut waits = Vec::new();
        for (job, simulated) in workload.jobs.iter().zip(&outcome.jobs) {
            let is_warm_up = job.submitted < Micros::millis(scenario.warm_up.0);
            if is_warm_up || matches!(simulated.fate, Fate::Later | Fate::NeverFits(_)) {
                continue;
            }
            let wait = match counted {
                CountedWait::UntilFirstStart => find_first_wait(job, simulated, outcome.ended),
                CountedWait::OfAllAttempts => Micros::millis(simulated.waits.total().0),
            };
            waits.push(JobWait { job, wait, has_started: simulated.outcome.started.is_some() });
        }
        WaitProfile::of(&waits)
    }

    /// Returns the profile of `waits`, or `None` if there are none.
    pub(crate) fn of(waits: &[JobWait<'_>]) -> Option<WaitProfile> {
        let scale = WorkScale::of(waits);
        let unit = scale.unit;
        let size = |one: &JobWait<'_>| scale.measure_size(one.job);
        let work = |one: &JobWait<'_>| scale.measure_work(one.job);
        let all_work = waits.iter().map(work).sum::<f64>().max(1.0);

        let mut classes: BTreeMap<u64, Vec<&JobWait<'_>>> = BTreeMap::new();
        for one in waits {
            classes.entry(find_size_class(size(one))).or_default().push(one);
        }
        let mut sizes = Vec::new();
        for class in classes.values() {
            let seconds = list_seconds(class.iter().copied());
            sizes.push(SizeWaits {
                from: class.iter().map(|one| size(one)).min()?,
                to: class.iter().map(|one| size(one)).max()?,
                runs: class.len() as u64,
                part_of_work: class.iter().map(|one| work(one)).sum::<f64>() / all_work,
                mean: seconds.iter().sum::<f64>() / seconds.len() as f64,
                p50: percentile(&seconds, 50)?,
                p90: percentile(&seconds, 90)?,
                p95: percentile(&seconds, 95)?,
                p99: percentile(&seconds, 99)?,
                worst: *seconds.last()?,
                not_started: class.iter().filter(|one| !one.has_started).count() as u64,
            });
        }

        let seconds = list_seconds(waits.iter());
        Some(WaitProfile {
            unit,
            p90: percentile(&seconds, 90)?,
            mean: seconds.iter().sum::<f64>() / seconds.len() as f64,
            weighted_mean: find_weighted_mean(waits),
            largest_runs: LargestRuns::of(waits, unit, &size),
            sizes,
        })
    }

    /// Returns the median of each figure over `seeds`. The largest runs, and those of each size, come from the seed in
    /// which their 90th percentile is the median.
    pub(crate) fn find_median<'a>(seeds: impl Iterator<Item = &'a WaitProfile>) -> Option<WaitProfile> {
        let seeds = Vec::from_iter(seeds);
        let find = |get: fn(&WaitProfile) -> f64| {
            let mut values = Vec::from_iter(seeds.iter().map(|seed| get(seed)));
            values.sort_unstable_by(f64::total_cmp);
            percentile(&values, 50)
        };
        let mut largest = Vec::from_iter(seeds.iter().filter_map(|seed| seed.largest_runs));
        largest.compact_sort_by(|one, other| one.p90_wait_seconds.total_cmp(&other.p90_wait_seconds));

        let mut classes: BTreeMap<u64, Vec<SizeWaits>> = BTreeMap::new();
        for class in seeds.iter().flat_map(|seed| &seed.sizes) {
            classes.entry(find_size_class(class.to)).or_default().push(*class);
        }
        let mut sizes = Vec::new();
        for mut class in classes.into_values() {
            class.compact_sort_by(|one, other| one.p90.total_cmp(&other.p90));
            sizes.push(class[class.len() / 2]);
        }
        Some(WaitProfile {
            unit: seeds.first()?.unit,
            mean: find(|seed| seed.mean)?,
            p90: find(|seed| seed.p90)?,
            weighted_mean: find(|seed| seed.weighted_mean)?,
            largest_runs: largest.get(largest.len() / 2).copied(),
            sizes,
        })
    }
}
