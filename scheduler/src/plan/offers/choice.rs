//! Decides which offers a waiting run may use, and on which of them its work costs least.

use super::market::{Market, OfferView};
use crate::demand::Demand;
use crate::ids::RunId;
use crate::job::PriceBound;
use crate::mutants::{self, Mutant};
use crate::plan::moves::deadlines::{Urgency, find_urgency};
use crate::plan::moves::run_moves::check_pool;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::scaling::node_count::{elements_per_node, times};
use crate::resources::{Need, Resources, Tier};
use crate::state::runs::Run;
use crate::time::Millis;
use std::rc::Rc;

/// By default, a run's part of a VM costs at most this multiple of the cheapest offer of its tier.
pub(crate) const PRICE_FACTOR: u64 = 2;
/// The time between two saves that is assumed for a run which has neither saved nor stated its time.
const ASSUMED_SAVE_INTERVAL: Millis = Millis::seconds(3600);

/// Returns whether `cost` is so close to `best` that something else may decide.
pub(super) fn is_near(cost: u64, best: u64) -> bool {
    cost <= best.saturating_add(best / 10)
}

/// An offer that suits a run.
#[derive(Clone)]
pub(super) struct SuitableOffer<'a> {
    pub(super) offer: Rc<OfferView<'a>>,
    /// The most that one element may pay on it.
    pub(super) bound: u64,
    /// The price of the cheapest offer of the same tier.
    cheapest: u64,
    /// Whether it is dedicated, and yet cheaper than the same size as a low-priority VM.
    undercuts_spot: bool,
}

/// What there is to rent for a run.
#[derive(Clone)]
pub(super) struct RentalOption<'a> {
    pub(super) offer: Rc<OfferView<'a>>,
    /// The number of waiting elements that one VM would hold.
    pub(super) per_vm: u64,
    /// The price of one element's work.
    pub(super) cost: u64,
}

/// The tiers that a waiting run may use now.
#[derive(Clone, Copy)]
pub(super) struct TierChoice {
    /// The tiers in order of preference.
    pub(super) tiers: &'static [Tier],
    /// Whether the run waits for a low-priority VM that is already booting for it.
    pub(super) awaits_spot: bool,
}

pub(super) fn choose_tiers(input: &PlanInput<'_>, id: RunId, run: &Run, plan: &mut Plan) -> TierChoice {
    use Tier::{Dedicated, LowPriority};
    let state = input.state;
    let asked = match state.list_offers(id).first() {
        Some(offer) => state.offer(*offer).map(|offer| offer.tier),
        None => state.pool(run.pool).map(|pool| pool.settings.tier),
    };
    let may_leave = run.is_tired() || run.is_timed() || state.find_spot_timeout(id).is_some();

    let (tiers, awaits_spot): (&[Tier], bool) = if asked != Some(LowPriority) {
        (&[Dedicated], false)
    } else if !may_leave || !state.has_offer_of(id, Dedicated) {
        (&[LowPriority], true)
    } else if run.is_tired() {
        (&[Dedicated], false)
    } else {
        match find_urgency(input, (id, run), &state.list_offer_pools(id), plan) {
            Urgency::None => (&[LowPriority], true),
            Urgency::Behind => (&[LowPriority, Dedicated], true),
            Urgency::Tight => (&[Dedicated, LowPriority], true),
            Urgency::Last => (&[Dedicated, LowPriority], false),
        }
    };
    TierChoice { tiers, awaits_spot }
}

/// The offers of one waiting run.
pub(super) struct RunChoice<'a> {
    input: &'a PlanInput<'a>,
    pub(super) id: RunId,
    pub(super) run: &'a Run,
    pub(super) demand: Demand,
    /// The number of equal elements that wait, of this run and of those behind it.
    pub(super) crowd: u64,
    pub(super) offers: Vec<SuitableOffer<'a>>,
    bound: PriceBound,
}

