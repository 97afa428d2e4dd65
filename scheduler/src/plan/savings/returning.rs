//! Returns runs from dedicated VMs to the low-priority ones that they have asked for.
//!
//! The VM is rented so that it is ready just before the run's next save, and the run stops only once it is there. While
//! the cloud has none, the run loses nothing.

use super::{BusyPools, SavingUnit, find_save_interval};
use crate::command::{Place, Relocation, RelocationPurpose};
use crate::ids::{PoolId, RunId};
use crate::index::{Index, PoolNodes};
use crate::mutants::{self, Mutant};
use crate::plan::moves::run_moves::check_pool;
use crate::plan::offers::PRICE_FACTOR;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::scaling::coming_room::ComingRoom;
use crate::plan::scaling::node_count::elements_per_node;
use crate::plan::scaling::node_request::NodeRequest;
use crate::plan::scaling::pool_growth::Growth;
use crate::plan::scaling::scale::must_probe;
use crate::resources::{Need, Tier};
use crate::state::pools::Pool;
use crate::time::Millis;
use std::collections::BTreeMap;

/// The least time for which a VM waits for a save that is late.
const MIN_SAVE_TIMEOUT: Millis = Millis::seconds(120);
/// The time by which a VM may be expected to be ready after the save. A save stays fresh a little longer.
const MAX_LATENESS: Millis = Millis::seconds(10);
/// The number of boot times that a run with a stated time must have left for a return to pay.
const MIN_BOOTS_LEFT: u64 = 4;

/// The returns of one pass.
pub(super) struct Returns<'a> {
    input: &'a PlanInput<'a>,
    index: &'a Index,
    growth: Option<Growth<'a>>,
    /// The places on ready VMs that wait for a run's save.
    kept: BTreeMap<PoolId, Vec<(RunId, Need, Vec<Place>)>>,
    coming: BTreeMap<PoolId, ComingRoom>,
    wanted: BTreeMap<PoolId, u64>,
}

/// When the next save of a run is expected.
#[derive(Clone, Copy)]
struct NextSave {
    at: Millis,
    interval: Millis,
}

impl NextSave {
    /// Returns the time from which a VM of `pool` is rented or kept for the save.
    fn find_start(self, pool: &Pool) -> Millis {
        let boot = pool.usual_boot_time();
        self.at.since(boot.after(Millis(boot.0 / 4)).after(MAX_LATENESS))
    }

    /// Returns the time at which the save is given up.
    fn find_end(self) -> Millis {
        self.at.after(MIN_SAVE_TIMEOUT.max(Millis(self.interval.0 / 4)))
    }

    /// Returns whether a VM of `pool` that is requested at `now` meets this save, or one that follows as closely.
    fn is_met(self, pool: &Pool, now: Millis) -> bool {
        let is_frequent = self.find_start(pool).after(self.interval) <= self.at;
        is_frequent || now.after(pool.usual_boot_time()) <= self.at.after(MAX_LATENESS)
    }
}

