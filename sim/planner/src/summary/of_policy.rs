//! The figures of a simulation under a reference policy, which has waits but neither pools nor costs.

use std::collections::BTreeMap;

use super::{Figure, Group, SimulationFigures};
use crate::outcome::{Figures, Measured, Sample};
use crate::policies::PolicyReplay;
use crate::workload::WorkloadJob;
use tidegate_sim_base::Micros;

/// Computes the figures of `replay` for all jobs, and for each team.
pub fn summarize_policy(jobs: &[WorkloadJob], replay: &PolicyReplay) -> SimulationFigures {
    let has_teams = jobs.iter().any(|job| job.team.is_some());
    let mut too_large = replay.too_large.iter().peekable();
    let fits = |at: &usize| too_large.next_if(|large| *large == at).is_none();
    let samples = (0..jobs.len()).filter(fits).flat_map(|at| {
        let sample = Sample::of(&jobs[at], replay.outcomes[at]);
        let team = has_teams.then(|| jobs[at].team.clone().map_or(Group::NoTeam, Group::Team));
        std::iter::once(Group::All).chain(team).map(move |group| (group, sample))
    });
    let mut all = SimulationFigures::new();
    for (group, waits) in Figures::by_group(samples, replay.span) {
        write_waits(&waits, all.entry(group).or_default());
    }
    let whole = all.entry(Group::All).or_default();
    let exactly = |value: f64| Measured { value, at_least: false };
    whole.insert(Figure::NeverFit, exactly(replay.too_large.len() as f64));
    whole.insert(Figure::StoppedAtLimit, exactly(replay.stopped_at_limit as f64));
    whole.insert(Figure::Use, exactly(replay.utilisation()));
    all
}

pub(super) fn write_waits(waits: &Figures, figures: &mut BTreeMap<Figure, Measured<f64>>) {
    let count = |value: u64| Measured { value: value as f64, at_least: false };
    let seconds =
        |wait: Measured<Micros>| Measured { value: wait.value.0 as f64 / 1e6, at_least: wait.at_least };
    figures.extend([
        (Figure::Jobs, count(waits.jobs)),
        (Figure::StillWaiting, count(waits.still_waiting)),
        (Figure::StillRunning, count(waits.still_running)),
        (Figure::WaitP50, seconds(waits.wait.p50)),
        (Figure::WaitP90, seconds(waits.wait.p90)),
        (Figure::WaitP95, seconds(waits.wait.p95)),
        (Figure::WaitP99, seconds(waits.wait.p99)),
        (Figure::WaitWorst, seconds(waits.wait.worst)),
        (Figure::WaitMean, waits.wait.mean),
        (Figure::Slowdown, waits.bounded_slowdown),
        (Figure::CompletionMean, waits.turnaround),
        (Figure::CompletionWorst, seconds(waits.worst_turnaround)),
        (Figure::Makespan, seconds(waits.makespan)),
    ]);
}
