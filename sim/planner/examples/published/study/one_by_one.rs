//! The rule for events of one instant by which the KTH table was made: submissions before ends, and a pass after each.

use tidegate_planner::policies::{ReferenceMachine, Request, Scheduler};

/// Simulates all jobs. The scheduler must count processors by estimates: those of a job whose estimate is over are free before
/// the scheduler hears of its end.
pub(crate) fn simulate_one_by_one(
    machine: &mut ReferenceMachine,
    requests: &[Request],
    scheduler: &mut dyn Scheduler,
) {
    let mut waiting = requests.iter().map(|request| request.submitted).enumerate().peekable();
    loop {
        let submission = waiting.peek().map(|(_, at)| *at);
        let Some(now) = submission.into_iter().chain(machine.next_event()).min() else { return };
        machine.advance(now);
        let ended: Vec<usize> = std::iter::from_fn(|| machine.end_next()).collect();
        while let Some((job, _)) = waiting.next_if(|(_, at)| *at <= now) {
            scheduler.on_submitted(now, job);
            scheduler.pass(now, machine);
        }
        for job in ended {
            scheduler.on_ended(now, job);
            scheduler.pass(now, machine);
        }
    }
}
