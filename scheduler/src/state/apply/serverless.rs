//! Stores the [offers](crate::state::rentals::offers) of runs that name no pool, and creates the pools that hold their VMs.

mod former;

use super::{ApplyContext, IndexUpdate, State};
use crate::command::{PoolSettings, QueueOrder, ServerlessTerms, Submit};
use crate::ids::{OfferId, PoolId, WorkspaceId};
use crate::limits::agreed;
use crate::policy::{PoolPolicy, Serverless};
use crate::refusal::{Refusal, check_limit};
use crate::resources::{Tier, VmSize};
use crate::state::migration;
use crate::state::pools::{self, Pool, SERVERLESS};
use crate::state::rentals::RentedPool;
use crate::state::rentals::offers::{HeldOffer, Offer, OfferEvictions};
use crate::time::Millis;

/// The maximum number of nodes in a serverless pool.
const MAX_INSTANCES: u32 = 1000;
/// The time for which a serverless pool keeps an idle node, unless its account has another.
const IDLE_TIME: Millis = Millis::seconds(120);

/// The pool in which a submitted run waits, and what else it may use.
#[derive(Default)]
pub(super) struct ChosenPool {
    pub(super) pool: PoolId,
    pub(super) offers: Vec<OfferId>,
    pub(super) suitable_pools: Vec<PoolId>,
}

impl State {
    /// Stores the offers that can hold a run, and returns them with the pool of the cheapest. The planner moves the run
    /// if another is better by the time that a VM is rented.
    /// An offer is a VM size in one tier of one region. `serverless` lists the sizes of the job's account and tier.
    pub(super) fn choose_offers(
        &mut self,
        workspace: WorkspaceId,
        submit: &Submit,
        serverless: &Serverless,
        context: &mut ApplyContext<'_>,
    ) -> Result<ChosenPool, Refusal> {
        let tier = serverless.tier;
        let others = &submit.settings.other_accounts;
        // Each account can have a list for each of the two tiers.
        check_limit("the number of accounts and tiers", others.len() as u64, 2 * agreed::FALLBACKS as u64)?;
        let mut lists = Vec::from_iter([serverless].into_iter().chain(others));

        // A low-priority run may have to move to dedicated VMs. Only a cloud has a price for each tier, so for other providers
        // the dedicated list is derived, with the same sizes.
        let derived = serverless.clone().with_tier(Tier::Dedicated);
        let lacks_dedicated = lists.iter().all(|list| list.tier == Tier::LowPriority);
        if lacks_dedicated && may_need_dedicated(submit) && self.rentals.account(&serverless.region).is_none()
        {
            lists.push(&derived);
        }

        // Collect the sizes that can hold the run. `team` is set only if the run's team has a quota of VMs, and so pools of its
        // own.
        let team = submit.scheduling.team.as_deref().and_then(|team| self.find_renting_team(workspace, team));
        let mut sizes = Vec::new();
        for list in lists {
            check_limit(
                "the number of VM sizes to choose from",
                list.sizes.len() as u64,
                agreed::SIZES as u64,
            )?;
            let usable = list.sizes.iter().filter(|size| self.can_offer(workspace, submit, team, list, size));
            sizes.extend(usable.map(|size| (list, size)));
        }
        check_limit("the number of offers", (self.offers.len() + sizes.len()) as u64, agreed::OFFERS as u64)?;

        // Move the best size of the requested tier to the front: one within the quota, with a known price, and the
        // cheapest.
        let rank = |(list, size): &(&Serverless, &VmSize)| {
            let price = size.hourly_price_micros;
            (self.exceeds_quota(submit, team, list, size), price == 0, price)
        };
        let refusal = || Refusal::NoSize { need: submit.need.to_string(), tier };
        let in_tier = (0..sizes.len()).filter(|at| sizes[*at].0.tier == tier);
        let best = in_tier.min_by_key(|at| rank(&sizes[*at])).ok_or_else(refusal)?;
        sizes[..=best].rotate_right(1);
        debug_assert_eq!(sizes[0].0.tier, tier, "the first offer is of the requested tier");

        // Only the first offer gets a pool now. The others get theirs when a VM is wanted.
        let mut offers = Vec::new();
        for (list, size) in sizes {
            let offer = self.store_offer(list, size);
            if !offers.contains(&offer) {
                offers.push(offer);
            }
        }
        let pool = self.open_offer(workspace, offers[0], team, context).ok_or_else(refusal)?;
        Ok(ChosenPool { pool, offers, suitable_pools: Vec::new() })
    }

