//! Simulates scenarios with as few seeds as their comparison needs, and caches the figures.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Mutex, PoisonError};
use std::thread;

use super::early_exit::is_lost;
use super::effort::{Halt, SearchEffort};
use super::findings::band;
use super::measure::SimulationFigures;
use super::subject::Subject;
use super::target::{JobsOf, Target, TargetLimit};
use crate::cluster::{SimulationProgress, simulate_unless};
use crate::scenario::Scenario;
use crate::study::Jobs;

/// One in this many seeds may miss a target.
pub(super) const ONE_IN: usize = 20;
/// The number of seeds below which the worst case of other seeds is unlikely to show. With fewer seeds, a target must
/// be met with a margin as large as their spread.
pub(super) const FEW_SEEDS: usize = 10;

/// Targets that must all be met by the jobs of `pool`, or by all jobs together if `pool` is `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TargetSet {
    pub(super) pool: Option<usize>,
    pub(super) targets: Vec<Target>,
}

/// A cache of simulations, for scenarios in which jobs go to the same pools.
pub(super) struct Simulations<'a> {
    /// The jobs of the first seed.
    pub(super) subject: Subject<'a>,
    pub(super) effort: &'a SearchEffort<'a>,
    /// The source of the jobs of the other seeds, or `None` if all seeds have the same jobs.
    draws: Option<&'a Jobs>,
    known: Vec<(Scenario, Vec<SimulationFigures>)>,
    /// Scenarios whose first seed was ended early, each with the target sets that it had all missed.
    lost: Vec<(Scenario, Vec<TargetSet>)>,
    /// The scenario that the search would return if it were stopped now.
    pub(super) best_so_far: Option<Scenario>,
}