impl<'a> RunChoice<'a> {
    pub(super) fn new(
        input: &'a PlanInput<'a>,
        market: &mut Market<'a>,
        (id, run): (RunId, &'a Run),
        crowd: u64,
    ) -> RunChoice<'a> {
        let state = input.state;
        let demand = Demand { need: find_booked_need(input, id, run), ..run.demand() };
        let mut bound = state.settings(id).map(|settings| settings.price_bound).unwrap_or_default();
        let mut views = Vec::from_iter(state.list_offers(id).iter().filter_map(|offer| market.view(*offer)));

        // A run that names its pool has that offer alone, at any price.
        if views.is_empty() {
            views.extend(state.pool(run.pool).and_then(|pool| market.view(pool.offer.as_ref()?.id)));
            (bound.max, bound.is_stated) = (None, true);
        }
        views.retain(|view| view.pool.can_hold(&run.need));

        let find_cheapest =
            |tier| views.iter().filter(|view| view.tier() == tier).map(|view| view.price).min();
        let [spot, dedicated] = [Tier::LowPriority, Tier::Dedicated].map(find_cheapest);
        let mut offers = Vec::new();
        for view in views.iter().filter(|view| is_open_to(input, id, &demand, view)) {
            let undercuts_spot = view.tier() == Tier::Dedicated
                && views.iter().any(|other| is_same_size(other, view) && other.price > view.price);

            // The dedicated stand-in for a low-priority size is measured against the low-priority ones.
            let own = if view.tier() == Tier::Dedicated { dedicated } else { spot };
            let cheapest = own.unwrap_or(view.price).min(spot.filter(|_| undercuts_spot).unwrap_or(u64::MAX));
            let is_relative = !bound.is_stated && !mutants::is(Mutant::IgnorePriceBound);
            let relative = if is_relative { cheapest.saturating_mul(PRICE_FACTOR) } else { u64::MAX };
            let bound = relative.min(bound.max.unwrap_or(u64::MAX));
            offers.push(SuitableOffer { offer: Rc::clone(view), bound, cheapest, undercuts_spot });
        }
        RunChoice { input, id, run, demand, crowd, offers, bound }
    }

