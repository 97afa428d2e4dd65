//! Starts jobs strictly in an order that does not change: no job starts before an earlier one.

use super::machine::ReferenceMachine;
use super::request::{JobOrder, Request};
use super::scheduler::Scheduler;
use super::waiting::WaitingJobs;
use tidegate_sim_base::Micros;

pub struct InOrder<'a> {
    requests: &'a [Request],
    waiting: WaitingJobs,
}

impl<'a> InOrder<'a> {
    pub fn new(requests: &'a [Request], ranking: JobOrder) -> InOrder<'a> {
        InOrder { requests, waiting: WaitingJobs::new(ranking) }
    }
}

impl Scheduler for InOrder<'_> {
    fn on_submitted(&mut self, _: Micros, job: usize) {
        self.waiting.insert(job, &self.requests[job]);
    }

    fn on_ended(&mut self, _: Micros, _: usize) {}

    fn pass(&mut self, _: Micros, machine: &mut ReferenceMachine) {
        while let Some(job) = self.waiting.first()
            && self.requests[job].cpus <= machine.free()
        {
            self.waiting.remove(job);
            machine.start(job);
        }
    }
}
