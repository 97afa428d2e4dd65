//! Converts the key `serverless` of a scenario file into offers and their account.

use super::{market, tier};
use crate::error::PlanError;
use crate::sizes::Sizes;
use std::collections::BTreeSet;
use std::path::Path;
use tidegate_planner::cluster::list_usable_pools;
use tidegate_planner::scenario::{PlannedAccount, PlannedDeadline, PlannedPool, RentalWish, Scenario};
use tidegate_planner::workload::WorkloadJob;
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;
use tidegate_spec::{PlanDeadline, PlanSpec};

/// Adds the offers of `spec`, if it has serverless runs.
pub(super) fn add_offers(
    scenario: &mut Scenario,
    spec: &PlanSpec,
    sizes: &Sizes,
    folder: &Path,
) -> Result<(), PlanError> {
    let Some(given) = &spec.serverless else { return Ok(()) };
    let wish = RentalWish {
        is_low_priority: tier(given.tier) == Tier::LowPriority,
        max_price: given.max_price,
        deadline: given.deadline.map(|deadline| match deadline {
            PlanDeadline::Millis(time) => PlannedDeadline::Time(Millis(time)),
            PlanDeadline::Percent(percent) => PlannedDeadline::Percent(percent),
        }),
        dedicated_after: given.dedicated_after,
        dedicated_after_time: given.dedicated_after_time.map(Millis),
        ..RentalWish::default()
    };
    let mut like = PlannedPool {
        tier: wish.tier(),
        region: given.location.clone(),
        idle: Millis(given.idle),
        order: QueueOrder::People,
        ..PlannedPool::new("", "", agreed::INSTANCES)
    };
    market::apply(&mut like, ("serverless", &given.market), spec, folder)?;

    // A size without a price would leave the whole bill unknown, so it is offered only if all are such.
    let mut offered = sizes.for_serverless(spec, &given.sizes)?;
    if offered.iter().any(|size| like.hourly_price(size).is_some()) {
        offered.retain(|size| like.hourly_price(size).is_some());
    }
    scenario.add_offers(&like, &offered);

    // The stock and the evictions are those of the tier that is asked for.
    if wish.is_low_priority {
        let dedicated = PlannedPool {
            tier: Tier::Dedicated,
            stock_outs: None,
            evictions: Vec::new(),
            zones: Vec::new(),
            ..like
        };
        offered.retain(|size| {
            wish.may_leave_spot() || size.dedicated.is_some_and(|price| Some(price) < size.low_priority)
        });
        scenario.add_offers(&dedicated, &offered);
    }

    scenario.serverless = Some(wish);
    scenario.accounts.push(PlannedAccount {
        region: given.location.clone(),
        max_vms: given.max_vms.unwrap_or(agreed::INSTANCES),
        max_hourly_cost: given.max_hourly_cost,
        max_monthly_cost: given.max_monthly_cost,
    });
    Ok(())
}

/// Removes the offers that suit none of `jobs`. A catalogue has hundreds, and each pool slows a simulation down.
pub(super) fn drop_unusable_offers(scenario: &mut Scenario, jobs: &[WorkloadJob]) {
    if scenario.serverless.is_none() {
        return;
    }
    // A question may raise a quota.
    let usable = list_usable_pools(&Scenario { quotas: Vec::new(), ..scenario.clone() }, jobs);
    // A scenario needs a pool even if no job fits any.
    let mut numbers = 0..;
    scenario.pools.retain(|pool| {
        numbers
            .next()
            .is_some_and(|at| (at == 0 && usable.is_empty()) || !pool.is_offer || usable.contains(&at))
    });

    let mut in_use = BTreeSet::new();
    for pool in &scenario.pools {
        in_use.extend(pool.machines.iter().map(|machine| &machine.size).chain([&pool.size]));
    }
    scenario.sizes.retain(|size| in_use.contains(&size.name));
}
