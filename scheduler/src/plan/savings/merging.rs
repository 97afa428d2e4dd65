//! Empties half-empty VMs into the spare room of others, or into one VM that costs less.
//!
//! The runs of a VM save at different times, so each leaves at its own save. Nothing is stored in between: once the first
//! has left, emptying the VM pays all the more.

mod spare_room;

use super::{BusyPools, SavingUnit, find_save_interval, is_movable, keeps_all_vms};
use crate::command::{Place, PlanCommand, Relocation, RelocationPurpose};
use crate::gpus::Devices;
use crate::ids::{Fence, NodeId, PoolId, RunId};
use crate::index::Index;
use crate::mutants::{self, Mutant};
use crate::packing::{FreeCapacity, free_capacity, task_shape};
use crate::plan::moves::run_moves::check_pool;
use crate::plan::offers::{Market, OfferView, QueueOwner, find_nominal_price};
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::eligibility::Eligibility;
use crate::resources::{Need, Resources};
use crate::state::nodes::Node;
use crate::state::pools::Pool;
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;
use spare_room::SpareRoom;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The maximum number of saves at which one pass looks for a merge.
const SAVES_PER_PASS: usize = 16;
/// The maximum number of other VMs that are tried as partners for one larger VM.
const PARTNERS: usize = 64;
/// The time within which the runs of a merge arrive on a new VM.
const MERGE_TIME: Millis = Millis::seconds(3600);
/// The time for which a merged run stays where it is.
const MIN_STAY: Millis = Millis::seconds(1800);
/// Run times are heavy-tailed, so an attempt is expected to go on for this many times its age.
const AGES_LEFT: u64 = 4;

/// An attempt that could leave its VM.
#[derive(Clone, Copy)]
struct VmTenant<'a> {
    fence: Fence,
    attempt: &'a Attempt,
    run: &'a Run,
}

/// A VM all of whose attempts could leave.
struct EmptiableVm<'a> {
    id: NodeId,
    pool: &'a Pool,
    price: u64,
    /// How full it is, by [`measure_use`].
    used: u64,
    /// The attempts of runs that have saved, the largest first.
    tenants: Vec<VmTenant<'a>>,
    /// Whether there are others. Most runs end before their first save, so these need no room elsewhere.
    has_newcomers: bool,
    /// The time for which the VM would probably be needed otherwise.
    lifetime: Millis,
    /// The time until the last attempt has saved or ended.
    emptying_time: Millis,
}

/// The merges of one pass.
pub(super) struct Merges<'a> {
    input: &'a PlanInput<'a>,
    index: &'a Index,
    saves_left: usize,
    /// The nodes that an earlier merge of this pass has left or filled.
    changed: BTreeSet<NodeId>,
}

