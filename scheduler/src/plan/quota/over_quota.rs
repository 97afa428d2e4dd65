//! Sheds the nodes that exceed a lowered quota or a monthly spending limit: no run starts on them, and each is released
//! once it is idle.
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

/// Stops the runs and releases the VMs of the pools that have reached a spending cap, even during a drain of the
/// cluster.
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

/// Sheds all VMs of the pools that have reached a monthly cost limit. Otherwise a long queue would keep them busy for ever.
pub(crate) fn shed_unpaid(input: &PlanInput<'_>, index: &Index, plan: &mut Plan) {
    let state = input.state;
    if input.drain != DrainMode::No || state.rentals().is_empty() {
        return;
    }
    for (pool, _) in state.pools() {
        let Some(lasts) = state.budget_lasts(pool, input.wall) else { continue };
        if lasts > Millis(0) {
            plan.look_again_at(input.now.after(lasts));
            continue;
        }
        plan.look_again_at(input.now.after(Period::Month.remaining(input.wall)));
        for (_, node) in index.pool_nodes(pool).into_iter().flat_map(|nodes| nodes.free()) {
            if plan.over_quota.insert(node) && state.node(node).is_some_and(Node::is_idle) {
                plan.commands.push(PlanCommand::ReleaseNode { node, reason: ReleaseReason::PoolShrunk });
            }
        }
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
            plan.over_quota.insert(*id);
            // Replan this pool, because a change in another pool can bring this node back within quota.
            plan.holds.insert(node.pool);
            if node.is_idle() {
                plan.commands.push(PlanCommand::ReleaseNode { node: *id, reason: ReleaseReason::PoolShrunk });
            }
        }
    }
}
