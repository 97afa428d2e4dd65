//! The figures of a simulation by Tidegate's planner.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidegate_scheduler::time::Millis;

use super::overload::PoolLoad;
use super::{Figure, Group, SimulationFigures};
use crate::cluster::{
    ByReason, ClusterOutcome, Fate, Limit, PoolOutcome, ResourceUse, SimulatedJob, UnpaidWork, WaitsByLimit,
    arrival_jitter, part_of_vm, total_work,
};
use crate::outcome::{Figures, Measured, Sample, Span};
use crate::percentile::percentile;
use crate::scenario::Scenario;
use crate::workload::{Workload, WorkloadJob};
use tidegate_sim_base::Micros;

const HOUR_MILLIS: f64 = 3_600_000.0;
const DOLLAR_MICROS: f64 = 1e6;

/// Computes the figures of `outcome` for all jobs, and for each pool, team and user.
pub fn summarize_cluster(
    workload: &Workload,
    scenario: &Scenario,
    outcome: &ClusterOutcome,
) -> SimulationFigures {
    let span = Span { warm_up: Micros::millis(scenario.warm_up.0), end: outcome.ended };
    let pools = PoolsByName::of(scenario);
    let names: Vec<Arc<str>> = scenario.pools.iter().map(|pool| Arc::from(&*pool.name)).collect();
    let has_teams = workload.jobs.iter().any(|job| job.team.is_some());
    let mut sums: BTreeMap<Group, JobSums> = BTreeMap::new();
    let jobs = || workload.jobs.iter().zip(&outcome.jobs);
    let groups = |job: &WorkloadJob, simulated: &SimulatedJob| {
        let queued_in = || Some(Arc::clone(&names[usize::from(simulated.pool?)]));
        let pool = pools.find_for_job(job).or_else(queued_in).map(Group::Pool);
        let team = has_teams.then(|| job.team.clone().map_or(Group::NoTeam, Group::Team));
        std::iter::once(Group::All).chain(pool).chain(team).chain(job.user.clone().map(Group::User))
    };
    let sizes: Vec<_> = scenario.pools.iter().map(|pool| scenario.size(&pool.size)).collect();
    for (job, simulated) in jobs().filter(|(job, _)| job.submitted >= span.warm_up) {
        let size = simulated.pool.and_then(|pool| sizes[usize::from(pool)]);
        let width = size.map_or(0, |size| part_of_vm(job, &size.capacity) * u64::from(job.instances));
        let work = total_work(job, scenario);
        let is_distributed = job.instances > 1 || scenario.find_range(job).is_some();
        for group in groups(job, simulated) {
            sums.entry(group).or_default().add(simulated, width, work, is_distributed);
        }
    }
    let simulated = |simulated: &SimulatedJob| !matches!(simulated.fate, Fate::Later | Fate::NeverFits(_));
    let later = arrival_jitter(scenario, outcome.seed);
    let numbered = (0..).zip(jobs()).filter(|(_, (_, job))| simulated(job));
    let samples = numbered.flat_map(|(number, (job, simulated))| {
        let submitted = job.submitted.after(later(number));
        let sample = Sample { submitted, ..Sample::of(job, simulated.outcome) };
        groups(job, simulated).map(move |group| (group, sample))
    });
    let waits = Figures::by_group(samples, span);
    let (mut all, has_rules) = (SimulationFigures::new(), scenario.has_rules_for_users());
    let has_ranges = !scenario.elastic.is_empty() || workload.jobs.iter().any(|job| job.range.is_some());
    for (group, mut sums) in sums {
        let figures = all.entry(group.clone()).or_default();
        sums.write(figures);
        figures.extend(has_ranges.then_some((Figure::Resizes, exactly(sums.resizes as f64))));
        if has_rules {
            figures.insert(Figure::Rejected, exactly(sums.rejected as f64));
        }
        if has_rules || matches!(group, Group::User(_)) {
            figures.insert(Figure::GpuHours, exactly(sums.gpu_time as f64 / 1000.0 / HOUR_MILLIS));
        }
        if let Some(waits) = waits.get(&group) {
            super::of_policy::write_waits(waits, figures);
        }
    }
    if let Some(missed) = count_missed_deadlines(workload, scenario, outcome) {
        all.entry(Group::All).or_default().insert(Figure::MissedDeadlines, exactly(missed as f64));
    }
    write_costs(outcome, has_teams, &mut all);
    write_unpaid_work(outcome.unpaid_work(workload), &mut all);
    let mut worst = 0.0_f64;
    for (name, load) in names.into_iter().zip(PoolLoad::for_pools(workload, scenario, outcome)) {
        // Jobs that are still waiting when a simulation is stopped early do not indicate overload.
        let overload = if outcome.is_complete { load.overload() } else { 0.0 };
        worst = overload.max(worst);
        let figures = [(Figure::Overload, exactly(overload)), (Figure::NodesOfWork, exactly(load.nodes()))];
        all.entry(Group::Pool(name)).or_default().extend(figures);
    }
    all.entry(Group::All).or_default().insert(Figure::Overload, exactly(worst));
    all
}

