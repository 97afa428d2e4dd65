//! Mean waits of simple queues, for which queueing theory has exact formulas. Times are in mean run times.

use super::support::{arrivals, assert_mean, job, simulate_all};
use std::collections::BTreeSet;
use tidegate_planner::outcome::JobOutcome;
use tidegate_planner::policies::in_order::InOrder;
use tidegate_planner::policies::request::JobOrder;
use tidegate_planner::policies::{
    Policy, PolicyOptions, ReferenceMachine, Request, Scheduler, replay, simulate,
};
use tidegate_planner::workload::WorkloadJob;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// The mean run time: a thousand seconds.
const SERVICE: u64 = 1_000_000_000;
const JOBS: u64 = 50_000;
const SEEDS: u64 = 16;

fn exponential(random: &mut Random) -> u64 {
    random.exponential(SERVICE)
}

/// Jobs that keep so many percent of the processors busy.
fn queue(seed: u64, cpus: u64, load: u64, runs: impl FnMut(&mut Random) -> u64) -> Vec<WorkloadJob> {
    arrivals(seed, JOBS, SERVICE * 100 / (load * cpus), runs)
}

/// Mean waits over seeds by a policy, after a warm-up of a tenth.
fn waits(policy: Policy, cpus: u32, load: u64, runs: fn(&mut Random) -> u64) -> Vec<f64> {
    let wait = |seed| {
        let jobs = queue(seed, cpus.into(), load, runs);
        let warm_up = jobs[jobs.len() / 10].submitted;
        let replay = replay(&jobs, policy, &PolicyOptions { cpus, warm_up, until: None });
        replay.figures(&jobs).expect("there are jobs").wait.mean.value * 1e6 / SERVICE as f64
    };
    (0..SEEDS).map(wait).collect()
}

#[test]
fn waits_on_ten_servers_match_erlang_c() {
    for (load, delayed, mean, p90) in
        [(80, 0.409_180, 0.204_590, 0.704_49), (95, 0.825_586, 1.651_171, 4.221_85)]
    {
        let mut late = Vec::new();
        let mut means = Vec::new();
        let mut nineties = Vec::new();
        // Waits at high load vary widely between seeds, so use many seeds.
        for seed in 0..40 {
            let jobs = queue(seed, 10, load, exponential);
            let warm_up = jobs[jobs.len() / 10].submitted;
            let options = PolicyOptions { cpus: 10, warm_up, until: None };
            let replay = replay(&jobs, Policy::FirstComeFirstServed, &options);
            let figures = replay.figures(&jobs).expect("there are jobs");
            let counted = jobs.iter().zip(&replay.outcomes).filter(|(job, _)| job.submitted >= warm_up);
            let waited = counted.filter(|(job, outcome)| outcome.started != Some(job.submitted)).count();
            late.push(waited as f64 / figures.jobs as f64);
            means.push(figures.wait.mean.value * 1e6 / SERVICE as f64);
            nineties.push(figures.wait.p90.value.0 as f64 / SERVICE as f64);
        }
        assert_mean(&format!("part of the jobs that wait, at {load} %"), &late, delayed);
        assert_mean(&format!("mean wait at {load} %"), &means, mean);
        assert_mean(&format!("90th percentile at {load} %"), &nineties, p90);
    }
}

#[test]
fn single_server_waits_grow_with_the_variance_of_run_times() {
    let even = waits(Policy::FirstComeFirstServed, 1, 80, |_| SERVICE);
    assert_mean("equal run times", &even, 2.0);
    let exponential = waits(Policy::FirstComeFirstServed, 1, 80, exponential);
    assert_mean("exponential run times", &exponential, 4.0);
    let mixed = waits(Policy::FirstComeFirstServed, 1, 80, hyperexponential);
    assert_mean("run times with a squared variation of 4", &mixed, 10.0);
}

