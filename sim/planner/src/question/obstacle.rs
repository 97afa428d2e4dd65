//! Explains why a question has no answer.

use std::collections::BTreeSet;

use super::duration;
use super::effort::Halt;
use super::figures::main_limit;
use super::findings::band;
use super::offers::how_to_give;
use super::simulations::{Simulations, TargetSet, limit};
use super::target::{JobsOf, Target, TargetLimit};
use crate::cluster::Limit;
use crate::scenario::{PlannedPool, Scenario};
use crate::summary::{Unit, text};
use tidegate_sim_base::Micros;

pub(super) const ENDLESS_WAIT: &str = "with any number of nodes, many jobs still wait when the scenario ends; make it longer, or see what they wait for";

/// Describes the target that even unlimited nodes miss, and what jobs wait for then. The returned flag is `true` if
/// they wait for VMs to boot.
pub(super) fn describe_missed(
    simulations: &mut Simulations<'_>,
    free: &Scenario,
    pools: &[usize],
    targets: &[Target],
) -> Result<(String, bool), Halt> {
    let demands = TargetSet::for_pools(&simulations.subject, pools, targets);
    simulations.simulate(free, simulations.effort.seeds_of_others)?;
    let kept = simulations.confirm(free, &demands)?;
    let figures = simulations.known(free);
    let missed = demands.iter().zip(kept).find(|(_, kept)| !kept).map(|(demand, _)| demand);
    let Some((demand, pool)) = missed.and_then(|demand| Some((demand, demand.pool?))) else {
        return Ok((ENDLESS_WAIT.to_owned(), false));
    };
    let value = |target: &Target| {
        let values =
            band(figures.iter().map(|simulation| simulation.value(&simulations.subject, target, Some(pool))));
        if values.p50 >= limit(target) { values.p50 } else { values.p95 }
    };
    let over = |target: &Target| value(target) / limit(target);
    let target = demand.targets.iter().max_by(|one, other| over(one).total_cmp(&over(other)));
    let main = main_limit(figures.iter().filter_map(|simulation| simulation.limits.get(&pool)));
    let plan = &free.pools[pool];
    let why = match main {
        Some(Limit::Boot) => {
            "they wait for VMs to boot, and only nodes that are kept ready avoid that".to_owned()
        }
        Some(Limit::Stock) => "the provider has no VM for them".to_owned(),
        Some(Limit::Capacity) if plan.is_paid => {
            format!("its {} machines are paid for, and the planner adds none", plan.max_nodes)
        }
        Some(limit) => format!("they wait for {}", super::figures::describe_limit(limit)),
        None => "they lose work to evictions".to_owned(),
    };
    let value = target.map_or(f64::INFINITY, value);
    let statistic = match target.map(|target| target.limit) {
        Some(TargetLimit::Wait { statistic, .. }) => format!("{statistic} wait"),
        Some(TargetLimit::Delay { statistic, .. }) => format!("{statistic} delay"),
        _ => "wait".to_owned(),
    };
    let time = if value.is_finite() {
        duration::write(Micros::seconds(value.round() as u64))
    } else {
        "without end".to_owned()
    };
    let text =
        format!("with any number of nodes, the {statistic} of jobs in pool {} is {time}: {why}", plan.name);
    Ok((text, main == Some(Limit::Boot)))
}

/// Returns a message that names the sizes whose missing price makes the cost of `pools` unknown, or `None` if all
/// prices are known.
pub(super) fn unknown_price<'a>(
    scenario: &Scenario,
    pools: impl Iterator<Item = &'a PlannedPool>,
) -> Option<String> {
    let unknown =
        pools.filter(|pool| scenario.size(&pool.size).is_some_and(|size| pool.hourly_price(size).is_none()));
    let key = |pool: &PlannedPool| pool.commitment.map_or(pool.tier.to_string(), |of| of.kind.to_string());
    // In a pool of machines only the added ones cost anything, and they come last.
    let find_size = |pool: &'a PlannedPool| {
        pool.machines.get(pool.max_nodes as usize - 1).map_or(&pool.size, |last| &last.size)
    };
    let unknown: BTreeSet<(&str, String)> = unknown.map(|pool| (&**find_size(pool), key(pool))).collect();
    let (size, key) = unknown.first()?;
    let sizes: Vec<String> = unknown.iter().map(|(size, key)| format!("{size} ({key})")).collect();
    Some(format!(
        "the cost is unknown, since these sizes have no price: {}; {}",
        sizes.join(", "),
        how_to_give(size, key)
    ))
}

/// Returns an explanation if dedicated nodes cannot meet the targets in `costs` because the work alone costs more.
/// Otherwise returns `None`.
pub(super) fn work_is_too_dear(
    simulations: &Simulations<'_>,
    scenario: &Scenario,
    costs: &[Target],
) -> Option<String> {
    let work = band(simulations.known(scenario).iter().filter_map(|simulation| simulation.work_cost)).p50;
    let is_too_dear = |target: &Target| match target.limit {
        TargetLimit::Cost { per, .. } => {
            target.jobs == JobsOf::All && work * super::weeks_in(per) >= limit(target)
        }
        _ => false,
    };
    costs.iter().any(is_too_dear).then(|| {
        let work = text::value(Unit::Dollars, work);
        format!("the work of a week takes {work} on dedicated nodes, without boots and idle time")
    })
}