/// Counts the jobs that had not ended at their deadline. Returns `None` if no job has one.
fn count_missed_deadlines(workload: &Workload, scenario: &Scenario, outcome: &ClusterOutcome) -> Option<u64> {
    let later = arrival_jitter(scenario, outcome.seed);
    let mut missed = None;
    for (number, (job, simulated)) in (0..).zip(workload.jobs.iter().zip(&outcome.jobs)) {
        let Some((_, deadline)) = scenario.find_wish(job).and_then(|wish| wish.find_deadline(job)) else {
            continue;
        };
        let due = job.submitted.after(later(number)).after(Micros::millis(deadline.0));
        *missed.get_or_insert(0) += u64::from(simulated.outcome.ended.unwrap_or(outcome.ended) > due);
    }
    missed
}

/// Looks up the pool under which a job is counted. A job that names none of the scenario's pools counts in the pool
/// where it was queued.
struct PoolsByName<'a> {
    names: BTreeMap<&'a str, Arc<str>>,
    has_offers: bool,
}

impl<'a> PoolsByName<'a> {
    fn of(scenario: &'a Scenario) -> PoolsByName<'a> {
        PoolsByName {
            has_offers: scenario.serverless.is_some(),
            // A serverless job counts for the offer that it got, whichever it once had.
            names: scenario
                .pools
                .iter()
                .filter(|pool| !pool.is_offer)
                .map(|pool| (&*pool.name, Arc::from(&*pool.name)))
                .collect(),
        }
    }

    fn find_for_job(&self, job: &WorkloadJob) -> Option<Arc<str>> {
        let named = job.pool.as_deref().and_then(|name| self.names.get(name));
        let only = || self.names.values().next().filter(|_| self.names.len() == 1 && !self.has_offers);
        named.or_else(only).cloned()
    }
}

/// Totals over a group of jobs that only simulations with Tidegate's planner provide.
#[derive(Default)]
struct JobSums {
    never_fit: u64,
    rejected: u64,
    gpu_time: u128,
    stops: u64,
    stopped_at_limit: u64,
    failed: u64,
    waits: [Millis; Limit::ALL.len()],
    yields: u64,
    moves: u64,
    /// The work of the jobs that started, in milliseconds times thousandths of a node. `lost` is the work that they
    /// lost, in the same unit.
    work: u128,
    lost: u128,
    /// The work that was kept, in the same unit.
    done: u128,
    resizes: u64,
    /// How long distributed jobs ran, and the same summed over their instances.
    run_time: Millis,
    instance_time: Millis,
    /// The seconds that each job spent in the queue.
    queue_times: Vec<f64>,
    /// Whether some job was still in the queue at the end.
    has_waiting: bool,
}

impl JobSums {
    /// Adds `job`, which takes `width` thousandths of a node for the duration `work` if nothing stops it.
    fn add(&mut self, job: &SimulatedJob, width: u64, work: Millis, is_distributed: bool) {
        self.done += u128::from(width) * u128::from(job.done.0);
        self.resizes += u64::from(job.resizes);
        if is_distributed {
            self.run_time = self.run_time.after(job.run_time);
            self.instance_time = self.instance_time.after(job.instance_time);
        }
        self.yields += u64::from(job.yields);
        self.moves += u64::from(job.moves);
        if job.outcome.started.is_some() {
            self.work += u128::from(width) * u128::from(work.0);
            self.lost += u128::from(width) * u128::from(job.lost.after(job.loading).0);
        }
        if !matches!(job.fate, Fate::Later | Fate::NeverFits(_)) {
            self.queue_times.push(job.waits.total().0 as f64 / 1000.0);
        }
        self.has_waiting |= job.fate == Fate::Waiting;
        self.never_fit += u64::from(matches!(job.fate, Fate::NeverFits(_)));
        self.rejected += u64::from(matches!(job.fate, Fate::NeverFits(misfit) if misfit.is_rejection()));
        self.gpu_time += u128::from(job.gpu_time);
        self.stopped_at_limit += u64::from(job.fate == Fate::StoppedAtLimit);
        self.failed += u64::from(job.fate == Fate::Failed);
        self.stops += u64::from(job.stops);
        let waits: &WaitsByLimit = &job.waits;
        for (sum, limit) in self.waits.iter_mut().zip(Limit::ALL) {
            *sum = sum.after(waits.of(limit));
        }
    }

