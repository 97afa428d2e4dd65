//! Counts the new nodes that the waiting runs of a pool would fill. A [trial](super::rental_trials) has the last word.

use super::node_count::{elements_per_node, free_after};
use super::pool_growth::count_lost_nodes;
use super::rental_trials::{GangBatch, RentalCorrections};
use crate::command::QuotaKey;
use crate::demand::Demand;
use crate::ids::RunId;
use crate::index::PoolNodes;
use crate::isolation::Isolation;
use crate::plan::assertions::must_exist;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::running_limit::RunningLimit;
use crate::plan::placement::timeline::{PoolInPass, PoolTimeline, ReservationKind};
use crate::plan::placement::unplaced::{EqualGangs, ScatteredGang, Unplaced};
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Run;
use crate::time::Millis;
use std::collections::BTreeMap;

/// The maximum number of gangs for which one pass requests nodes.
const GANGS_PER_PASS: usize = 64;

/// The new nodes that a pool wants.
pub(super) struct WantedNodes {
    /// The gangs that new nodes would serve, in order.
    pub(super) gangs: Vec<GangBatch>,
    /// The number of nodes for other runs, and for the pool's minimum.
    pub(super) singles: u64,
    /// The runs that claim quota with those nodes, each with its number of elements.
    pub(super) claimants: BTreeMap<RunId, u32>,
    /// The number of nodes for a scattered gang, to go with stops, and for elastic runs. They come only from free quota.
    pub(super) optional: u64,
    /// How many of the `optional` nodes are for elastic runs.
    pub(super) elastic: u64,
    /// The run whose stops some of the `optional` nodes go with.
    pub(super) challenger: Option<RunId>,
    /// How many of the nodes that are coming already go with stops.
    pub(super) coming_for_stops: u64,
}

/// Divides `supply` among the gangs, the other runs and the elastic runs, in that order. The pool is `below_min` nodes
/// short of its minimum.
pub(super) fn count_wanted_nodes(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    mut supply: NodeSupply,
    below_min: u64,
    corrections: &RentalCorrections,
    plan: &mut Plan,
) -> WantedNodes {
    let PoolInPass { input, pool, .. } = view;
    let open_at_first = supply.open;
    let grantable = max_grantable(input.state, pool, supply.growth);

    let claimed: usize = unplaced.list_rented_gangs().map(|(_, claim)| claim.future_nodes).sum();
    supply.coming = supply.coming.saturating_sub(claimed as u64);
    let unclaimed = supply.coming;
    let gangs = plan_gang_requests(view, unplaced, &mut supply, corrections, plan);
    let for_scattered =
        unplaced.scattered.map_or(0, |gang| count_extra_nodes(input, gang, &mut supply, plan));
    // This excludes nodes that a gang requests beyond the current quota, because they may never arrive.
    let for_gangs = open_at_first - supply.open;

    // Single runs first get the nodes that are already coming.
    let NodeSupply { coming, open, growth, limit } = supply;
    let mut needed = unplaced.nodes_for_singles(input.state, pool, &limit, open.min(grantable) + coming);
    if has_idle_node_for_owners(view) {
        needed = 0;
    }
    let mut singles = needed.saturating_sub(coming).min(open).min(corrections.max_singles);
    if singles.min(growth) > 0 {
        let usable = growth.saturating_sub(count_withheld_nodes(view, unplaced, 1));
        if singles.min(growth) > usable {
            singles = usable;
        }
    }
    singles = singles.max(below_min.saturating_sub(for_gangs).min(open));

    // Elastic runs get the nodes that single runs leave over, and grow only into quota that is still free.
    let left_over = (coming + singles).saturating_sub(needed);
    let still_free = open.min(growth.saturating_sub(for_scattered)).saturating_sub(singles);

    // The trial of the nodes that go with stops knew nothing of the nodes for other runs, so it waits until those are ready.
    let unassigned = coming.saturating_sub(needed);
    let for_others = for_gangs + singles + (unclaimed - unassigned);
    let with_stops = if for_others > 0 { 0 } else { unplaced.nodes_for_stops };
    let for_stops = with_stops.saturating_sub(left_over).min(still_free);
    let for_both = (unplaced.elastic_nodes + with_stops).saturating_sub(left_over).min(still_free);
    let elastic = (for_both - for_stops).min(corrections.max_elastic);

    let optional = for_scattered + for_stops + elastic;
    let challenger = unplaced.run_for_stops.filter(|_| for_stops > 0);
    let coming_for_stops = unplaced.nodes_for_stops.min(unassigned);
    WantedNodes {
        gangs,
        singles,
        claimants: BTreeMap::new(),
        optional,
        elastic,
        challenger,
        coming_for_stops,
    }
}

