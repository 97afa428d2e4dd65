//! Chooses the offer of a serverless gang. Its members all use one offer, whose pool rents for it as any pool does.

use super::singles::OfferRound;
use super::{QueueServer, Served};
use crate::ids::RunId;
use crate::plan::offers::choice::{RentalOption, RunChoice, choose_tiers, is_near};
use crate::state::runs::Run;
use std::collections::BTreeMap;

impl<'a> QueueServer<'a, '_> {
    pub(super) fn serve_gang(&mut self, (id, run): (RunId, &'a Run)) -> Served {
        let tiers = choose_tiers(self.input, id, run, &mut self.pass.plan).tiers;
        let members = u64::from(run.demand().members);
        let mut choice = RunChoice::new(self.input, &mut self.market, (id, run), members);
        choice.offers.retain(|candidate| self.count_allowed(id, run, &candidate.offer.pool) > 0);

        let rated = choice.offers.iter().map(|candidate| choice.rate(&candidate.offer));
        let missing =
            BTreeMap::from_iter(rated.map(|option| (option.offer.id, self.count_missing(&choice, &option))));
        let count_vms = |option: &RentalOption<'_>| missing[&option.offer.id];

        for round in [OfferRound::Trusted, OfferRound::Retried] {
            for &tier in tiers {
                let mut options = choice.list_options(tier);
                options.retain(|option| {
                    let room = self.market.count_room(&option.offer, choice.predict_end(&option.offer));
                    count_vms(option) == 0 || (self.is_in_round(option, round) && room >= count_vms(option))
                });

                // VMs that are paid for go first, and the gang does not move for a small gain.
                let Some(best) = options.first() else { continue };
                let is_own = |option: &RentalOption<'_>| option.offer.pool_id == Some(run.pool);
                let rank = |option: &&RentalOption<'_>| {
                    (count_vms(option) > 0, !(is_own(option) && is_near(option.cost, best.cost)))
                };
                let chosen = options.iter().min_by_key(rank).unwrap_or(best);
                return self.assign_gang(&choice, chosen, count_vms(chosen));
            }
        }
        self.wait(&choice, tiers, &count_vms)
    }

    /// Counts the VMs of `option` that the gang needs beyond those that are free or booting.
    fn count_missing(&self, choice: &RunChoice<'_>, option: &RentalOption<'_>) -> u64 {
        let (offer, need) = (&option.offer, &choice.demand.need);
        let is_own = offer.pool_id == Some(choice.run.pool);

        let hosts = offer.pool_id.and_then(|pool| self.nodes.pool(pool)).map(|nodes| nodes.hosts(need));
        let usable = hosts.iter().flatten().filter(|(node, _)| is_own || !self.taken.contains(node));
        let free: u64 = usable.map(|(_, members)| u64::from(*members)).sum();
        let coming =
            self.coming.get(&offer.id).map_or(0, |room| room.count_places(&need.on(offer.capacity())));

        choice.crowd.saturating_sub(free.saturating_add(coming)).div_ceil(option.per_vm)
    }

    /// Queues the gang in the pool of `option`, and keeps the `missing` VMs and those that exist from later runs.
    fn assign_gang(&mut self, choice: &RunChoice<'_>, option: &RentalOption<'_>, missing: u64) -> Served {
        let (id, run, offer) = (choice.id, choice.run, &option.offer);
        if offer.pool_id == Some(run.pool) {
            self.gang_pools.insert(run.pool);
        } else {
            self.left_pools.insert(run.pool);
        }
        self.move_to(id, run, offer);

        // A gang that pauses after a partial supply rents nothing now.
        if run.gang_at() > self.input.now {
            return Served::Skipped;
        }
        self.market.choose(offer, missing);

        let need = &choice.demand.need;
        let mut members = choice.crowd;
        let hosts = offer.pool_id.and_then(|pool| self.nodes.pool(pool)).map(|nodes| nodes.hosts(need));
        for (node, places) in hosts.into_iter().flatten() {
            if members > 0 {
                self.taken.insert(node);
                members = members.saturating_sub(places.into());
            }
        }
        self.coming.entry(offer.id).or_default().take(&need.on(offer.capacity()), members);
        self.pay(id, run, offer, choice.crowd)
    }
}