impl<'a> Returns<'a> {
    pub(super) fn new(input: &'a PlanInput<'a>, index: &'a Index) -> Returns<'a> {
        let (kept, coming, wanted) = Default::default();
        Returns { input, index, growth: None, kept, coming, wanted }
    }

    /// Takes the next step of the return of `unit`, if it is away. Returns whether it is stopped.
    pub(super) fn consider(&mut self, unit: &SavingUnit<'_>, busy: &mut BusyPools, plan: &mut Plan) -> bool {
        let now = self.input.now;
        let mut targets = self.list_targets(unit);
        targets.retain(|(id, _)| !busy.contains(self.index, *id));
        let Some(interval) = find_save_interval(unit.run).filter(|_| !targets.is_empty()) else {
            return false;
        };

        let first = unit.first();
        let save = NextSave { at: first.find_last_save().unwrap_or(first.placed).after(interval), interval };
        let is_fresh = unit.is_fresh(now) || mutants::is(Mutant::ReturnAnyTime);
        if now > save.find_end() {
            return false;
        }

        for &(to, pool) in &targets {
            let Some(places) = self.find_ready_places(unit, (to, pool), plan) else { continue };
            if is_fresh {
                let fences = unit.attempts.iter().map(|(fence, _)| *fence).collect();
                let purpose = RelocationPurpose::Return;
                busy.relocate(Relocation { run: unit.id, fences, pool: to, places, purpose }, plan);
                return true;
            }
            if now >= save.find_start(pool) {
                plan.spared.extend(places.iter().map(|place| place.node));
                plan.look_again_at(save.find_end().after(Millis(1)));
                self.kept.entry(to).or_default().push((unit.id, unit.run.need, places));
                return false;
            }
        }

        if !targets.iter().any(|target| self.join_coming_vms(unit, *target, plan)) {
            targets.into_iter().any(|target| self.rent(unit, target, save, plan));
        }
        false
    }

    /// Lists the low-priority pools that `unit` would rather be in, the best first.
    fn list_targets(&self, unit: &SavingUnit<'_>) -> Vec<(PoolId, &'a Pool)> {
        let PlanInput { state, now, .. } = *self.input;
        let (id, run, first) = (unit.id, unit.run, unit.first());
        let Some(present) = state.pool(state.find_host_pool(first, run)) else { return Vec::new() };

        let max_evictions = run.terms.as_ref().and_then(|extras| extras.dedicated_after);
        let is_tired = max_evictions.is_some_and(|max| first.tries.evicted >= max);
        let ends_soon = first.stated_end().since(now).0 < present.usual_boot_time().0 * MIN_BOOTS_LEFT;
        if present.settings.tier == Tier::LowPriority || is_tired || ends_soon {
            return Vec::new();
        }

        let price = |pool: &Pool| {
            pool.settings.size.hourly_price_micros / u64::from(elements_per_node(pool.capacity(), &run.need))
        };
        let mut pools = self.list_asked_pools(unit);
        let is_free = present.is_this_machine();
        pools.retain(|&(to, pool)| {
            let is_cheaper = price(pool) <= price(present) - price(present) / 10 && !is_free;
            pool.settings.tier == Tier::LowPriority
                && is_cheaper
                && check_pool(state, id, &run.demand(), (to, pool)).is_ok()
        });
        pools.sort_by_key(|(_, pool)| state.has_failed(pool));
        pools
    }

    /// Lists the pools of a run that has asked for low-priority VMs: its home with the fallbacks, or its offers.
    fn list_asked_pools(&self, unit: &SavingUnit<'_>) -> Vec<(PoolId, &'a Pool)> {
        let state = self.input.state;
        if let Some(home) = state.home_pool(unit.id) {
            // A named pool keeps all elements of a run together.
            let is_whole = unit.run.elements.counts().placed as usize == unit.attempts.len();
            let Some(pool) =
                state.pool(home).filter(|pool| is_whole && pool.settings.tier == Tier::LowPriority)
            else {
                return Vec::new();
            };
            let fallbacks = pool
                .settings
                .policy
                .fallbacks
                .iter()
                .filter_map(|name| state.find_pool(pool.workspace, name));
            return [(home, pool)].into_iter().chain(fallbacks).collect();
        }

        let asked = state.list_offers(unit.id).first().and_then(|offer| state.offer(*offer));
        if asked.is_none_or(|offer| offer.tier == Tier::Dedicated) {
            return Vec::new();
        }
        let price = |pool: &Pool| pool.settings.size.hourly_price_micros;
        let mut pools = state.list_offer_pools(unit.id);
        pools.retain(|(_, pool)| pool.settings.tier == Tier::LowPriority);
        pools.sort_by_key(|(_, pool)| price(pool));

        let cheapest = pools.first().map_or(0, |(_, pool)| price(pool));
        let max = state.settings(unit.id).and_then(|settings| settings.price_bound.max).unwrap_or(u64::MAX);
        pools.retain(|(_, pool)| price(pool) <= max.min(cheapest.saturating_mul(PRICE_FACTOR)));
        pools
    }

    /// Returns places for `unit` on the ready VMs of a pool, beside those that wait for other runs.
    fn find_ready_places(
        &self,
        unit: &SavingUnit<'_>,
        target: (PoolId, &Pool),
        plan: &Plan,
    ) -> Option<Vec<Place>> {
        let demand = unit.run.demand();
        let hosts = self.index.pool_nodes(target.0)?.hosts(&demand.need).into_iter().map(|(node, _)| node);
        let hosts = Vec::from_iter(hosts.filter(|node| !plan.over_quota.contains(node)));
        if hosts.is_empty() {
            return None;
        }

        unit.imagine_in(self.input, self.index, target, |mut scenario| {
            for (run, need, places) in self.kept.get(&target.0).into_iter().flatten() {
                scenario.start(*run, *need, places);
            }
            scenario.fit(Eligibility::new(unit.id, &demand), &demand, &hosts).ok()
        })
    }

    /// Counts the members of `unit` that have no room on the idle and the booting VMs of a pool. Only a gang uses both.
    fn count_missing(&mut self, unit: &SavingUnit<'_>, (id, pool): (PoolId, &Pool)) -> u64 {
        let nodes = self.index.pool_nodes(id);
        let coming = self.coming.entry(id).or_insert_with(|| {
            let mut room = ComingRoom::default();
            room.add(*pool.capacity(), nodes.map_or(0, |nodes| nodes.coming().len() as u64));
            room
        });

        let members = unit.attempts.len() as u64;
        let idle = nodes.filter(|_| members > 1).map_or(0, |nodes| nodes.idle().len() as u64);
        let on_idle = idle.saturating_mul(elements_per_node(pool.capacity(), &unit.run.need).into());
        members
            .saturating_sub(coming.count_places(&unit.run.need.on(pool.capacity())).saturating_add(on_idle))
    }

    /// Gives `unit` room on the VMs that are on their way to a pool. Returns `false` if they are not enough.
    fn join_coming_vms(
        &mut self,
        unit: &SavingUnit<'_>,
        (id, pool): (PoolId, &Pool),
        plan: &mut Plan,
    ) -> bool {
        if self.count_missing(unit, (id, pool)) > 0 {
            return false;
        }

        let members = unit.attempts.len() as u64;
        let on_idle = self.coming.entry(id).or_default().take(&unit.run.need.on(pool.capacity()), members);
        if on_idle < members {
            let idle = self.index.pool_nodes(id).into_iter().flat_map(PoolNodes::idle);
            plan.spared.extend(idle.map(|(_, node)| node).take(on_idle as usize));
        }
        true
    }

    /// Rents the VMs that `unit` lacks in a pool, if they would be ready just before `save`. Returns whether that pool is
    /// the one that the run counts on.
    fn rent(
        &mut self,
        unit: &SavingUnit<'_>,
        (id, pool): (PoolId, &Pool),
        save: NextSave,
        plan: &mut Plan,
    ) -> bool {
        let PlanInput { state, now, .. } = *self.input;

        // A run that has just arrived does not go straight back.
        let settled = unit.first().placed.after(pool.usual_boot_time());
        let due = save.find_start(pool).max(settled).max(state.retry_at(pool));
        if due > now {
            plan.look_again_at(due);
            return state.retry_at(pool) <= now;
        }

        let demand = unit.run.demand();
        let per_node = u64::from(elements_per_node(pool.capacity(), &demand.need));
        let mut nodes = self.count_missing(unit, (id, pool)).div_ceil(per_node);
        let wanted = self.wanted.get(&id).copied().unwrap_or(0);
        let open = self.growth.get_or_insert_with(|| Growth::of(self.input)).nodes(id, pool);
        let who = Eligibility::new(unit.id, &demand);
        let has_quota = || {
            unit.imagine_in(self.input, self.index, (id, pool), |scenario| scenario.has_quota(&who, &demand))
        };
        if !save.is_met(pool, now) || wanted + nodes > open || !has_quota() {
            return false;
        }

        if must_probe(state, id, pool) {
            let is_probing =
                wanted > 0 || self.index.pool_nodes(id).is_some_and(|nodes| nodes.coming().len() > 0);
            nodes = nodes.min((!is_probing).into());
        }
        *self.wanted.entry(id).or_default() += nodes;
        self.coming.entry(id).or_default().add(*pool.capacity(), nodes);
        self.join_coming_vms(unit, (id, pool), plan);
        true
    }

    /// Adds the requests for VMs, which come only from free quota.
    pub(super) fn request_vms(self, requests: &mut Vec<NodeRequest>) {
        for (id, nodes) in self.wanted {
            let Some(pool) = self.input.state.pool(id) else { continue };
            let own = self.index.pool_nodes(id);
            let plain = NodeRequest::new(self.input, id, pool, own.map_or(0, PoolNodes::serving), own);
            requests.push(NodeRequest { nodes, may_take: false, ..plain });
        }
    }
}
