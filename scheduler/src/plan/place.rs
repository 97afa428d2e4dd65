//! Places runs in queue order: each element where it leaves the fewest gaps, and all members of a gang at once.
//!
//! A pass walks demands, not runs: free capacity only shrinks during a pass, so a demand that did not fit
//! once is done.

use super::excluded_nodes::excluded_nodes;
use super::gang;
use super::node_count::elements_per_node;
use super::pass::{Plan, ReservedNodes, Situation};
use super::reservation::{ReservationRequest, Reservations};
use super::running_limit::RunningLimit;
use super::team_share::TeamShares;
use super::unplaced::{EqualGangs, ScatteredGang, Unplaced};
use crate::command::PlanCommand;
use crate::demand::Demand;
use crate::ids::{NodeId, PoolId, RunId, Slot};
use crate::index::{Nodes, PoolNodes, Queue, Rank, Ranked, ShapeQueue, TakenCapacity};
use crate::mutants::{self, Mutant};
use crate::policy::{Backfill, Topology};
use crate::resources::{Need, Resources};
use crate::state::State;
use crate::state::elements::Waiting;
use crate::state::pools::Pool;
use crate::state::quota::Ratio;
use crate::state::runs::Band;
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

/// The placement of one pool's runs in a pass.
pub(super) struct PoolPlacement<'a> {
    pub(super) situation: &'a Situation<'a>,
    pub(super) id: PoolId,
    pub(super) pool: &'a Pool,
    pub(super) queue: &'a Queue,
    pub(super) nodes: &'a mut Nodes,
    pub(super) taken: &'a mut Vec<TakenCapacity>,
    /// How many more elements the pool's workspace may run.
    pub(super) limit: &'a mut RunningLimit,
    /// How many more nodes the pool could request now.
    pub(super) growth: u32,
    reservations: Reservations,
    /// Nodes on which nothing may be placed: silent ones, and those above the pool's maximum or a quota.
    excluded: BTreeSet<NodeId>,
    /// Nodes on which nothing with this requirement that takes this long may be placed.
    barred: ((Millis, u64), BTreeSet<NodeId>),
    /// Needs that fit nowhere, each with the number of members and the required labels.
    full: BTreeSet<(Need, u32, u64)>,
    /// Nodes that are not released: reserved ones, and those near to each other for a gang that lacks more of them.
    kept: BTreeSet<NodeId>,
}

/// The waiting runs of one team with one demand, from the current run on.
struct RunGroup<'a> {
    team: &'a str,
    demand: Demand,
    /// How many runs wait in total.
    count: u64,
    runs: Ranked<'a>,
    /// How many elements of the current run may still be placed.
    remaining: u32,
    /// The numbers of these elements; looked up only once one fits.
    elements: Option<Waiting<'a>>,
}

/// Sort key of the next run: its band, the share of its team, its rank in the queue.
type RunSortKey = (Reverse<Band>, Ratio, Rank);

/// How many elements of a run were placed.
enum PlaceResult {
    /// This many were placed, and more may fit.
    Placed(u32),
    /// This many were placed, and the next one does not fit.
    Blocked(u32),
}