impl<'a> Simulations<'a> {
    pub(super) fn new(subject: Subject<'a>, jobs: &'a Jobs, effort: &'a SearchEffort<'a>) -> Simulations<'a> {
        let draws = jobs.differ_by_seed().then_some(jobs);
        Simulations { subject, effort, draws, known: Vec::new(), lost: Vec::new(), best_so_far: None }
    }

    /// Returns the figures of at most the first `seeds` seeds of `scenario`, simulating those that are not cached.
    pub(super) fn simulate(&mut self, scenario: &Scenario, seeds: u32) -> Result<&[SimulationFigures], Halt> {
        self.extend(scenario, seeds.min(self.seeds(scenario)), &[])?;
        let figures = self.known(scenario);
        Ok(&figures[..figures.len().min(seeds as usize)])
    }

    /// Simulates `scenario` with the seeds of the search, and with the fresh seeds that no search uses.
    pub(super) fn with_fresh_seeds(&mut self, scenario: &Scenario) -> Result<(), Halt> {
        self.extend(scenario, self.seeds(scenario) + self.fresh_seeds(scenario), &[])
    }

    /// Returns the number of fresh seeds with which to validate `scenario`. Seeds that share their jobs differ little,
    /// so fewer are needed then, and none if the scenario is deterministic.
    pub(super) fn fresh_seeds(&self, scenario: &Scenario) -> u32 {
        match self.draws {
            Some(_) => self.effort.fresh_seeds,
            None if is_random(scenario) => self.effort.fresh_seeds.min(ONE_IN as u32),
            None => 0,
        }
    }

    /// Simulates those of the first `seeds` seeds that are not cached yet. A seed that misses all of `demands` is ended
    /// early, and yields no figures.
    fn extend(&mut self, scenario: &Scenario, seeds: u32, demands: &[TargetSet]) -> Result<(), Halt> {
        let numbers: Vec<u32> = (self.known(scenario).len() as u32..seeds).collect();
        for numbers in numbers.chunks(self.effort.threads) {
            let report = self.effort.begin(numbers.len() as u32)?;
            let parts = Mutex::new(BTreeMap::new());
            let watch = |progress: SimulationProgress| {
                let mut parts = parts.lock().unwrap_or_else(PoisonError::into_inner);
                parts.insert(progress.seed, progress.done as f64 / progress.jobs.max(1) as f64);
                report(parts.values().sum())
            };
            let subject = &self.subject;
            let draws = self.draws;
            let one = |number: u32| simulate_seed(subject, draws, scenario, number, demands, &watch);
            let simulated: Vec<_> = thread::scope(|scope| {
                let threads: Vec<_> =
                    numbers.iter().map(|number| scope.spawn(move || one(*number))).collect();
                let ends = threads.into_iter().map(|thread| thread.join());
                ends.map(|end| end.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
            });
            for figures in simulated {
                match (figures?, self.known.iter_mut().find(|(known, _)| known == scenario)) {
                    (Some(figures), Some((_, known))) => known.push(figures),
                    (Some(figures), None) => self.known.push((scenario.clone(), vec![figures])),
                    (None, _) => self.effort.ended_early.set(self.effort.ended_early.get() + 1),
                }
            }
        }
        Ok(())
    }

    /// Returns the number of seeds with which an answer is confirmed, which is 1 if seeds cannot differ.
    pub(super) fn seeds(&self, scenario: &Scenario) -> u32 {
        if self.draws.is_some() || is_random(scenario) { self.effort.seeds } else { 1 }
    }

    /// Returns the cached figures of `scenario`, one entry for each seed simulated so far.
    pub(super) fn known(&self, scenario: &Scenario) -> &[SimulationFigures] {
        self.known.iter().find(|(known, _)| known == scenario).map_or(&[], |(_, figures)| figures)
    }

    /// Returns the weekly cost of `scenario` in dollars, as the median over the cached seeds. The cost is infinite if a
    /// price is unknown.
    pub(super) fn weekly_cost(&self, scenario: &Scenario) -> f64 {
        self.cost_of_first(scenario, u32::MAX)
    }

    /// Returns the median weekly cost in dollars over only the first `seeds` seeds, so that scenarios can be compared
    /// on the same seeds.
    pub(super) fn cost_of_first(&self, scenario: &Scenario, seeds: u32) -> f64 {
        let figures = self.known(scenario).iter().take(seeds as usize);
        band(figures.map(|simulation| simulation.cost.unwrap_or(f64::INFINITY))).p50
    }

    /// Returns, for each of `demands`, whether the first seed meets it. The simulation ends as soon as it has missed
    /// them all.
    pub(super) fn probe(&mut self, scenario: &Scenario, demands: &[TargetSet]) -> Result<Vec<bool>, Halt> {
        if !self.lost.iter().any(|(lost, of)| lost == scenario && of == demands) {
            self.extend(scenario, 1, demands)?;
        }
        let Some(first) = self.known(scenario).first() else {
            self.lost.push((scenario.clone(), demands.to_vec()));
            return Ok(vec![false; demands.len()]);
        };
        Ok(demands.iter().map(|demand| demand.is_kept(&self.subject, first)).collect())
    }

    /// Returns, for each of `demands`, whether `scenario` meets it so reliably that other seeds will meet it too.
    pub(super) fn confirm(&mut self, scenario: &Scenario, demands: &[TargetSet]) -> Result<Vec<bool>, Halt> {
        let all = self.seeds(scenario);
        let may_miss = all as usize / ONE_IN;
        if may_miss == 0 && !self.probe(scenario, demands)?.contains(&true) {
            return Ok(vec![false; demands.len()]);
        }
        let mut kept = Vec::new();
        for seeds in [3, 9, all] {
            self.simulate(scenario, seeds)?;
            let subject = &self.subject;
            let figures = self.known(scenario);
            let is_kept = |demand: &TargetSet| {
                let missed = figures.iter().filter(|simulation| !demand.is_kept(subject, simulation));
                missed.count() <= may_miss
                    && (all as usize >= FEW_SEEDS || demand.has_margin(subject, figures))
            };
            kept = demands.iter().map(is_kept).collect();
            if !kept.contains(&true) {
                break;
            }
        }
        Ok(kept)
    }
}

