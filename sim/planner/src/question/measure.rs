//! Measures the results of one simulation for the jobs that a question is about.

use std::collections::{BTreeMap, BTreeSet};

use super::demand::Spans;
use super::subject::{Group, Subject};
use super::target::{JobsOf, Statistic, Target, TargetLimit};
use crate::cluster::{ClusterOutcome, Fate, Limit, SimulatedJob, UnpaidWork};
use crate::outcome::{Figures, JobOutcome, Measured, Sample, Span, Waits};
use crate::summary::wait_profile::{JobWait, WaitProfile, find_first_wait, find_weighted_mean};
use crate::workload::WorkloadJob;
use tidegate_sim_base::Micros;

/// The wait that stands in for a job that has not started. Sums of such waits stay far below the maximum of their type.
const ENDLESS: Micros = Micros(u64::MAX / 4);
/// The maximum percentage of jobs that may still be waiting for the mean wait to count as known.
const MAX_WAITING: u64 = 5;

/// The figures of one simulation.
#[derive(Clone, Debug)]
pub(super) struct SimulationFigures {
    waits: BTreeMap<Group, Times>,
    delays: BTreeMap<Group, Times>,
    /// The number of jobs that can never start in this scenario but could with more nodes, by pool index.
    pub(super) unfit: BTreeMap<usize, u64>,
    pub(super) profile: Option<WaitProfile>,
    pub(super) unpaid: UnpaidWork,
    /// The number of jobs that were stopped again and again until the simulation gave up.
    pub(super) unended: u64,
    /// The total wait of each pool's jobs by limit, in milliseconds.
    pub(super) limits: BTreeMap<usize, [u64; Limit::ALL.len()]>,
    /// The weekly cost in dollars, or `None` if a price is unknown.
    pub(super) cost: Option<f64>,
    /// The part of `cost` that paid for work that was kept.
    pub(super) work_cost: Option<f64>,
    team_costs: Vec<Option<f64>>,
    pool_costs: Vec<Option<f64>>,
    /// The paid hours of the VMs of each pool.
    pub(super) vm_hours: Vec<f64>,
    /// The number of evictions per week.
    pub(super) evictions: f64,
    /// For each pool, the fraction of the time in which its jobs keep the first, the second and each further node busy.
    pub(super) use_of_nodes: Vec<Vec<f64>>,
}

/// The wait or delay statistics of one group of jobs.
#[derive(Clone, Copy, Debug)]
struct Times {
    /// The statistics if jobs that are still waiting are assumed to wait for ever.
    final_: Waits,
    /// The statistics if jobs that are still waiting count with their wait until the end of the simulation.
    so_far: Waits,
    /// The same for the mean that is weighted by work, in seconds.
    weighted: f64,
    /// Whether few enough jobs are still waiting for the mean to count as known.
    has_mean: bool,
}

/// The measured wait and delay of one job.
struct Observed {
    number: usize,
    wait: Micros,
    delay: Micros,
    has_started: bool,
}

impl Times {
    /// Returns the value of `statistic` in seconds, or infinity if too many jobs are still waiting.
    fn statistic(&self, statistic: Statistic) -> f64 {
        match (statistic, self.pick(&self.final_, statistic).value) {
            (Statistic::Mean | Statistic::Weighted, _) if self.has_mean => {
                self.pick(&self.so_far, statistic).value
            }
            (Statistic::Mean | Statistic::Weighted, _) => f64::INFINITY,
            (_, time) if time >= ENDLESS.0 as f64 / 1e6 => f64::INFINITY,
            (_, time) => time,
        }
    }

    /// Returns the value of `statistic` in `times`, in seconds.
    fn pick(&self, times: &Waits, statistic: Statistic) -> Measured<f64> {
        to_seconds(match statistic {
            Statistic::Mean => return times.mean,
            Statistic::Weighted => return Measured { value: self.weighted, ..times.mean },
            Statistic::P50 => times.p50,
            Statistic::P90 => times.p90,
            Statistic::P95 => times.p95,
            Statistic::P99 => times.p99,
            Statistic::Worst => times.worst,
        })
    }
}