impl<'a> Merges<'a> {
    pub(super) fn new(input: &'a PlanInput<'a>, index: &'a Index) -> Merges<'a> {
        Merges { input, index, saves_left: SAVES_PER_PASS, changed: BTreeSet::new() }
    }

    /// Moves `unit` if it has just saved, and emptying its VM pays. Returns whether it is stopped.
    pub(super) fn consider(&mut self, unit: &SavingUnit<'_>, busy: &mut BusyPools, plan: &mut Plan) -> bool {
        let is_fresh = unit.is_fresh(self.input.now) || mutants::is(Mutant::MergeAnyTime);
        if !is_fresh || unit.run.gang().is_some() || self.saves_left == 0 {
            return false;
        }
        let (fence, attempt) = unit.attempts[0];
        let Some(vm) = self.inspect(attempt.node, Some(fence), plan) else { return false };
        self.saves_left -= 1;

        let SpareRoom { places: spare, rest } = self.fill_spare_room(&vm, busy, plan);
        let replacement = if rest.is_empty() { None } else { self.find_replacement(&vm, &rest, busy, plan) };
        let (hourly_saving, new_vm) = match replacement {
            Some((saving, offer, takes_all)) => {
                (saving, (takes_all || !spare.contains_key(&fence)).then_some(offer))
            }
            None if rest.is_empty() && pays(&[&vm], 0) => (share_saving(&[&vm], 0), None),
            None => return false,
        };

        let (pool, places) = match (&new_vm, spare.get(&fence)) {
            (Some(offer), _) => match offer.pool_id {
                Some(pool) => (pool, Vec::new()),
                // The next pass follows at once, and finds the pool.
                None => {
                    let team =
                        vm.pool.offer.as_ref().and_then(|held| held.team.as_deref()).map(str::to_owned);
                    plan.commands.push(PlanCommand::OpenOffer {
                        workspace: unit.run.workspace,
                        offer: offer.id,
                        team,
                    });
                    return false;
                }
            },
            (None, Some(&(pool, place))) => (pool, vec![place]),
            (None, None) => return false,
        };
        if !self.is_admitted(unit, pool, &places) {
            return false;
        }

        // The stop and the VM are one entry, so that no other request can take the quota in between.
        if new_vm.is_some() {
            plan.request_nodes(pool, 1);
        }
        self.changed.extend(places.iter().map(|place| place.node).chain([vm.id]));
        let purpose = RelocationPurpose::Merge { hourly_saving };
        busy.relocate(Relocation { run: unit.id, fences: vec![fence], pool, places, purpose }, plan);
        true
    }

    /// Returns the node `id` if it would be released once empty, and all its attempts can move. The attempt `saved` can
    /// move now.
    fn inspect(&self, id: NodeId, saved: Option<Fence>, plan: &Plan) -> Option<EmptiableVm<'a>> {
        let PlanInput { state, now, .. } = *self.input;
        let node = state.node(id).filter(|node| self.is_usable(id, node, plan))?;
        let pool = state.pool(node.pool)?;
        if keeps_all_vms(state, self.index, node.pool) || state.is_own_machine(id) {
            return None;
        }

        let price = find_nominal_price(&pool.settings.size);
        let mut vm = EmptiableVm {
            id,
            pool,
            price,
            used: measure_use(pool.capacity(), &free_capacity(&node.free, node.gpus)),
            tenants: Vec::new(),
            has_newcomers: false,
            lifetime: Millis(0),
            emptying_time: Millis(0),
        };
        for (fence, attempt) in state.attempts_on(id).filter(|(_, attempt)| attempt.stopping.is_none()) {
            let run =
                state.run(attempt.slot.run).filter(|run| run.gang().is_none() && attempt.loan.is_none())?;
            if !is_movable(state, attempt.slot.run, run) {
                return None;
            }
            let age = now.since(attempt.placed);
            let Some(interval) = find_save_interval(run) else {
                (vm.has_newcomers, vm.emptying_time) = (true, vm.emptying_time.max(age));
                continue;
            };

            // A run that has stopped saving would hold the VM for an unknown time.
            let next_save = attempt.find_last_save().unwrap_or(attempt.placed).after(interval);
            let was_merged =
                run.terms.as_ref().is_some_and(|extras| extras.merged.contains_key(&attempt.slot.element));
            let stay = if was_merged { MIN_STAY.since(age) } else { Millis(0) };
            if now > next_save.after(interval) || (Some(fence) == saved && stay > Millis(0)) {
                return None;
            }
            if Some(fence) != saved {
                vm.emptying_time = vm.emptying_time.max(next_save.since(now)).max(stay);
            }

            let expected = Millis(age.0.saturating_mul(AGES_LEFT));
            vm.lifetime = vm.lifetime.max(expected.min(attempt.stated_end().since(now)));
            vm.tenants.push(VmTenant { fence, attempt, run });
        }

        let measure = |needs: &Resources| (needs.gpu_milli > 0, needs.dominant_part(pool.capacity()));
        vm.tenants.sort_by_key(|tenant| Reverse(measure(&tenant.attempt.resources)));
        Some(vm)
    }

    /// Returns whether a merge may empty or fill `node`.
    fn is_usable(&self, id: NodeId, node: &Node, plan: &Plan) -> bool {
        let is_taken =
            plan.spared.contains(&id) || plan.over_quota.contains(&id) || self.changed.contains(&id);
        node.is_ready() && !is_taken && !self.input.silent.contains(&id)
    }

