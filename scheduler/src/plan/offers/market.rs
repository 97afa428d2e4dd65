//! Tracks how many VMs of each offer one serverless queue can still rent in a pass.

use crate::ids::{OfferId, PoolId, RunId, WorkspaceId};
use crate::index::{Nodes, PoolNodes};
use crate::plan::pass::PlanInput;
use crate::plan::scaling::scale::must_probe;
use crate::resources::{Resources, Tier, VmSize};
use crate::state::pools::Pool;
use crate::state::quota::{Account, Quota};
use crate::state::rentals::offers::OfferEvictions;
use crate::time::Millis;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The price that stands in for an unknown one, for each vCPU. It is above every real price.
const UNKNOWN_PRICE: u64 = 1_000_000_000;
/// The number of vCPUs that a GPU counts as in an unknown price.
const VCPUS_PER_GPU: u64 = 16;

/// Returns the price of `size`. Sizes without one come after all others, and compare by their capacity.
pub(crate) fn find_nominal_price(size: &VmSize) -> u64 {
    let Resources { vcpu, gpu_milli, .. } = size.capacity;
    match size.hourly_price_micros {
        0 => UNKNOWN_PRICE.saturating_mul(u64::from(vcpu) + u64::from(gpu_milli) / 1000 * VCPUS_PER_GPU),
        price => price,
    }
}

/// Whose serverless runs share a queue and its VMs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueueOwner<'a> {
    pub(crate) workspace: WorkspaceId,
    /// The team, if it has a quota of VMs.
    pub(crate) team: Option<&'a str>,
}

impl<'a> QueueOwner<'a> {
    /// Returns the owner of the VMs of `pool`, if that holds an offer.
    pub(crate) fn of_pool(pool: &'a Pool) -> Option<QueueOwner<'a>> {
        Some(QueueOwner { workspace: pool.workspace, team: pool.offer.as_ref()?.team.as_deref() })
    }
}

/// An offer as one queue sees it.
pub(crate) struct OfferView<'a> {
    pub(crate) id: OfferId,
    /// The id of `pool`, or `None` if that is only a draft.
    pub(crate) pool_id: Option<PoolId>,
    pub(crate) pool: Cow<'a, Pool>,
    pub(crate) account: Account,
    /// The [nominal](find_nominal_price) price of one VM.
    pub(crate) price: u64,
    evictions: OfferEvictions,
}

impl OfferView<'_> {
    pub(crate) fn capacity(&self) -> &Resources {
        self.pool.capacity()
    }

    pub(crate) fn tier(&self) -> Tier {
        self.account.tier
    }

    /// Returns the price of an hour of work that is kept, for a run that loses `unsaved` and a boot at each eviction.
    pub(crate) fn price_kept_work(&self, unsaved: Millis, now: Millis) -> u64 {
        let lost_milli = self.evictions.predict(unsaved.after(self.pool.usual_boot_time()), now);
        self.price.saturating_add(self.price.saturating_mul(lost_milli) / 1000)
    }
}

/// Quota, or room under a spending limit, that later runs must leave to a run which waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeptRental {
    pub(crate) run: RunId,
    pub(super) account: Account,
    pub(super) scope: KeptScope,
    /// The time by which the VMs that give way should be empty. A later run that ends before may pass.
    pub(super) until: Millis,
}

/// The offers of a region that compete with that of a [`KeptRental`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeptScope {
    Family,
    Tier,
    Region,
}

impl KeptRental {
    /// Returns whether a VM of `account`, on which a run would end at `end`, could delay the run that waits.
    pub(crate) fn binds(&self, account: &Account, end: Millis) -> bool {
        let own = &self.account;
        let competes = match self.scope {
            KeptScope::Family => account.tier == own.tier && account.family == own.family,
            KeptScope::Tier => account.tier == own.tier,
            KeptScope::Region => true,
        };
        competes && account.region == own.region && (end > self.until || end == Millis::NEVER)
    }
}