    /// Returns whether `size` could hold the run, in a pool that exists or that can be created.
    fn can_offer(
        &self,
        workspace: WorkspaceId,
        submit: &Submit,
        team: Option<&str>,
        list: &Serverless,
        size: &VmSize,
    ) -> bool {
        if !size.capacity.fits(&submit.need.on(&size.capacity)) {
            return false;
        }
        match self.find_offer(list, size).and_then(|offer| self.find_offer_pool(workspace, offer, team)) {
            Some((_, pool)) => !pool.deleting && pool.can_hold(&submit.need),
            None => pools::check(&PoolSettings::new("", size.clone(), 1)).is_ok(),
        }
    }

    /// Returns whether the run would not fit on `size` even if all quota were free.
    fn exceeds_quota(&self, submit: &Submit, team: Option<&str>, list: &Serverless, size: &VmSize) -> bool {
        if !self.quota.has_allowances() {
            return false;
        }
        let settings = build_pool_settings(&submit.workspace, (&list.region, list.tier), size, false);
        let members = if submit.scheduling.gang.is_some() { submit.count } else { 1 };
        let members_per_node = size.capacity.times(&submit.need.on(&size.capacity)).max(1);
        let nodes = u64::from(members).div_ceil(members_per_node);
        let account = settings.with_team(team.map(str::to_owned)).account();
        !self.quota.could_ever(&account, nodes * u64::from(size.capacity.vcpu))
    }

    fn find_offer(&self, list: &Serverless, size: &VmSize) -> Option<OfferId> {
        let is_same = |offer: &Offer| {
            offer.tier == list.tier && offer.size.name == size.name && offer.region == list.region
        };
        self.offers.iter().find(|(_, offer)| is_same(offer)).map(|(id, _)| id)
    }

    /// Returns the id of the offer of `size` in the tier and region of `list`, which is stored or brought up to date.
    fn store_offer(&mut self, list: &Serverless, size: &VmSize) -> OfferId {
        let id = self.find_offer(list, size).unwrap_or(OfferId(self.offers.len() as u32 + 1));
        let known = self.offer(id);
        if known.is_none_or(|known| known.size != *size || known.provider != list.provider) {
            let evictions = known.map_or(OfferEvictions::default(), |known| known.evictions);
            let Serverless { region, tier, provider, .. } = list.clone();
            self.offers.insert(id, Offer { region, tier, size: size.clone(), provider, evictions });
        }
        id
    }

    /// Returns the pool of an offer, which is created if there is none. A pool that a client has made under the offer's
    /// name is adopted if it has the same VMs.
    /// An offer is a VM size in one tier of one region. `team` is set if the pool is for a team with its own quota of VMs.
    /// Returns `None` if the offer or the workspace is unknown.
    pub(super) fn open_offer(
        &mut self,
        workspace: WorkspaceId,
        id: OfferId,
        team: Option<&str>,
        context: &mut ApplyContext<'_>,
    ) -> Option<PoolId> {
        if let Some((pool, _)) = self.find_offer_pool(workspace, id, team) {
            return Some(pool);
        }
        // Machine versions before offers create no such pool.
        if !self.has_reached(migration::OFFERS) {
            return None;
        }

        let offer = self.offer(id)?;
        let name = &self.workspace_of(workspace)?.name;
        let mut settings = self.build_offer_settings(name, (&offer.region, offer.tier), &offer.size, team);
        settings.provider.clone_from(&offer.provider);

        // Add a number to the name until it is free, or belongs to a pool that can be adopted.
        let plain_name = settings.name.clone();
        let mut number = 1;
        let pool = loop {
            match self.find_pool(workspace, &settings.name) {
                None => break self.add_pool_for_runs(workspace, &settings, context),
                Some((known, pool)) if !self.machines.has_pool(known) && may_adopt(pool, &settings) => {
                    break known;
                }
                Some(_) => number += 1,
            }
            settings.name = format!("{plain_name}-{number}");
        };

        self.pools.get_mut(&pool)?.offer = Some(HeldOffer { id, team: team.map(Box::from) });
        context.touch(IndexUpdate::Pool(pool));
        Some(pool)
    }

    fn add_pool_for_runs(
        &mut self,
        workspace: WorkspaceId,
        settings: &PoolSettings,
        context: &mut ApplyContext<'_>,
    ) -> PoolId {
        let id = self.add_pool(workspace, settings.clone());
        if self.rentals.account(&settings.region).is_some() {
            self.rentals.pools.insert(id, RentedPool::default());
        }
        context.touch(IndexUpdate::Pool(id));
        self.record_pool(settings, context);
        id
    }

