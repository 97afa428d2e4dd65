//! Finds out why a serverless run gets no VM of its other offers, and what a higher bound on its price would change.

use super::choice::{RunChoice, choose_tiers};
use super::market::Market;
use super::order::find_owner;
use crate::ids::{PoolId, RunId};
use crate::index::Index;
use crate::plan::pass::{Plan, PlanInput};
use crate::resources::VmSize;
use crate::time::Millis;

/// What keeps a serverless run from the offers beside that of its pool.
#[derive(Default)]
pub(crate) struct OfferObstacles {
    /// The sizes within the run's bound that the provider has refused recently.
    pub(crate) out_of_stock: Vec<String>,
    /// The sizes within the run's bound for which quota or a spending limit has no room.
    pub(crate) at_limit: Vec<String>,
    /// A pool of another offer that is booting a VM on which the run fits.
    pub(crate) booting: Option<PoolId>,
    /// The earlier run for which the room is kept.
    pub(crate) kept_for: Option<RunId>,
    /// The cheapest size that could be rented now, but for the run's bound.
    pub(crate) beyond_bound: Option<DearOffer>,
}

/// An offer that costs more than a run allows.
pub(crate) struct DearOffer {
    pub(crate) size: VmSize,
    /// What one element would pay in an hour.
    pub(crate) part: u64,
    /// What it may pay.
    pub(crate) bound: u64,
    pub(crate) boot_time: Millis,
}

/// Returns the obstacles of the waiting run `id`, given the `plan` of a pass. There are none unless it is serverless.
pub(crate) fn find_offer_obstacles(
    input: &PlanInput<'_>,
    index: &Index,
    id: RunId,
    plan: &Plan,
) -> OfferObstacles {
    let state = input.state;
    let mut found = OfferObstacles::default();
    let Some((run, owner)) = state.run(id).zip(find_owner(input, id)) else { return found };

    let mut market = Market::new(input, index.nodes(), owner);
    let members = u64::from(run.members());
    let choice = RunChoice::new(input, &mut market, (id, run), u64::from(run.startable()).max(1));
    let tiers = choose_tiers(input, id, run, &mut Plan::default()).tiers;
    let options = Vec::from_iter(tiers.iter().flat_map(|tier| choice.list_options(*tier)));

    let earlier = plan.kept_rentals.iter().take_while(|kept| kept.run != id);
    let mut rivals = earlier.filter(|kept| find_owner(input, kept.run) == Some(owner));
    let kept = rivals.find(|kept| {
        options
            .iter()
            .any(|candidate| kept.binds(&candidate.offer.account, choice.predict_end(&candidate.offer)))
    });
    found.kept_for = kept.map(|kept| kept.run);

    let mut has_room = false;
    for option in &options {
        let offer = &option.offer;
        let is_booting = market.pools.get(&offer.id).is_some_and(|(.., coming)| *coming > 0);
        let is_rentable = market.count_room(offer, Millis::NEVER) >= members.div_ceil(option.per_vm);
        let is_distrusted = market.is_distrusted(offer);
        has_room |= !is_distrusted && (is_booting || is_rentable);
        if offer.pool_id == Some(run.pool) {
            continue;
        }

        let name = offer.pool.settings.size.name.clone();
        if is_booting {
            found.booting = found.booting.or(offer.pool_id);
        } else if is_distrusted && !found.out_of_stock.contains(&name) {
            found.out_of_stock.push(name);
        } else if !is_distrusted && !is_rentable && !found.at_limit.contains(&name) {
            found.at_limit.push(name);
        }
    }
    if has_room {
        return OfferObstacles { out_of_stock: Vec::new(), at_limit: Vec::new(), ..found };
    }

    let suitable = tiers.iter().flat_map(|tier| choice.list_offers(*tier));
    let dear = suitable
        .filter(|candidate| !choice.accepts_vm(candidate, candidate.offer.capacity()))
        .filter_map(|candidate| {
            let (offer, vms) = (&candidate.offer, members.div_ceil(choice.rate(&candidate.offer).per_vm));
            let size = offer.pool.settings.size.clone();
            let is_rentable = !market.is_distrusted(offer) && market.count_room(offer, Millis::NEVER) >= vms;
            let part = (size.hourly_price_micros * vms).div_ceil(members);
            (is_rentable && part > 0).then(|| DearOffer {
                size,
                part,
                bound: candidate.bound,
                boot_time: offer.pool.usual_boot_time(),
            })
        });
    found.beyond_bound = dear.min_by_key(|offer| offer.part);
    found
}