/// Many short jobs and some long ones, which make up half of the work.
fn hyperexponential(random: &mut Random) -> u64 {
    const SHORT: u32 = 887_298;
    let part = if random.chance(SHORT) { SHORT } else { 1_000_000 - SHORT };
    random.exponential(SERVICE * 500_000 / u64::from(part))
}

/// Mean times from submission to end over seeds, after a warm-up of a tenth.
fn turnarounds(schedule: impl Fn(&[WorkloadJob]) -> Vec<JobOutcome>) -> Vec<f64> {
    let mean = |seed| {
        let jobs = queue(seed, 1, 80, exponential);
        let outcomes = schedule(&jobs);
        let counted = jobs.iter().zip(&outcomes).skip(jobs.len() / 10);
        let times = counted.map(|(job, outcome)| outcome.ended.expect("all jobs end").since(job.submitted).0);
        times.clone().sum::<u64>() as f64 / times.count() as f64 / SERVICE as f64
    };
    (0..SEEDS).map(mean).collect()
}

#[test]
fn policies_that_do_not_know_run_times_tie_on_one_server() {
    for policy in [Policy::FirstComeFirstServed, Policy::LeastAttainedService] {
        let times = turnarounds(|jobs| simulate_all(jobs, policy, 1).outcomes);
        assert_mean(&policy.to_string(), &times, 5.0);
    }
    let last_first = turnarounds(|jobs| simulate_preemptive(jobs, 1, |job, _| u64::MAX - job as u64));
    assert_mean("last come first served, with pauses", &last_first, 5.0);
}

#[test]
fn the_shortest_remaining_time_first_is_the_fastest_on_one_server() {
    let times = turnarounds(|jobs| simulate_preemptive(jobs, 1, |_, left| left.0));
    assert_mean("shortest remaining time first", &times, 2.352_77);
}

/// Runs the jobs with the lowest rank, and pauses others for them. The rank may depend on the time that is left.
struct Preemptive<R> {
    cpus: usize,
    rank: R,
    left: Vec<Micros>,
    counted: Micros,
    active: BTreeSet<usize>,
    running: BTreeSet<usize>,
}

impl<R: Fn(usize, Micros) -> u64> Scheduler for Preemptive<R> {
    fn on_submitted(&mut self, _: Micros, job: usize) {
        self.active.insert(job);
    }

    fn on_ended(&mut self, _: Micros, job: usize) {
        self.active.remove(&job);
        self.running.remove(&job);
    }

    fn pass(&mut self, now: Micros, machine: &mut ReferenceMachine) {
        for job in &self.running {
            self.left[*job] = Micros(self.left[*job].0 - now.since(self.counted).0);
        }
        self.counted = now;
        let mut order: Vec<usize> = self.active.iter().copied().collect();
        order.sort_by_key(|job| (self.rank)(*job, self.left[*job]));
        let chosen: BTreeSet<usize> = order.into_iter().take(self.cpus).collect();
        self.running.difference(&chosen).for_each(|job| machine.pause(*job));
        chosen.difference(&self.running).for_each(|job| machine.start(*job));
        self.running = chosen;
    }
}

fn requests(jobs: &[WorkloadJob]) -> (Vec<Request>, Vec<Micros>) {
    let request =
        |job: &WorkloadJob| Request { submitted: job.submitted, cpus: job.cpus(), estimate: job.runs };
    jobs.iter().map(|job| (request(job), job.runs)).unzip()
}

fn simulate_preemptive(
    jobs: &[WorkloadJob],
    cpus: usize,
    rank: impl Fn(usize, Micros) -> u64,
) -> Vec<JobOutcome> {
    let (requests, runs) = requests(jobs);
    let mut machine = ReferenceMachine::new(cpus as u32, &requests, &runs, Micros(0));
    let none = BTreeSet::new();
    let left = runs;
    let counted = Micros(0);
    let mut scheduler = Preemptive { cpus, rank, left, counted, active: none.clone(), running: none };
    simulate(&mut machine, &requests, &mut scheduler, None);
    machine.into_outcomes().0
}

