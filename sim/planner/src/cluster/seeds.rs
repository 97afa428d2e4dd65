//! Simulates several seeds, on several threads. The results do not depend on the number of threads.

use std::ops::ControlFlow;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use tidegate_scheduler::sorting::CompactSort;

use super::outcome::ClusterOutcome;
use super::simulation::{SimulationError, SimulationProgress, Watch, simulate};
use crate::scenario::Scenario;
use crate::workload::Workload;

/// Simulates each seed of the scenario, and returns the result of `summarise` for each outcome, in the order of the
/// seeds.
///
/// If `watch` returns `Break`, only the simulations that had finished are returned. If none had, the partial outcome of
/// the most advanced one is returned.
///
/// # Errors
/// The first seed with an error, as [`simulate`] returns it.
pub fn simulate_seeds<T: Send>(
    workload: &Workload,
    scenario: &Scenario,
    threads: usize,
    watch: Watch<'_>,
    summarise: impl Fn(ClusterOutcome) -> T + Sync,
) -> Result<Vec<T>, SimulationError> {
    scenario.check()?;
    let seeds: Vec<u64> = scenario.seeds.iter().collect();
    let next = AtomicUsize::new(0);
    let is_stopped = AtomicBool::new(false);
    let watch = |progress: SimulationProgress| {
        if watch(progress).is_break() {
            is_stopped.store(true, Ordering::Relaxed);
        }
        if is_stopped.load(Ordering::Relaxed) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let simulated = Mutex::new(Vec::new());
    let work = || {
        while !is_stopped.load(Ordering::Relaxed) {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let Some(seed) = seeds.get(number) else { return };
            let result = simulate(workload, scenario, *seed, &watch)
                .map(|outcome| (outcome.is_complete, outcome.ended, summarise(outcome)));
            // Ignore lock poisoning, because a panic in any thread aborts the whole call anyway.
            simulated.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push((number, result));
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads.min(seeds.len()) {
            scope.spawn(work);
        }
        work();
    });
    let mut simulated = simulated.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    simulated.compact_sort_by_key(|(number, _)| *number);
    let simulated = simulated.into_iter().map(|(_, result)| result).collect::<Result<Vec<_>, _>>()?;
    let (ended, mut started): (Vec<_>, Vec<_>) =
        simulated.into_iter().partition(|(is_complete, ..)| *is_complete);
    if ended.is_empty() {
        started.compact_sort_by_key(|(_, ended, _)| *ended);
        return Ok(started.pop().map(|(.., summary)| summary).into_iter().collect());
    }
    Ok(ended.into_iter().map(|(.., summary)| summary).collect())
}
