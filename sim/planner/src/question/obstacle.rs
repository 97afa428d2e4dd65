//! Says why a question has no answer.

use super::duration;
use super::figures::main_limit;
use super::findings::band;
use super::simulations::{Halt, Simulations, TargetSet, limit};
use super::survey::Survey;
use super::target::{JobsOf, Target, TargetLimit};
use crate::cluster::Limit;
use crate::scenario::Scenario;
use crate::summary::{Unit, words};
use tidegate_sim_base::Micros;

pub(super) const ENDLESS_WAIT: &str = "with any number of nodes, many jobs still wait when the scenario ends; make it longer, or see what they wait for";

/// The target that even unlimited nodes miss, and what jobs wait for then. Also tells whether that is the boot of VMs.
pub(super) fn missed(
    simulations: &mut Simulations<'_>,
    (free, pools): (&Scenario, &[usize]),
    targets: &[Target],
) -> Result<(String, bool), Halt> {
    let demands = TargetSet::of_pools(&simulations.subject, pools, targets);
    let kept = simulations.keeps_in_most(free, &demands)?;
    let figures = simulations.known(free);
    let missed = demands.iter().zip(kept).find(|(_, kept)| !kept).map(|(demand, _)| demand);
    let Some((demand, pool)) = missed.and_then(|demand| Some((demand, demand.pool?))) else {
        return Ok((ENDLESS_WAIT.to_owned(), false));
    };
    let value = |target: &Target| {
        band(figures.iter().map(|simulation| simulation.value(&simulations.subject, target, Some(pool)))).p50
    };
    let target = demand.targets.iter().find(|target| value(target) >= limit(target));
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
        Some(limit) => format!("they wait for {}", super::figures::words(limit)),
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

/// The sizes whose unknown price keeps a cost from being told.
pub(super) fn unknown_price(scenario: &Scenario, survey: &Survey) -> Option<String> {
    let used = scenario.pools.iter().zip(&survey.most_vms).filter(|(_, most)| **most > 0);
    let sizes = used.filter_map(|(pool, _)| {
        let size = scenario.size(&pool.size)?;
        pool.hourly_price(size).is_none().then(|| format!("{} ({})", size.name, pool.tier))
    });
    let mut sizes: Vec<String> = sizes.collect();
    sizes.sort();
    sizes.dedup();
    (!sizes.is_empty())
        .then(|| format!("the cost is unknown, since these sizes have no price: {}", sizes.join(", ")))
}

/// Says so if dedicated nodes cannot keep the costs, because the work itself takes more money.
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
        let work = words::value(Unit::Dollars, work);
        format!("the work of a week takes {work} on dedicated nodes, without boots and idle time")
    })
}