    /// Returns whether the run's part of a VM of `pool` is within the price that it has stated, if the VM has `left` free.
    fn is_within_price(&self, id: RunId, run: &Run, pool: &Pool, left: &FreeCapacity) -> bool {
        let Some(max) = self.input.state.settings(id).and_then(|settings| settings.price_bound.max) else {
            return true;
        };
        let capacity = pool.capacity();
        let used = to_used(capacity, left).dominant_part(capacity).max(1);
        let own = run.need.on(capacity).dominant_part(capacity);
        u128::from(find_nominal_price(&pool.settings.size)) * u128::from(own)
            <= u128::from(max) * u128::from(used)
    }

    /// Finds a new serverless VM that replaces `vm` for its `rest`, or else replaces `vm` and one other. Returns what each
    /// tenant saves, the offer, and whether it takes all tenants.
    fn find_replacement(
        &self,
        vm: &EmptiableVm<'a>,
        rest: &[VmTenant<'a>],
        busy: &BusyPools,
        plan: &Plan,
    ) -> Option<(u64, Rc<OfferView<'a>>, bool)> {
        let state = self.input.state;
        let owner = QueueOwner::of_pool(vm.pool)?;

        // The VM of an earlier merge may be the one that these tenants need.
        let is_booting = state.claims().any(|(_, claim)| claim.is_restart && claim.waits_for_nodes());
        let has_rented =
            plan.commands.iter().any(|command| matches!(command, PlanCommand::RequestNode { .. }));
        if is_booting || has_rented || vm.has_newcomers {
            return None;
        }

        let mut market = Market::new(self.input, self.index.nodes(), owner);
        let offers = self.list_rentable_offers(&mut market, vm, busy);
        let find_cheapest = |tenants: &[VmTenant<'_>], vms: &[&EmptiableVm<'_>]| {
            let offer = offers
                .iter()
                .take_while(|offer| pays(vms, offer.price))
                .find(|offer| self.holds_all(offer, tenants))?;
            let saving = vms.iter().map(|vm| vm.price).sum::<u64>() - offer.price;
            Some((saving, share_saving(vms, offer.price), Rc::clone(offer)))
        };
        if let Some((_, each, offer)) = find_cheapest(rest, &[vm]) {
            return Some((each, offer, false));
        }

        let pools = state.list_offer_pools(vm.tenants[0].attempt.slot.run);
        let same_tier = pools.iter().filter(|(_, pool)| pool.settings.tier == vm.pool.settings.tier);
        let nodes = same_tier.filter_map(|(id, _)| self.index.pool_nodes(*id)).flat_map(|nodes| nodes.free());
        let partners = nodes
            .filter(|(_, id)| *id != vm.id)
            .take(PARTNERS)
            .filter_map(|(_, id)| self.inspect(id, None, plan))
            .filter(|other| !other.has_newcomers && !other.tenants.is_empty());
        let pairs = partners
            .filter_map(|other| find_cheapest(&[&vm.tenants[..], &other.tenants].concat(), &[vm, &other]));
        pairs.max_by_key(|(saving, ..)| *saving).map(|(_, each, offer)| (each, offer, true))
    }

    /// Lists the offers of the tier of `vm` that could be rented at once, the cheapest first.
    fn list_rentable_offers(
        &self,
        market: &mut Market<'a>,
        vm: &EmptiableVm<'a>,
        busy: &BusyPools,
    ) -> Vec<Rc<OfferView<'a>>> {
        let state = self.input.state;
        let ids = BTreeSet::from_iter(
            vm.tenants.iter().flat_map(|tenant| state.list_offers(tenant.attempt.slot.run)),
        );
        let mut offers = Vec::from_iter(ids.into_iter().filter_map(|id| market.view(*id)));
        offers.retain(|offer| {
            let max_price = state.find_serverless_terms(&offer.account.region).max_price;
            offer.tier() == vm.pool.settings.tier
                && max_price.is_none_or(|max| offer.price <= max)
                && !state.has_failed(&offer.pool)
                && offer.pool_id.is_none_or(|pool| !busy.contains(self.index, pool) && state.may_choose_pool(pool))
                // A VM that is evicted often would lose more than it saves.
                && offer.price_kept_work(MERGE_TIME, self.input.now) <= offer.price + offer.price / 10
                && market.count_room(offer, Millis::NEVER) > 0
        });
        offers.sort_by_key(|offer| offer.price);
        offers
    }

