//! Figures of simulations with several seeds, as bands.

use serde::Serialize;
use tidegate_scheduler::sorting::CompactSort;

use super::findings::band;
use super::largest::LargestRuns;
use super::measure::{SimulationFigures, pick};
use super::simulations::{Simulations, TargetSet, limit};
use super::target::{JobsOf, Statistic, Target};
use crate::cluster::{Limit, UnpaidWork};
use crate::outcome::{Measured, Waits};
use crate::scenario::Scenario;
use crate::summary::{SeedBand, rate};

/// What a choice gives. Times are in seconds, money is in dollars for the jobs of a week.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ChoiceFigures {
    pub seeds: u32,
    /// In how many of them all targets are kept.
    pub met: u32,
    /// The 90th percentile of the time until jobs start.
    pub p90_wait: SeedBand,
    pub mean_wait: SeedBand,
    /// The 90th percentile of how much later jobs end than on a free cluster.
    pub p90_delay: SeedBand,
    /// The times that the targets limit.
    pub asked: Vec<RequestedFigure>,
    /// In the middle seed.
    pub largest_runs: Option<LargestRuns>,
    /// What the cost leaves out.
    pub unpaid_work: UnpaidWork,
    /// `None` if a price is unknown.
    pub cost: Option<SeedBand>,
    /// The nodes that such jobs need if they keep coming. Absent if their work fits into the time in which they came.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes_needed: Option<String>,
    /// Evicted VMs in a week.
    pub evictions: SeedBand,
    /// Jobs that need more nodes at once than there are.
    pub never_start: u64,
    /// Jobs that are stopped again and again, so that figures have only a part of their cost and delay.
    pub never_end: u64,
    /// What jobs wait for most, and where; `None` if they do not wait.
    pub binds: Option<String>,
}

/// A time that a target limits, in the pool in which it is longest.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RequestedFigure {
    /// Such as `mean wait for team vision`.
    pub name: String,
    pub seconds: SeedBand,
    /// In the worst seed.
    #[serde(skip)]
    pub(super) worst: f64,
    /// The loosest of the targets that limit it.
    #[serde(skip)]
    pub(super) target: Target,
}

/// The figures of the simulations that are known of a scenario; `None` without any. If all targets are about one team, so are
/// the times.
pub(super) fn choice_figures(
    simulations: &Simulations<'_>,
    scenario: &Scenario,
    pools: &[usize],
    targets: &[Target],
    of_question: &[Target],
) -> Option<ChoiceFigures> {
    let subject = &simulations.subject;
    let figures = simulations.known(scenario);
    let first = figures.first()?;
    let demands = TargetSet::for_all(subject, pools, targets);
    let is_met =
        |simulation: &&SimulationFigures| demands.iter().all(|demand| demand.is_kept(subject, simulation));
    let teams: Vec<Option<usize>> = targets.iter().map(|target| subject.team_number(&target.jobs)).collect();
    let team =
        teams.first().copied().flatten().filter(|team| teams.iter().all(|other| *other == Some(*team)));
    let times = |of: fn(&(Waits, Waits)) -> Measured<f64>| {
        let all = figures.iter().filter_map(|simulation| simulation.so_far(team));
        SeedBand::of(all.map(|times| of(&times))).unwrap_or_default()
    };
    let costs: Option<Vec<f64>> = figures.iter().map(|simulation| simulation.cost).collect();
    let mut largest: Vec<LargestRuns> = figures.iter().filter_map(|simulation| simulation.largest).collect();
    largest.compact_sort_by(|one, other| one.p90_wait_seconds.total_cmp(&other.p90_wait_seconds));
    let unpaid_work = UnpaidWork {
        never_starts: band(figures.iter().map(|simulation| simulation.unpaid.never_starts)).p50,
        still_waits: band(figures.iter().map(|simulation| simulation.unpaid.still_waits)).p50,
    };
    Some(ChoiceFigures {
        largest_runs: largest.get(largest.len() / 2).copied(),
        unpaid_work,
        seeds: figures.len() as u32,
        met: figures.iter().filter(is_met).count() as u32,
        p90_wait: times(|(waits, _)| pick(waits, Statistic::P90)),
        mean_wait: times(|(waits, _)| waits.mean),
        p90_delay: times(|(_, delays)| pick(delays, Statistic::P90)),
        asked: collect_requested(simulations, scenario, pools, &[targets, of_question].concat()),
        cost: costs.map(|costs| SeedBand { at_least: unpaid_work.is_much(), ..band(costs.into_iter()) }),
        nodes_needed: rate::nodes_needed(scenario, subject.window, |pool| {
            band(figures.iter().filter_map(|simulation| simulation.vm_hours.get(pool).copied())).p50
        }),
        evictions: band(figures.iter().map(|simulation| simulation.evictions)),
        never_start: first.unfit.values().sum(),
        never_end: first.unended,
        binds: binds(scenario, figures, 0..scenario.pools.len()),
    })
}

