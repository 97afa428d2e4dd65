//! Simulates scenarios with as few seeds as their comparison needs, and remembers the figures.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use super::measure::SimulationFigures;
use super::subject::Subject;
use super::target::{JobsOf, Target, TargetLimit};
use crate::cluster::{SimulationError, SimulationProgress, simulate_seeds};
use crate::scenario::{Scenario, Seeds};

/// A scenario is simulated with so many seeds at first, and with more where they leave it open whether it keeps its targets.
const STEPS: [u32; 2] = [2, SEEDS_OF_OTHERS];
/// Scenarios that are only compared with the answer are simulated with so many seeds.
pub(super) const SEEDS_OF_OTHERS: u32 = 5;

/// Simulations of more jobs take so long that bands over a few seeds must do, where they are clear.
const MANY_JOBS: usize = 10_000;
/// Simulations of more jobs take seconds each: the majority of a few seeds must do.
const TOO_MANY_JOBS_FOR_ALL_SEEDS: usize = 50_000;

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
    Failed(SimulationError),
}

impl From<SimulationError> for Halt {
    fn from(error: SimulationError) -> Halt {
        Halt::Failed(error)
    }
}

/// Targets that must all be kept by the jobs of one pool, or by all jobs together.
#[derive(Clone, Debug)]
pub(super) struct TargetSet {
    pub(super) pool: Option<usize>,
    pub(super) targets: Vec<Target>,
}

/// Simulations of one workload.
pub(super) struct Simulations<'a> {
    pub(super) subject: Subject<'a>,
    pub(super) seeds: Seeds,
    threads: usize,
    watch: SearchWatch<'a>,
    known: Vec<(Scenario, Vec<SimulationFigures>)>,
    done: u32,
    /// About how many simulations are left after the present ones.
    pub(super) left: u32,
    /// What the search would answer if it were stopped now.
    pub(super) best_so_far: Option<Scenario>,
}

impl<'a> Simulations<'a> {
    pub(super) fn new(
        subject: Subject<'a>,
        seeds: Seeds,
        threads: usize,
        watch: SearchWatch<'a>,
    ) -> Simulations<'a> {
        Simulations { subject, seeds, threads, watch, known: Vec::new(), done: 0, left: 0, best_so_far: None }
    }

    /// The figures of the first seeds, at most so many. All that are left if the search was stopped.
    pub(super) fn simulate(&mut self, scenario: &Scenario, seeds: u32) -> Result<&[SimulationFigures], Halt> {
        let at = match self.known.iter().position(|(known, _)| known == scenario) {
            Some(at) => at,
            None => {
                self.known.push((scenario.clone(), Vec::new()));
                self.known.len() - 1
            }
        };
        let have = self.known[at].1.len() as u32;
        let most = if is_random(scenario) { self.seeds.count } else { 1 };
        let lacks = seeds.min(most).saturating_sub(have);
        if lacks > 0 {
            let first = self.seeds.first.wrapping_add(have.into());
            let part = Scenario { seeds: Seeds { first, count: lacks }, ..scenario.clone() };
            let (simulated, is_stopped) = self.simulate_part(&part)?;
            self.done += lacks;
            self.known[at].1.extend(simulated.into_iter().filter(|figures| figures.is_complete));
            if is_stopped {
                return Err(Halt::Stopped);
            }
        }
        let figures = &self.known[at].1;
        Ok(&figures[..figures.len().min(seeds as usize)])
    }

    fn simulate_part(&self, scenario: &Scenario) -> Result<(Vec<SimulationFigures>, bool), Halt> {
        let is_stopped = AtomicBool::new(false);
        let parts = Mutex::new(BTreeMap::new());
        let tell = |simulating: f64| {
            let (done, left) =
                (f64::from(self.done) + simulating, f64::from(self.left + scenario.seeds.count));
            let flow = (self.watch)(SearchProgress { done, left: left - simulating });
            is_stopped.fetch_or(flow.is_break(), Ordering::Relaxed);
            flow
        };
        if tell(0.0).is_break() {
            return Err(Halt::Stopped);
        }
        let watch = |progress: SimulationProgress| {
            let mut parts = parts.lock().unwrap_or_else(PoisonError::into_inner);
            parts.insert(progress.seed, progress.done as f64 / progress.jobs.max(1) as f64);
            tell(parts.values().sum())
        };
        let measure = |outcome| SimulationFigures::of(&self.subject, &outcome);
        let simulated = simulate_seeds(self.subject.workload, scenario, self.threads, &watch, measure)?;
        Ok((simulated, is_stopped.into_inner()))
    }

    /// With how many seeds the answer itself is simulated.
    pub(super) fn seeds_of_answer(&self) -> u32 {
        match self.subject.workload.jobs.len() {
            ..=MANY_JOBS => self.seeds.count,
            _ => SEEDS_OF_OTHERS.min(self.seeds.count),
        }
    }

    /// The figures that are known of a scenario.
    pub(super) fn known(&self, scenario: &Scenario) -> &[SimulationFigures] {
        self.known.iter().find(|(known, _)| known == scenario).map_or(&[], |(_, figures)| figures)
    }

    /// Whether a scenario keeps each of these demands in most seeds, with as few simulations as make it clear.
    pub(super) fn keeps(&mut self, scenario: &Scenario, demands: &[TargetSet]) -> Result<Vec<bool>, Halt> {
        for seeds in STEPS {
            self.simulate(scenario, seeds)?;
            if let Some(kept) = self.clearly_keeps(scenario, demands) {
                return Ok(kept);
            }
        }
        self.keeps_in_most(scenario, demands)
    }

    /// The same with all seeds, or with as many as the workload allows.
    pub(super) fn keeps_in_most(
        &mut self,
        scenario: &Scenario,
        demands: &[TargetSet],
    ) -> Result<Vec<bool>, Halt> {
        self.simulate(scenario, self.seeds_of_answer())?;
        if let Some(kept) = self.clearly_keeps(scenario, demands) {
            return Ok(kept);
        }
        if self.subject.workload.jobs.len() <= TOO_MANY_JOBS_FOR_ALL_SEEDS {
            self.simulate(scenario, u32::MAX)?;
        }
        let (subject, figures) = (&self.subject, self.known(scenario));
        Ok(demands.iter().map(|demand| demand.is_kept_in_most(subject, figures)).collect())
    }

    /// Whether a scenario keeps each of these demands, judged by the simulations so far; `None` if they do not make it clear.
    fn clearly_keeps(&self, scenario: &Scenario, demands: &[TargetSet]) -> Option<Vec<bool>> {
        let figures = self.known(scenario);
        demands.iter().map(|demand| demand.is_clearly_kept(&self.subject, figures)).collect()
    }
}