impl<'a> PoolPlacement<'a> {
    pub(super) fn new(
        situation: &'a Situation<'a>,
        (id, pool): (PoolId, &'a Pool),
        (queue, nodes): (&'a Queue, &'a mut Nodes),
        taken: &'a mut Vec<TakenCapacity>,
        (limit, growth): (&'a mut RunningLimit, u32),
    ) -> PoolPlacement<'a> {
        let reservations = Reservations::under(pool.settings.policy.backfill);
        let excluded = excluded_nodes(situation, pool, nodes.pool(id));
        let barred = ((Millis::NEVER, 0), excluded.clone());
        let (full, kept) = (BTreeSet::new(), BTreeSet::new());
        PoolPlacement {
            situation,
            id,
            pool,
            queue,
            nodes,
            taken,
            limit,
            growth,
            reservations,
            excluded,
            barred,
            full,
            kept,
        }
    }

    /// Sets the nodes on which a run with this demand may not start: excluded ones, those without the labels that it
    /// requires, and those where it would delay a reservation.
    fn bar(&mut self, run: RunId, demand: &Demand) {
        let key = (demand.time, demand.require);
        if self.barred.0 != key {
            let mut without = self.without_labels(run, demand);
            without.extend(self.reservations.delaying_nodes(demand.time, self.situation.now));
            self.barred = (key, without);
        }
    }

    /// The barred nodes and those on which the run has failed, if there are such. It goes to these only if it fits nowhere else.
    fn avoided(&self, run: RunId) -> Option<BTreeSet<NodeId>> {
        let failed_on = self.situation.state.run(run)?.failed_on()?;
        (!mutants::is(Mutant::RetryOnSameNode)).then(|| failed_on | &self.barred.1)
    }

    /// The excluded nodes, and those that lack a label which the run requires.
    fn without_labels(&self, run: RunId, demand: &Demand) -> BTreeSet<NodeId> {
        let mut without = self.excluded.clone();
        if demand.require != 0 {
            let state = self.situation.state;
            let ready = self.nodes.pool(self.id).into_iter().flat_map(PoolNodes::free);
            without.extend(ready.map(|(_, node)| node).filter(|node| !state.fulfils(*node, run)));
        }
        without
    }

    /// Places what fits, and returns the rest.
    pub(super) fn place(mut self, plan: &mut Plan) -> Unplaced {
        self.excluded.extend(&plan.over_quota);
        self.barred.1.extend(&plan.over_quota);
        let queue = self.queue;
        let mut unplaced = Unplaced::default();
        let mut shares = TeamShares::of(self.situation, self.pool, queue);
        let mut groups: Vec<RunGroup<'a>> =
            queue.shapes().map(|(team, demand, shape)| RunGroup::new(team, *demand, shape)).collect();
        let mut order = BinaryHeap::new();
        for (at, group) in groups.iter_mut().enumerate() {
            order.extend(self.next(group, &shares).map(|key| Reverse((key, at))));
        }
        while let Some(Reverse((key, at))) = order.pop() {
            let group = &mut groups[at];
            let share = shares.share(group.team);
            if share > key.1 {
                // Another run of the same team was placed meanwhile.
                order.push(Reverse(((key.0, share, key.2), at)));
                continue;
            }
            if plan.commands.len() >= self.situation.limits.placements_per_pass {
                plan.unfinished.insert(self.id);
                break;
            }
            if self.limit.all() == 0 {
                break;
            }
            let limit = self.limit.of(self.situation.state, key.2.run());
            if group.demand.members > limit {
                // The workspace may not run it now, but may run a smaller or more urgent one. What is reserved for a
                // gang also changes with other pools, so plan again before long.
                plan.waits |= limit < self.limit.all();
                continue;
            }
            // Without competing teams the order need not be checked after each element.
            let most = if shares.is_empty() { limit } else { 1 };
            let result = self.place_elements(key.2.run(), group, most, plan);
            let (PlaceResult::Placed(count) | PlaceResult::Blocked(count)) = result;
            self.limit.take(key.2.run(), count);
            group.count -= u64::from(count / group.demand.members);
            if !shares.is_empty() {
                let part = group.demand.need.on(self.pool.capacity()).dominant_part(self.pool.capacity());
                shares.take(group.team, part * u64::from(count));
            }
            let blocked = matches!(result, PlaceResult::Blocked(_));
            if blocked && !self.record_blocked(key.2.run(), group, &mut unplaced, plan) {
                if self.pool.settings.policy.backfill == Backfill::None {
                    if group.demand.members > 1 {
                        // Request no nodes for the runs behind the gang: they would stand idle.
                        groups.clear();
                    }
                    break;
                }
                continue;
            }
            // A run whose elements are all placed waits for nothing: it has no further turn, and no reservation.
            let again = !blocked && group.demand.members == 1 && group.remaining > 0;
            let again = again.then(|| (key.0, shares.share(group.team), key.2));
            let next = again.or_else(|| self.next(group, &shares));
            order.extend(next.map(|key| Reverse((key, at))));
        }
        self.conclude(&groups, unplaced, plan)
    }

    /// Collects what is left, and marks the pool if another pass is due at once.
    fn conclude(self, groups: &[RunGroup<'_>], mut unplaced: Unplaced, plan: &mut Plan) -> Unplaced {
        for group in groups.iter().filter(|group| group.demand.members == 1 && group.count > 0) {
            *unplaced.singles.entry(group.demand.need).or_default() += group.count;
        }
        // The steps may have run out within the last run.
        if plan.commands.len() >= self.situation.limits.placements_per_pass && !unplaced.singles.is_empty() {
            plan.unfinished.insert(self.id);
        }
        unplaced.kept = self.kept;
        unplaced.excluded = self.excluded;
        unplaced
    }

    /// Moves on to the next run of a group.
    fn next(&self, group: &mut RunGroup<'a>, shares: &TeamShares<'_>) -> Option<RunSortKey> {
        let (rank, startable) = group.runs.next()?;
        (group.remaining, group.elements) = (startable, None);
        Some((rank.band(), shares.share(group.team), rank))
    }

    /// Records a run that does not fit, and reserves nodes for it if the backfill policy allows. Returns whether the
    /// next run of its group is to be checked too.
    fn record_blocked(
        &mut self,
        run: RunId,
        group: &RunGroup<'_>,
        unplaced: &mut Unplaced,
        plan: &mut Plan,
    ) -> bool {
        unplaced.blocked.push(run);
        let Demand { need, members, .. } = group.demand;
        let without = self.without_labels(run, &group.demand);
        let is_scattered = self.is_scattered(&group.demand, &without);
        let nodes = self.nodes.pool(self.id);
        let changes = |nodes: &PoolNodes| nodes.coming().len() + nodes.leaving() > 0;
        if is_scattered || (group.demand.topology == Topology::Required && nodes.is_some_and(changes)) {
            // Nodes near to each other are not released while other nodes come or leave: new ones may be near them.
            let nearest = nodes.map(|nodes| gang::nearest(self.situation.state, nodes, &need, &without));
            self.kept.extend(nearest.into_iter().flatten());
        }
        if is_scattered {
            let lacks = nodes.map_or(0, |nodes| {
                gang::missing_nearby(self.situation.state, nodes, &group.demand, &without)
            });
            let lacks = u64::from(lacks.div_ceil(elements_per_node(self.pool.capacity(), &need)));
            unplaced.scattered.get_or_insert(ScatteredGang { run, members, lacks });
        } else if members > 1
            && !unplaced.gangs.iter().any(|known| (known.need, known.members) == (need, members))
        {
            unplaced.gangs.push(EqualGangs { first: run, need, members, count: group.count });
        }
        self.reservations.are_open() && self.reserve(run, &group.demand, (is_scattered, &without), plan)
    }

    /// Reserves nodes for a run that does not fit. Returns whether the next run of its group is to be checked too.
    fn reserve(
        &mut self,
        run: RunId,
        demand: &Demand,
        (is_scattered, without): (bool, &BTreeSet<NodeId>),
        plan: &mut Plan,
    ) -> bool {
        let waits = self.situation.state.run(run).map_or(Millis::default(), |run| run.queued);
        let patience_ends = waits.after(self.situation.limits.patience);
        let none;
        let nodes = match self.nodes.pool(self.id) {
            Some(nodes) => nodes,
            None => {
                none = PoolNodes::default();
                &none
            }
        };
        let growth = Some(self.growth);
        let offers = match (is_scattered, self.situation.state.has_failed(self.pool)) {
            (true, _) => vec![None],
            // The provider failed to make nodes lately: prefer those that exist.
            (false, true) => vec![None, growth],
            (false, false) => vec![growth],
        };
        let request = |growth| ReservationRequest { demand, without, growth, patience_ends };
        let made = offers
            .into_iter()
            .find_map(|growth| self.reservations.reserve(self.situation, self.pool, nodes, &request(growth)));
        match made {
            Some(from) => {
                let nodes = self.reservations.newest();
                // If the free nodes are too far apart, others may come in their place before busy ones are free.
                let soon = self.situation.now.after(self.pool.settings.idle_time_before_scale_down);
                if !is_scattered || from <= soon {
                    self.kept.extend(&nodes);
                }
                plan.kept.push(ReservedNodes { pool: self.id, run, from, nodes });
            }
            None if patience_ends > self.situation.now => plan.look_again_at(patience_ends),
            None => {}
        }
        // The reservation may bar more nodes: compute them again.
        self.barred.0.0 = Millis(u64::MAX - 1);
        // Conservative backfill goes on until a reservation fails.
        made.is_some() && self.reservations.are_open()
    }

    /// Whether the free capacity is enough for a gang, but not within one domain.
    fn is_scattered(&self, demand: &Demand, without: &BTreeSet<NodeId>) -> bool {
        let anywhere = Demand { topology: Topology::Any, ..*demand };
        demand.topology == Topology::Required
            && self
                .nodes
                .pool(self.id)
                .is_some_and(|nodes| gang::choose(self.situation.state, nodes, &anywhere, without).is_some())
    }

    /// Places up to `most` elements of the group's current run.
    fn place_elements(
        &mut self,
        run: RunId,
        group: &mut RunGroup<'a>,
        most: u32,
        plan: &mut Plan,
    ) -> PlaceResult {
        let Demand { need, members, time, require, .. } = group.demand;
        if self.full.contains(&(need, members, require)) {
            return PlaceResult::Blocked(0);
        }
        self.bar(run, &group.demand);
        let until = self.situation.now.after(time);
        if members > 1 {
            let placed = self.place_gang(run, group.demand, plan);
            return if placed { PlaceResult::Placed(members) } else { PlaceResult::Blocked(0) };
        }
        let budget = self.situation.limits.placements_per_pass.saturating_sub(plan.commands.len());
        let most = most.min(group.remaining).min(u32::try_from(budget).unwrap_or(u32::MAX));
        let avoided = self.avoided(run);
        for placed in 0..most {
            let best = self.nodes.pool_mut(self.id).and_then(|nodes| {
                avoided.iter().chain([&self.barred.1]).find_map(|without| nodes.best_fit(&need, without))
            });
            let Some((node, devices)) = best else {
                if self.reservations.is_empty() {
                    self.full.insert((need, members, require));
                }
                return PlaceResult::Blocked(placed);
            };
            let is_suspect = avoided.as_ref().is_some_and(|avoided| avoided.contains(&node));
            let Some(element) = group.element(self.situation.state, run, is_suspect) else {
                return PlaceResult::Placed(placed);
            };
            let takes = self.takes(&need, node);
            let Some(undo) = self.nodes.take_capacity(node, &takes, devices, until) else {
                return PlaceResult::Blocked(placed);
            };
            self.taken.push(undo);
            plan.commands.push(PlanCommand::Start { slot: Slot { run, element }, node, devices });
        }
        PlaceResult::Placed(most)
    }

    /// What an element takes of a node.
    fn takes(&self, need: &Need, node: NodeId) -> Resources {
        let own = self.pool.is_unequal().then(|| self.situation.state.node(node)?.size).flatten();
        need.on(own.as_ref().unwrap_or(self.pool.capacity()))
    }

    /// Places all members of a gang, or none.
    fn place_gang(&mut self, run: RunId, demand: Demand, plan: &mut Plan) -> bool {
        let Some(nodes) = self.nodes.pool(self.id) else { return false };
        let choose = |without: &BTreeSet<NodeId>| gang::choose(self.situation.state, nodes, &demand, without);
        let chosen =
            self.avoided(run).and_then(|avoided| choose(&avoided)).or_else(|| choose(&self.barred.1));
        let Some(chosen) = chosen else {
            if self.reservations.is_empty() && demand.topology == Topology::Any {
                self.full.insert((demand.need, demand.members, demand.require));
            }
            return false;
        };
        let until = self.situation.now.after(demand.time);
        let mut places = Vec::with_capacity(chosen.len());
        for node in chosen {
            let takes = self.takes(&demand.need, node);
            let found = self.nodes.pool(self.id).and_then(|nodes| nodes.devices_on(node, &demand.need));
            let taken = found.and_then(|(node, devices)| {
                Some((devices, self.nodes.take_capacity(node, &takes, devices, until)?))
            });
            let Some((devices, undo)) = taken else { return false };
            self.taken.push(undo);
            places.push(crate::command::Place { node, devices });
        }
        plan.commands.push(PlanCommand::StartGang { run, places });
        true
    }
}

impl<'a> RunGroup<'a> {
    fn new(team: &'a str, demand: Demand, shape: &'a ShapeQueue) -> RunGroup<'a> {
        let count = shape.waiting() / u64::from(demand.members);
        RunGroup { team, demand, count, runs: shape.runs(), remaining: 0, elements: None }
    }

    /// The next element of the current run.
    fn element(&mut self, state: &'a State, run: RunId, is_node_suspect: bool) -> Option<u32> {
        self.remaining = self.remaining.checked_sub(1)?;
        if self.elements.is_none() {
            self.elements = Some(state.run(run)?.elements.waiting());
        }
        let waiting = self.elements.as_mut()?;
        if is_node_suspect { waiting.next_for_suspect_node() } else { waiting.next() }
    }
}
