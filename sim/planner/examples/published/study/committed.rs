//! The rules by which RLScheduler's table was made (Zhang et al., SC'20). They differ from any usual scheduler: once a job
//! is chosen, no other is until it has started, and its reservation is computed once.

use std::collections::BTreeSet;
use tidegate_planner::outcome::JobOutcome;
use tidegate_planner::policies::waiting::{BackfillCapacity, WaitingJobs};
use tidegate_planner::policies::{JobOrder, ReferenceMachine, Request};
use tidegate_sim_base::Micros;

pub(crate) struct CommittedReplay<'a> {
    requests: &'a [Request],
    machine: ReferenceMachine,
    now: Micros,
    /// The next job to be submitted.
    next: usize,
    /// In the order of the policy.
    queue: WaitingJobs,
    /// The same jobs in the order of submission, if they may pass the chosen one.
    passing: Option<WaitingJobs>,
    /// Running jobs by their estimated ends.
    running: BTreeSet<(Micros, usize)>,
    expected_ends: Vec<Micros>,
}

impl<'a> CommittedReplay<'a> {
    /// No job may need more processors than the machine has.
    pub(crate) fn new(
        cpus: u32,
        requests: &'a [Request],
        runs: &[Micros],
        order: JobOrder,
        backfill: bool,
    ) -> CommittedReplay<'a> {
        CommittedReplay {
            requests,
            machine: ReferenceMachine::new(cpus, requests, runs, Micros(0)),
            now: Micros(0),
            next: 0,
            queue: WaitingJobs::new(order),
            passing: backfill.then(|| WaitingJobs::new(JobOrder::by_key(requests, |job| job.submitted))),
            running: BTreeSet::new(),
            expected_ends: vec![Micros(0); requests.len()],
        }
    }

    /// Simulates until the last job has started.
    pub(crate) fn simulate(mut self) -> Vec<JobOutcome> {
        while !self.queue.is_empty() || self.next < self.requests.len() {
            match self.queue.first() {
                Some(chosen) => {
                    self.free_cpus(self.requests[chosen].cpus);
                    self.start(chosen);
                }
                None => self.handle_event(),
            }
        }
        // Run the remaining jobs to completion.
        while let Some(at) = self.machine.next_event() {
            self.machine.advance(at);
            self.machine.end_next();
        }
        self.machine.into_outcomes().0
    }

    fn free_cpus(&mut self, needed: u32) {
        if self.machine.free() >= needed {
            return;
        }
        let mut free = self.machine.free();
        let enough = self.running.iter().find(|(_, job)| {
            free += self.requests[*job].cpus;
            free >= needed
        });
        let reserved = enough.map_or(self.now, |(end, _)| *end);
        while self.machine.free() < needed {
            self.backfill(reserved);
            self.handle_event();
        }
    }

    /// Starts jobs that end before the reservation. There is no rule for processors that it leaves.
    fn backfill(&mut self, reserved: Micros) {
        let Some(ends_within) = reserved.since(self.now).0.checked_sub(1).map(Micros) else { return };
        let mut capacity = BackfillCapacity { free: self.machine.free(), ends_within, extra: 0 };
        let mut last = None;
        while let Some(job) = self.passing.as_ref().and_then(|passing| passing.next_fitting(last, &capacity))
        {
            self.start(job);
            capacity.free = self.machine.free();
            last = Some(job);
        }
    }

    fn start(&mut self, job: usize) {
        self.queue.remove(job);
        if let Some(passing) = &mut self.passing {
            passing.remove(job);
        }
        self.expected_ends[job] = self.now.after(self.requests[job].estimate);
        self.running.insert((self.expected_ends[job], job));
        self.machine.start(job);
    }

    /// Handles one event: the next submission, or the next end if that is earlier.
    fn handle_event(&mut self) {
        let submission = self.requests.get(self.next).map(|request| request.submitted);
        let end = self.machine.next_event();
        match submission {
            Some(at) if end.is_none_or(|end| at <= end) => {
                self.now = self.now.max(at);
                self.machine.advance(self.now);
                let job = self.next;
                let request = &self.requests[self.next];
                self.queue.insert(job, request);
                if let Some(passing) = &mut self.passing {
                    passing.insert(job, request);
                }
                self.next += 1;
            }
            _ => {
                self.now = self.now.max(end.unwrap_or_default());
                self.machine.advance(self.now);
                if let Some(job) = self.machine.end_next() {
                    self.running.remove(&(self.expected_ends[job], job));
                }
            }
        }
    }
}