impl SimulationFigures {
    pub(super) fn of(subject: &Subject<'_>, outcome: &ClusterOutcome) -> SimulationFigures {
        let mut observed = Vec::with_capacity(outcome.jobs.len());
        let mut unfit = BTreeMap::new();
        let mut limits = BTreeMap::new();
        for (number, (job, simulated)) in subject.workload.jobs.iter().zip(&outcome.jobs).enumerate() {
            if simulated.fate == Fate::Later || subject.leaves_out(number) {
                continue;
            }
            let home = subject.homes[number];
            if matches!(simulated.fate, Fate::NeverFits(_)) {
                *unfit.entry(home).or_insert(0) += 1;
            }
            let by_limit = limits.entry(home).or_insert([0; Limit::ALL.len()]);
            for (sum, limit) in by_limit.iter_mut().zip(Limit::ALL) {
                *sum += simulated.waits.of(limit).0;
            }
            observed.push(observe(number, job, simulated, outcome.ended));
        }
        let weekly = |cost: u64| cost as f64 / 1e6 / subject.weeks;
        let of_team = |team: &String| outcome.teams.iter().find(|of| of.team.as_deref() == Some(team));
        let evictions: u64 = outcome.pools.iter().map(|pool| pool.evictions).sum();
        let is_open =
            |job: &&SimulatedJob| job.stops > 0 && matches!(job.fate, Fate::Waiting | Fate::Running);
        let wait = |one: &Observed| JobWait {
            job: &subject.workload.jobs[one.number],
            wait: one.wait,
            has_started: one.has_started,
        };
        SimulationFigures {
            profile: WaitProfile::of(&observed.iter().map(wait).collect::<Vec<_>>()),
            unpaid: outcome.unpaid_work(subject.workload),
            unended: if subject.free.length.is_some() {
                0
            } else {
                outcome.jobs.iter().filter(is_open).count() as u64
            },
            waits: times(subject, &observed, |job| job.wait),
            delays: times(subject, &observed, |job| job.delay),
            unfit,
            limits,
            cost: outcome.cost().ok().map(|cost| weekly(cost.total())),
            work_cost: outcome.cost().ok().map(|cost| weekly(cost.work)),
            team_costs: subject.teams.iter().map(|team| of_team(team)?.cost.map(weekly)).collect(),
            pool_costs: outcome.pools.iter().map(|pool| pool.cost.map(|cost| weekly(cost.total()))).collect(),
            vm_hours: outcome.pools.iter().map(|pool| pool.vm_time.total() as f64 / 3.6e6).collect(),
            evictions: evictions as f64 / subject.weeks,
            use_of_nodes: (0..subject.free.pools.len())
                .map(|pool| use_of_nodes(subject, outcome, pool))
                .collect(),
        }
    }

    /// Returns the figure that `target` limits, in seconds or dollars, for the jobs of `pool` or of all pools. Returns
    /// infinity if the figure is unknown, and 0 if there are no such jobs.
    pub(super) fn value(&self, subject: &Subject<'_>, target: &Target, pool: Option<usize>) -> f64 {
        let team = subject.team_number(&target.jobs);
        let pool = pool.or_else(|| subject.pool_number(&target.jobs));
        let of = |times: &BTreeMap<Group, Times>, statistic| {
            times.get(&(pool, team)).map_or(0.0, |times| times.statistic(statistic))
        };
        match target.limit {
            TargetLimit::Wait { statistic, .. } => of(&self.waits, statistic),
            TargetLimit::Delay { statistic, .. } => of(&self.delays, statistic),
            TargetLimit::Cost { per, .. } => {
                let weekly = match &target.jobs {
                    JobsOf::All => self.cost,
                    JobsOf::Team(_) => team.and_then(|team| self.team_costs[team]),
                    JobsOf::Pool(_) => pool.and_then(|pool| self.pool_costs[pool]),
                };
                weekly.map_or(f64::INFINITY, |weekly| weekly * super::weeks_in(per))
            }
        }
    }

