//! Simulates the same jobs under several plans and with several schedulers, using the same seeds.
//!
//! All plans are simulated with one seed before the next seed starts, so that a study that is stopped early still
//! compares like with like.

use crate::summary::wait_profile::CountedWait;
use crate::summary::{QueueTimes, WaitProfile};
use std::borrow::Cow;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use tidegate_scheduler::sorting::CompactSort;

use thiserror::Error;

use super::cluster::{ClusterOutcome, CostWindow, SimulationError, SimulationProgress, simulate};
use super::policies::Policy;
use super::scenario::{Scenario, Seeds};
use super::summary::{SimulationFigures, summarize_cluster};
use super::workload::generate::GeneratorError;
use super::workload::{Generator, Workload, scale};

mod reference;
mod steps;
mod supply;
mod time_limits;

pub use steps::steps;
pub use supply::PoolSupply;
pub use time_limits::MissingTimeLimits;

/// One case of a study: a source of jobs, a scenario, and the scheduler that simulates them.
#[derive(Clone, Debug)]
pub struct Case {
    pub name: String,
    pub by: SimulatedBy,
    pub scenario: Scenario,
    pub jobs: Jobs,
}

/// The scheduler with which a case is simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimulatedBy {
    /// Tidegate's production planner.
    Tidegate,
    Reference(Policy),
}

impl fmt::Display for SimulatedBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SimulatedBy::Tidegate => f.pad("Tidegate's planner"),
            SimulatedBy::Reference(policy) if policy.sees_run_times() => {
                f.pad(&format!("{policy} (reference policy that knows the future)"))
            }
            SimulatedBy::Reference(policy) => f.pad(&format!("{policy} (reference policy)")),
        }
    }
}

/// Where the jobs of a case come from.
#[derive(Clone, Debug)]
pub struct Jobs {
    pub source: StudyWorkload,
    /// The load to simulate, in percent of the source's load.
    pub load: u32,
}

#[derive(Clone, Debug)]
pub enum StudyWorkload {
    /// The same jobs for each seed.
    Trace(Arc<Workload>),
    /// A generator from which each seed draws different jobs.
    Drawn(Arc<Generator>),
}

impl Jobs {
    /// Returns whether each seed simulates different jobs.
    pub(crate) fn differ_by_seed(&self) -> bool {
        self.load != 100 || matches!(self.source, StudyWorkload::Drawn(_))
    }

    /// Returns the workload that `seed` simulates, scaled to `load`.
    pub fn for_seed(&self, seed: u64) -> Result<Cow<'_, Workload>, GeneratorError> {
        let jobs = match &self.source {
            StudyWorkload::Trace(workload) => Cow::Borrowed(&**workload),
            StudyWorkload::Drawn(generator) => Cow::Owned(generator.draw(seed)?),
        };
        Ok(if self.load == 100 { jobs } else { Cow::Owned(scale::scale(&jobs, self.load, seed).0) })
    }
}

/// The results of all simulations of one case.
#[derive(Clone, Debug)]
pub struct Simulated {
    pub seeds: Vec<u64>,
    /// The figures of each simulation, in the order of `seeds`.
    pub figures: Vec<SimulationFigures>,
    /// The queue times of short and of long runs in each simulation. They are `None` for reference policies.
    pub by_length: Vec<[Option<QueueTimes>; 2]>,
    /// The waits until the first start in each simulation. Empty for reference policies.
    pub first_waits: Vec<WaitProfile>,
    /// The same for the time in the queue over all attempts.
    pub queue_times: Vec<WaitProfile>,
    /// The nodes and demand of each pool over time, with the first seed. Empty for reference policies, which have no
    /// pools.
    pub supply: Vec<PoolSupply>,
    /// The cost window of the first seed. `None` for reference policies, which have no costs.
    pub window: Option<CostWindow>,
    /// Whether the simulations ran to their end without being stopped.
    pub is_complete: bool,
}

