//! Finds the earliest start of a run that does not fit now, and reserves resources for it from then on.
//!
//! For a start that is no further away than a boot, nodes that do not exist yet count only for the members that existing
//! nodes cannot take, since a pool requests no more than that. A later start counts on new nodes in place of idle ones,
//! which other runs may then use, or the pool release.

use super::eligibility::Eligibility;
use super::node_map::NodeMap;
use super::node_timeline::Hold;
use super::node_timeline::NodeAmount;
use super::node_timeline::{AFTER_KNOWN_ENDS, Window};
use super::timeline::ReservationKind;
use super::timeline::{PoolInPass, PoolTimeline, Reservation};
use crate::command::{Place, count_by_node};
use crate::demand::Demand;
use crate::gpus::Devices;
use crate::ids::{NodeId, RunId};
use crate::index::PoolNodes;
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::plan::scaling::node_count::{count_fits_on, elements_per_node};
use crate::plan::scenario::{FutureScenario, PoolScenario};
use crate::policy::{Backfill, Topology};
use crate::resources::{Need, Resources};
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The maximum number of runs that get a reservation.
const MAX_RESERVATIONS: usize = 64;
/// The number of nodes, beyond the necessary ones, that are compared for a run whose start is unknown.
const SPARE_NODES_CONSIDERED: usize = 256;

/// A run's demand, and the nodes that may be reserved for it.
#[derive(Clone, Copy)]
pub(crate) struct ReservationRequest<'a> {
    pub(crate) demand: &'a Demand,
    pub(crate) who: Eligibility,
    /// Nodes on which the run may not be placed.
    pub(crate) without: &'a BTreeSet<NodeId>,
    /// The number of nodes that the pool could request, in addition to those already requested. `None` if neither kind
    /// of node may be counted on.
    pub(crate) growth: Option<u32>,
    /// The present scenario, if quota or the run's bookings can decide when it starts. Each start is then checked there.
    pub(crate) scenario: Option<&'a PoolScenario<'a>>,
}

/// The time at which, and the nodes on which, a waiting run can start.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PlannedStart {
    /// The start time, or [`Millis::NEVER`] if the run waits for attempts without a known end.
    pub(crate) at: Millis,
    /// The existing nodes, each with the number of members that it gets.
    pub(crate) nodes: Vec<(NodeId, u32)>,
    /// The places of the members, if a scenario has chosen them.
    pub(crate) places: Vec<Place>,
    pub(super) future_nodes: usize,
    /// The number of members that fit only once an attempt without a known end has ended.
    uncertain: u32,
    /// The eligibility under which the run fits on `nodes`.
    who: Eligibility,
    /// The moment up to which attempts are trusted to end as expected.
    horizon: Millis,
}

impl PlannedStart {
    pub(crate) fn list_nodes(&self) -> Vec<NodeId> {
        self.nodes.iter().map(|(node, _)| *node).collect()
    }

    pub(super) fn with_horizon(self, horizon: Millis) -> PlannedStart {
        PlannedStart { horizon, ..self }
    }

    /// Returns whether the start has no time, although no attempt without a known end is in its way.
    pub(crate) fn is_out_of_reach(&self) -> bool {
        self.at == Millis::NEVER && self.uncertain == 0
    }
}

/// A node that could take members of a waiting run.
#[derive(Clone, Copy)]
struct HostCapacity {
    node: NodeId,
    /// The number of members that are known to fit.
    known: u32,
    /// The maximum number of members that fit, which exceeds `known` only if the start may be unknown.
    max: u32,
}

impl PoolTimeline {
    /// Returns whether the backfill `policy` allows a reservation for one more run of the queue.
    pub(crate) fn takes_reservations(&self, policy: Backfill) -> bool {
        let max = match policy {
            // Even without backfill, the first run needs a reservation so that its nodes are not released.
            Backfill::None | Backfill::Easy | Backfill::Predicted => 1,
            Backfill::Conservative => MAX_RESERVATIONS,
        };
        self.reservations().iter().filter(|reservation| reservation.kind == ReservationKind::Queue).count()
            < max
    }