/// Returns how many new nodes a distant reservation withholds from all waiting runs of up to `members`, gangs and single runs
/// apart. A pool at its quota is in that state for hours, and trials would reject the same rental in each pass.
fn count_withheld_nodes(view: PoolInPass<'_>, unplaced: &Unplaced<'_>, members: u32) -> u64 {
    let PlanInput { state, now, .. } = *view.input;
    let Some((reservation, queue)) = unplaced.find_distant_reservation().zip(unplaced.queue) else {
        return 0;
    };
    let Some(run) = must_exist(state.run(reservation.run)) else { return 0 };

    // A run can use a reserved node if it ends in time, or fits beside a member.
    let capacity = view.pool.capacity();
    let beside = free_after(capacity, &run.need.on(capacity), 1);
    let ready = now.after(view.pool.usual_boot_time());
    let mut may_pass = false;
    queue.search(|_, demands| {
        let min = &demands.bounds.min;
        let is_candidate = (min.members > 1) == (members > 1)
            && min.members <= members
            && (ready.after(min.time) <= reservation.from || beside.fits(&min.need.on(capacity)));
        may_pass |= is_candidate && demands.is_item();
        is_candidate && !may_pass
    });
    let lost = count_lost_nodes(view.input, (view.id, view.pool), view.nodes);
    if may_pass { 0 } else { (reservation.future_nodes as u64).saturating_sub(lost) }
}

/// Returns whether a node that takes only the runs of the cluster's owners is idle. New nodes of its pool would be beside
/// the server's data too, and leave the same runs waiting.
fn has_idle_node_for_owners(view: PoolInPass<'_>) -> bool {
    let PlanInput { state, silent, .. } = view.input;
    state.list_unconfined_nodes(view.id).any(|node| {
        state.isolation(node) == Isolation::OwnersOnly && view.nodes.is_idle(node) && !silent.contains(&node)
    })
}

/// Returns an upper bound on the number of nodes that one pass can grant to `pool`, even if all other pools lose
/// theirs.
fn max_grantable(state: &State, pool: &Pool, growth: u64) -> u64 {
    let region = pool.settings.region.clone();
    let tier = pool.settings.tier;
    let used = state.quota().usage(&QuotaKey::new(region, tier));
    growth + used.total().div_ceil(pool.capacity().vcpu.max(1).into()) + 1
}

/// The remaining sources of new nodes for a pool, while its requests are being planned.
#[derive(Clone, Copy)]
pub(super) struct NodeSupply {
    /// The number of nodes that are already requested, and not yet assigned to a gang.
    pub(super) coming: u64,
    /// The number of further nodes that the pool may have.
    pub(super) open: u64,
    /// The number of `open` nodes that the pool could request now.
    pub(super) growth: u64,
    /// The number of further elements that the workspace may run. Some may be reserved for a gang.
    pub(super) limit: RunningLimit,
}

impl NodeSupply {
    /// Gives one of `gangs` its slots, `coming` nodes, and `requested` further ones.
    fn take(&mut self, gangs: EqualGangs, coming: u64, requested: u64) {
        self.coming -= coming;
        self.open -= requested;
        self.growth -= requested;
        self.limit.take(gangs.first, gangs.members);
    }
}

