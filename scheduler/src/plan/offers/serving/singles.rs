//! Serves the elements of serverless runs that start one by one.

use super::{QueueServer, Served};
use crate::command::{Place, PlanCommand};
use crate::ids::{OfferId, RunId, Slot};
use crate::index::PoolNodes;
use crate::plan::assertions::must_exist;
use crate::plan::offers::choice::{RentalOption, RunChoice, TierChoice, choose_tiers, find_booked_need};
use crate::plan::offers::market::OfferView;
use crate::plan::offers::ready_room::RoomSearch;
use crate::resources::Tier;
use crate::state::runs::Run;
use std::collections::BTreeSet;

/// Which offers a round of the search tries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OfferRound {
    Trusted,
    /// Those that have failed recently, and whose pause is over.
    Retried,
}

impl<'a> QueueServer<'a, '_> {
    /// Serves some of the `elements` of a run that is no gang, on at most `max_vms` VMs.
    pub(super) fn serve_single(
        &mut self,
        (id, run): (RunId, &'a Run),
        elements: u64,
        crowd: u64,
        max_vms: u64,
    ) -> Served {
        let TierChoice { tiers, awaits_spot } = choose_tiers(self.input, id, run, &mut self.pass.plan);
        let join_own_pool = |this: &mut Self| this.join_own_pool((id, run), awaits_spot, elements, max_vms);

        // Most waiting runs end here, and need no list of offers.
        if !self.may_find_ready_room((id, run), tiers[0])
            && let Some(served) = join_own_pool(self)
        {
            return served;
        }

        let mut choice = RunChoice::new(self.input, &mut self.market, (id, run), crowd);
        choice.offers.retain(|candidate| self.count_allowed(id, run, &candidate.offer.pool) > 0);
        if self.is_refused_by_new_nodes(id) {
            return Served::Blocked;
        }

        for round in [OfferRound::Trusted, OfferRound::Retried] {
            for &tier in tiers {
                if round == OfferRound::Trusted
                    && let Some(served) =
                        self.join_ready_vm(&mut choice, tier).or_else(|| join_own_pool(self))
                {
                    return served;
                }
                let served = self.join_coming_vms(&choice, tier, elements, max_vms);
                if let Some(served) = served.or_else(|| self.rent(&choice, (tier, round), elements, max_vms))
                {
                    return served;
                }
            }
        }
        self.wait(&choice, tiers, &|_| 1)
    }

    /// Returns whether a ready VM of another of the run's offers in `tier` has the capacity for it.
    fn may_find_ready_room(&self, (id, run): (RunId, &Run), tier: Tier) -> bool {
        self.market.pools.values().any(|&(other, pool, _)| {
            let has_room = |nodes: &PoolNodes| nodes.last_host(&run.need, 1, &self.taken).is_some();
            other != run.pool
                && pool.settings.tier == tier
                && self.nodes.pool(other).is_some_and(has_room)
                && self.input.state.is_offered_to(id, pool)
        })
    }

    /// Gives a run room on the VMs that are booting for its pool.
    fn join_own_pool(
        &mut self,
        (id, run): (RunId, &Run),
        awaits_spot: bool,
        elements: u64,
        max_vms: u64,
    ) -> Option<Served> {
        let offer = self.market.view(self.input.state.pool(run.pool)?.offer.as_ref()?.id)?;
        let must_leave = !awaits_spot && offer.tier() == Tier::LowPriority;
        if offer.pool_id != Some(run.pool) || must_leave || !self.input.state.may_choose_pool(run.pool) {
            return None;
        }
        self.take_coming_room((id, run), &offer, elements, max_vms)
    }

    fn take_coming_room(
        &mut self,
        (id, run): (RunId, &Run),
        offer: &OfferView<'_>,
        elements: u64,
        max_vms: u64,
    ) -> Option<Served> {
        let part = find_booked_need(self.input, id, run).on(offer.capacity());
        let elements = elements.min(self.count_allowed(id, run, &offer.pool));
        let count = self.coming.get_mut(&offer.id)?.take_fullest(&part, elements, max_vms);
        if count == 0 {
            return None;
        }

        // A VM goes to the runs of its own pool first. Without such rivals, a run follows neither a VM that may be refused
        // again, nor each of the VMs over which its elements are spread.
        let has_rivals = offer.pool_id.is_some_and(|pool| self.queues.contains_key(&pool));
        let would_follow = run.elements.counts().placed == 0 && !self.input.state.has_failed(&offer.pool);
        if has_rivals || would_follow || offer.pool_id.is_none() {
            self.move_to(id, run, offer);
        }
        Some(self.pay(id, run, offer, count))
    }

    /// Returns whether the run may not use an idle node beside the server's data. New nodes would be there too.
    fn is_refused_by_new_nodes(&self, id: RunId) -> bool {
        let state = self.input.state;
        let mut nodes = self.market.pools.values().flat_map(|(pool, ..)| state.list_unconfined_nodes(*pool));
        nodes.any(|node| {
            self.nodes.is_idle(node)
                && !self.input.silent.contains(&node)
                && state.is_kept_for_owners(node, id)
        })
    }

    /// Starts one element on a ready VM of another pool. Drops the offers whose VMs refuse the run from `choice`.
    fn join_ready_vm(&mut self, choice: &mut RunChoice<'a>, tier: Tier) -> Option<Served> {
        let (input, id, run) = (self.input, choice.id, choice.run);
        let found =
            RoomSearch { input, nodes: self.nodes, taken: &self.taken, ledger: &self.pass.growth.quota }
                .find(choice, tier);
        choice.offers.retain(|candidate| !found.futile.contains(&candidate.offer.id));

        let (offer, place) = found.best?;
        self.start((id, run), offer, place)
    }

    fn start(
        &mut self,
        (id, run): (RunId, &'a Run),
        offer: OfferId,
        Place { node, devices }: Place,
    ) -> Option<Served> {
        let offer = self.market.view(offer)?;
        let element = self.take_next_element(id, run)?;
        let until = self.input.now.after(run.demand().time);
        let taken = self.nodes.take_capacity(node, &run.need.on(offer.capacity()), devices, until);
        self.pass.taken.push(must_exist(taken)?);
        if offer.pool_id.is_some_and(|pool| self.input.state.separates_users(pool)) {
            self.taken.insert(node);
        }

        if run.elements.counts().placed == 0 {
            self.move_to(id, run, &offer);
        }
        self.pass.plan.commands.push(PlanCommand::Start { slot: Slot { run: id, element }, node, devices });
        Some(self.pay(id, run, &offer, 1))
    }

    /// Returns a waiting element of a run that does not start in this pass yet.
    fn take_next_element(&mut self, id: RunId, run: &'a Run) -> Option<u32> {
        let commands = &self.pass.plan.commands;
        let unstarted = self.unstarted.entry(id).or_insert_with(|| {
            let started = BTreeSet::from_iter(commands.iter().filter_map(|command| match command {
                PlanCommand::Start { slot, .. } if slot.run == id => Some(slot.element),
                _ => None,
            }));
            Box::new(run.elements.waiting().filter(move |element| !started.contains(element)))
        });
        unstarted.next()
    }

    /// Gives a run room on the booting VMs of any of its offers.
    fn join_coming_vms(
        &mut self,
        choice: &RunChoice<'a>,
        tier: Tier,
        elements: u64,
        max_vms: u64,
    ) -> Option<Served> {
        let suitable = choice.list_offers(tier).find(|candidate| {
            let part = choice.demand.need.on(candidate.offer.capacity());
            let free = self.coming.get(&candidate.offer.id).and_then(|room| room.find_fullest(&part));
            free.is_some_and(|free| choice.accepts_vm(candidate, &free))
        })?;
        self.take_coming_room((choice.id, choice.run), &suitable.offer, elements, max_vms)
    }

    /// Rents VMs of the best offer that has room.
    fn rent(
        &mut self,
        choice: &RunChoice<'a>,
        (tier, round): (Tier, OfferRound),
        elements: u64,
        max_vms: u64,
    ) -> Option<Served> {
        let mut options = choice.list_options(tier);
        options.retain(|option| self.is_in_round(option, round) && self.count_rentable(choice, option) > 0);
        let (option, spread) = choice.choose(&mut self.market, &options)?;
        let offer = &option.offer;

        let elements = elements.min(self.count_allowed(choice.id, choice.run, &offer.pool));
        let vms = (elements / option.per_vm)
            .max(1)
            .div_ceil(spread)
            .min(max_vms)
            .min(self.count_rentable(choice, &option));
        self.market.choose(offer, vms);
        self.coming.entry(offer.id).or_default().add(*offer.capacity(), vms);
        *self.wanted.entry(offer.id).or_default() += vms;

        self.take_coming_room((choice.id, choice.run), offer, elements, vms)
    }

    pub(super) fn is_in_round(&self, option: &RentalOption<'_>, round: OfferRound) -> bool {
        self.market.is_distrusted(&option.offer) == (round == OfferRound::Retried)
    }

    fn count_rentable(&mut self, choice: &RunChoice<'_>, option: &RentalOption<'_>) -> u64 {
        let room = self.market.count_room(&option.offer, choice.predict_end(&option.offer));
        self.market.limit_to_probe(&option.offer, room)
    }
}
