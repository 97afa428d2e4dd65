//! Computes how many more nodes each pool can get, and whether they would serve a run.

use super::node_count::{elements_per_node, free_after};
use super::quota_claims::QuotaClaims;
use crate::command::Place;
use crate::demand::Demand;
use crate::ids::{PoolId, RunId};
use crate::index::{Index, Nodes};
use crate::plan::assertions::must_exist;
use crate::plan::pass::PlanInput;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::{PoolInPass, Reservation, ReservationKind};
use crate::plan::quota::kept_quota::KeptQuota;
use crate::plan::scenario::PoolScenario;
use crate::state::nodes::{Draining, Node, NodePhase};
use crate::state::pools::Pool;
use crate::state::run_quota::RunQuotas;
use crate::time::Millis;
use std::collections::BTreeMap;

/// The time for which runs wait until the cloud has deleted a VM, so that their pool can replace it.
const REPLACEMENT_TIME: Millis = Millis::seconds(300);

/// The number of further nodes that each pool can get, computed lazily the first time that a pool is queried.
pub(crate) struct Growth<'a> {
    input: &'a PlanInput<'a>,
    open: BTreeMap<PoolId, u64>,
    /// The ledger of run quotas, with the starts and claims that this pass has decided.
    pub(crate) quota: RunQuotas,
    pub(crate) quota_claims: QuotaClaims,
}

impl<'a> Growth<'a> {
    pub(crate) fn of(input: &'a PlanInput<'a>) -> Growth<'a> {
        let quota = input.state.copy_quota_for_plan(input.moment());
        Growth { input, open: BTreeMap::new(), quota, quota_claims: QuotaClaims::of(input.state) }
    }

    /// Charges the ledger for a claim that this pass has made, so that runs of later pools leave its quota. A claim without
    /// `places` waits for new nodes.
    pub(crate) fn charge_claim(&mut self, id: RunId, pool: &Pool, places: &[Place]) {
        let state = self.input.state;
        let Some(run) = must_exist(state.run(id)) else { return };
        let holdings = match places {
            [] => vec![state.find_holding(id, pool, run.need, run.members(), None)],
            places => state.list_holdings_at(id, pool, run.need, places),
        };
        self.quota.charge_claim(&state.find_subject(id, pool), &holdings, self.input.moment());
    }

    /// Lowers the growth of the pool `id` by the quota that is kept for gangs of other pools. Returns how many nodes its
    /// queue may request at most.
    pub(crate) fn leave_kept_quota(&mut self, index: &Index, id: PoolId) -> u64 {
        let Some((pool, kept)) = self.input.state.pool(id).zip(KeptQuota::find(self.input, index, id)) else {
            return u64::MAX;
        };
        let allowed = kept.count_nodes_for_queue(index, id);
        let open = self.nodes(id, pool).min(allowed);
        self.open.insert(id, open);
        allowed
    }

    /// Returns the number of further nodes that `pool` could request now.
    pub(crate) fn nodes(&mut self, id: PoolId, pool: &Pool) -> u64 {
        let input = self.input;
        *self.open.entry(id).or_insert_with(|| {
            let state = input.state;
            if pool.deleting || state.pool_drain(id).is_some() || state.retry_at(pool) > input.now {
                return 0;
            }
            let headroom = state.quota().room(&pool.account(), pool.capacity().vcpu.into(), input.moment());
            let open = headroom.min(pool.settings.max_instances.saturating_sub(pool.nodes).into());
            open.min(state.affordable(id, input.wall))
        })
    }
}

/// Counts the VMs that `pool` has just lost, and can replace once they are gone.
pub(crate) fn count_lost_nodes(input: &PlanInput<'_>, (id, pool): (PoolId, &Pool), nodes: &Nodes) -> u64 {
    let state = input.state;
    let is_changing = nodes.pool(id).is_some_and(|own| own.is_changing() || own.draining().next().is_some());
    if !is_changing || state.has_failed(pool) || !state.may_choose_pool(id) || state.machines().has_pool(id) {
        return 0;
    }
    let is_replaced = |node: &Node| {
        let is_evicted = node.phase == NodePhase::Draining { why: Draining::Evicted };
        let is_recent = input.now.since(node.since) < REPLACEMENT_TIME;

        // An evicted VM is released as soon as it is empty, however long its runs took to stop.
        let is_going = if is_evicted {
            is_recent || node.attempts.is_empty()
        } else {
            is_recent && node.phase == NodePhase::Leaving
        };
        node.pool == id && is_going
    };
    let lost = nodes.leaving_nodes().filter(|node| state.node(*node).is_some_and(is_replaced)).count() as u64;
    lost.saturating_sub(pool.nodes.saturating_sub(pool.settings.max_instances).into())
}

/// Counts the new nodes that are reserved for runs ahead of `id`, and on which its `demand` neither ends in time nor fits beside.
fn count_reserved_nodes(scenario: &PoolScenario<'_>, id: RunId, demand: &Demand) -> u64 {
    let PoolInPass { input, pool, .. } = scenario.view;
    let capacity = pool.capacity();
    let end = input.now.after(pool.usual_boot_time()).after(demand.time);
    let is_in_the_way = |other: &&Reservation| {
        let beside = input.state.run(other.run).map(|run| free_after(capacity, &run.need.on(capacity), 1));
        other.kind == ReservationKind::Queue
            && end > other.from
            && beside.is_some_and(|beside| !beside.fits(&demand.need.on(capacity)))
    };
    let ahead = scenario.timeline.reservations().iter().take_while(|other| other.run != id);
    ahead.filter(is_in_the_way).map(|other| other.future_nodes as u64).sum()
}

/// Returns whether the nodes that are on their way, and the `growth` nodes that the pool could request, make room for a
/// waiting run. It then needs neither a victim nor a fallback.
pub(crate) fn is_served_by_new_nodes(
    scenario: &PoolScenario<'_>,
    who: Eligibility,
    demand: &Demand,
    growth: u64,
) -> bool {
    let view = scenario.view;
    let supply =
        growth.saturating_add(view.nodes.pool(view.id).map_or(0, |nodes| nodes.coming().len() as u64));
    let supply = supply.saturating_sub(count_reserved_nodes(scenario, who.run, demand));
    let new = supply.saturating_mul(elements_per_node(view.pool.capacity(), &demand.need).into());
    let missing = u64::from(demand.members).saturating_sub(new);
    let count_places = |node| u64::from(scenario.count_places(who, demand, node, &[]));
    new > 0
        && scenario.has_quota_on_new_nodes(&who, demand)
        && (missing == 0 || view.list_ready_nodes().into_iter().map(count_places).sum::<u64>() >= missing)
}