/// Returns the number of nodes that each gang needs beyond those that are free or booting.
///
/// A gang requests nodes even beyond the free quota, since its own quota may be lent out. Such requests take nodes from
/// others, so together they stay within the pool's maximum. The exception is a gang that needs fewer nodes than all
/// earlier gangs, because those may be refused.
fn plan_gang_requests(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    supply: &mut NodeSupply,
    corrections: &RentalCorrections,
    plan: &mut Plan,
) -> Vec<GangBatch> {
    let PoolInPass { input, pool, .. } = view;
    let mut gangs = unplaced.walk_gangs(input, pool);

    let mut batches = Vec::new();
    // The number of free places that earlier gangs will use.
    let mut used: u64 = 0;
    // The sum and the minimum of the batches that exceed the current quota.
    let mut unmet = 0;
    let mut smallest_unmet = u64::MAX;
    let mut requests = 0;

    while requests < GANGS_PER_PASS {
        // Find the next gangs for which the largest batch that is still allowed could be enough.
        let max_batch = supply.open.saturating_sub(unmet).max(smallest_unmet - 1).min(supply.open);
        let is_in_reach = |demand: &Demand| may_suffice(view, demand, supply, max_batch, used);
        let Some(equal) = gangs.next(is_in_reach) else { break };
        if !may_request(input, equal.first, plan) {
            continue;
        }

        let per_node = count_places_on_new_node(view, unplaced, equal);
        if per_node == 0 {
            continue;
        }

        // Each of these gangs takes free places first, then nodes that are coming, and requests the rest.
        let members = u64::from(equal.members);
        let (mut free, may_claim) = count_usable_places(view, unplaced, equal, used);
        let correction = corrections.find(equal);
        for _ in 0..equal.count.min(correction.max_gangs) {
            let on_empty_nodes = members.div_ceil(per_node);
            let missing = (members.saturating_sub(free).div_ceil(per_node) + correction.extra_nodes)
                .min(on_empty_nodes);
            let taken = missing.min(supply.coming);
            let requested = missing - taken;
            let is_granted = requested <= supply.growth;
            let is_withheld = is_granted
                && requested > 0
                && requested + count_withheld_nodes(view, unplaced, equal.members) > supply.growth;
            let is_allowed = requested <= supply.open.min(max_batch)
                && !is_withheld
                && (is_granted || correction.extra_nodes == 0)
                && equal.members <= supply.limit.of(input.state, equal.first);
            if !is_allowed || requests >= GANGS_PER_PASS {
                break;
            }
            requests += usize::from(requested > 0);
            batches.push(GangBatch {
                gangs: equal,
                nodes: requested,
                is_granted,
                may_need_more: missing < on_empty_nodes,
                may_claim,
                claimant: None,
            });

            // A batch beyond the current quota may be refused, so it takes nothing from later gangs.
            if !is_granted {
                unmet += requested;
                smallest_unmet = smallest_unmet.min(requested);
                break;
            }

            used += members.min(free);
            free = free.saturating_sub(members);
            supply.take(equal, taken, requested);
            gangs.charge(equal.first);
        }
    }

    plan.steps += gangs.steps;
    batches
}

/// Returns whether `supply` has the slots for `demand`, and room on its coming nodes, a `batch` of new ones, and the free
/// places beyond the `used` ones.
fn may_suffice(view: PoolInPass<'_>, demand: &Demand, supply: &NodeSupply, batch: u64, used: u64) -> bool {
    if demand.members > supply.limit.all() {
        return false;
    }

    let new = (supply.coming + batch) * u64::from(elements_per_node(view.pool.capacity(), &demand.need));
    let missing = u64::from(demand.members).saturating_sub(new);
    let is_there =
        |nodes: &PoolNodes| nodes.last_host(&demand.need, missing + used, view.input.silent).is_some();
    missing == 0 || view.nodes.pool(view.id).is_some_and(is_there)
}