    /// Reserves the resources of the planned `start` for `run`.
    ///
    /// If the start time is unknown, the resources are held from now on. Whatever becomes free then stays free until
    /// there is enough.
    pub(crate) fn reserve(
        &mut self,
        view: PoolInPass<'_>,
        demand: &Demand,
        start: &PlannedStart,
        kind: ReservationKind,
        is_owner: bool,
    ) {
        let state = view.input.state;
        let now = view.input.now;
        let run = start.who.run;
        let is_collecting = start.at == Millis::NEVER;
        let from = if is_collecting { now } else { start.at };
        let mut to = start.at.after(demand.time);
        let mut amounts = self.choose_amounts(view, demand, start, from..to);

        // An attempt without a known end that holds a reserved GPU will hand over its CPUs and memory too.
        if is_collecting {
            for (node, amount) in &mut amounts {
                for (_, attempt) in
                    state.attempts_on(*node).filter(|(_, attempt)| attempt.until == Millis::NEVER)
                {
                    *amount = amount.map(|amount| amount.count_on(&attempt.resources, attempt.devices));
                }
            }
        }

        // A holder reserves only booked resources, and collects them only until its bookings end.
        if kind == ReservationKind::Booked {
            amounts = self.keep_booked(view, run, &demand.need, amounts);
            let ends = self.list_own_bookings(state, run, now).map(|booking| booking.periods[0].end);
            if is_collecting && let Some(last_end) = ends.max() {
                to = last_end;
            }
        }

        self.add(Reservation { run, kind, is_owner, from, to, future_nodes: start.future_nodes }, amounts);
    }

    /// Chooses what to reserve on each node of `start` during `period`. An amount of `None` is the whole node.
    fn choose_amounts(
        &self,
        view: PoolInPass<'_>,
        demand: &Demand,
        start: &PlannedStart,
        period: Range<Millis>,
    ) -> Vec<(NodeId, Option<NodeAmount>)> {
        if !start.places.is_empty() {
            let to_amount = |place: &Place| (place.node, NodeAmount::from_need(&demand.need, place.devices));
            return start.places.iter().map(to_amount).collect();
        }

        // Only the choice of GPUs depends on a node's timeline.
        if let Need::Part(part @ Resources { gpu_milli: 0, .. }) = &demand.need {
            let to_amount = |&(node, members)| (node, Some(NodeAmount::without_gpus(part, members)));
            return start.nodes.iter().map(to_amount).collect();
        }

        let mut amounts = Vec::with_capacity(start.nodes.len());
        for &(id, members) in &start.nodes {
            let Some(node) = must_exist(self.load_node(view, id)) else { continue };
            let holds = self.list_holds(view, id, start.who.run);
            let window = node.find_window(&holds, start.horizon, period.end);
            let mut window = self.restrict(view, id, window, &start.who, period.start);
            if start.at == Millis::NEVER
                && let Some(lasting) = self.find_lasting_window(view, id, start.who.run)
                && let Some(gpus) = view.find_resources(&demand.need, id).gpus()
            {
                window = window.keep_gpus(lasting.list_gpus_with(gpus.parts().1));
            }
            amounts.push((id, node.choose_amount(&window, &demand.need, members)));
        }
        amounts
    }

    /// Returns the part of `amounts` that is booked for `run`.
    fn keep_booked(
        &self,
        view: PoolInPass<'_>,
        run: RunId,
        need: &Need,
        amounts: Vec<(NodeId, Option<NodeAmount>)>,
    ) -> Vec<(NodeId, Option<NodeAmount>)> {
        let mut booked = Vec::new();
        for (node, amount) in amounts {
            match self.find_own_gpus(view.input.state, node, run, view.input.now) {
                Devices::NONE => {}
                Devices::ALL => booked.push((node, amount)),
                own => {
                    let whole = || NodeAmount::from_placement(&view.find_resources(need, node), Devices::ALL);
                    booked.push((node, Some(amount.unwrap_or_else(whole).keep_gpus(own))));
                }
            }
        }
        booked
    }
}

/// A search for the earliest start of one demand.
#[derive(Clone)]
pub(crate) struct StartSearch<'a> {
    timeline: &'a PoolTimeline,
    view: PoolInPass<'a>,
    request: ReservationRequest<'a>,
    /// The expected ready time of each node that has been requested or could be requested, the earliest first.
    new_nodes: Vec<Millis>,
}