#[derive(Clone, Debug, PartialEq, Error)]
pub enum StudyError {
    #[error("{case}: {error}")]
    ClusterSimulation { case: String, error: SimulationError },
    #[error("workload: {0}")]
    Jobs(#[from] GeneratorError),
}

/// A progress callback that is called periodically with the completed fraction, from 0 to 1. Returning `Break` ends the
/// study early.
pub type StudyWatch<'a> = &'a (dyn Fn(f64) -> ControlFlow<()> + Sync);

struct OneSimulation {
    first_waits: Option<WaitProfile>,
    queue_times: Option<WaitProfile>,
    by_length: [Option<QueueTimes>; 2],
    figures: SimulationFigures,
    supply: Vec<PoolSupply>,
    window: Option<CostWindow>,
    is_complete: bool,
}

/// Simulates each case with each seed, on up to `threads` threads. The results do not depend on the number of threads.
///
/// If `watch` returns `Break`, only the seeds that every case has simulated to the end count. If there are none, the
/// partial results of the first seed are returned.
///
/// # Errors
/// The first case that cannot be simulated.
pub fn simulate_cases(
    cases: &[Case],
    seeds: Seeds,
    threads: usize,
    watch: StudyWatch<'_>,
) -> Result<Vec<Simulated>, StudyError> {
    let seeds: Vec<u64> = seeds.iter().collect();
    let simulations = cases.len() * seeds.len();
    let next = AtomicUsize::new(0);
    let is_stopped = AtomicBool::new(false);
    let millionths: Vec<AtomicU64> = (0..simulations).map(|_| AtomicU64::new(0)).collect();
    let report = |number: usize, part: u64| {
        millionths[number].store(part, Ordering::Relaxed);
        let done: u64 = millionths.iter().map(|part| part.load(Ordering::Relaxed)).sum();
        if watch(done as f64 / 1e6 / simulations as f64).is_break() {
            is_stopped.store(true, Ordering::Relaxed);
        }
        if is_stopped.load(Ordering::Relaxed) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let results = Mutex::new(Vec::new());
    let work = || {
        while !is_stopped.load(Ordering::Relaxed) {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let Some(seed) = seeds.get(number / cases.len()) else { return };
            let case = &cases[number % cases.len()];
            let watch = |progress: SimulationProgress| {
                report(number, progress.done * 1_000_000 / progress.jobs.max(1))
            };
            let simulated = case.simulate(*seed, number < cases.len(), &watch);
            is_stopped.fetch_or(simulated.is_err(), Ordering::Relaxed);
            // Report the end of every simulation, including the last, so that the caller's progress reaches 100%.
            let _ = report(number, 1_000_000);
            // Ignore lock poisoning, because a panic in any thread aborts the whole call anyway.
            results.lock().unwrap_or_else(PoisonError::into_inner).push((number, simulated));
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads.min(simulations) {
            scope.spawn(work);
        }
        work();
    });
    let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    results.compact_sort_by_key(|(number, _)| *number);
    let results = results.into_iter().map(|(number, simulated)| Ok((number, simulated?)));
    Ok(gather(cases.len(), &seeds, results.collect::<Result<_, StudyError>>()?))
}

/// Sorts the simulations by case, and leaves out seeds that not all cases have simulated.
fn gather(cases: usize, seeds: &[u64], simulations: Vec<(usize, OneSimulation)>) -> Vec<Simulated> {
    let ended = |at: &usize| {
        let of_seed =
            simulations.iter().filter(|(number, simulation)| number / cases == *at && simulation.is_complete);
        of_seed.count() == cases
    };
    let mut kept: Vec<usize> = (0..seeds.len()).filter(ended).collect();
    let is_complete = !kept.is_empty();
    if kept.is_empty() {
        kept.push(0);
    }
    let none = Simulated {
        seeds: kept.iter().map(|at| seeds[*at]).collect(),
        figures: Vec::new(),
        by_length: Vec::new(),
        first_waits: Vec::new(),
        queue_times: Vec::new(),
        supply: Vec::new(),
        window: None,
        is_complete,
    };
    let mut simulated = vec![none; cases];
    for (number, simulation) in simulations {
        let case = &mut simulated[number % cases];
        case.window = case.window.or(simulation.window);
        if !simulation.supply.is_empty() {
            case.supply = simulation.supply;
        }
        if kept.binary_search(&(number / cases)).is_ok() {
            case.figures.push(simulation.figures);
            case.by_length.push(simulation.by_length);
            case.first_waits.extend(simulation.first_waits);
            case.queue_times.extend(simulation.queue_times);
        }
    }
    simulated
}

impl Case {
    fn simulate(
        &self,
        seed: u64,
        with_supply: bool,
        watch: &(dyn Fn(SimulationProgress) -> ControlFlow<()> + Sync),
    ) -> Result<OneSimulation, StudyError> {
        let workload = self.jobs.for_seed(seed)?;
        let SimulatedBy::Tidegate = self.by else {
            let figures = reference::simulate(self, &workload, seed);
            return Ok(OneSimulation {
                first_waits: None,
                queue_times: None,
                by_length: [None; 2],
                figures,
                supply: Vec::new(),
                window: None,
                is_complete: true,
            });
        };
        let outcome: ClusterOutcome = simulate(&workload, &self.scenario, seed, watch)
            .map_err(|error| StudyError::ClusterSimulation { case: self.name.clone(), error })?;
        let supply = if with_supply { supply::collect_supply(&self.scenario, &outcome) } else { Vec::new() };
        let figures = summarize_cluster(&workload, &self.scenario, &outcome);
        let by_length = QueueTimes::measure_by_length(&workload, &self.scenario, &outcome);
        let measure = |counted| WaitProfile::measure(&workload, &self.scenario, &outcome, counted);
        Ok(OneSimulation {
            first_waits: measure(CountedWait::UntilFirstStart),
            queue_times: measure(CountedWait::OfAllAttempts),
            figures,
            supply,
            by_length,
            window: Some(outcome.window),
            is_complete: outcome.is_complete,
        })
    }
}