    /// Lists the offers that the run takes when it wants `tier`.
    pub(super) fn list_offers(&self, tier: Tier) -> impl Iterator<Item = &SuitableOffer<'a>> {
        self.offers.iter().filter(move |candidate| candidate.offer.tier() == tier || candidate.undercuts_spot)
    }

    /// Returns when the run would end on a new VM of `offer`.
    pub(super) fn predict_end(&self, offer: &OfferView<'_>) -> Millis {
        self.input.now.after(offer.pool.usual_boot_time()).after(self.demand.time)
    }

    /// Returns whether the run accepts a VM that has `free` left, given what its part costs, and what it would cost to keep
    /// that VM alone.
    pub(super) fn accepts_vm(&self, suitable: &SuitableOffer<'_>, free: &Resources) -> bool {
        let (price, bound) = (suitable.offer.price, suitable.bound);
        if price <= bound {
            return true;
        }

        let capacity = suitable.offer.capacity();
        let need = self.demand.need.on(capacity);
        let fits = times(free, &need);
        let used = capacity.minus(free).unwrap_or_default().dominant_part(capacity);
        let own = need.dominant_part(capacity).max(1);
        let all = used.saturating_add(own.saturating_mul(fits.min(self.crowd).max(1)));
        let part = (u128::from(price) * u128::from(own) / u128::from(all)) as u64;

        // A merge takes a run that resumes off the VM once the others have left.
        if used > 0 && self.input.state.is_known_to_resume(self.id) && self.demand.members == 1 {
            return self.bound.max.is_none_or(|max| part <= max);
        }
        let stays_busy = self.crowd >= times(capacity, &need) || self.demand.members > 1;
        part <= bound && (stays_busy || price <= bound.saturating_mul(PRICE_FACTOR))
    }

    /// Returns whether the run's stated time is so short that it costs less on a ready VM which is too dear than on a new
    /// one, with its boot and its idle time.
    pub(super) fn is_short_for(&self, suitable: &SuitableOffer<'_>) -> bool {
        let (time, pool) = (self.run.expected_time(), &suitable.offer.pool);
        let on_own_vm = time.after(pool.usual_boot_time()).after(pool.settings.idle_time_before_scale_down);
        let cost = |price: u64, time: Millis| u128::from(price) * u128::from(time.0);

        time != Millis::NEVER
            && self.bound.max.is_none_or(|max| suitable.offer.price <= max)
            && cost(suitable.offer.price, time) <= cost(suitable.cheapest, on_own_vm)
    }

    /// Returns what a new VM of `offer` would do for the run, whatever its bound.
    pub(super) fn rate(&self, offer: &Rc<OfferView<'a>>) -> RentalOption<'a> {
        let fits = u64::from(elements_per_node(offer.capacity(), &self.demand.need));
        let members = u64::from(self.demand.members);
        let interval = self.run.terms.as_ref().and_then(|extras| extras.save_interval);
        let interval = interval.unwrap_or(self.run.expected_time().min(ASSUMED_SAVE_INTERVAL));
        let price = offer.price_kept_work(Millis(interval.0 / 2), self.input.now);

        let (per_vm, cost) = match members {
            1 => (fits.min(self.crowd), price / fits.min(self.crowd)),
            _ => (fits, price.saturating_mul(members.div_ceil(fits)) / members),
        };
        RentalOption { offer: Rc::clone(offer), per_vm, cost }
    }

    /// Lists what the run may rent in `tier`, the cheapest first.
    pub(super) fn list_options(&self, tier: Tier) -> Vec<RentalOption<'a>> {
        let state = self.input.state;
        let is_within_bound = |candidate: &&SuitableOffer<'a>| {
            let max_price = state.find_serverless_terms(&candidate.offer.account.region).max_price;
            let is_named = state.list_offers(self.id).is_empty();
            (is_named || max_price.is_none_or(|max| candidate.offer.price <= max))
                && self.accepts_vm(candidate, candidate.offer.capacity())
        };
        let mut options = Vec::from_iter(
            self.list_offers(tier).filter(is_within_bound).map(|candidate| self.rate(&candidate.offer)),
        );
        options.sort_by_key(|option| (option.cost, option.offer.price));
        options
    }

    /// Chooses among `options`, which all have room, the cheapest first. Returns it with the number of offers over which
    /// the run's VMs are spread.
    pub(super) fn choose(
        &self,
        market: &mut Market<'a>,
        options: &[RentalOption<'a>],
    ) -> Option<(RentalOption<'a>, u64)> {
        let best = options.first()?.cost;
        let near = Vec::from_iter(options.iter().filter(|option| is_near(option.cost, best)));

        // Small VMs are released sooner, and low-priority VMs of several sizes are rarely evicted together.
        let vm_cost = |option: &RentalOption<'_>| option.cost.saturating_mul(option.per_vm);
        let smallest = near.iter().map(|option| vm_cost(option)).min()?;
        let small = Vec::from_iter(near.iter().copied().filter(|option| is_near(vm_cost(option), smallest)));
        let count_vms = |option: &RentalOption<'_>| match option.offer.tier() {
            Tier::LowPriority => market.count_vms(&option.offer),
            Tier::Dedicated => 0,
        };
        let chosen = *small.iter().min_by_key(|option| count_vms(option))?;

        // Where the number of VMs is the limit, larger ones run more at once.
        let open = market.count_open_vms(&chosen.offer, market.find_spending(&chosen.offer));
        let wanted =
            self.crowd.div_ceil(chosen.per_vm).min(market.count_within_quota(&market.quota, &chosen.offer));
        if open < wanted {
            let count_unserved = |option: &&RentalOption<'a>| {
                let room = market.count_room(&option.offer, self.predict_end(&option.offer));
                (self.crowd.saturating_sub(room.saturating_mul(option.per_vm)), option.offer.price)
            };
            return Some((near.into_iter().min_by_key(count_unserved)?.clone(), 1));
        }

        let spread = if chosen.offer.tier() == Tier::LowPriority { small.len() as u64 } else { 1 };
        Some((chosen.clone(), spread))
    }
}

/// Returns what the run takes of a VM. One that waits for a node in order to be apart from its group takes all of it.
pub(super) fn find_booked_need(input: &PlanInput<'_>, id: RunId, run: &Run) -> Need {
    let spread = input.state.settings(id).and_then(|settings| settings.spread);
    if spread.is_some_and(|spread| spread.grows_pool) && run.gang().is_none() {
        Need::WholeNode
    } else {
        run.need
    }
}

fn is_open_to(input: &PlanInput<'_>, id: RunId, demand: &Demand, offer: &OfferView<'_>) -> bool {
    let state = input.state;
    match offer.pool_id {
        None => true,
        // The run has passed the checks of its own pool, whose rules may have changed since.
        Some(to) if state.run(id).is_some_and(|run| run.pool == to) => {
            state.may_choose_pool(to) && !state.lacks_tools_for(&offer.pool, id)
        }
        Some(to) => check_pool(state, id, demand, (to, &offer.pool)).is_ok(),
    }
}

fn is_same_size(one: &OfferView<'_>, other: &OfferView<'_>) -> bool {
    one.pool.settings.size.name == other.pool.settings.size.name && one.account.region == other.account.region
}