impl<'a> StartSearch<'a> {
    pub(crate) fn new(
        timeline: &'a PoolTimeline,
        view: PoolInPass<'a>,
        request: ReservationRequest<'a>,
    ) -> Self {
        let mut search = StartSearch { timeline, view, request, new_nodes: Vec::new() };
        let Some(growth) = request.growth else { return search };
        let now = view.input.now;
        let boot = view.pool.usual_boot_time();

        let coming = view.nodes.pool(view.id).into_iter().flat_map(PoolNodes::coming);
        search.new_nodes.extend(coming.map(|(since, _)| since.after(boot).max(now)));

        // Add only as many new nodes as the reservations and this run need. More would not help, because all arrive at the same
        // time.
        if growth > 0 {
            let reserved: usize = timeline.reservations().iter().map(|other| other.future_nodes).sum();
            let needed = request.demand.members.div_ceil(search.count_per_new_node()) as usize;
            let count = (reserved + needed).min(growth as usize);
            search.new_nodes.extend(std::iter::repeat_n(now.after(boot), count));
        }
        search
    }

    fn count_per_new_node(&self) -> u32 {
        elements_per_node(self.view.pool.capacity(), &self.request.demand.need)
    }

    /// Returns how many members fit on a node when it is empty.
    fn count_when_empty(&self, node: NodeId) -> u32 {
        let count =
            count_fits_on(self.view.input.state, self.view.pool, Some(node), &self.request.demand.need);
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// Returns the start for which to reserve resources, if there is one. With `is_overdue`, for a run that has waited
    /// too long, a start is returned even if its time is unknown, because new runs could otherwise delay the run for
    /// ever.
    pub(crate) fn find_start(&self, is_overdue: bool) -> Option<PlannedStart> {
        let known = self.find_best(&StartSearch::find_known);
        if known.is_some() || !is_overdue {
            return known;
        }
        self.find_best(&|search| search.find_unknown(AFTER_KNOWN_ENDS))
    }

    /// Returns a start that does not rely on any attempt ending as expected, so that no wrong prediction can delay it
    /// further.
    pub(crate) fn find_start_without_ends(&self) -> Option<PlannedStart> {
        self.find_best(&|search| search.find_unknown(self.view.input.now))
    }

    /// Calls `find` under each alternative of the run's eligibility, and returns the earliest and most certain start.
    fn find_best(&self, find: &dyn Fn(&Self) -> Option<PlannedStart>) -> Option<PlannedStart> {
        let alternatives = self.request.who.list_alternatives(self.view).into_iter();
        let starts = alternatives.filter_map(|who| {
            find(&StartSearch { request: ReservationRequest { who, ..self.request }, ..self.clone() })
        });
        starts.min_by_key(|start| (start.at, start.uncertain))
    }

    fn restrict(&self, node: NodeId, window: Window, start: Millis) -> Window {
        self.timeline.restrict(self.view, node, window, &self.request.who, start)
    }

    /// Returns the earliest start that delays no reservation, or `None` if known ends and new nodes free too little.
    ///
    /// The search visits the ends of attempts in order, so its cost depends on how many come before the start.
    pub(crate) fn find_known(&self) -> Option<PlannedStart> {
        let ReservationRequest { demand, without, .. } = self.request;
        let mut ends =
            self.timeline.list_ends(self.view).filter(|(_, node)| !without.contains(node)).peekable();
        let other_times = self.list_other_times();
        let mut future = self.request.scenario.cloned().map(FutureScenario::new);
        if ends.peek().is_none() && other_times.is_empty() && future.is_none() {
            return None;
        }

        // Count the members that fit now. The counts ignore reservations, so they are an upper bound that only grows over time.
        let mut counts = NodeMap::default();
        let mut total = 0;
        let hosts = self.view.nodes.pool(self.view.id).map(|nodes| nodes.hosts(&demand.need));
        for (node, count) in hosts.into_iter().flatten().filter(|(node, _)| !without.contains(node)) {
            *counts.entry(node) = Some(count);
            total += u64::from(count);
        }

        let per_new_node = u64::from(self.count_per_new_node());
        let mut at = self.view.input.now;
        loop {
            // Let the attempts end that are due by then.
            while let Some((_, node)) = ends.next_if(|(end, _)| *end <= at) {
                let count = self.count_unreserved(node, at);
                if count > 0 {
                    let before = counts.entry(node).replace(count).unwrap_or(0);
                    total = total + u64::from(count) - u64::from(before);
                }
            }
            if let Some(future) = &mut future {
                future.advance_to(at);
            }

            // Try a start only once the bound allows it.
            let new_nodes = self.new_nodes.partition_point(|ready| *ready <= at) as u64;
            if total + new_nodes * per_new_node >= demand.members.into() {
                let start = match &future {
                    Some(future) => self.try_start_in(&future.scenario, &counts),
                    None => self.try_start(at, counts.keys()),
                };
                if start.is_some() {
                    return start;
                }
            }

            // Go on to the next time at which anything changes, or give up if there is none.
            let next_end = ends.peek().map(|(end, _)| *end);
            let next_other = other_times.range(at.after(Millis(1))..).next().copied();
            let next_refund = future.as_ref().and_then(FutureScenario::find_next_end);
            at = [next_end, next_other, next_refund].into_iter().flatten().min()?;
        }
    }

    /// Lists the times at which a reservation ends, a booking begins or ends, or a new node is ready.
    fn list_other_times(&self) -> BTreeSet<Millis> {
        let mut times = BTreeSet::from_iter(self.new_nodes.iter().copied());
        times.extend(self.timeline.reservations().iter().map(|other| other.to));
        for period in self.timeline.bookings.iter().flat_map(|booking| &booking.periods) {
            times.extend([period.start, period.end]);
        }

        // Another user's attempt that is due now has its machine for one more moment.
        if self.view.input.state.separates_users(self.view.id) {
            times.insert(self.view.input.now.after(Millis(1)));
        }
        times.remove(&Millis::NEVER);
        times
    }

    /// Returns a start on `hosts` that `scenario` allows, on the nodes that [`StartSearch::try_start`] prefers if possible.
    fn try_start_in(&self, scenario: &PoolScenario<'_>, hosts: &NodeMap<u32>) -> Option<PlannedStart> {
        let ReservationRequest { demand, who, .. } = self.request;
        let at = scenario.at;

        // Without quota, only a holder can start, within its bookings.
        if !scenario.has_quota(&who, demand) && !self.timeline.is_holder(self.view.input.state, who.run, at) {
            return None;
        }

        // A scenario has no future nodes, so it can check only the quota of a start that needs them.
        let preferred = self.try_start(at, hosts.keys());
        let needs_new_nodes = preferred.as_ref().is_some_and(|start| start.future_nodes > 0);
        if needs_new_nodes && scenario.has_quota_on_new_nodes(&who, demand) {
            return preferred;
        }

        let places = preferred
            .and_then(|start| scenario.fit(who, demand, &start.list_nodes()).ok())
            .or_else(|| scenario.fit(who, demand, &Vec::from_iter(hosts.keys())).ok())?;
        Some(PlannedStart {
            at,
            nodes: count_by_node(&places),
            places,
            future_nodes: 0,
            uncertain: 0,
            who,
            horizon: at,
        })
    }

    fn list_holds(&self, node: NodeId) -> Vec<Hold> {
        self.timeline.list_holds(self.view, node, self.request.who.run)
    }

    /// Returns the number of members that fit on `node` at the time `at`, ignoring reservations.
    fn count_unreserved(&self, node: NodeId, at: Millis) -> u32 {
        let need = &self.request.demand.need;
        // The index knows when a node's last attempt ends, which avoids building the timelines of most nodes.
        let is_busy = || self.view.nodes.find_ready(node).is_none_or(|(_, clears)| clears > at);
        if *need == Need::WholeNode && is_busy() {
            return 0;
        }
        if mutants::is(Mutant::ReserveEmptyNodes) && is_busy() {
            return 0;
        }
        let timeline = self.timeline.load_node(self.view, node);
        timeline.map_or(0, |node| node.find_window(&[], at, at).count_fitting(need))
    }

    /// Returns a start that places all members on `nodes` at the time `at`, or `None` if they do not fit. Nodes that
    /// become free last are taken first, which leaves the others to backfill for longer.
    fn try_start(&self, at: Millis, nodes: impl Iterator<Item = NodeId>) -> Option<PlannedStart> {
        let demand = self.request.demand;
        let mut hosts = Vec::new();
        for id in nodes {
            let Some(node) = self.timeline.load_node(self.view, id) else { continue };
            let window = node.find_window(&self.list_holds(id), at, at.after(demand.time));
            let window = self.restrict(id, window, at);
            if mutants::is(Mutant::ReserveEmptyNodes) && !window.is_empty() {
                continue;
            }

            let count = window.count_fitting(&demand.need);
            if count > 0 {
                hosts.push((node.find_last_end(at), id, count));
            }
        }

        hosts.sort_unstable();
        let latest_first = hosts.into_iter().rev();
        self.assign(
            at,
            latest_first.map(|(_, node, count)| HostCapacity { node, known: count, max: count }).collect(),
        )
    }

    /// Chooses nodes for a run that waits for attempts without a known end, preferring the nodes with the smallest
    /// shortfall. Only the ends up to `horizon` count. Returns `None` if the pool has too few nodes that are large
    /// enough.
    fn find_unknown(&self, horizon: Millis) -> Option<PlannedStart> {
        let ReservationRequest { demand, who, scenario, .. } = self.request;
        let start = self.assign(Millis::NEVER, self.list_closest_hosts(horizon))?.with_horizon(horizon);

        // Collecting resources is futile if quota would not allow the run on them even once they are free.
        let Some(scenario) = scenario else { return Some(start) };
        let empty = scenario.clone().stop_finite();
        if start.future_nodes > 0 && empty.has_quota_on_new_nodes(&who, demand) {
            return Some(start);
        }

        let nodes = start.list_nodes();
        let places = empty
            .fit(who, demand, &nodes)
            .or_else(|_| empty.fit(who, demand, &self.view.list_ready_nodes()))
            .ok()?;

        // Reserve exactly these places if they lie on other nodes, or if the GPUs of a node differ.
        let is_mixed = nodes.iter().any(|node| self.view.input.state.find_gpu_names(*node).is_mixed());
        if is_mixed || places.iter().any(|place| !nodes.contains(&place.node)) {
            return Some(PlannedStart { nodes: count_by_node(&places), places, future_nodes: 0, ..start });
        }
        Some(start)
    }

    /// Lists the nodes that could take a member once they are empty. Those that lack the least at `horizon` come first, and
    /// then those that lack the least now.
    fn list_closest_hosts(&self, horizon: Millis) -> Vec<HostCapacity> {
        let ReservationRequest { demand, without, .. } = self.request;
        let now = self.view.input.now;
        let enough_hosts = demand.members as usize + SPARE_NODES_CONSIDERED;

        let mut hosts = Vec::new();
        for (_, id) in self.view.nodes.pool(self.view.id).into_iter().flat_map(PoolNodes::clearing) {
            // A gang that needs a single domain may find one anywhere in the pool, so it considers all nodes.
            if hosts.len() == enough_hosts && demand.topology != Topology::Required {
                break;
            }
            if without.contains(&id) {
                continue;
            }
            let max = self.count_usable_when_empty(id);
            if max == 0 {
                continue;
            }

            let Some(node) = must_exist(self.timeline.load_node(self.view, id)) else { continue };
            let holds = self.list_holds(id);
            let later = self.restrict(id, node.find_window(&holds, horizon, Millis::NEVER), now);
            let at_once = self.restrict(id, node.find_opening(&holds, now, Millis::NEVER), now);
            let shortfall = node.measure_shortfall(&later, &demand.need);
            let shortfall_now =
                if at_once == later { shortfall } else { node.measure_shortfall(&at_once, &demand.need) };

            let known = later.count_fitting(&demand.need);
            hosts.push(([shortfall, shortfall_now], HostCapacity { node: id, known, max }));
        }

        hosts.sort_unstable_by_key(|(shortfalls, host)| (*shortfalls, host.node));
        hosts.into_iter().map(|(_, host)| host).collect()
    }

    /// Returns the number of members that fit on an empty node like [`StartSearch::count_when_empty`], but counts only
    /// the part of the node that the run may use now, and that no endless attempt holds.
    fn count_usable_when_empty(&self, id: NodeId) -> u32 {
        let Some(node) = must_exist(self.timeline.load_node(self.view, id)) else { return 0 };
        let empty = node.find_empty_window();
        let lasting = self.timeline.find_lasting_window(self.view, id, self.request.who.run).unwrap_or(empty);
        let usable = self.restrict(id, lasting, self.view.input.now);
        if usable == empty {
            self.count_when_empty(id)
        } else {
            usable.count_fitting(&self.request.demand.need)
        }
    }

    /// Returns whether the pool's existing and new nodes could hold all members if they were empty.
    pub(crate) fn has_enough_nodes(&self) -> bool {
        let nodes = self.view.nodes.pool(self.view.id).into_iter().flat_map(PoolNodes::clearing);
        let usable = nodes.map(|(_, node)| node).filter(|node| !self.request.without.contains(node));
        let new = self.new_nodes.iter().map(|_| self.count_per_new_node());
        let mut missing = self.request.demand.members;
        new.chain(usable.map(|node| self.count_when_empty(node))).any(|count| {
            missing = missing.saturating_sub(count);
            missing == 0
        })
    }

    /// Distributes the members over hosts, which are in order of preference, and over new nodes.
    fn assign(&self, at: Millis, hosts: Vec<HostCapacity>) -> Option<PlannedStart> {
        // The new nodes that are ready by then are available, unless another reservation needs them at the same time.
        let from = at.min(AFTER_KNOWN_ENDS);
        let to = at.after(self.request.demand.time);
        let overlapping =
            self.timeline.reservations().iter().filter(|other| other.from < to && from < other.to);
        let taken: usize = overlapping.map(|other| other.future_nodes).sum();
        let new_nodes = self.new_nodes.partition_point(|ready| *ready <= at).saturating_sub(taken);

        if self.request.demand.topology != Topology::Required || hosts.is_empty() {
            return self.fill(at, &hosts, new_nodes);
        }

        // A gang that needs a single domain takes the one with the most certain start.
        let mut domains: BTreeMap<&str, Vec<HostCapacity>> = BTreeMap::new();
        for host in hosts {
            let domain = self.view.input.state.node(host.node).map_or("", |node| &node.domain);
            domains.entry(domain).or_default().push(host);
        }
        // New nodes may land in any domain, so count them towards each domain.
        let starts = domains.values().filter_map(|hosts| self.fill(at, hosts, new_nodes));
        starts.min_by_key(|start| (start.uncertain, start.future_nodes))
    }

    /// Assigns the members first to the capacity that is known to be free, then to new nodes, and then to the remaining
    /// capacity of `hosts`.
    fn fill(&self, at: Millis, hosts: &[HostCapacity], new_nodes: usize) -> Option<PlannedStart> {
        let mut missing = self.request.demand.members;
        let mut counts = Vec::with_capacity(hosts.len());
        for host in hosts {
            counts.push(host.known.min(missing));
            missing = missing.saturating_sub(host.known);
        }

        let per_new_node = self.count_per_new_node();
        let mut future_nodes = (missing.div_ceil(per_new_node) as usize).min(new_nodes);
        missing = missing.saturating_sub(per_new_node.saturating_mul(future_nodes as u32));

        // The remaining members wait for attempts without a known end.
        let uncertain = missing;
        for (host, count) in hosts.iter().zip(&mut counts) {
            let more = host.max.saturating_sub(*count).min(missing);
            *count += more;
            missing -= more;
        }
        if missing > 0 {
            return None;
        }

        let is_distant = at > self.view.input.now.after(self.view.pool.usual_boot_time());
        if is_distant && self.request.demand.topology != Topology::Required {
            for (host, count) in hosts.iter().zip(&mut counts) {
                if future_nodes < new_nodes && *count > 0 && self.view.nodes.is_idle(host.node) {
                    *count = 0;
                    future_nodes += 1;
                }
            }
        }

        let nodes = hosts.iter().map(|host| host.node).zip(counts).filter(|(_, count)| *count > 0);
        Some(PlannedStart {
            at,
            nodes: nodes.collect(),
            future_nodes,
            places: Vec::new(),
            uncertain,
            who: self.request.who,
            horizon: at,
        })
    }
}