/// The times that these targets limit. Targets that differ only in their pool or their limit share one.
fn collect_requested(
    simulations: &Simulations<'_>,
    scenario: &Scenario,
    pools: &[usize],
    targets: &[Target],
) -> Vec<RequestedFigure> {
    let name = |target: &Target| {
        let text = target.to_string();
        let (figure, limit) = text.split_once(" < ").unwrap_or_default();
        (figure.to_owned(), limit.find(' ').map_or(String::new(), |at| limit[at..].to_owned()))
    };
    let is_of_pool = |target: &Target| matches!(target.jobs, JobsOf::Pool(_));
    let is_alike = |one: &Target, other: &Target| {
        name(one).0 == name(other).0 && (one.jobs == other.jobs || (is_of_pool(one) && is_of_pool(other)))
    };
    let mut requested: Vec<RequestedFigure> = Vec::new();
    for first in targets.iter().filter(|target| !target.is_cost()) {
        if requested.iter().any(|known| is_alike(&known.target, first)) {
            continue;
        }
        let alike: Vec<Target> = targets.iter().filter(|target| is_alike(target, first)).cloned().collect();
        let demands = TargetSet::for_pools(&simulations.subject, pools, &alike);
        let longest = |simulation: &SimulationFigures| {
            let concerned = demands.iter().filter(|demand| !demand.targets.is_empty());
            let times = concerned
                .filter_map(|demand| simulation.time_so_far(&simulations.subject, first, demand.pool));
            times.max_by(|one, other| one.value.total_cmp(&other.value))
        };
        let times: Vec<Measured<f64>> = simulations.known(scenario).iter().filter_map(longest).collect();
        let worst = times.iter().map(|time| time.value).fold(0.0, f64::max);
        let seconds = SeedBand::of(times).unwrap_or_default();
        let loosest = alike.iter().max_by(|one, other| limit(one).total_cmp(&limit(other))).unwrap_or(first);
        let (figure, of) = name(first);
        let name = if alike.iter().all(|target| target.jobs == first.jobs) { figure + &of } else { figure };
        requested.push(RequestedFigure { name, seconds, worst, target: loosest.clone() });
    }
    requested
}

/// The one of these pools whose jobs wait longest in all, and its limit.
pub(super) fn find_binding_limit(
    figures: &[SimulationFigures],
    pools: impl Iterator<Item = usize>,
) -> Option<(usize, Limit)> {
    let of = |pool: usize| figures.iter().filter_map(move |simulation| simulation.limits.get(&pool));
    let waits = |pool: &usize| of(*pool).flatten().sum::<u64>();
    let pool = pools.max_by_key(waits)?;
    Some((pool, main_limit(of(pool))?))
}

/// The result of [`find_binding_limit`] in words.
pub(super) fn binds(
    scenario: &Scenario,
    figures: &[SimulationFigures],
    pools: impl Iterator<Item = usize>,
) -> Option<String> {
    let (pool, main) = find_binding_limit(figures, pools)?;
    let pool = &scenario.pools[pool];
    let names: Vec<&str> =
        [&pool.name].into_iter().chain(&pool.policy.fallbacks).map(String::as_str).collect();
    Some(format!("{} (pool {})", describe_limit(main), names.join(", then ")))
}

/// What most of the waiting time was for. The order of jobs binds only if nothing else does: it takes from some jobs what
/// it gives to others.
pub(super) fn main_limit<'a>(limits: impl Iterator<Item = &'a [u64; Limit::ALL.len()]>) -> Option<Limit> {
    let sums = limits.fold([0; Limit::ALL.len()], |mut sums, times| {
        sums.iter_mut().zip(times).for_each(|(sum, time)| *sum += time);
        sums
    });
    let waits = Limit::ALL.into_iter().zip(sums).filter(|(_, sum)| *sum > 0);
    waits.rev().max_by_key(|(limit, sum)| (*limit != Limit::Fairness, *sum)).map(|(limit, _)| limit)
}

/// What jobs wait for, in words.
pub(super) fn describe_limit(limit: Limit) -> &'static str {
    match limit {
        Limit::Quota => "quota",
        Limit::Capacity => "busy nodes, since the pool may have no more",
        Limit::Stock => "the provider, which has no VM",
        Limit::Boot => "VMs that boot",
        Limit::Gang => "as many free nodes at once as a distributed job needs",
        Limit::Fairness => "other jobs, which come first",
    }
}
