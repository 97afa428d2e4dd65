//! Counts the simulations of a question, and keeps optional parts of its search within a budget.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use super::reply::QuestionFailure;
use crate::cluster::SimulationError;
use crate::workload::WorkloadJob;
use crate::workload::generate::GeneratorError;

/// A question may simulate about so many jobs in all.
const JOBS: usize = 300_000;
/// A question may make so many simulations, however many jobs each has.
const SIMULATIONS: usize = 30;
/// An answer is put to the test with up to so many seeds that its search has not used. If all of them keep a target, it is
/// unlikely that more than one in twenty others miss it.
const FRESH_SEEDS: u32 = 60;
/// So many rows and points are simulated after the search: one less, today, and the curve.
const SHOWN: u32 = 6;

/// How far the search for an answer is, in simulations.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SearchProgress {
    /// With the simulated part of those that go on.
    pub done: f64,
    /// About how many are left.
    pub left: f64,
}

/// Called before each few simulations, and now and then by each on its thread. `Break` ends the search with what was found.
pub type SearchWatch<'a> = &'a (dyn Fn(SearchProgress) -> ControlFlow<()> + Sync);

/// Why a search ended early.
#[derive(Debug)]
pub(super) enum Halt {
    /// The caller has stopped it.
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

/// The simulations of one question.
pub(super) struct SearchEffort<'a> {
    pub(super) threads: usize,
    watch: SearchWatch<'a>,
    budget: u32,
    /// With how many seeds an answer is confirmed.
    pub(super) seeds: u32,
    /// With how many further seeds it is then put to the test.
    pub(super) fresh_seeds: u32,
    /// With how many seeds the scenarios beside it are shown.
    pub(super) seeds_of_others: u32,
    pub(super) done: Cell<u32>,
    /// Simulations that were ended because their target was lost.
    pub(super) ended_early: Cell<u32>,
    is_optional: Cell<bool>,
    /// What the budget did not pay for.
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

    /// Whether the budget has room for so many more simulations.
    pub(super) fn allows(&self, simulations: u32) -> bool {
        self.done.get() + simulations <= self.budget
    }

    /// Whether the budget pays for the shortest possible search. One that cannot finish should not begin.
    pub(super) fn can_afford_search(&self) -> bool {
        self.allows(1 + self.seeds + SHOWN * self.seeds_of_others)
    }

    /// Counts simulations that begin. Returns what tells the caller how many of them are done.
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

    /// Says what the search has left out.
    pub(super) fn notes(&self, is_complete: bool) -> Vec<String> {
        let skipped = self.skipped.borrow();
        let skipped = skipped.iter().map(|what| format!("To keep the search short, {what} were not tried."));
        let stopped = "The search was stopped: there may be a better answer.";
        skipped.chain((!is_complete).then(|| stopped.to_owned())).collect()
    }

    /// Searches for something that an answer can do without; `None` if the budget does not pay for it.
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