    /// Returns the wait or delay that `target` limits for the jobs of `pool`, counted up to the end of the simulation.
    /// Returns `None` for a cost target, or if there are no such jobs.
    pub(super) fn time_so_far(
        &self,
        subject: &Subject<'_>,
        target: &Target,
        pool: Option<usize>,
    ) -> Option<Measured<f64>> {
        let (times, statistic) = match target.limit {
            TargetLimit::Wait { statistic, .. } => (&self.waits, statistic),
            TargetLimit::Delay { statistic, .. } => (&self.delays, statistic),
            TargetLimit::Cost { .. } => return None,
        };
        let times = times.get(&(pool, subject.team_number(&target.jobs)))?;
        Some(times.pick(&times.so_far, statistic))
    }

    /// Returns the waits and the delays of all jobs, or of the jobs of `team`, counted up to the end of the simulation.
    /// Returns `None` if there are no such jobs.
    pub(super) fn so_far(&self, team: Option<usize>) -> Option<(Waits, Waits)> {
        let of = |times: &BTreeMap<Group, Times>| times.get(&(None, team)).map(|times| times.so_far);
        of(&self.waits).zip(of(&self.delays))
    }

    /// Returns the indices of the pools that have jobs.
    pub(super) fn pools(&self) -> BTreeSet<usize> {
        self.waits.keys().filter_map(|(pool, _)| *pool).collect()
    }
}

pub(super) fn to_seconds(time: Measured<Micros>) -> Measured<f64> {
    Measured { value: time.value.0 as f64 / 1e6, at_least: time.at_least }
}

fn use_of_nodes(subject: &Subject<'_>, outcome: &ClusterOutcome, pool: usize) -> Vec<f64> {
    let jobs = outcome.jobs.iter().enumerate().filter(|(number, _)| subject.homes[*number] == pool);
    let spans = jobs.filter_map(|(number, job)| {
        let started = job.outcome.started?;
        Some((number, started, started.after(subject.runs(number)).min(outcome.ended)))
    });
    let busy = Spans::of(spans).busy(|job| subject.part(job));
    busy.into_iter().map(|busy| (busy / subject.seconds()).min(1.0)).collect()
}

fn observe(number: usize, job: &WorkloadJob, simulated: &SimulatedJob, end: Micros) -> Observed {
    let wait = find_first_wait(job, simulated, end);
    if simulated.outcome.started.is_none() {
        return Observed { number, wait, delay: wait, has_started: false };
    }
    let waited = Micros::millis(simulated.waits.total().0);
    Observed { number, wait, delay: waited.after(Micros::millis(simulated.lost.0)), has_started: true }
}

fn times(
    subject: &Subject<'_>,
    jobs: &[Observed],
    time: impl Fn(&Observed) -> Micros,
) -> BTreeMap<Group, Times> {
    let grouped = |is_final: bool| {
        let samples = jobs.iter().flat_map(|job| {
            let sample = sample(time(job), job.has_started, is_final);
            subject.groups(job.number).map(move |group| (group, sample))
        });
        Figures::by_group(samples, Span { warm_up: Micros(0), end: ENDLESS })
    };
    let mut members: BTreeMap<Group, Vec<JobWait<'_>>> = BTreeMap::new();
    for one in jobs {
        for group in subject.groups(one.number) {
            let job = &subject.workload.jobs[one.number];
            members.entry(group).or_default().push(JobWait {
                job,
                wait: time(one),
                has_started: one.has_started,
            });
        }
    }

    let so_far = grouped(false);
    let final_ = grouped(true);
    let both = so_far.into_iter().zip(final_.into_values());
    let times = both.map(|((group, so_far), final_)| {
        let has_mean = so_far.still_waiting * 100 <= so_far.jobs * MAX_WAITING;
        let weighted = members.get(&group).map_or(0.0, |waits| find_weighted_mean(waits));
        (group, Times { final_: final_.wait, so_far: so_far.wait, weighted, has_mean })
    });
    times.collect()
}

/// Builds a synthetic sample whose wait is `time`. A job that has not started either gets the wait `ENDLESS`, if
/// `is_final`, or is submitted so that it has waited for `time` at the end of the span.
fn sample(time: Micros, has_started: bool, is_final: bool) -> Sample {
    let (submitted, started) = match (has_started, is_final) {
        (true, _) => (Micros(0), Some(time)),
        (false, true) => (Micros(0), Some(ENDLESS)),
        (false, false) => (ENDLESS.since(time), None),
    };
    Sample { submitted, runs: Micros(0), weight: 1, outcome: JobOutcome { started, ended: started } }
}
