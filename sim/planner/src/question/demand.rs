//! Estimates without a simulation how many nodes jobs keep busy, and how many they need.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use tidegate_scheduler::resources::Resources;

use super::subject::Subject;
use super::target::Target;
use crate::summary::overload::is_batch;
use crate::workload::WorkloadJob;
use tidegate_sim_base::Micros;

/// One whole node, in the millionths in which demand is measured.
const WHOLE: u64 = 1_000_000;

/// Returns the demand of all instances of `job` in millionths of a node with `capacity`, assuming that the job shares
/// nodes with jobs like itself.
pub(super) fn part(job: &WorkloadJob, capacity: &Resources) -> u64 {
    let each = if job.whole_node { 1 } else { capacity.times(&job.needs).clamp(1, WHOLE) };
    u64::from(job.instances.max(1)) * WHOLE / each
}

/// The starts and ends of jobs in chronological order, each as its time, whether it is a start, and the job's index.
pub(super) struct Spans(Vec<(Micros, bool, usize)>);

impl Spans {
    pub(super) fn of(spans: impl Iterator<Item = (usize, Micros, Micros)>) -> Spans {
        let spans = spans.filter(|(_, from, until)| from < until);
        let mut moments: Vec<_> =
            spans.flat_map(|(job, from, until)| [(from, true, job), (until, false, job)]).collect();
        moments.sort_unstable();
        Spans(moments)
    }

    /// Returns the busy time of the first, the second and each further node, in seconds, if jobs are packed tightly.
    /// `part` gives each job's demand in millionths of a node.
    pub(super) fn busy(&self, part: impl Fn(usize) -> u64) -> Vec<f64> {
        let mut times = Vec::new();
        let mut taken = 0_u64;
        let mut since = Micros(0);
        for (moment, begins, job) in &self.0 {
            if taken > 0 && *moment > since {
                let nodes = taken.div_ceil(WHOLE) as usize;
                times.resize(times.len().max(nodes), 0.0);
                times[nodes - 1] += moment.since(since).0 as f64 / 1e6;
            }
            taken = if *begins { taken + part(*job) } else { taken - part(*job) };
            since = *moment;
        }
        (1..times.len()).rev().for_each(|at| times[at - 1] += times[at]);
        times
    }
}

/// The jobs of one pool in the order of submission, each with its submission time, run time and demand in millionths of
/// a node.
#[derive(Clone, Debug)]
pub(super) struct PoolDemand {
    jobs: Vec<(Micros, Micros, u64)>,
    /// The mean number of nodes that the jobs keep busy.
    pub(super) mean: f64,
    /// The number of nodes that the largest job needs at once.
    pub(super) min_nodes: u32,
    is_batch: bool,
}

impl PoolDemand {
    pub(super) fn of(subject: &Subject<'_>, pool: usize) -> PoolDemand {
        let numbers =
            (0..subject.homes.len()).filter(|job| subject.homes[*job] == pool && subject.can_start(*job));
        let of = |job: usize| (subject.workload.jobs[job].submitted, subject.runs(job), subject.part(job));
        let jobs: Vec<_> = numbers.map(of).collect();
        let work: f64 = jobs.iter().map(|(_, runs, part)| runs.0 as f64 / 1e6 * *part as f64).sum();
        let min = jobs.iter().map(|(.., part)| part.div_ceil(WHOLE) as u32).max().unwrap_or(1);
        let runs: f64 = jobs.iter().map(|(_, runs, _)| runs.0 as f64 / 1e6).sum();
        let is_batch = is_batch(subject.seconds(), runs / jobs.len() as f64);
        PoolDemand { jobs, mean: work / WHOLE as f64 / subject.seconds(), min_nodes: min, is_batch }
    }

    /// Returns `true` if, with only `nodes` nodes, the queue keeps growing for as long as jobs arrive.
    pub(super) fn overloads(&self, nodes: u64) -> bool {
        !self.is_batch && self.mean > nodes as f64
    }

    /// Returns the number of nodes at which a search starts, at most `top`. This is the mean demand, or as many more
    /// nodes as a first-come-first-served queue needs to meet `targets`.
    pub(super) fn first_guess(&self, targets: &[Target], top: u32) -> u32 {
        let mut from = (self.mean.ceil() as u32).max(self.min_nodes).min(top);
        let mut enough = top;
        while from < enough {
            let middle = from + (enough - from) / 2;
            let waits = self.waits(middle);
            if targets.iter().any(|target| target.is_missed_by(waits.iter().copied())) {
                from = middle + 1;
            } else {
                enough = middle;
            }
        }
        enough
    }

    /// Returns the wait of each job if jobs start in the order of submission on `nodes` nodes that are always ready.
    fn waits(&self, nodes: u32) -> Vec<Micros> {
        let mut running = BinaryHeap::new();
        let mut taken = 0_u64;
        let mut now = Micros(0);
        let wait = |(submitted, runs, part): &(Micros, Micros, u64)| {
            now = now.max(*submitted);
            while taken + part > u64::from(nodes) * WHOLE
                && let Some(Reverse((end, freed))) = running.pop()
            {
                now = now.max(end);
                taken -= freed;
            }
            running.push(Reverse((now.after(*runs), *part)));
            taken += part;
            now.since(*submitted)
        };
        self.jobs.iter().map(wait).collect()
    }
}