    fn write(&mut self, figures: &mut BTreeMap<Figure, Measured<f64>>) {
        let mut put = |figure, value: f64| figures.insert(figure, exactly(value));
        put(Figure::NeverFit, self.never_fit as f64);
        put(Figure::Stops, self.stops as f64);
        put(Figure::StoppedAtLimit, self.stopped_at_limit as f64);
        put(Figure::Failed, self.failed as f64);
        for (figure, waits) in Figure::WAITS_BY_LIMIT.into_iter().zip(self.waits) {
            put(figure, waits.0 as f64 / HOUR_MILLIS);
        }
        put(Figure::Yields, self.yields as f64);
        put(Figure::Moves, self.moves as f64);
        put(Figure::LostWork, self.lost as f64 / self.work.max(1) as f64);
        put(Figure::WorkDone, self.done as f64 / 1000.0 / HOUR_MILLIS);
        if self.run_time.0 > 0 {
            put(Figure::MeanSize, self.instance_time.0 as f64 / self.run_time.0 as f64);
        }
        let times = &mut self.queue_times;
        times.sort_unstable_by(f64::total_cmp);
        let Some((p99, worst)) = percentile(times, 99).zip(percentile(times, 100)) else { return };
        let mean = times.iter().sum::<f64>() / times.len() as f64;
        let queue = [(Figure::QueueMean, mean), (Figure::QueueP99, p99), (Figure::QueueWorst, worst)];
        figures.extend(queue.map(|(figure, value)| (figure, Measured { value, at_least: self.has_waiting })));
    }
}

fn write_unpaid_work(unpaid: UnpaidWork, all: &mut SimulationFigures) {
    all.entry(Group::All).or_default().insert(Figure::WorkThatNeverFits, exactly(unpaid.never_starts));
    for (figure, measured) in all.values_mut().flatten() {
        measured.at_least |= unpaid.is_much() && matches!(figure, Figure::Cost | Figure::CostPerWeek);
    }
}

fn write_costs(outcome: &ClusterOutcome, has_teams: bool, all: &mut SimulationFigures) {
    let put_cost = |figures: &mut BTreeMap<Figure, Measured<f64>>, cost: u64| {
        // A simulation that was stopped early lacks the cost of its later jobs, so its cost is a lower bound.
        let dollars = |value| Measured { value, at_least: !outcome.is_complete };
        let cost = cost as f64 / DOLLAR_MICROS;
        figures.insert(Figure::Cost, dollars(cost));
        figures.insert(Figure::CostPerWeek, dollars(cost / outcome.window.weeks()));
    };
    let put_nodes = |figures: &mut BTreeMap<Figure, Measured<f64>>, pools: &[PoolOutcome]| {
        write_use(pools, figures);
        let Some(cost) = pools.iter().map(|pool| pool.cost).sum::<Option<ByReason>>() else { return };
        put_cost(figures, cost.total());
        for (figure, part) in Figure::COSTS_BY_REASON.into_iter().zip(cost.parts()) {
            figures.insert(figure, exactly(part as f64 / DOLLAR_MICROS));
        }
    };
    for pool in &outcome.pools {
        let figures = all.entry(Group::Pool(Arc::from(&*pool.name))).or_default();
        put_nodes(figures, std::slice::from_ref(pool));
        figures.insert(Figure::MostVms, exactly(f64::from(pool.max_vms)));
    }
    put_nodes(all.entry(Group::All).or_default(), &outcome.pools);
    for team in &outcome.teams {
        let group = team.team.clone().map_or(Group::NoTeam, Group::Team);
        // A team gets its cost even if none of its jobs is included in the statistics.
        if let Some(cost) = team.cost.filter(|cost| all.contains_key(&group) || (has_teams && *cost > 0)) {
            let figures = all.entry(group).or_default();
            put_cost(figures, cost);
            figures.insert(Figure::VmHours, exactly(team.vm_time as f64 / HOUR_MILLIS));
        }
    }
}

/// Inserts into `figures` the VM hours by reason, the evictions and the utilisation of `pools`.
fn write_use(pools: &[PoolOutcome], figures: &mut BTreeMap<Figure, Measured<f64>>) {
    let mut put = |figure, value: f64| figures.insert(figure, exactly(value));
    let time: ByReason = pools.iter().map(|pool| pool.vm_time).sum();
    put(Figure::VmHours, time.total() as f64 / HOUR_MILLIS);
    put(Figure::Evictions, pools.iter().map(|pool| pool.evictions).sum::<u64>() as f64);
    for (figure, part) in Figure::HOURS_BY_REASON.into_iter().zip(time.parts()) {
        put(figure, part as f64 / HOUR_MILLIS);
    }
    let sum = |of: fn(&PoolOutcome) -> ResourceUse| {
        pools.iter().map(of).fold((0, 0), |(taken, paid), one| (taken + one.taken, paid + one.paid))
    };
    let uses = [
        (Figure::Use, (u128::from(time.work), u128::from(time.total()))),
        (Figure::VcpuUse, sum(|pool| pool.vcpu)),
        (Figure::GpuUse, sum(|pool| pool.gpus)),
    ];
    for (figure, (taken, paid)) in uses.into_iter().filter(|(_, (_, paid))| *paid > 0) {
        put(figure, (taken as f64 / paid as f64).min(1.0));
    }
}

fn exactly(value: f64) -> Measured<f64> {
    Measured { value, at_least: false }
}
