//! Summarises the simulations of several seeds as bands.

use serde::Serialize;

use super::findings::band;
use super::measure::{SimulationFigures, to_seconds};
use super::simulations::{Simulations, TargetSet, limit};
use super::target::{JobsOf, Target};
use crate::cluster::{Limit, UnpaidWork};
use crate::outcome::{Measured, Waits};
use crate::scenario::Scenario;
use crate::summary::{LargestRuns, SeedBand, WaitProfile, rate};

/// The simulated figures of a choice. Times are in seconds, and costs are in dollars per week.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ChoiceFigures {
    pub seeds: u32,
    /// The number of seeds in which all targets are met.
    pub met: u32,
    /// The 90th percentile of the time until jobs start.
    pub p90_wait: SeedBand,
    pub mean_wait: SeedBand,
    /// The 90th percentile of how much later jobs end than on a free cluster.
    pub p90_delay: SeedBand,
    /// The waits and delays that the targets limit.
    pub asked: Vec<RequestedFigure>,
    /// The waits of the largest runs, in the median seed.
    pub largest_runs: Option<LargestRuns>,
    /// The waits of all runs, weighted by their work, and by their size.
    pub waits: Option<WaitProfile>,
    /// The work that `cost` does not cover.
    pub unpaid_work: UnpaidWork,
    /// The weekly cost, or `None` if a price is unknown.
    pub cost: Option<SeedBand>,
    /// A description of the nodes that the jobs need if they keep arriving at this rate. `None` if their work fits into
    /// the period in which they arrived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes_needed: Option<String>,
    /// The number of evicted VMs per week.
    pub evictions: SeedBand,
    /// The number of jobs that need more nodes at once than there are.
    pub never_start: u64,
    /// The number of jobs that are stopped again and again, so that the figures include only part of their cost and
    /// delay.
    pub never_end: u64,
    /// A description of the limit and the pool that cause the most waiting, or `None` if jobs do not wait.
    pub binds: Option<String>,
}

/// A wait or delay that a target limits, measured in the pool in which it is longest.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RequestedFigure {
    /// The figure's name, such as `mean wait for team vision`.
    pub name: String,
    pub seconds: SeedBand,
    /// The value in the worst seed, in seconds.
    #[serde(skip)]
    pub(super) worst: f64,
    /// The loosest of the targets that limit this figure.
    #[serde(skip)]
    pub(super) target: Target,
}

/// Summarises the simulations of `scenario` that have already been run. Returns `None` if there are none. If all
/// `targets` apply to one team, the times cover only that team's jobs.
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
    let waits = WaitProfile::find_median(figures.iter().filter_map(|simulation| simulation.profile.as_ref()));
    let unpaid_work = UnpaidWork {
        never_starts: band(figures.iter().map(|simulation| simulation.unpaid.never_starts)).p50,
        still_waits: band(figures.iter().map(|simulation| simulation.unpaid.still_waits)).p50,
    };
    Some(ChoiceFigures {
        largest_runs: waits.as_ref().and_then(|waits| waits.largest_runs),
        waits,
        unpaid_work,
        seeds: figures.len() as u32,
        met: figures.iter().filter(is_met).count() as u32,
        p90_wait: times(|(waits, _)| to_seconds(waits.p90)),
        mean_wait: times(|(waits, _)| waits.mean),
        p90_delay: times(|(_, delays)| to_seconds(delays.p90)),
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

/// Returns the waits and delays that `targets` limit. Targets that differ only in their pool or their limit share one
/// entry.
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

/// Returns the pool among `pools` whose jobs have the longest total wait, and the limit that mainly causes that wait.
/// Returns `None` if no job waits.
pub(super) fn find_binding_limit(
    figures: &[SimulationFigures],
    pools: impl Iterator<Item = usize>,
) -> Option<(usize, Limit)> {
    let of = |pool: usize| figures.iter().filter_map(move |simulation| simulation.limits.get(&pool));
    let waits = |pool: &usize| of(*pool).flatten().sum::<u64>();
    let pool = pools.max_by_key(waits)?;
    Some((pool, main_limit(of(pool))?))
}

/// Describes the result of [`find_binding_limit`] in words.
pub(super) fn binds(
    scenario: &Scenario,
    figures: &[SimulationFigures],
    pools: impl Iterator<Item = usize>,
) -> Option<String> {
    let (pool, main) = find_binding_limit(figures, pools)?;
    let pool = &scenario.pools[pool];
    let names: Vec<&str> =
        [&pool.name].into_iter().chain(&pool.policy.fallbacks).map(String::as_str).collect();
    let is_booked = matches!(main, Limit::Capacity | Limit::Fairness | Limit::Gang)
        && scenario.bookings.iter().any(|booking| booking.pool == pool.name);
    let booked = if is_booked { ", or for bookings" } else { "" };
    Some(format!("{}{booked} (pool {})", describe_limit(main), names.join(", then ")))
}

/// Returns the limit that accounts for the most waiting time, or `None` if there was no wait. `Limit::Fairness` is
/// returned only if no other limit caused a wait, because the order of jobs takes from some jobs what it gives to
/// others.
pub(super) fn main_limit<'a>(limits: impl Iterator<Item = &'a [u64; Limit::ALL.len()]>) -> Option<Limit> {
    let sums = limits.fold([0; Limit::ALL.len()], |mut sums, times| {
        sums.iter_mut().zip(times).for_each(|(sum, time)| *sum += time);
        sums
    });
    let waits = Limit::ALL.into_iter().zip(sums).filter(|(_, sum)| *sum > 0);
    waits.rev().max_by_key(|(limit, sum)| (*limit != Limit::Fairness, *sum)).map(|(limit, _)| limit)
}

/// Describes in words what jobs wait for when `limit` blocks them.
pub(super) fn describe_limit(limit: Limit) -> &'static str {
    match limit {
        Limit::Quota => "quota",
        Limit::Capacity => "busy nodes in a pool that is at its maximum size",
        Limit::Stock => "the provider, which has no VM",
        Limit::Boot => "VMs that boot",
        Limit::Gang => "as many free nodes at once as a distributed job needs",
        Limit::Fairness => "other jobs, which come first",
    }
}
