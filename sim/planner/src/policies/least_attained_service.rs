//! Least attained service: jobs that have received the least processor time run first, and pause other jobs if
//! necessary.

use super::machine::ReferenceMachine;
use super::request::Request;
use super::scheduler::Scheduler;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, btree_set};
use tidegate_sim_base::Micros;

/// The processor time, in microseconds, after which a job first ranks behind new jobs: one minute of one processor.
const FIRST_STEP: u64 = 60_000_000;

/// The least-attained-service scheduler. Jobs are ranked by how often their processor time has doubled, and jobs of
/// equal rank run in the order of submission. So a job is paused only a few times, not constantly (Tiresias does the
/// same, NSDI'19).
pub struct LeastAttained<'a> {
    requests: &'a [Request],
    cpus: u32,
    /// All jobs that have not ended, by the processors that they need.
    order: BTreeMap<u32, BTreeSet<Place>>,
    served: Vec<AttainedService>,
    running: BTreeSet<usize>,
}

/// A job's sort key: the number of doublings of its processor time, then its index.
type Place = (u32, usize);

#[derive(Clone, Copy, Debug, Default)]
struct AttainedService {
    /// The processor time that the job had received at `counted`, in microseconds.
    time: u64,
    counted: Micros,
}

impl AttainedService {
    fn doublings(&self) -> u32 {
        (self.time / FIRST_STEP).checked_ilog2().map_or(0, |times| times + 1)
    }

    /// Returns the time at which the job's processor time next doubles, if the job keeps running on `cpus` processors.
    fn next_doubling(&self, cpus: u32) -> Micros {
        let missing = (FIRST_STEP << self.doublings()) - self.time;
        self.counted.after(Micros(missing.div_ceil(cpus.max(1).into())))
    }
}

impl<'a> LeastAttained<'a> {
    pub fn new(requests: &'a [Request], cpus: u32) -> LeastAttained<'a> {
        LeastAttained {
            requests,
            cpus,
            order: BTreeMap::new(),
            served: vec![AttainedService::default(); requests.len()],
            running: BTreeSet::new(),
        }
    }

    fn place(&self, job: usize) -> Place {
        (self.served[job].doublings(), job)
    }

    fn remove(&mut self, job: usize) {
        let place = self.place(job);
        let needed = self.requests[job].cpus;
        if let Some(alike) = self.order.get_mut(&needed) {
            alike.remove(&place);
            if alike.is_empty() {
                self.order.remove(&needed);
            }
        }
    }

    fn insert(&mut self, job: usize) {
        let place = self.place(job);
        self.order.entry(self.requests[job].cpus).or_default().insert(place);
    }

    fn count_service(&mut self, now: Micros, machine: &mut ReferenceMachine) {
        let running = std::mem::take(&mut self.running);
        for job in running.iter().copied() {
            let before = self.served[job];
            let spent = now.since(before.counted).0.saturating_mul(self.requests[job].cpus.into());
            let after = AttainedService { time: before.time + spent, counted: now };
            if after.doublings() == before.doublings() {
                self.served[job] = after;
            } else {
                self.remove(job);
                self.served[job] = after;
                self.insert(job);
                machine.wake_up(after.next_doubling(self.requests[job].cpus));
            }
        }
        self.running = running;
    }

    /// Returns the jobs that should run. Jobs are considered in rank order, and each is chosen if it fits beside those
    /// already chosen.
    fn choose(&self) -> BTreeSet<usize> {
        let mut free = self.cpus;
        let mut chosen = BTreeSet::new();
        let mut widths: Vec<_> = self.order.iter().map(|(needed, jobs)| (*needed, jobs.iter())).collect();
        let first = |(at, (_, jobs)): (usize, &mut (u32, btree_set::Iter<'_, Place>))| {
            jobs.next().map(|place| Reverse((*place, at)))
        };
        let mut next: BinaryHeap<Reverse<(Place, usize)>> =
            widths.iter_mut().enumerate().filter_map(first).collect();
        while let Some(Reverse((place, at))) = next.pop() {
            let (needed, jobs) = &mut widths[at];
            // If this job does not fit, no other job with the same CPU count does.
            if *needed <= free {
                free -= *needed;
                chosen.insert(place.1);
                next.extend(jobs.next().map(|place| Reverse((*place, at))));
            }
        }
        chosen
    }
}

impl Scheduler for LeastAttained<'_> {
    fn on_submitted(&mut self, _: Micros, job: usize) {
        self.insert(job);
    }

    fn on_ended(&mut self, _: Micros, job: usize) {
        self.remove(job);
        self.running.remove(&job);
    }

    fn pass(&mut self, now: Micros, machine: &mut ReferenceMachine) {
        self.count_service(now, machine);
        let chosen = self.choose();
        self.running.difference(&chosen).for_each(|job| machine.pause(*job));
        for job in chosen.difference(&self.running) {
            machine.start(*job);
            self.served[*job].counted = now;
            machine.wake_up(self.served[*job].next_doubling(self.requests[*job].cpus));
        }
        self.running = chosen;
    }
}
