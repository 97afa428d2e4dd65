//! Offers: the VM sizes, each in one tier of one region, among which serverless runs choose.
//!
//! A submission lists its sizes in full. The state stores each offer once, with what all runs have learned about it, and
//! gives the run their ids. An offer gets a pool when its first VM is wanted.

use crate::command::{PoolSettings, ServerlessTerms};
use crate::ids::{FNV_OFFSET, OfferId, PoolId, RunId, WorkspaceId, fnv1a};
use crate::resources::{Need, Tier, VmSize};
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// The time after which evictions count half. Spot markets change within hours.
const HALF_LIFE: Millis = Millis::seconds(6 * 3600);
/// The time without an eviction that every offer is credited with, so that one eviction is not taken for a rule.
const PRIOR_LIFE: Millis = Millis::seconds(3600);

/// A VM size in one tier of one region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Offer {
    pub region: String,
    pub tier: Tier,
    /// The size, with the latest price that a submission or the provider has given.
    pub size: VmSize,
    /// Settings for the provider of the offer's pools.
    #[serde(with = "serde_bytes")]
    pub provider: Vec<u8>,
    pub evictions: OfferEvictions,
}

/// Whose VMs of which offer a serverless pool holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HeldOffer {
    pub id: OfferId,
    /// The team, if it has a quota of VMs. All other runs of a workspace share their VMs.
    pub team: Option<Box<str>>,
}

/// How often the VMs of an offer were evicted recently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferEvictions {
    /// The number of evictions, in thousandths.
    evicted: u64,
    /// The sum of the lifetimes of the VMs that are gone.
    lived: Millis,
    /// The time up to which both have decayed.
    at: Millis,
}

impl OfferEvictions {
    fn decay(self, now: Millis) -> OfferEvictions {
        let halvings = now.since(self.at).0 / HALF_LIFE.0;
        let halve = |amount: u64| amount >> halvings.min(63);
        OfferEvictions {
            evicted: halve(self.evicted),
            lived: Millis(halve(self.lived.0)),
            at: self.at.after(Millis(halvings * HALF_LIFE.0)),
        }
    }

    pub(in crate::state) fn add_eviction(&mut self, now: Millis) {
        *self = self.decay(now);
        self.evicted += 1000;
    }

    pub(in crate::state) fn add_lifetime(&mut self, lived: Millis, now: Millis) {
        *self = self.decay(now);
        self.lived = self.lived.after(lived);
    }

    /// Returns how many evictions a VM can expect within `span`, in thousandths.
    pub fn predict(&self, span: Millis, now: Millis) -> u64 {
        let OfferEvictions { evicted, lived, .. } = self.decay(now);
        evicted.saturating_mul(span.0) / lived.after(PRIOR_LIFE).0
    }
}

impl State {
    /// Returns the offer `id`, or `None` if no submission has named it.
    pub fn offer(&self, id: OfferId) -> Option<&Offer> {
        self.offers.get(&id)
    }

    /// Lists the offers among which the run `id` chooses. There are none if it names its pool, or while it is in a
    /// fallback that an operator has named.
    pub fn list_offers(&self, id: RunId) -> &[OfferId] {
        match self.settings(id) {
            Some(settings) if !settings.offers.is_empty() && self.home_pool(id).is_none() => &settings.offers,
            _ => &[],
        }
    }

    /// Returns whether the serverless run `id` may be on the VMs of `pool` without leaving its offers.
    pub fn is_offered_to(&self, id: RunId, pool: &Pool) -> bool {
        self.holds_offer_of(id, pool) || self.may_lodge_in(id, pool)
    }

    pub(crate) fn holds_offer_of(&self, id: RunId, pool: &Pool) -> bool {
        pool.offer.as_ref().is_some_and(|held| self.list_offers(id).contains(&held.id))
            && self.run(id).is_some_and(|run| run.workspace == pool.workspace)
    }

