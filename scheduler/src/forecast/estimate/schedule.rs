//! Forecasts where and when many runs start at once, for lists and timelines.
//!
//! The futures have the same seeds as those of [`estimate`](super::estimate()), so both give the same start unless the
//! budget of steps ends first.

use super::EstimateEffort;
use crate::event::What;
use crate::forecast::expected_durations::LikelyDurations;
use crate::forecast::fork::IndexedFork;
use crate::forecast::simulation::{HORIZON, Simulation};
use crate::gpus::Devices;
use crate::ids::{Fence, NodeId, RunId};
use crate::state::runs::Attempt;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// An attempt that is running, or that a simulation has started. Times are on the cluster's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduledAttempt {
    pub run: RunId,
    pub node: NodeId,
    pub devices: Devices,
    pub from: Millis,
    /// The expected end, or `None` if it is unknown.
    pub until: Option<Millis>,
}

impl ScheduledAttempt {
    fn new(attempt: &Attempt, now: Millis) -> ScheduledAttempt {
        ScheduledAttempt {
            run: attempt.slot.run,
            node: attempt.node,
            devices: attempt.granted_devices(),
            from: attempt.placed,
            until: Some(attempt.stated_end()).filter(|end| *end != Millis::NEVER && *end > now),
        }
    }
}

/// What the scheduler expects to do if nothing else is submitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpectedSchedule {
    /// The median time until the next element of each run starts. A run whose start is unknown is absent.
    pub starts_in: BTreeMap<RunId, Millis>,
    /// The attempts of the simulated future that is closest to these medians. They all come from one future, so they
    /// never conflict.
    pub attempts: BTreeMap<Fence, ScheduledAttempt>,
    /// Whether the budget of steps ended before that future did.
    pub is_cut_short: bool,
}

/// Simulates the cluster until all elements of `runs` have started. No future takes more than `steps`, and no further
/// one begins once all of them together have taken that many.
pub fn forecast_schedule(present: &IndexedFork, runs: &BTreeSet<RunId>, steps: u64) -> ExpectedSchedule {
    simulate(present, runs, steps, true)
}

/// Returns the `starts_in` of [`forecast_schedule`], without following arrays beyond their next element.
pub fn forecast_starts(present: &IndexedFork, runs: &BTreeSet<RunId>, steps: u64) -> BTreeMap<RunId, Millis> {
    simulate(present, runs, steps, false).starts_in
}

/// Simulates several futures, and returns the median starts of `runs` with the attempts of the most typical future.
///
/// `steps` bounds the work of each future, and no further one begins once all together have taken that many. With
/// `follows_arrays`, a future goes on until all elements of each run have started, and not only the next.
fn simulate(
    present: &IndexedFork,
    runs: &BTreeSet<RunId>,
    steps: u64,
    follows_arrays: bool,
) -> ExpectedSchedule {
    // The model needs one run as its subject, which matters only for guessing the domains of new nodes.
    let durations = LikelyDurations::of(present, runs.first().copied().unwrap_or(RunId(0)));
    let mut futures = Vec::new();
    let mut total_steps = 0;
    for seed in 1..=u64::from(EstimateEffort::for_people(present).futures) {
        let mut simulation = Simulation::from(present.clone(), durations.seeded(seed));
        let (future, steps_taken) = record_future(&mut simulation, runs.clone(), steps, follows_arrays);
        futures.push(future);
        total_steps += steps_taken;
        // Another seed gives the same future if no duration was drawn at random, or if nothing has happened.
        if !simulation.outside().is_random || steps_taken == 0 || total_steps >= steps {
            break;
        }
    }

    // A future in which a run does not start counts as later than all others.
    let find_median = |run: &RunId| {
        let mut starts: Vec<Millis> =
            futures.iter().filter_map(|future| future.starts_in.get(run).copied()).collect();
        starts.sort_unstable();
        Some((*run, *starts.get(futures.len() / 2)?))
    };
    let starts_in: BTreeMap<RunId, Millis> = runs.iter().filter_map(find_median).collect();

    // The typical future is the one whose starts are closest to the medians. A missing start counts as `HORIZON`, the end of
    // all forecasts.
    let measure_distance = |future: &ExpectedSchedule| -> u64 {
        let starts = starts_in.iter();
        starts.map(|(run, median)| future.starts_in.get(run).unwrap_or(&HORIZON).0.abs_diff(median.0)).sum()
    };
    let typical = futures.into_iter().min_by_key(measure_distance).unwrap_or_default();
    ExpectedSchedule { starts_in, ..typical }
}

/// Follows one future until the `waiting` runs have started, and returns it with the number of steps that it took. Each
/// advance and each event is a step, and `steps` is their limit. With `follows_arrays`, a run waits until its last element
/// has started.
fn record_future(
    simulation: &mut Simulation<LikelyDurations>,
    mut waiting: BTreeSet<RunId>,
    steps: u64,
    follows_arrays: bool,
) -> (ExpectedSchedule, u64) {
    let mut future = ExpectedSchedule::default();
    for (fence, attempt) in simulation.state().attempts() {
        future.attempts.insert(fence, ScheduledAttempt::new(attempt, simulation.now()));
    }

    let mut taken = 0;
    while !waiting.is_empty() && simulation.elapsed() <= HORIZON {
        if taken >= steps {
            future.is_cut_short = true;
            break;
        }

        let Some(events) = simulation.step() else { break };
        taken += 1 + events.len() as u64;
        let state = simulation.state();
        let now = simulation.now();

        // Record the attempts that start, and the real end of those that end.
        for event in events {
            let ended = match event.what {
                What::Started { slot, fence, .. } => {
                    future.starts_in.entry(slot.run).or_insert(simulation.elapsed());
                    if let Some(attempt) = state.attempt(fence) {
                        future.attempts.insert(fence, ScheduledAttempt::new(attempt, now));
                    }

                    let has_more = state.run(slot.run).is_some_and(|run| run.elements.counts().waiting > 0);
                    if !follows_arrays || !has_more {
                        waiting.remove(&slot.run);
                    }
                    continue;
                }
                What::Ended { report, .. } => report.fence,
                What::Requeued { fence, .. } => fence,
                _ => continue,
            };
            if let Some(attempt) = future.attempts.get_mut(&ended) {
                attempt.until = Some(now);
            }
        }
    }
    (future, taken)
}
