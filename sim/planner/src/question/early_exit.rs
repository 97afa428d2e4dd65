//! Detects during a simulation that a target can no longer be met.

use super::simulations::TargetSet;
use super::subject::Subject;
use super::target::Target;
use crate::cluster::{Fate, SimulatedJob};
use tidegate_sim_base::Micros;

/// Returns `true` if a target in `demand` is missed however soon the remaining jobs start. Delay targets are judged by
/// the waits too, because a delay is never shorter than the wait.
pub(super) fn is_lost(subject: &Subject<'_>, demand: &TargetSet, jobs: &[SimulatedJob], now: Micros) -> bool {
    // A simulation may submit each job up to this much later than its time in the workload.
    let later = Micros::millis(subject.free.shake.0.saturating_add(subject.free.resolution.0));
    let waited = |number: usize| {
        let job = &jobs[number];
        let submitted = subject.workload.jobs[number].submitted;
        match (job.outcome.started, job.fate) {
            (Some(started), _) => started.since(submitted).min(Micros::millis(job.waits.total().0)),
            (None, Fate::Waiting) => now.since(submitted.after(later)),
            (None, _) => Micros(0),
        }
    };
    demand.targets.iter().any(|target: &Target| {
        let group = (demand.pool, subject.team_number(&target.jobs));
        let counts =
            |number: &usize| !subject.leaves_out(*number) && subject.groups(*number).any(|of| of == group);
        target.is_missed_by((0..jobs.len()).filter(counts).map(waited))
    })
}
