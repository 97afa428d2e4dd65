//! Sums up what pools and teams have used.

use tidegate_scheduler::resources::Resources;

use super::costs::{ByReason, ResourceUse, TeamUse, divide, divide_all};
use super::gauge::VmUse;
use super::ledger::Ledger;
use super::outcome::{PoolOutcome, TeamOutcome};
use super::vms::PoolLedger;
use crate::scenario::Scenario;

pub(super) fn pools(ledger: &Ledger<'_>) -> Vec<PoolOutcome> {
    ledger.vms.pools.iter().map(|one| pool(ledger.scenario, one)).collect()
}

fn pool(scenario: &Scenario, pool: &PoolLedger<'_>) -> PoolOutcome {
    let vm_time = vm_time(pool);
    let sizes = scenario.list_sizes(pool.plan);
    // Machines of different sizes all exist for the same time, so use their mean size.
    let of = |taken: u128, amount: fn(&Resources) -> u32| {
        let of_size =
            sizes.iter().map(|(size, count)| u128::from(amount(&size.capacity)) * u128::from(*count));
        let paid =
            of_size.sum::<u128>() * u128::from(vm_time.total()) / u128::from(pool.plan.max_nodes.max(1));
        ResourceUse { taken, paid }
    };
    PoolOutcome {
        name: pool.plan.name.clone(),
        vm_time,
        cost: cost(pool, &vm_time),
        vcpu: of(pool.taken[0], |capacity| capacity.vcpu),
        gpus: of(pool.taken[1], |capacity| capacity.gpu_milli),
        busy: pool.gauge.spent[VmUse::Busy as usize],
        vms: pool.vms(),
        max_vms: pool.gauge.peak,
        evictions: pool.evictions,
        refused: pool.refused,
        series: pool.gauge.series.clone(),
    }
}

/// Returns the VM time of `pool` that is paid for, by reason.
///
/// Standing VMs count for the length of the cost window. Work that they do outside the window fills their free time
/// within it, as it would if such windows followed each other. Only work beyond that costs more.
fn vm_time(pool: &PoolLedger<'_>) -> ByReason {
    let spent = |what: VmUse| pool.gauge.spent[what as usize];
    let sum = |part: fn(&TeamUse) -> u64| pool.teams.iter().map(part).sum::<u64>();
    let weights = [sum(|team| team.work), sum(|team| team.lost), sum(|team| team.checkpoints)];
    // Cap at the busy time: if jobs have different dominant resources, their shares of one VM can add up to more than
    // one.
    let taken = sum(TeamUse::total).min(spent(VmUse::Busy));
    let [work, lost, checkpoints] = divide(taken, weights);
    let mut outside = pool.gauge.outside;
    let mut within = |time: u64| {
        let less = time.min(outside);
        outside -= less;
        time - less
    };
    let idle = within(spent(VmUse::Idle) + pool.gauge.rest_of_window());
    let unused = within(spent(VmUse::Busy) - taken);
    ByReason { work, unused, lost, checkpoints, boot: spent(VmUse::Boot), idle, drain: spent(VmUse::Drain) }
}

/// Returns the cost of `vm_time` in `pool`. Returns `None` if the price is unknown, unless there was nothing to pay.
fn cost(pool: &PoolLedger<'_>, vm_time: &ByReason) -> Option<ByReason> {
    let price = pool.plan.hourly_price(pool.size);
    price.or_else(|| (vm_time.total() == 0).then_some(0)).map(|price| vm_time.cost(price))
}

pub(super) fn teams(ledger: &Ledger<'_>) -> Vec<TeamOutcome> {
    let names = ledger.teams.names();
    let mut teams: Vec<TeamOutcome> =
        names.map(|team| TeamOutcome { team, vm_time: 0, cost: Some(0) }).collect();
    for pool in &ledger.vms.pools {
        let mut weights: Vec<u64> = pool.teams.iter().map(TeamUse::total).collect();
        if weights.iter().all(|weight| *weight == 0) {
            // If no team used the pool, its owner pays for it.
            weights[pool.plan.team.as_deref().map_or(0, |team| ledger.teams.number(team))] = 1;
        }
        let vm_time = vm_time(pool);
        let times = divide_all(vm_time.total(), &weights);
        let costs = cost(pool, &vm_time).map(|cost| divide_all(cost.total(), &weights));
        for (number, team) in teams.iter_mut().enumerate().filter(|(number, _)| weights[*number] > 0) {
            team.vm_time += times[number];
            team.cost = team.cost.zip(costs.as_ref()).map(|(sum, costs)| sum + costs[number]);
        }
    }
    teams
}