impl TargetSet {
    /// The demands on each of these pools.
    pub(super) fn of_pools(subject: &Subject<'_>, pools: &[usize], targets: &[Target]) -> Vec<TargetSet> {
        let of = |pool: usize| {
            let concerns = |target: &&Target| match &target.jobs {
                JobsOf::Pool(_) => subject.pool_number(&target.jobs) == Some(pool),
                JobsOf::All | JobsOf::Team(_) => true,
            };
            let targets = targets.iter().filter(|target| !target.is_cost()).filter(concerns);
            TargetSet { pool: Some(pool), targets: targets.cloned().collect() }
        };
        pools.iter().map(|pool| of(*pool)).collect()
    }

    /// The demand that costs stay within their limits.
    pub(super) fn of_costs(targets: &[Target]) -> TargetSet {
        TargetSet { pool: None, targets: targets.iter().filter(|target| target.is_cost()).cloned().collect() }
    }

    pub(super) fn is_kept(&self, subject: &Subject<'_>, simulation: &SimulationFigures) -> bool {
        let keeps = |target: &Target| simulation.value(subject, target, self.pool) < limit(target);
        !self.is_unfit(simulation) && self.targets.iter().all(keeps)
    }

    /// Whether jobs of the pool can never start. That is the same with all seeds.
    fn is_unfit(&self, simulation: &SimulationFigures) -> bool {
        self.pool.is_some_and(|pool| simulation.unfit.contains_key(&pool))
    }

    /// Three of five seeds keep it, or more.
    pub(super) fn is_kept_in_most(&self, subject: &Subject<'_>, simulations: &[SimulationFigures]) -> bool {
        let kept = simulations.iter().filter(|simulation| self.is_kept(subject, simulation)).count();
        !simulations.is_empty() && kept * 5 >= simulations.len() * 3
    }

    /// The same if no other seeds could change it: all values are farther from the limit than from each other.
    fn is_clearly_kept(&self, subject: &Subject<'_>, simulations: &[SimulationFigures]) -> Option<bool> {
        if simulations.iter().any(|simulation| self.is_unfit(simulation)) {
            return Some(false);
        }
        let sides = self.targets.iter().map(|target| {
            let values = || simulations.iter().map(|simulation| simulation.value(subject, target, self.pool));
            let (least, most) = (values().fold(f64::INFINITY, f64::min), values().fold(0.0, f64::max));
            let (limit, spread) = (limit(target), most - least);
            match () {
                () if least.is_infinite() || least - spread >= limit => Some(false),
                () if most + spread < limit => Some(true),
                () => None,
            }
        });
        let sides: Vec<Option<bool>> = sides.collect();
        if sides.contains(&Some(false)) {
            return Some(false);
        }
        sides.into_iter().collect::<Option<Vec<bool>>>().map(|_| true)
    }
}

/// In seconds or dollars, as the value that it limits.
pub(super) fn limit(target: &Target) -> f64 {
    match target.limit {
        TargetLimit::Wait { below, .. } | TargetLimit::Delay { below, .. } => below.0 as f64 / 1e6,
        TargetLimit::Cost { below, .. } => below as f64 / 1e6,
    }
}

/// Whether seeds can differ.
fn is_random(scenario: &Scenario) -> bool {
    scenario.shake.0 > 0
        || scenario.pools.iter().any(|pool| {
            let varies = pool.boot.0.len() > 1 || pool.stock_outs.is_some() || pool.breaks_after.is_some();
            varies || !pool.evictions.is_empty()
        })
}
