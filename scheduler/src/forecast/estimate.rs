//! Estimates when a run should start, by simulating several futures from the current state and taking percentiles of
//! the run's start times.

pub(super) mod schedule;

use super::duration_model::DurationModel;
use super::expected_durations::{AllEnds, LikelyDurations};
use super::fork::IndexedFork;
use super::simulation::{HORIZON, Simulation};
use crate::duration::format_span;
use crate::event::{Event, What};
use crate::ids::RunId;
use crate::state::State;
use crate::state::runs::Run;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A limit on the work spent on an estimate. The limit is in steps and never in time, so that the same fork gives the
/// same estimate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EstimateEffort {
    /// The number of futures to simulate.
    pub futures: u32,
    /// The budget of decisions and events for all futures together.
    pub steps: u64,
}

impl EstimateEffort {
    /// Returns an effort that suits an interactive request. A long queue gets fewer futures, since each future copies
    /// the state's page tables.
    pub fn for_people(present: &IndexedFork) -> EstimateEffort {
        let runs = present.state().runs().len() as u64;
        EstimateEffort { futures: (2_000_000 / (runs + 1)).clamp(3, 20) as u32, steps: 20_000 }
    }
}

/// An estimate of when the next element of a run should start, in milliseconds from now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Estimate {
    /// The time by which the run has started in half of the simulated futures, or `None` if it is unknown.
    pub p50_ms: Option<u64>,
    /// The time by which the run has started in 90% of the futures, or `None` if it is unknown or too few futures were
    /// simulated.
    pub p90_ms: Option<u64>,
    /// The earliest start in the simulated futures.
    #[serde(default)]
    pub earliest_ms: Option<u64>,
    /// The number of futures that were simulated. One is enough if nothing depends on chance.
    pub futures: u32,
    /// The reason why `p50_ms` or `p90_ms` is `None`.
    pub unsure: Option<UnknownStart>,
}

impl Estimate {
    /// The estimate for a run that starts immediately.
    pub const NOW: Estimate =
        Estimate { p50_ms: Some(0), p90_ms: Some(0), earliest_ms: Some(0), futures: 1, unsure: None };
}

/// The reason why the start of a run cannot be estimated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "why", rename_all = "snake_case")]
pub enum UnknownStart {
    /// The run starts after the end of the simulated period.
    Far {
        /// A lower bound on the time until the run starts, which is how far the simulation reached.
        not_before_ms: u64,
    },
    /// The run waits for runs without an expected time, on pools where no run has ended yet.
    Ends,
    /// The run waits for VMs that the provider currently refuses.
    Provider,
    /// The run starts in none of the futures, so something has to change.
    Never,
}

/// The outcome for the run in one simulated future.
enum FutureResult {
    Started(Millis),
    NotStarted(UnknownStart),
}

/// Estimates when the next element of `run` should start.
pub fn estimate(present: &IndexedFork, run: RunId, effort: EstimateEffort) -> Estimate {
    estimate_with(present, run, effort, &mut LikelyDurations::of(present, run))
}

/// Estimates the start like [`estimate`], and records in `durations` which unknown durations and domains the
/// simulations had to guess.
pub(super) fn estimate_with(
    present: &IndexedFork,
    run: RunId,
    effort: EstimateEffort,
    durations: &mut LikelyDurations,
) -> Estimate {
    // No simulation reaches a run whose earliest start is beyond the horizon.
    if let Some(begin) = present.state().run(run).and_then(Run::begin) {
        let deferral = present.fork.plan_input().to_cluster_time(begin).since(present.now());
        if deferral > HORIZON {
            let unsure = Some(UnknownStart::Far { not_before_ms: deferral.0 });
            return Estimate { p50_ms: None, p90_ms: None, earliest_ms: None, futures: 0, unsure };
        }
    }

    let mut started = Vec::new();
    let mut unsure = None;
    let mut futures = 0;
    let steps_per_future = effort.steps / u64::from(effort.futures.max(1));
    let model = durations.clone();
    for seed in 1..=u64::from(effort.futures) {
        // `effort.steps` is the budget of work for all futures. The first gets a quarter of it, because it is the only one if
        // nothing is random.
        let steps = if seed == 1 { effort.steps / 4 } else { steps_per_future };
        let mut simulation = Simulation::from(present.clone(), model.seeded(seed));
        match follow(&mut simulation, run, steps) {
            FutureResult::Started(after) => started.push(after),
            FutureResult::NotStarted(why) => unsure = Some(why),
        }
        futures += 1;

        // Tell the caller what this future had to guess.
        let guesses = simulation.outside();
        durations.guessed_domain |= guesses.guessed_domain;
        durations.has_stopped |= guesses.has_stopped;
        durations.unknown.extend(guesses.unknown.first().copied());

        // Further futures tell nothing new if they are all equal, or if two have ended before reaching the start (`Far`).
        let is_too_far = matches!(unsure, Some(UnknownStart::Far { .. })) && started.is_empty() && seed >= 2;
        if !guesses.is_random || is_too_far {
            break;
        }
    }

    // No future has a start, because other runs never ended (`Ends`) or the simulation gave up (`Far`). Report `Never` if the
    // run would not start even if all others ended. That test proves nothing if a booking lasts beyond the horizon.
    let is_doubtful = matches!(unsure, Some(UnknownStart::Ends | UnknownStart::Far { .. }));
    if started.is_empty()
        && is_doubtful
        && !is_booked_beyond_horizon(present, run)
        && !could_start(present, run, effort.steps / 4)
    {
        unsure = Some(UnknownStart::Never);
    }

    summarize_futures(started, futures, unsure)
}