    fn holds_all(&self, offer: &OfferView<'_>, tenants: &[VmTenant<'_>]) -> bool {
        let state = self.input.state;
        let empty = Node::requested(PoolId::NONE, *offer.capacity(), Millis(0));
        let mut free = Some(free_capacity(&empty.free, empty.gpus));
        for tenant in tenants {
            free = free.and_then(|free| place_on(&free, &tenant.run.need)).map(|(_, left)| left);
        }

        let suits = |tenant: &VmTenant<'_>, left: &FreeCapacity| {
            let id = tenant.attempt.slot.run;
            state.list_offers(id).contains(&offer.id)
                && self.is_within_price(id, tenant.run, &offer.pool, left)
        };
        free.is_some_and(|left| tenants.iter().all(|tenant| suits(tenant, &left)))
    }

    /// Returns whether the rules of the pool `to` let `unit` start in `places`, or on a new VM if there are none.
    fn is_admitted(&self, unit: &SavingUnit<'_>, to: PoolId, places: &[Place]) -> bool {
        let state = self.input.state;
        let demand = unit.run.demand();
        let Some(pool) =
            state.pool(to).filter(|pool| check_pool(state, unit.id, &demand, (to, pool)).is_ok())
        else {
            return false;
        };
        unit.imagine_in(self.input, self.index, (to, pool), |scenario| match places {
            [] => scenario.has_quota(&Eligibility::new(unit.id, &demand), &demand),
            places => scenario.fits_at(unit.id, &demand, places),
        })
    }
}

/// Returns whether replacing `vms` by a VM of `new_price`, which is 0 for none, saves a tenth of their price, and more than
/// the moves cost.
fn pays(vms: &[&EmptiableVm<'_>], new_price: u64) -> bool {
    let price: u64 = vms.iter().map(|vm| vm.price).sum();
    let emptying_time = vms.iter().map(|vm| vm.emptying_time).max().unwrap_or_default();
    let lifetime = vms.iter().map(|vm| vm.lifetime).min().unwrap_or_default();
    if new_price > price - price / 10 || (new_price > 0 && emptying_time > MERGE_TIME) {
        return false;
    }

    // The old VMs are paid until their idle time is over. A restart is taken to last as long as a boot.
    let pool = vms[0].pool;
    let overlap = emptying_time.after(pool.settings.idle_time_before_scale_down);
    let cost = |price: u64, time: Millis| u128::from(price) * u128::from(time.0);
    cost(price - new_price, lifetime.since(overlap))
        > cost(price, pool.usual_boot_time()) + cost(new_price, overlap)
}

/// Returns each tenant's part of what replacing `vms` saves in an hour, or 0 if a price is unknown.
fn share_saving(vms: &[&EmptiableVm<'_>], new_price: u64) -> u64 {
    let price: u64 = vms.iter().map(|vm| vm.pool.settings.size.hourly_price_micros).sum();
    price.saturating_sub(new_price) / vms.iter().map(|vm| vm.tenants.len() as u64).sum::<u64>()
}

/// Returns the devices that `need` takes of `free`, and what is left. A run that needs a whole node shares none.
fn place_on(free: &FreeCapacity, need: &Need) -> Option<(Devices, FreeCapacity)> {
    let Need::Part(part) = need else { return None };
    free.ways(&task_shape(part)?).next()
}

fn to_used(capacity: &Resources, free: &FreeCapacity) -> Resources {
    capacity.minus(&free.to_resources()).unwrap_or_default()
}

/// Returns how full a VM is that has `free` left, as the mean over its resources in millionths.
fn measure_use(capacity: &Resources, free: &FreeCapacity) -> u64 {
    let used = to_used(capacity, free);
    let none = Resources::default();
    let parts = [
        Resources { vcpu: used.vcpu, ..none },
        Resources { memory_mib: used.memory_mib, ..none },
        Resources { gpu_milli: used.gpu_milli, ..none },
    ];
    parts.iter().map(|part| part.dominant_part(capacity)).sum::<u64>()
        / if capacity.gpu_milli > 0 { 3 } else { 2 }
}
