//! EASY backfill: the first job that does not fit gets a reservation, and later jobs may start if they do not delay it.

use super::machine::ReferenceMachine;
use super::profile::FreeProfile;
use super::request::{JobOrder, Request};
use super::scheduler::Scheduler;
use super::waiting::{BackfillCapacity, WaitingJobs};
use tidegate_sim_base::Micros;

/// The EASY backfill scheduler. It predicts free processors from estimates alone, so no job may run longer than its
/// estimate.
pub struct Easy<'a> {
    requests: &'a [Request],
    /// The waiting jobs, in the order of submission.
    queue: WaitingJobs,
    /// The waiting jobs in the order in which they are backfilled, or `None` if that is the order of `queue`.
    candidates: Option<WaitingJobs>,
    running: FreeProfile,
    /// The expected end of each job that has started.
    expected_ends: Vec<Micros>,
}

impl<'a> Easy<'a> {
    /// Creates a scheduler for `cpus` processors that backfills jobs in the order of submission.
    pub fn new(requests: &'a [Request], cpus: u32) -> Easy<'a> {
        Easy {
            requests,
            queue: WaitingJobs::new(JobOrder::by_submission(requests)),
            candidates: None,
            running: FreeProfile::new(cpus),
            expected_ends: vec![Micros(0); requests.len()],
        }
    }

    /// Sets the order in which jobs are backfilled.
    pub fn passing_in(self, order: JobOrder) -> Easy<'a> {
        Easy { candidates: Some(WaitingJobs::new(order)), ..self }
    }

    fn start(&mut self, now: Micros, job: usize, machine: &mut ReferenceMachine) {
        self.queue.remove(job);
        if let Some(candidates) = &mut self.candidates {
            candidates.remove(job);
        }
        let end = now.after(self.requests[job].estimate);
        self.expected_ends[job] = end;
        self.running.take(now, now, end, self.requests[job].cpus);
        machine.start(job);
    }

    /// Backfills jobs that do not delay `first`, the job at the head of the queue, which is waiting for processors.
    fn pass_by(&mut self, now: Micros, first: usize, machine: &mut ReferenceMachine) {
        let needed = self.requests[first].cpus;
        // If the first job's start time is unknown, no job can be shown not to delay it, so backfill nothing.
        let Some(reserved) = self.running.earliest(now, needed, Micros(0), Micros(u64::MAX)) else { return };
        let mut capacity = BackfillCapacity {
            free: self.running.free_now(),
            ends_within: reserved.at.since(now),
            extra: reserved.free - needed,
        };
        let mut last = None;
        while let Some(job) = self.candidates.as_ref().unwrap_or(&self.queue).next_fitting(last, &capacity) {
            let Request { cpus, estimate, .. } = self.requests[job];
            self.start(now, job, machine);
            capacity.free -= cpus;
            if estimate > capacity.ends_within {
                capacity.extra -= cpus;
            }
            last = Some(job);
        }
    }
}

impl Scheduler for Easy<'_> {
    fn on_submitted(&mut self, _: Micros, job: usize) {
        self.queue.insert(job, &self.requests[job]);
        if let Some(candidates) = &mut self.candidates {
            candidates.insert(job, &self.requests[job]);
        }
    }

    fn on_ended(&mut self, now: Micros, job: usize) {
        self.running.advance(now);
        self.running.give_back(now, now, self.expected_ends[job], self.requests[job].cpus);
    }

    fn pass(&mut self, now: Micros, machine: &mut ReferenceMachine) {
        self.running.advance(now);
        while let Some(first) = self.queue.first() {
            if self.requests[first].cpus > self.running.free_now() {
                self.pass_by(now, first, machine);
                return;
            }
            self.start(now, first, machine);
        }
    }
}