/// Simulates the seed with index `number` and returns its figures. Returns `None` if it was ended early because it had
/// missed all of `demands`.
fn simulate_seed(
    first: &Subject<'_>,
    draws: Option<&Jobs>,
    scenario: &Scenario,
    number: u32,
    demands: &[TargetSet],
    watch: &(dyn Fn(SimulationProgress) -> ControlFlow<()> + Sync),
) -> Result<Option<SimulationFigures>, Halt> {
    let seed = scenario.seeds.first.wrapping_add(number.into());
    let drawn = draws.filter(|_| number > 0).map(|jobs| jobs.for_seed(seed)).transpose()?;
    let drawn = drawn.as_deref().map(|workload| Subject::new(workload, &first.free, first.teams.clone()));
    let subject = drawn.as_ref().unwrap_or(first);
    let outcome = simulate_unless(subject.workload, scenario, seed, watch, &|jobs, now| {
        !demands.is_empty() && demands.iter().all(|demand| is_lost(subject, demand, jobs, now))
    })?;
    match outcome {
        Some(outcome) if !outcome.is_complete => Err(Halt::Stopped),
        outcome => Ok(outcome.map(|outcome| SimulationFigures::of(subject, &outcome))),
    }
}

impl TargetSet {
    /// Returns a target set for each of `pools`, with the wait and delay targets that apply to that pool.
    pub(super) fn for_pools(subject: &Subject<'_>, pools: &[usize], targets: &[Target]) -> Vec<TargetSet> {
        let of = |pool: usize| {
            let concerns = |target: &&Target| match &target.jobs {
                // If the named pool is not found, because the planner has replaced or created it, the target applies to
                // every pool.
                JobsOf::Pool(_) => subject.pool_number(&target.jobs).is_none_or(|named| named == pool),
                JobsOf::All | JobsOf::Team(_) => true,
            };
            let targets = targets.iter().filter(|target| !target.is_cost()).filter(concerns);
            TargetSet { pool: Some(pool), targets: targets.cloned().collect() }
        };
        pools.iter().map(|pool| of(*pool)).collect()
    }

    /// Returns a target set for each of `pools`, followed by one for the cost targets.
    pub(super) fn for_all(subject: &Subject<'_>, pools: &[usize], targets: &[Target]) -> Vec<TargetSet> {
        let mut demands = TargetSet::for_pools(subject, pools, targets);
        demands.push(TargetSet::of_costs(targets));
        demands
    }

    /// Returns the set of the cost targets among `targets`.
    pub(super) fn of_costs(targets: &[Target]) -> TargetSet {
        TargetSet { pool: None, targets: targets.iter().filter(|target| target.is_cost()).cloned().collect() }
    }

    pub(super) fn is_kept(&self, subject: &Subject<'_>, simulation: &SimulationFigures) -> bool {
        let keeps = |target: &Target| simulation.value(subject, target, self.pool) < limit(target);
        self.pool.is_none_or(|pool| !simulation.unfit.contains_key(&pool)) && self.targets.iter().all(keeps)
    }

    /// Returns `true` if, for every target, the values of `simulations` are farther from the limit than from each
    /// other.
    fn has_margin(&self, subject: &Subject<'_>, simulations: &[SimulationFigures]) -> bool {
        self.targets.iter().all(|target| {
            let values =
                band(simulations.iter().map(|simulation| simulation.value(subject, target, self.pool)));
            2.0 * values.p95 - values.p5 < limit(target)
        })
    }
}

/// Returns the limit of `target`: in seconds for a wait or delay, and in dollars for a cost.
pub(super) fn limit(target: &Target) -> f64 {
    match target.limit {
        TargetLimit::Wait { below, .. } | TargetLimit::Delay { below, .. } => below.0 as f64 / 1e6,
        TargetLimit::Cost { below, .. } => below as f64 / 1e6,
    }
}

/// Returns `true` if `scenario` has random elements, so that seeds can give different results.
pub(super) fn is_random(scenario: &Scenario) -> bool {
    scenario.shake.0 > 0
        || scenario.pools.iter().any(|pool| {
            let varies = pool.boot.0.len() > 1 || pool.stock_outs.is_some() || pool.breaks_after.is_some();
            varies || !pool.evictions.is_empty()
        })
}
