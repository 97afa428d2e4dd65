//! Sheds the nodes that exceed a lowered quota, a budget or a spending limit: no run starts on them, and each is released
//! once it is idle. A monthly spending limit does not wait for that, but stops the runs.
//!
//! Nothing is stored. Each pass chooses the nodes afresh, so whichever node is idle first is released, and a quota that
//! is raised again takes effect immediately.

use crate::allowance::Period;
use crate::command::{PlanCommand, ReleaseReason};
use crate::ids::{NodeId, PoolId};
use crate::index::Index;
use crate::mutants::{self, Mutant};
use crate::plan::pass::{DrainMode, Plan, PlanInput};
use crate::plan::scaling::scale::stop_and_release;
use crate::state::nodes::Node;
use crate::state::quota::{Account, Quota};
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Stops the runs and releases the VMs of the pools that have reached a monthly spending limit, even during a
/// drain of the cluster. The runs wait, and may use any pool or account that has money left.
pub(crate) fn enforce_caps(input: &PlanInput<'_>, index: &Index, plan: &mut Plan) {
    let state = input.state;
    if mutants::is(Mutant::RunPastCap) {
        return;
    }
    if !state.is_billing() {
        return;
    }
    for (pool, _) in state.pools() {
        let Some((lasts, nodes)) = state.cap_lasts(pool, input.wall).zip(index.pool_nodes(pool)) else {
            continue;
        };
        if lasts > Millis(0) {
            plan.look_again_at(input.now.after(lasts));
            continue;
        }

        let ready = nodes.free().map(|(_, node)| node);
        let coming = nodes.coming().map(|(_, node)| node);
        let cordoned = nodes.cordoned().map(|(_, node)| node);
        for node in ready.chain(coming).chain(cordoned).chain(nodes.draining()) {
            plan.over_quota.insert(node);
            stop_and_release(input, node, ReleaseReason::Capped, plan);
        }
    }
}

/// Sheds all VMs of the pools that have used up a budget, or reached a monthly limit. Otherwise a long queue would keep
/// them busy for ever.
pub(crate) fn shed_unpaid(input: &PlanInput<'_>, index: &Index, plan: &mut Plan) {
    let state = input.state;
    let has_budget = state.quota().has_budget();
    if input.drain != DrainMode::No || (state.rentals().is_empty() && !has_budget) {
        return;
    }
    for (id, pool) in state.pools() {
        let of_money = state.budget_lasts(id, input.wall);
        if of_money == Some(Millis(0)) {
            plan.look_again_at(input.now.after(Period::Month.remaining(input.wall)));
        }

        let mut of_quota = None;
        if has_budget && pool.nodes > 0 && !state.machines().has_pool(id) {
            let (quota, account) = (state.quota(), pool.account());
            of_quota = quota.budget_lasts(&account, input.moment());
            if let Some(renewal) = quota.resets_in(&account, input.moment()) {
                plan.look_again_at(input.now.after(renewal));
            }
        }

        match of_money.into_iter().chain(of_quota).min() {
            Some(Millis(0)) => {
                for (_, node) in index.pool_nodes(id).into_iter().flat_map(|nodes| nodes.free()) {
                    shed_node(input, node, plan);
                }
            }
            Some(lasts) => plan.look_again_at(input.now.after(lasts)),
            None => {}
        }
    }
}

/// Sheds VMs until the others are within their hourly limits, which a rising price or a lowered limit can break. Those
/// that should be free first are chosen.
pub(crate) fn shed_overpriced(input: &PlanInput<'_>, plan: &mut Plan) {
    let state = input.state;
    if input.drain != DrainMode::No || state.rentals().is_empty() {
        return;
    }
    let mut of_pools = BTreeMap::new();
    let mut of_accounts = BTreeMap::new();
    for (id, pool) in state.pools() {
        let [of_pool, of_account] = state.find_hourly_excess(id);
        if of_pool > 0 || of_account > 0 {
            of_pools.insert(id, (pool.settings.region.as_str(), of_pool));
            of_accounts.insert(pool.settings.region.as_str(), of_account);
        }
    }
    if of_pools.is_empty() {
        return;
    }

    // The VMs that go anyway count first.
    let mut nodes =
        Vec::from_iter(state.nodes().filter(|(_, node)| !node.is_coming() && !node.is_cordoned()));
    let stays = |id: &NodeId, node: &Node| node.is_ready() && !plan.over_quota.contains(id);
    nodes.sort_by_key(|(id, node)| (stays(id, node), !node.is_idle(), node.clears, *id));
    for (id, node) in nodes {
        let Some((account, of_pool)) = of_pools.get_mut(&node.pool) else { continue };
        let of_account = of_accounts.entry(*account).or_default();
        if *of_pool == 0 && *of_account == 0 {
            continue;
        }

        let price = state.rentals().vm(id).map_or(0, |vm| vm.price);
        *of_pool = of_pool.saturating_sub(price);
        *of_account = of_account.saturating_sub(price);
        if node.is_ready() {
            shed_node(input, id, plan);
        }
    }
}

fn shed_node(input: &PlanInput<'_>, id: NodeId, plan: &mut Plan) {
    let Some(node) = input.state.node(id) else { return };
    // Replan this pool, because a change in another pool can bring this node back within its limit.
    plan.holds.insert(node.pool);
    if plan.over_quota.insert(id) && node.is_idle() {
        plan.commands.push(PlanCommand::ReleaseNode { node: id, reason: ReleaseReason::PoolShrunk });
    }
}

/// Chooses the nodes that exceed a quota, adds them to `plan.over_quota`, and releases the idle ones.
///
/// Nodes of accounts that borrow are chosen first, then those that should be free first. Machines that joined are never
/// released.
pub(crate) fn shed(input: &PlanInput<'_>, plan: &mut Plan) {
    let state = input.state;
    if mutants::is(Mutant::KeepOverQuota) {
        return;
    }
    if input.drain != DrainMode::No || !state.quota().is_exceeded() {
        return;
    }
    let accounts: BTreeMap<PoolId, (Account, u64)> =
        state.pools().map(|(id, pool)| (id, (pool.account(), pool.capacity().vcpu.into()))).collect();
    let refund = |quota: &mut Quota, node: &Node| {
        if let Some((account, vcpu)) = accounts.get(&node.pool) {
            quota.refund(account, node.stage(), *vcpu, input.moment());
        }
    };

    // The nodes that are leaving count as gone, and the ready ones are candidates.
    let mut quota = state.quota().clone();
    let mut ready: Vec<(NodeId, &Node)> = Vec::new();
    for (id, node) in state.nodes().filter(|(id, _)| !state.is_own_machine(*id)) {
        if node.is_ready() {
            ready.push((id, node));
        } else if !node.is_coming() && !node.is_cordoned() {
            refund(&mut quota, node);
        }
    }
    ready.sort_by_key(|(id, node)| (node.clears, Reverse((node.free.vcpu, node.free.memory_mib)), *id));

    // Shed in three rounds of accounts. A pool is spared for the round once its account exceeds nothing in it.
    for rank in 0..=2 {
        let mut spared = BTreeSet::new();
        for (id, node) in &ready {
            if spared.contains(&node.pool) || plan.over_quota.contains(id) {
                continue;
            }
            let own = accounts.get(&node.pool).and_then(|(account, _)| quota.excess_rank(account));
            if own.is_none_or(|own| own > rank) {
                spared.insert(node.pool);
                continue;
            }

            refund(&mut quota, node);
            shed_node(input, *id, plan);
        }
    }
}