    /// Returns the settings of a new pool for `size`.
    pub fn build_offer_settings(
        &self,
        workspace: &str,
        (region, tier): (&str, Tier),
        size: &VmSize,
        team: Option<&str>,
    ) -> PoolSettings {
        let is_rented = self.rentals.account(region).is_some();
        let mut settings = build_pool_settings(workspace, (region, tier), size, is_rented);
        if let Some(team) = team {
            settings.name = format!("{}-team-{team}", settings.name);
        }
        settings
            .with_team(team.map(str::to_owned))
            .with_order(self.default_order())
            .with_idle_time_before_scale_down(
                self.find_serverless_terms(region).idle_time.unwrap_or(IDLE_TIME),
            )
    }

    /// Returns `true` if `pool` still has the settings of an automatically created pool. The name alone proves nothing,
    /// since clients can use it too.
    pub(crate) fn is_as_created_for_runs(&self, id: PoolId, pool: &Pool) -> bool {
        let found = &pool.settings;
        let team = pool.offer.as_ref().and_then(|held| held.team.as_deref());
        let has_same_provider =
            self.rentals.pool(id).is_some() == self.rentals.account(&found.region).is_some();

        // Earlier machine versions added fallbacks, and had another default order.
        let fallbacks = if pool.offer.is_some() { Vec::new() } else { found.policy.fallbacks.clone() };
        let order = if found.order == QueueOrder::People { found.order } else { QueueOrder::Fair };
        let created = self
            .build_offer_settings(&found.workspace, (&found.region, found.tier), &found.size, team)
            .with_provider(found.provider.clone())
            .with_policy(PoolPolicy::default().with_fallbacks(fallbacks))
            .with_order(order);
        has_same_provider && *found == created
    }

    /// Gives the serverless pools of an `account` its new idle time, except those in which an operator has set another.
    pub(super) fn change_idle_times(
        &mut self,
        account: &str,
        new: ServerlessTerms,
        context: &mut ApplyContext<'_>,
    ) {
        let old = self.find_serverless_terms(account).idle_time.unwrap_or(IDLE_TIME);
        let new = new.idle_time.unwrap_or(IDLE_TIME);
        if old == new {
            return;
        }

        let follows = |pool: &Pool| {
            let settings = &pool.settings;
            pool.offer.is_some() && settings.region == account && settings.idle_time_before_scale_down == old
        };
        let pools = self.pools().filter(|(_, pool)| follows(pool));
        for (id, settings) in Vec::from_iter(pools.map(|(id, pool)| (id, pool.settings.clone()))) {
            let settings = settings.with_idle_time_before_scale_down(new);
            self.record_pool(&settings, context);
            if let Some(pool) = self.pools.get_mut(&id) {
                pool.settings = settings;
            }
        }
    }

    /// Adds the lifetime of a VM of `pool` to the record of its offer.
    pub(super) fn record_lifetime(&mut self, pool: PoolId, lived: Millis) -> Option<()> {
        let held = self.pools.get(&pool)?.offer.as_ref()?;
        self.offers.get_mut(&held.id)?.evictions.add_lifetime(lived, self.now);
        Some(())
    }
}

/// Returns `true` if the run may move from low-priority to dedicated VMs.
fn may_need_dedicated(submit: &Submit) -> bool {
    let scheduling = &submit.scheduling;
    scheduling.dedicated_after.is_some()
        || scheduling.deadline.is_some()
        || submit.settings.dedicated_after_time.is_some()
}

fn may_adopt(pool: &Pool, wanted: &PoolSettings) -> bool {
    let has_same_vms = pool.account() == wanted.account() && *pool.capacity() == wanted.size.capacity;
    has_same_vms && pool.offer.is_none() && pool.is_open()
}

fn build_pool_settings(
    workspace: &str,
    (region, tier): (&str, Tier),
    size: &VmSize,
    is_rented: bool,
) -> PoolSettings {
    let suffix = match tier {
        Tier::Dedicated => "",
        Tier::LowPriority => "-low-priority",
    };

    // Include the region in the name, because several cloud accounts may offer a size with the same name.
    let name =
        if is_rented { format!("{region}-{}", size.name.replace('.', "-")) } else { size.name.clone() };
    PoolSettings::new(format!("{SERVERLESS}{name}{suffix}"), size.clone(), MAX_INSTANCES)
        .with_workspace(workspace.to_owned())
        .with_region(region.to_owned())
        .with_tier(tier)
        .with_idle_time_before_scale_down(IDLE_TIME)
}