/// What the VMs of a pass add to the spending of an account, or what released ones take from it.
#[derive(Clone, Copy, Default)]
pub(super) struct AddedSpending {
    pub(super) vms: i64,
    pub(super) hourly: i64,
}

impl AddedSpending {
    pub(super) fn add(&mut self, size: &VmSize, vms: i64) {
        self.vms += vms;
        self.hourly += size.hourly_price_micros as i64 * vms;
    }
}

/// The offers of one queue, with the VMs that the pass has chosen so far.
pub(crate) struct Market<'a> {
    input: &'a PlanInput<'a>,
    pub(crate) owner: QueueOwner<'a>,
    /// The pools that the queue has so far, each with the number of its nodes that are not ready yet.
    pub(super) pools: BTreeMap<OfferId, (PoolId, &'a Pool, u64)>,
    views: BTreeMap<OfferId, Rc<OfferView<'a>>>,
    pub(super) quota: Quota,
    pub(super) spending: BTreeMap<String, AddedSpending>,
    chosen: BTreeMap<OfferId, u64>,
    /// A cache of [`Market::count_within_limits`].
    room: BTreeMap<OfferId, u64>,
    pub(super) kept: Vec<KeptRental>,
}

impl<'a> Market<'a> {
    pub(crate) fn new(input: &'a PlanInput<'a>, nodes: &Nodes, owner: QueueOwner<'a>) -> Market<'a> {
        let mut pools = BTreeMap::new();
        for (id, pool) in input.state.pools().filter(|(_, pool)| QueueOwner::of_pool(pool) == Some(owner)) {
            let coming = nodes.pool(id).map_or(0, |nodes| PoolNodes::coming(nodes).len() as u64);
            pools.extend(pool.offer.as_ref().map(|held| (held.id, (id, pool, coming))));
        }
        Market {
            input,
            owner,
            pools,
            views: BTreeMap::new(),
            quota: input.state.quota().clone(),
            spending: BTreeMap::new(),
            chosen: BTreeMap::new(),
            room: BTreeMap::new(),
            kept: Vec::new(),
        }
    }

    /// Returns the offer `id` with its pool, or with a draft of the pool that it would get.
    pub(crate) fn view(&mut self, id: OfferId) -> Option<Rc<OfferView<'a>>> {
        if let Some(view) = self.views.get(&id) {
            return Some(Rc::clone(view));
        }

        let state = self.input.state;
        let offer = state.offer(id)?;
        let QueueOwner { workspace, team } = self.owner;
        let (pool_id, pool) = match self.pools.get(&id) {
            Some(&(pool_id, pool, _)) => (Some(pool_id), Cow::Borrowed(pool)),
            None => {
                let name = state.workspace_name(workspace);
                let settings =
                    state.build_offer_settings(name, (&offer.region, offer.tier), &offer.size, team);
                (None, Cow::Owned(Pool::new(workspace, settings)))
            }
        };

        let (account, price) = (pool.account(), find_nominal_price(&pool.settings.size));
        let view = Rc::new(OfferView { id, pool_id, pool, account, price, evictions: offer.evictions });
        self.views.insert(id, Rc::clone(&view));
        Some(view)
    }

    /// Returns the number of VMs that `offer` has, or gets in this pass.
    pub(super) fn count_vms(&self, offer: &OfferView<'_>) -> u64 {
        u64::from(offer.pool.nodes) + self.count_chosen(offer)
    }

    fn count_chosen(&self, offer: &OfferView<'_>) -> u64 {
        self.chosen.get(&offer.id).copied().unwrap_or(0)
    }

    /// Returns whether the provider has refused or lost a VM of `offer` so recently that any other offer goes first.
    pub(crate) fn is_distrusted(&self, offer: &OfferView<'_>) -> bool {
        self.input.state.has_just_failed(&offer.pool, self.input.now)
    }

    /// Returns how many VMs of `offer` may be requested now, for a run that would end at `end`.
    pub(crate) fn count_room(&mut self, offer: &OfferView<'_>, end: Millis) -> u64 {
        if self.input.state.retry_at(&offer.pool) > self.input.now || self.is_kept(offer, end) {
            return 0;
        }
        self.count_within_limits(offer)
    }

