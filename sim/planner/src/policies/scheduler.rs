//! The interface of a reference scheduler, and the event loop that drives it.

use super::machine::ReferenceMachine;
use super::request::Request;
use tidegate_sim_base::Micros;

/// Decides which jobs run. A job is identified by its index among the requests, which are in the order of submission.
pub trait Scheduler {
    fn on_submitted(&mut self, now: Micros, job: usize);

    fn on_ended(&mut self, now: Micros, job: usize);

    /// Runs one scheduling pass, starting on `machine` the jobs that should start at `now`.
    fn pass(&mut self, now: Micros, machine: &mut ReferenceMachine);
}

/// Simulates all events, or only those up to `until`, and returns the time of the last event.
///
/// Each instant has a single pass, which follows all of its events: first the ends, in the order in which the jobs
/// started, then the submissions. If the pass starts a job with a run time of zero, that job ends in another round at
/// the same instant.
pub fn simulate(
    machine: &mut ReferenceMachine,
    requests: &[Request],
    scheduler: &mut (impl Scheduler + ?Sized),
    until: Option<Micros>,
) -> Micros {
    let mut now = Micros(0);
    let mut next = 0;
    loop {
        let submission = requests.get(next).map(|request| request.submitted);
        let Some(at) = submission
            .into_iter()
            .chain(machine.next_event())
            .min()
            .filter(|at| until.is_none_or(|until| *at <= until))
        else {
            return now;
        };
        now = at;
        machine.advance(now);
        while let Some(job) = machine.end_next() {
            scheduler.on_ended(now, job);
        }
        while requests.get(next).is_some_and(|request| request.submitted <= now) {
            scheduler.on_submitted(now, next);
            next += 1;
        }
        scheduler.pass(now, machine);
    }
}