    /// Returns whether a merge may put the run `id`, which needs no GPU, on the CPUs that others leave free on the GPU VMs of
    /// `pool`. No such VM is ever rented for it.
    pub(crate) fn may_lodge_in(&self, id: RunId, pool: &Pool) -> bool {
        let Some((run, settings)) = self.run(id).zip(self.settings(id)) else { return false };
        let PoolSettings { region, tier, size, .. } = &pool.settings;
        let needs_no_gpu = matches!(run.need, Need::Part(part) if part.gpu_milli == 0);
        if !needs_no_gpu
            || size.capacity.gpu_milli == 0
            || pool.offer.is_none()
            || run.workspace != pool.workspace
        {
            return false;
        }

        let mut teams = self.list_teams(self.workspace_name(run.workspace));
        let has_own_sizes = settings.price_bound.is_stated
            || teams.any(|(name, team)| name == run.team() && !team.vm_sizes.is_empty());
        let mut offers = self.list_offers(id).iter().filter_map(|offer| self.offer(*offer));
        self.is_known_to_resume(id)
            && !has_own_sizes
            && offers.any(|offer| offer.tier == *tier && offer.region == *region)
    }

    /// Returns the pool of the node of `attempt`. It differs from that of its `run` only in a serverless array.
    pub fn find_host_pool(&self, attempt: &Attempt, run: &Run) -> PoolId {
        self.node(attempt.node).map_or(run.pool, |node| node.pool)
    }

    /// Returns whether the run `id` has an offer of `tier`.
    pub(crate) fn has_offer_of(&self, id: RunId, tier: Tier) -> bool {
        self.list_offers(id).iter().any(|offer| self.offer(*offer).is_some_and(|offer| offer.tier == tier))
    }

    /// Returns the time that the run `id` waits for a low-priority VM before it may take a dedicated one, if it has one.
    pub(crate) fn find_spot_timeout(&self, id: RunId) -> Option<Millis> {
        self.settings(id)?.dedicated_after_time
    }

    /// Returns a hash that is equal for runs which choose among the same offers by the same rules, or 0 without offers.
    pub(crate) fn hash_offers(&self, id: RunId) -> u64 {
        let offers = self.list_offers(id);
        if offers.is_empty() {
            return 0;
        }
        let Some(settings) = self.settings(id) else { return 0 };

        let bound = settings.price_bound;
        let rules = [bound.max.unwrap_or(0), bound.is_stated.into(), (settings.resumes == Some(true)).into()];
        let parts = offers.iter().map(|offer| u64::from(offer.0)).chain(rules);
        parts.fold(FNV_OFFSET, |hash, part| fnv1a(hash, &part.to_le_bytes()))
    }

    /// Returns the team that a run of `team` rents its VMs as, which is none unless the team has a quota of VMs.
    pub fn find_renting_team<'a>(&self, workspace: WorkspaceId, team: &'a str) -> Option<&'a str> {
        (!team.is_empty() && self.quota.has_team_allowance(self.workspace_name(workspace), team))
            .then_some(team)
    }

    /// Returns the pool that holds the VMs of `offer` for `team`, if it exists.
    pub fn find_offer_pool(
        &self,
        workspace: WorkspaceId,
        offer: OfferId,
        team: Option<&str>,
    ) -> Option<(PoolId, &Pool)> {
        self.pools().find(|(_, pool)| {
            pool.workspace == workspace
                && pool.offer.as_ref().is_some_and(|held| held.id == offer && held.team.as_deref() == team)
        })
    }

    /// Lists the pools that the offers of the run `id` have so far.
    pub(crate) fn list_offer_pools(&self, id: RunId) -> Vec<(PoolId, &Pool)> {
        let Some(run) = self.run(id) else { return Vec::new() };
        let team = self.find_renting_team(run.workspace, run.team());
        let is_of_team = |pool: &Pool| pool.offer.as_ref().is_some_and(|held| held.team.as_deref() == team);
        self.pools().filter(|(_, pool)| is_of_team(pool) && self.holds_offer_of(id, pool)).collect()
    }

    /// Returns the settings of the serverless VMs of `region`.
    pub fn find_serverless_terms(&self, region: &str) -> ServerlessTerms {
        self.rentals.account(region).map(|account| account.terms.serverless).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictions_are_predicted_from_lifetimes_and_fade() {
        let hour = Millis::seconds(3600);
        let mut record = OfferEvictions::default();
        assert_eq!(record.predict(hour, Millis(0)), 0);

        // Five VMs are evicted in nine hours, and the prior adds one hour.
        for _ in 0..5 {
            record.add_eviction(hour);
        }
        record.add_lifetime(Millis(9 * hour.0), hour);
        assert_eq!(record.predict(hour, hour), 500);
        assert_eq!(record.predict(hour, Millis(100 * hour.0)), 0);
    }
}