/// Returns the estimate from a number of `futures`. `started` has the start times of those in which the run started, and
/// `unsure` the reason why it did not in the others.
fn summarize_futures(mut started: Vec<Millis>, futures: u32, unsure: Option<UnknownStart>) -> Estimate {
    debug_assert!(started.len() <= futures as usize);
    started.sort_unstable();

    // The real outcome counts as one more sample, so too few simulations yield no 90th percentile.
    let percentile = |percent: usize| {
        let rank = if futures == 1 { 1 } else { ((futures as usize + 1) * percent).div_ceil(100) };
        started.get(rank - 1).map(|after| after.0)
    };
    let p50_ms = percentile(50);
    let p90_ms = percentile(90);

    let earliest_ms = started.first().map(|after| after.0);
    let unsure = if p90_ms.is_some() { None } else { unsure };
    Estimate { p50_ms, p90_ms, earliest_ms, futures, unsure }
}

/// Runs `simulation` until `run` starts, for at most `steps`.
fn follow(simulation: &mut Simulation<LikelyDurations>, run: RunId, steps: u64) -> FutureResult {
    let may_rent = !is_in_static_pool(simulation.state(), run);
    let started = reaches(simulation, run, steps);
    if started == Some(true) {
        return FutureResult::Started(simulation.elapsed());
    }

    // An event with an unknown time may happen at any moment, so no earliest start can be reported in that case.
    let durations = simulation.outside();
    let why = if durations.refused > 0 && may_rent {
        UnknownStart::Provider
    } else if durations.endless > 0 {
        UnknownStart::Ends
    } else if started.is_none() {
        UnknownStart::Far { not_before_ms: simulation.elapsed().0 }
    } else {
        UnknownStart::Never
    };
    FutureResult::NotStarted(why)
}

/// Returns whether `run` waits in a pool of machines, which asks no provider for VMs.
fn is_in_static_pool(state: &State, run: RunId) -> bool {
    state.run(run).is_some_and(|run| state.machines().has_pool(run.pool))
}

/// Returns whether the next window of a booking in the run's pool ends later than any simulation goes.
///
/// Later windows do not count, since a run that fits between those of a weekly booking does so in the first week.
fn is_booked_beyond_horizon(present: &IndexedFork, run: RunId) -> bool {
    let state = present.state();
    let wall = present.fork.wall;
    let bookings = state.run(run).into_iter().flat_map(|run| state.list_pool_bookings(run.pool));
    let mut windows = bookings.filter_map(|stored| stored.booking.list_windows_from(wall).first());
    windows.any(|window| (window.from..window.until).contains(&wall.after(HORIZON)))
}

/// Returns `true` if `run` would start within the horizon if all running attempts ended, or if the simulation used up
/// its `steps` before the horizon.
fn could_start(present: &IndexedFork, run: RunId, steps: u64) -> bool {
    let mut simulation = Simulation::from(present.clone(), AllEnds);
    reaches(&mut simulation, run, steps).unwrap_or_else(|| simulation.elapsed() <= HORIZON)
}

/// Steps `simulation` until `run` starts, and returns `Some(true)`, or until nothing more happens, and returns
/// `Some(false)`. Returns `None` if the horizon or the limit of `steps` is reached first.
pub(super) fn reaches<O: DurationModel>(
    simulation: &mut Simulation<O>,
    run: RunId,
    steps: u64,
) -> Option<bool> {
    let mut left = steps;
    while left > 0 && simulation.elapsed() <= HORIZON {
        let Some(events) = simulation.step() else {
            return if simulation.is_exhausted() { None } else { Some(false) };
        };
        if events.iter().any(|event| starts(event, run)) {
            return Some(true);
        }
        left = left.saturating_sub(1 + events.len() as u64);
    }
    None
}

/// Returns `true` if `event` is the start of an element of `run`.
pub(super) fn starts(event: &Event, run: RunId) -> bool {
    matches!(event.what, What::Started { slot, .. } if slot.run == run)
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(median) = self.p50_ms else {
            return match self.unsure {
                Some(unsure) => write!(f, "{unsure}"),
                None => write!(f, "its start cannot be estimated"),
            };
        };

        match self.p90_ms {
            _ if median < 1000 => write!(f, "it should start now"),
            Some(max) if max <= median + median / 8 => {
                write!(f, "it should start in about {}", format_span(median))
            }
            Some(max) => write!(
                f,
                "it should start in about {}, and in nine of ten cases within {}",
                format_span(median),
                format_span(max)
            ),
            None => {
                write!(f, "it should start in about {}, but it may take much longer", format_span(median))
            }
        }
    }
}

impl fmt::Display for UnknownStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnknownStart::Far { not_before_ms } => {
                write!(
                    f,
                    "it starts in {} at the earliest; the forecast ends there",
                    format_span(*not_before_ms)
                )
            }
            UnknownStart::Ends => write!(
                f,
                "its start cannot be estimated: it waits for runs that do not say how long they take \
                 (`tidegate.expected_time`)"
            ),
            UnknownStart::Provider => {
                write!(f, "its start cannot be estimated: the pool gets no VM now, and tries again later")
            }
            UnknownStart::Never => write!(f, "it cannot start unless something changes"),
        }
    }
}