/// Three of eight jobs are urgent.
fn is_urgent(seed: u64, job: usize) -> bool {
    Random::new(seed ^ ((job as u64) << 32)).below(8) < 3
}

/// Mean waits of urgent and other jobs on ten servers, over seeds. The wait is what exceeds the run time.
fn waits_by_band(schedule: impl Fn(u64, &[WorkloadJob]) -> Vec<JobOutcome>) -> [Vec<f64>; 2] {
    let mut waits = [Vec::new(), Vec::new()];
    for seed in 0..SEEDS {
        let jobs = queue(seed, 10, 80, exponential);
        let outcomes = schedule(seed, &jobs);
        for (urgent, waits) in [true, false].into_iter().zip(&mut waits) {
            let band = (jobs.len() / 10..jobs.len()).filter(|job| is_urgent(seed, *job) == urgent);
            let wait = |at: usize| {
                outcomes[at].ended.expect("all jobs end").since(jobs[at].submitted).since(jobs[at].runs).0
                    as f64
            };
            let all: Vec<f64> = band.map(wait).collect();
            waits.push(all.iter().sum::<f64>() / all.len() as f64 / SERVICE as f64);
        }
    }
    waits
}

#[test]
fn urgent_jobs_wait_less_and_others_more() {
    let [urgent, other] = waits_by_band(|seed, jobs| {
        let (requests, runs) = requests(jobs);
        // The policy orders jobs by their estimate, so encode the band as the estimate.
        let band = |(job, request): (usize, &Request)| Request {
            estimate: Micros(u64::from(!is_urgent(seed, job))),
            ..*request
        };
        let requests: Vec<Request> = requests.iter().enumerate().map(band).collect();
        let mut machine = ReferenceMachine::new(10, &requests, &runs, Micros(0));
        simulate(
            &mut machine,
            &requests,
            &mut InOrder::new(&requests, JobOrder::by_estimate(&requests)),
            None,
        );
        machine.into_outcomes().0
    });
    assert_mean("urgent jobs that wait for others to end", &urgent, 0.058_454);
    assert_mean("other jobs", &other, 0.292_272);
}

#[test]
fn urgent_jobs_hardly_wait_if_they_preempt_others() {
    let [urgent, other] = waits_by_band(|seed, jobs| {
        let late = |job| if is_urgent(seed, job) { 0 } else { JOBS };
        simulate_preemptive(jobs, 10, |job, _| late(job) + job as u64)
    });
    println!("urgent jobs wait for {urgent:?}");
    assert!(urgent.iter().all(|wait| *wait < 0.002), "exactly 0.000165: {urgent:?}");
    assert_mean("other jobs", &other, 0.327_245);
}

#[test]
fn gangs_that_start_in_order_leave_cpus_idle() {
    for (single, exact) in [(500_000, 8.0 / 7.0), (800_000, 1.470_588), (200_000, 1.020_408)] {
        let rate = |seed, policy| {
            let mut random = Random::new(seed);
            let mut next = || {
                let cpus = if random.chance(single) { 1 } else { 2 };
                job(Micros(0), cpus, Micros(random.exponential(SERVICE)))
            };
            let jobs: Vec<WorkloadJob> = (0..JOBS).map(|_| next()).collect();
            let replay = simulate_all(&jobs, policy, 2);
            JOBS as f64 * SERVICE as f64 / replay.span.end.0 as f64
        };
        let in_order: Vec<f64> = (0..SEEDS).map(|seed| rate(seed, Policy::FirstComeFirstServed)).collect();
        assert_mean(&format!("jobs per run time, {single} of a million on one processor"), &in_order, exact);
        for (seed, in_order) in in_order.iter().enumerate().take(5) {
            let backfilled = rate(seed as u64, Policy::Easy);
            assert!(backfilled > *in_order, "EASY: {backfilled} instead of more than {in_order}");
        }
    }
}
