//! Recalculates what a serverless run may rent.

use super::capacity::hosted;
use super::quota::NaiveQuota;
use super::runs::startable;
use tidegate_scheduler::State;
use tidegate_scheduler::command::PoolSettings;
use tidegate_scheduler::ids::{OfferId, PoolId, RunId};
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::rentals::offers::Offer;
use tidegate_scheduler::state::runs::Run;

pub(crate) fn is_serverless(state: &State, id: RunId) -> bool {
    !state.list_offers(id).is_empty()
}

/// Returns the tier that the serverless run `id` has asked for.
pub(crate) fn find_asked_tier(state: &State, id: RunId) -> Option<Tier> {
    Some(state.offer(*state.list_offers(id).first()?)?.tier)
}

/// Returns the cheapest offer of `tier` that the run `id` has.
pub(crate) fn find_cheapest(state: &State, id: RunId, tier: Tier) -> Option<(OfferId, &Offer)> {
    let offers = state.list_offers(id).iter().filter_map(|offer| Some((*offer, state.offer(*offer)?)));
    offers.filter(|(_, offer)| offer.tier == tier).min_by_key(|(_, offer)| offer.size.hourly_price_micros)
}

/// Lists the waiting runs that could start in the pool `id`: its own, and the serverless ones of other pools.
pub(crate) fn list_takers<'a>(state: &'a State, id: PoolId, pool: &Pool) -> Vec<(RunId, &'a Run)> {
    let waiting = state.runs().iter().filter(|(_, run)| startable(run) > 0);
    waiting.filter(|(other, run)| run.pool == id || state.is_offered_to(*other, pool)).collect()
}

/// Counts the running members that may get a VM of `pool` in order to return to it.
pub(crate) fn count_returning(state: &State, pool: &Pool) -> u64 {
    let is_away = |run: RunId| state.home_pool(run).is_some() || state.is_offered_to(run, pool);
    let returning = state.attempts().filter(|(_, attempt)| {
        let host = state.node(attempt.node).and_then(|node| state.pool(node.pool));
        host.is_some_and(|host| host.settings.tier == Tier::Dedicated)
            && state.is_known_to_resume(attempt.slot.run)
            && is_away(attempt.slot.run)
    });
    if pool.settings.tier == Tier::LowPriority { returning.count() as u64 } else { 0 }
}

/// Returns whether the free quota allows the VMs of `offer` that the serverless `run` needs to start.
pub(crate) fn has_quota_for(state: &State, run: &Run, offer: &Offer, members: u32) -> bool {
    let settings = PoolSettings::new("", offer.size.clone(), 1)
        .with_workspace(state.workspace_name(run.workspace).into())
        .with_region(offer.region.clone())
        .with_tier(offer.tier)
        .with_team(state.find_renting_team(run.workspace, run.team()).map(str::to_owned));
    let nodes = members.div_ceil(hosted(&offer.size.capacity, &run.need).max(1));
    NaiveQuota::of(state, |_| true).available(&settings)
        >= i64::from(nodes) * i64::from(offer.size.capacity.vcpu)
}