/// Returns how many members of `gangs` fit on a node that the pool creates.
fn count_places_on_new_node(view: PoolInPass<'_>, unplaced: &Unplaced<'_>, gangs: EqualGangs) -> u64 {
    let places = u64::from(elements_per_node(view.pool.capacity(), &gangs.need));
    match &unplaced.constraints {
        Some(constraints) => places.min(constraints.count_spare_fits_on_new_node(gangs.need).into()),
        None => places,
    }
}

/// Returns on how many free places `gangs` can count, once earlier gangs have taken the `used` ones, and whether they
/// [may claim](GangBatch::may_claim) their start.
fn count_usable_places(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    gangs: EqualGangs,
    used: u64,
) -> (u64, bool) {
    let booked = PoolTimeline::new(unplaced.timeline.bookings.clone());
    let free = count_free_places(view, unplaced, &booked, gangs).saturating_sub(used);

    // A gang that waits although enough is free is kept from that by the reservation of a run ahead of it.
    let mut reservations = unplaced.timeline.reservations().iter();
    let first = reservations.find(|other| other.run == gangs.first || other.kind == ReservationKind::Queue);
    if free < gangs.members.into() || first.is_some_and(|first| first.run == gangs.first) {
        return (free, true);
    }
    let unreserved = free.min(count_free_places(view, unplaced, &unplaced.timeline, gangs));
    (unreserved, unreserved >= gangs.members.into())
}

/// Returns how many members of `gangs` can use the pool's free capacity beside the bookings and reservations of `timeline`.
fn count_free_places(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    timeline: &PoolTimeline,
    gangs: EqualGangs,
) -> u64 {
    let input = view.input;
    let EqualGangs { first, need, .. } = gangs;
    let mut hosts = view.nodes.pool(view.id).map(|nodes| nodes.hosts(&need)).unwrap_or_default();

    let is_blank = timeline.bookings.is_empty() && timeline.reservations().is_empty();
    if (!is_blank || input.state.separates_users(view.id))
        && let Some(demand) = must_exist(input.state.run(first)).map(Run::demand)
    {
        hosts = timeline.narrow_hosts(view, &Eligibility::new(first, &demand), &demand, &hosts);
    }
    if let Some(constraints) = &unplaced.constraints {
        hosts = constraints.trim_hosts(first, need, hosts);
    }
    hosts.retain(|(node, _)| !input.silent.contains(node) && !input.state.is_agent_too_old(*node, first));
    for (position, _) in unplaced.list_rented_gangs() {
        let claimed = unplaced.timeline.list_reserved_nodes(position);
        hosts.retain(|(node, _)| !claimed.contains(node));
    }

    hosts.iter().map(|(_, members)| u64::from(*members)).sum()
}

/// Returns the number of nodes that the pool requests for a gang whose free nodes are enough, but too far apart. A new
/// node may be near enough to some of them. Such nodes come only from free quota.
fn count_extra_nodes(
    input: &PlanInput<'_>,
    gang: ScatteredGang,
    supply: &mut NodeSupply,
    plan: &mut Plan,
) -> u64 {
    if gang.members > supply.limit.of(input.state, gang.run) || !may_request(input, gang.run, plan) {
        return 0;
    }
    let taken = gang.shortfall.min(supply.coming);
    let requested = (gang.shortfall - taken).min(supply.open).min(supply.growth);
    supply.coming -= taken;
    supply.open -= requested;
    supply.limit.take(gang.run, if requested > 0 { gang.members } else { 0 });
    requested
}

/// Returns `true` if nodes may be requested for `gang` now, and otherwise schedules a pass for when they may. A gang
/// that could not get all its nodes is not retried immediately.
fn may_request(input: &PlanInput<'_>, gang: RunId, plan: &mut Plan) -> bool {
    let at = input.state.run(gang).map_or(Millis::default(), Run::gang_at);
    if at > input.now {
        plan.look_again_at(at);
    }
    at <= input.now
}
