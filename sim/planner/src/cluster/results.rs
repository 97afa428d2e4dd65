//! Sums up what pools and teams have used.

use super::costs::{ByReason, TeamUse, divide, divide_all};
use super::gauge::VmUse;
use super::ledger::Ledger;
use super::outcome::{PoolOutcome, TeamOutcome};
use super::vms::PoolLedger;

pub(super) fn pools(ledger: &Ledger<'_>) -> Vec<PoolOutcome> {
    ledger.vms.pools.iter().map(pool).collect()
}

fn pool(pool: &PoolLedger<'_>) -> PoolOutcome {
    let vm_time = vm_time(pool);
    PoolOutcome {
        name: pool.plan.name.clone(),
        vm_time,
        cost: cost(pool, &vm_time),
        vms: pool.vms(),
        most_vms: pool.gauge.most,
        evictions: pool.evictions,
        refused: pool.refused,
        series: pool.gauge.series.clone(),
    }
}

/// The time in which VMs had jobs is divided in proportion to what the jobs took of them.
fn vm_time(pool: &PoolLedger<'_>) -> ByReason {
    let spent = |what: VmUse| pool.gauge.spent[what as usize];
    let sum = |part: fn(&TeamUse) -> u64| pool.teams.iter().map(part).sum();
    let weights = [sum(|team| team.work), sum(|team| team.lost), sum(|team| team.checkpoints)];
    let [work, lost, checkpoints] = divide(spent(VmUse::Busy), weights);
    let (boot, idle, drain) = (spent(VmUse::Boot), spent(VmUse::Idle), spent(VmUse::Drain));
    ByReason { work, lost, checkpoints, boot, idle, drain }
}

/// `None` if the price is unknown, unless there was nothing to pay.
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
            // Nobody used the pool: its owner pays for it.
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
