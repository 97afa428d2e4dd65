//! Counts the simulations of a question, and keeps optional parts of its search within a budget.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use super::reply::QuestionFailure;
use crate::cluster::SimulationError;
use crate::workload::WorkloadJob;
use crate::workload::generate::GeneratorError;

/// The approximate budget of a question, as the total number of simulated jobs.
const JOBS: usize = 300_000;
/// The number of simulations that a question may always run, however many jobs each has.
const SIMULATIONS: usize = 30;
/// The maximum number of fresh seeds, which the search has not used, with which an answer is validated. If all of them
/// meet a target, it is unlikely that more than one in twenty other seeds miss it.
const FRESH_SEEDS: u32 = 60;
/// The number of table rows and curve points that are simulated after the search: one node less, today's scenario, and
/// the curve.
const SHOWN: u32 = 6;

/// The progress of the search for an answer, counted in simulations.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SearchProgress {
    /// The number of finished simulations, plus the completed fractions of those still running.
    pub done: f64,
    /// The estimated number of remaining simulations.
    pub left: f64,
}

/// A progress callback that is called before each batch of simulations, and periodically by each simulation on its own
/// thread. Returning `Break` ends the search with the results found so far.
pub type SearchWatch<'a> = &'a (dyn Fn(SearchProgress) -> ControlFlow<()> + Sync);

/// Why a search ended early.
#[derive(Debug)]
pub(super) enum Halt {
    /// The caller has stopped the search.
    Stopped,
    /// An optional part has used up the budget.
    Spent,
    Failed(QuestionFailure),
}

impl From<SimulationError> for Halt {
    fn from(error: SimulationError) -> Halt {
        Halt::Failed(error.into())
    }
}

impl From<GeneratorError> for Halt {
    fn from(error: GeneratorError) -> Halt {
        Halt::Failed(error.into())
    }
}

/// The simulation budget and counters of one question.
pub(super) struct SearchEffort<'a> {
    pub(super) threads: usize,
    watch: SearchWatch<'a>,
    budget: u32,
    /// The number of seeds with which an answer is confirmed.
    pub(super) seeds: u32,
    /// The number of further seeds with which a confirmed answer is validated.
    pub(super) fresh_seeds: u32,
    /// The number of seeds for the scenarios that are shown beside the answer.
    pub(super) seeds_of_others: u32,
    pub(super) done: Cell<u32>,
    /// The number of simulations that were ended early because they could no longer meet their target.
    pub(super) ended_early: Cell<u32>,
    is_optional: Cell<bool>,
    /// Descriptions of the optional searches that were skipped for lack of budget.
    skipped: RefCell<BTreeSet<&'static str>>,
}

impl<'a> SearchEffort<'a> {
    pub(super) fn new(
        jobs: &[WorkloadJob],
        seeds: u32,
        threads: usize,
        watch: SearchWatch<'a>,
    ) -> SearchEffort<'a> {
        // A distributed job takes as long to simulate as several small ones.
        let jobs: usize = jobs.iter().map(|job| job.instances.div_ceil(4).max(1) as usize).sum();
        let budget = (JOBS / jobs.max(1)).max(SIMULATIONS) as u32;
        let seeds = seeds.min(budget / 10);
        SearchEffort {
            threads: threads.max(1),
            watch,
            budget,
            seeds,
            fresh_seeds: ((budget - SIMULATIONS as u32) / 3).min(FRESH_SEEDS),
            seeds_of_others: (budget / 30).min(5).min(seeds),
            done: Cell::new(0),
            ended_early: Cell::new(0),
            is_optional: Cell::new(false),
            skipped: RefCell::default(),
        }
    }

    /// Returns `true` if the budget covers `simulations` more simulations.
    pub(super) fn allows(&self, simulations: u32) -> bool {
        self.done.get() + simulations <= self.budget
    }

    /// Returns `true` if the budget covers the shortest possible search. A search that cannot finish should not start.
    pub(super) fn can_afford_search(&self) -> bool {
        self.allows(1 + self.seeds + SHOWN * self.seeds_of_others)
    }

    /// Charges `count` simulations that are about to start to the budget. Returns a callback that reports to the caller
    /// how many of them are done.
    ///
    /// Fails with `Halt::Spent` if an optional search exceeds the budget, and with `Halt::Stopped` if the caller stops
    /// the search.
    pub(super) fn begin(&self, count: u32) -> Result<impl Fn(f64) -> ControlFlow<()> + Sync + use<'a>, Halt> {
        if self.is_optional.get() && !self.allows(count + SHOWN * self.seeds_of_others) {
            return Err(Halt::Spent);
        }
        let watch = self.watch;
        let before = f64::from(self.done.get());
        let all = f64::from(self.budget.min(20 + 5 * self.seeds + 2 * self.fresh_seeds))
            .max(before + f64::from(count + SHOWN));
        let report =
            move |done: f64| watch(SearchProgress { done: before + done, left: all - before - done });
        if report(0.0).is_break() {
            return Err(Halt::Stopped);
        }
        self.done.set(self.done.get() + count);
        Ok(report)
    }

    /// Returns sentences that describe what the search has skipped.
    pub(super) fn notes(&self, is_complete: bool) -> Vec<String> {
        let skipped = self.skipped.borrow();
        let skipped = skipped.iter().map(|what| format!("To keep the search short, {what} were not tried."));
        let stopped = "The search was stopped: there may be a better answer.";
        skipped.chain((!is_complete).then(|| stopped.to_owned())).collect()
    }

    /// Runs `search` as an optional part of the answer. If the budget does not cover it, records `what` as skipped and
    /// returns `None`.
    pub(super) fn optional<T>(
        &self,
        what: &'static str,
        search: impl FnOnce() -> Result<T, Halt>,
    ) -> Result<Option<T>, Halt> {
        let before = self.is_optional.replace(true);
        let found = if self.can_afford_search() { search() } else { Err(Halt::Spent) };
        self.is_optional.set(before);
        if let Err(Halt::Spent) = found {
            self.skipped.borrow_mut().insert(what);
            return Ok(None);
        }
        found.map(Some)
    }
}