    pub(super) fn is_kept(&self, offer: &OfferView<'_>, end: Millis) -> bool {
        self.kept.iter().any(|kept| kept.binds(&offer.account, end))
    }

    /// Returns how many of `wanted` VMs of `offer` may be requested at once. After a failure, one VM goes ahead alone.
    pub(super) fn limit_to_probe(&self, offer: &OfferView<'_>, wanted: u64) -> u64 {
        if !must_probe(self.input.state, offer.pool_id.unwrap_or(PoolId::NONE), &offer.pool) {
            return wanted;
        }
        let coming = self.pools.get(&offer.id).map_or(0, |(.., coming)| *coming);
        wanted.min(u64::from(coming + self.count_chosen(offer) == 0))
    }

    /// Returns how many further VMs of `offer` its quota, its spending limits and its pool allow.
    fn count_within_limits(&mut self, offer: &OfferView<'_>) -> u64 {
        if let Some(room) = self.room.get(&offer.id) {
            return *room;
        }

        let input = self.input;
        let of_pool = offer.pool_id.map_or(u64::MAX, |id| input.state.affordable(id, input.wall));
        let room = self
            .count_within_quota(&self.quota, offer)
            .min(self.count_affordable(offer, self.find_spending(offer)))
            .min(of_pool.saturating_sub(self.count_chosen(offer)))
            .min(self.count_open_instances(offer));
        self.room.insert(offer.id, room);
        room
    }

    pub(super) fn count_open_instances(&self, offer: &OfferView<'_>) -> u64 {
        u64::from(offer.pool.settings.max_instances).saturating_sub(self.count_vms(offer))
    }

    pub(super) fn count_within_quota(&self, quota: &Quota, offer: &OfferView<'_>) -> u64 {
        quota.room(&offer.account, offer.capacity().vcpu.into(), self.input.moment())
    }

    pub(super) fn find_spending(&self, offer: &OfferView<'_>) -> AddedSpending {
        self.spending.get(&offer.account.region).copied().unwrap_or_default()
    }

    /// Returns how many further VMs the account of `offer` may have after `change`, whatever they cost.
    pub(super) fn count_open_vms(&self, offer: &OfferView<'_>, change: AddedSpending) -> u64 {
        let Some(account) = self.input.state.rentals().account(&offer.account.region) else {
            return u64::MAX;
        };
        (i64::from(account.terms.max_vms) - i64::from(account.meter.vms) - change.vms).max(0) as u64
    }

    /// Returns how many further VMs of `offer` the limits of its account allow after `change`.
    pub(super) fn count_affordable(&self, offer: &OfferView<'_>, change: AddedSpending) -> u64 {
        let Some(account) = self.input.state.rentals().account(&offer.account.region) else {
            return u64::MAX;
        };
        let limits = account.terms.limits;
        let price = offer.pool.settings.size.hourly_price_micros;

        let is_spent = limits.monthly.is_some_and(|limit| account.meter.month(self.input.wall) >= limit);
        if is_spent || (price == 0 && limits.any()) {
            return 0;
        }
        let hourly = account.meter.hourly.saturating_add_signed(change.hourly);
        let within_hourly = limits.hourly.map_or(u64::MAX, |limit| limit.saturating_sub(hourly) / price);
        within_hourly.min(self.count_open_vms(offer, change))
    }

    /// Takes the quota and the money for `vms` VMs of `offer`.
    pub(crate) fn choose(&mut self, offer: &OfferView<'_>, vms: u64) {
        self.quota.grant(&offer.account, u64::from(offer.capacity().vcpu) * vms, self.input.moment());
        self.spending
            .entry(offer.account.region.clone())
            .or_default()
            .add(&offer.pool.settings.size, vms as i64);
        *self.chosen.entry(offer.id).or_default() += vms;
        self.room.clear();
    }
}
