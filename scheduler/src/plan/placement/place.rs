//! Places runs in queue order: each element where it leaves the fewest gaps, and all members of a gang at once.
//!
//! A pass walks demands, not runs: free capacity only shrinks during a pass, so a demand that did not fit
//! once is done. It takes them from their trees branch by branch, and skips each branch that cannot matter.

mod skipping;
mod spreading;

use super::excluded_nodes::find_excluded_nodes;
use super::gang;
use super::reservation::{ReservationRequest, Reservations};
use super::running_limit::RunningLimit;
use super::unplaced::{BlockedGangs, EqualGangs, ScatteredGang, Unplaced};
use crate::command::PlanCommand;
use crate::demand::Demand;
use crate::gpus::Devices;
use crate::ids::{NodeId, PoolId, RunId, Slot};
use crate::index::{Demands, Nodes, PoolNodes, Queue, Rank, Ranked, TakenCapacity};
use crate::mutants::{self, Mutant};
use crate::plan::pass::{Plan, PlanInput, ReservedNodes};
use crate::plan::queue::queue_walk::QueueWalk;
use crate::plan::queue::team_share::TeamShares;
use crate::plan::scaling::node_count::elements_per_node;
use crate::policy::{Backfill, Topology};
use crate::resources::{Need, Resources};
use crate::state::State;
use crate::state::elements::Waiting;
use crate::state::pools::Pool;
use crate::time::Millis;
use skipping::KnownFits;
use spreading::SpreadChoice;
use std::collections::{BTreeMap, BTreeSet};

/// Places the runs of one pool during a pass. Its result borrows from the queue for `'q`.
pub(crate) struct PoolPlacement<'a, 'q> {
    input: &'a PlanInput<'a>,
    id: PoolId,
    pool: &'a Pool,
    queue: &'q Queue,
    nodes: &'a mut Nodes,
    taken: &'a mut Vec<TakenCapacity>,
    /// How many more elements the pool's workspace may run.
    limit: &'a mut RunningLimit,
    /// How many more nodes the pool could request now.
    growth: u32,
    reservations: Reservations,
    /// Caches the nodes that are barred to a run, by its expected time and the hash of its required labels.
    barred: BTreeMap<(Millis, u64), BTreeSet<NodeId>>,
    known: KnownFits,
    /// How many runs of each spread group this pass has put on each node.
    spread: BTreeMap<(u64, NodeId), usize>,
    unplaced: Unplaced<'q>,
}

/// A pool that has queued runs.
pub(crate) struct QueuedPool<'a, 'q> {
    pub(crate) id: PoolId,
    pub(crate) pool: &'a Pool,
    pub(crate) queue: &'q Queue,
    /// How many more nodes the pool could request now.
    pub(crate) growth: u32,
}

/// A part of the queue that waits for its turn.
enum WaitingPart<'a, 'q> {
    Demands(&'q Demands),
    Group(Box<RunGroup<'a, 'q>>),
}

/// The waiting runs of one team with one demand, from the current run on.
struct RunGroup<'a, 'q> {
    team: &'q str,
    demand: Demand,
    /// How many runs wait in total.
    count: u64,
    runs: Ranked<'q>,
    /// How many elements of the current run may still be placed.
    remaining: u32,
    /// The numbers of these elements; looked up only once one fits.
    elements: Option<Waiting<'a>>,
}

/// How many elements of a run were placed.
enum PlaceResult {
    /// This many were placed, and more may fit.
    Placed(u32),
    /// This many were placed, and the next one does not fit.
    Blocked(u32),
}

impl<'a, 'q> PoolPlacement<'a, 'q> {
    pub(crate) fn new(
        input: &'a PlanInput<'a>,
        QueuedPool { id, pool, queue, growth }: QueuedPool<'a, 'q>,
        nodes: &'a mut Nodes,
        taken: &'a mut Vec<TakenCapacity>,
        limit: &'a mut RunningLimit,
    ) -> PoolPlacement<'a, 'q> {
        let reservations = Reservations::under(pool.settings.policy.backfill);
        let unplaced = Unplaced {
            queue: Some(queue),
            shares: TeamShares::of(input, pool, queue),
            singles: queue.singles().elements(),
            excluded: find_excluded_nodes(input, pool, nodes.pool(id)),
            ..Unplaced::default()
        };
        PoolPlacement {
            input,
            id,
            pool,
            queue,
            nodes,
            taken,
            limit,
            growth,
            reservations,
            barred: BTreeMap::new(),
            known: KnownFits::default(),
            spread: BTreeMap::new(),
            unplaced,
        }
    }

    /// Lists the nodes on which a run with this demand may not start: excluded ones, those without the labels that it
    /// requires, and those where it would delay a reservation. Returns their key in `barred`.
    fn bar_nodes(&mut self, run: RunId, demand: &Demand) -> (Millis, u64) {
        let key = (self.reservations.shortest_alike(demand.time, self.input.now), demand.require);
        if !self.barred.contains_key(&key) {
            let mut without = self.without_labels(run, demand);
            without.extend(self.reservations.delaying_nodes(demand.time, self.input.now));
            self.barred.insert(key, without);
        }
        key
    }

    /// The barred nodes plus those on which the run has failed; `None` if it has failed nowhere. The run returns to such a
    /// node only if it fits nowhere else.
    fn find_avoided_nodes(&self, run: RunId, barred: &BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
        let failed_on = self.input.state.run(run)?.failed_on()?;
        (!mutants::is(Mutant::RetryOnSameNode)).then(|| failed_on | barred)
    }

    /// The excluded nodes, and those that lack a label which the run requires.
    fn without_labels(&self, run: RunId, demand: &Demand) -> BTreeSet<NodeId> {
        let mut without = self.unplaced.excluded.clone();
        if demand.require != 0 {
            let state = self.input.state;
            let ready = self.nodes.pool(self.id).into_iter().flat_map(PoolNodes::free);
            without.extend(ready.map(|(_, node)| node).filter(|node| !state.fulfils(*node, run)));
        }
        without
    }

    /// Places what fits, and returns the rest.
    pub(crate) fn place(mut self, plan: &mut Plan) -> Unplaced<'q> {
        self.unplaced.excluded.extend(&plan.over_quota);
        let roots =
            self.queue.demands().map(|(team, root)| (team, root.bounds.first, WaitingPart::Demands(root)));
        let mut walk = QueueWalk::of(roots, &self.unplaced.shares);
        let budget = self.input.limits.placements_per_pass;
        let is_spent = |plan: &Plan| plan.commands.len() >= budget;
        while let Some((team, rank, part)) = walk.next(&self.unplaced.shares) {
            if is_spent(plan) {
                plan.unfinished.insert(self.id);
                break;
            }
            if self.limit.all() == 0 {
                break;
            }
            let group = match part {
                WaitingPart::Demands(demands) => self.find_first_group(team, demands, &mut walk, plan),
                WaitingPart::Group(group) => Some(group),
            };
            let Some(mut group) = group else { continue };
            plan.steps += 1;
            let limit = self.limit.of(self.input.state, rank.run());
            if group.demand.members > limit {
                // The workspace may not run it now, but may run a smaller or more urgent one. What is reserved for a
                // gang also changes with other pools, so plan again before long.
                plan.waits |= limit < self.limit.all();
                continue;
            }
            // Without competing teams the order need not be checked after each element.
            let max = if self.unplaced.shares.is_empty() { limit } else { 1 };
            let result = self.place_elements(rank.run(), &mut group, max, plan);
            let (PlaceResult::Placed(count) | PlaceResult::Blocked(count)) = result;
            self.count_placed(rank, &mut group, count);
            let blocked = matches!(result, PlaceResult::Blocked(_));
            if blocked && !self.record_blocked(rank, &group, plan) {
                if self.pool.settings.policy.backfill == Backfill::None {
                    if group.demand.members > 1 {
                        // Request no nodes for the runs behind the gang: they would stand idle.
                        self.unplaced.singles = 0;
                    }
                    break;
                }
                continue;
            }
            // A run whose elements are all placed waits for nothing: it has no further turn, and no reservation.
            let again = !blocked && group.demand.members == 1 && group.remaining > 0;
            let next = if again { Some(rank) } else { group.next_run() };
            if let Some(next) = next {
                walk.push(next, WaitingPart::Group(group));
            }
        }
        // The steps may have run out within the last run.
        if is_spent(plan) && self.unplaced.singles > 0 {
            plan.unfinished.insert(self.id);
        }
        self.unplaced
    }

    /// Descends to the demand of the first run, and leaves the other branches for their turns. `None` if it is skipped.
    fn find_first_group(
        &mut self,
        team: &'q str,
        mut demands: &'q Demands,
        walk: &mut QueueWalk<'q, WaitingPart<'a, 'q>>,
        plan: &mut Plan,
    ) -> Option<Box<RunGroup<'a, 'q>>> {
        loop {
            plan.steps += 1;
            if self.is_beyond_limit(&demands.bounds) {
                plan.waits |= self.limit.unreserved() < self.limit.all();
                return None;
            }
            if !self.may_matter(&demands.bounds, plan) {
                if demands.bounds.min.members > 1 {
                    self.unplaced.gangs.push((team, demands.bounds.first, BlockedGangs::Skipped(demands)));
                }
                return None;
            }
            let Some([first, later]) = demands.in_order() else { break };
            walk.push(later.bounds.first, WaitingPart::Demands(later));
            demands = first;
        }
        let demand = demands.bounds.min;
        let shape = self.queue.shape(team, &demand)?;
        let count = shape.waiting() / u64::from(demand.members);
        let mut group =
            Box::new(RunGroup { team, demand, count, runs: shape.runs(), remaining: 0, elements: None });
        group.next_run().map(|_| group)
    }

    /// Counts placed elements for the workspace, the team and the pool's size.
    fn count_placed(&mut self, rank: Rank, group: &mut RunGroup<'a, 'q>, count: u32) {
        let Demand { need, members, .. } = group.demand;
        if count == 0 {
            return;
        }
        self.limit.take(rank.run(), count);
        group.count -= u64::from(count / members);
        if members == 1 {
            self.unplaced.placed.add(need, count.into());
            self.unplaced.singles -= u64::from(count);
        }
        if !self.unplaced.shares.is_empty() {
            let part = need.on(self.pool.capacity()).dominant_part(self.pool.capacity());
            self.unplaced.shares.take(group.team, rank, part * u64::from(count));
        }
    }

    /// Records a run that does not fit, and reserves nodes for it if the backfill policy allows. Returns whether the
    /// next run of its group is to be checked too.
    fn record_blocked(&mut self, rank: Rank, group: &RunGroup<'a, 'q>, plan: &mut Plan) -> bool {
        let (run, Demand { need, members, .. }) = (rank.run(), group.demand);
        self.unplaced.blocked.push(run);
        let without = self.without_labels(run, &group.demand);
        let is_scattered = self.is_scattered(&group.demand, &without);
        let nodes = self.nodes.pool(self.id);
        if is_scattered
            || (group.demand.topology == Topology::Required && nodes.is_some_and(PoolNodes::is_changing))
        {
            // Nodes near to each other are not released while other nodes come or leave: new ones may be near them.
            let nearest = nodes.map(|nodes| gang::nearest(self.input.state, nodes, &need, &without));
            self.unplaced.kept.extend(nearest.into_iter().flatten());
        }
        if is_scattered {
            let shortfall = nodes.map_or(0, |nodes| {
                gang::count_missing_nearby(self.input.state, nodes, &group.demand, &without)
            });
            let shortfall = u64::from(shortfall.div_ceil(elements_per_node(self.pool.capacity(), &need)));
            self.unplaced.scattered.get_or_insert(ScatteredGang { run, members, shortfall });
        } else if members > 1 {
            let gangs = EqualGangs { first: run, need, members, count: group.count };
            self.unplaced.gangs.push((group.team, rank, BlockedGangs::Tried(gangs)));
        }
        if members == 1 {
            self.unplaced.first_single.get_or_insert(run);
        }
        self.reservations.are_open() && self.reserve(run, &group.demand, is_scattered, &without, plan)
    }

    /// Reserves nodes for a run that does not fit. Returns whether the next run of its group is to be checked too.
    fn reserve(
        &mut self,
        run: RunId,
        demand: &Demand,
        is_scattered: bool,
        without: &BTreeSet<NodeId>,
        plan: &mut Plan,
    ) -> bool {
        let waits = self.input.state.run(run).map_or(Millis::default(), |run| run.queued);
        let reserve_at = waits.after(self.input.limits.patience);
        let nodes = self.nodes.pool_or_empty(self.id);
        let growth = Some(self.growth);
        let offers = if is_scattered {
            vec![None]
        } else if self.input.state.has_failed(self.pool) {
            // The provider has recently failed to create nodes, so prefer those that exist.
            vec![None, growth]
        } else {
            vec![growth]
        };
        let request = |growth| ReservationRequest { demand, without, growth, reserve_at };
        let made = offers
            .into_iter()
            .find_map(|growth| self.reservations.reserve(self.input, self.pool, &nodes, &request(growth)));
        match made {
            Some(from) => {
                let nodes = self.reservations.newest();
                // If the free nodes are too far apart, others may come in their place before busy ones are free.
                let soon = self.input.now.after(self.pool.settings.idle_time_before_scale_down);
                if !is_scattered || from <= soon {
                    self.unplaced.kept.extend(&nodes);
                }
                plan.kept.push(ReservedNodes { pool: self.id, run, from, nodes });
                // The reservation may bar more nodes.
                self.barred.clear();
            }
            None if reserve_at > self.input.now => plan.look_again_at(reserve_at),
            None => {}
        }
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
                .is_some_and(|nodes| gang::choose(self.input.state, nodes, &anywhere, without).is_some())
    }

    /// Places up to `max` elements of the group's current run.
    fn place_elements(
        &mut self,
        run: RunId,
        group: &mut RunGroup<'a, 'q>,
        max: u32,
        plan: &mut Plan,
    ) -> PlaceResult {
        let Demand { need, members, time, .. } = group.demand;
        let barred = self.bar_nodes(run, &group.demand);
        let until = self.input.now.after(time);
        if members > 1 {
            let placed = self.place_gang(run, group.demand, barred, plan);
            return if placed { PlaceResult::Placed(members) } else { PlaceResult::Blocked(0) };
        }
        let budget = self.input.limits.placements_per_pass.saturating_sub(plan.commands.len());
        let max = max.min(group.remaining).min(u32::try_from(budget).unwrap_or(u32::MAX));
        let barred = &self.barred[&barred];
        let avoided = self.find_avoided_nodes(run, barred);
        let spread = self.input.state.settings(run).and_then(|settings| settings.spread);
        for placed in 0..max {
            let choice = spread.map(|spread| self.spread_choice(run, spread, &need, barred));
            let crowded = match choice {
                Some(SpreadChoice::NewNode) => {
                    self.unplaced.first_single.get_or_insert(run);
                    self.unplaced.apart += 1;
                    // It is not blocked: later runs with the same demand may take the room that it leaves.
                    group.remaining = 0;
                    return PlaceResult::Placed(placed);
                }
                Some(SpreadChoice::Without(crowded)) => Some(crowded),
                None => None,
            };
            let best = self.nodes.pool_mut(self.id).and_then(|nodes| {
                crowded
                    .iter()
                    .chain(&avoided)
                    .chain([barred])
                    .find_map(|without| nodes.find_best_fit(&need, without))
            });
            let Some((node, devices)) = best else { return PlaceResult::Blocked(placed) };
            let (node, devices) = self
                .best_by_locality(run, &need, node, crowded.as_ref().or(avoided.as_ref()).unwrap_or(barred))
                .unwrap_or((node, devices));
            let is_suspect = avoided.as_ref().is_some_and(|avoided| avoided.contains(&node));
            let Some(element) = group.next_element(self.input.state, run, is_suspect) else {
                return PlaceResult::Placed(placed);
            };
            let takes = self.takes(&need, node);
            let Some(undo) = self.nodes.take_capacity(node, &takes, devices, until) else {
                return PlaceResult::Blocked(placed);
            };
            self.taken.push(undo);
            if let Some(spread) = spread {
                *self.spread.entry((spread.group, node)).or_default() += 1;
            }
            plan.commands.push(PlanCommand::Start { slot: Slot { run, element }, node, devices });
        }
        PlaceResult::Placed(max)
    }

    /// Among the nodes that are as good as `best`, chooses the one most likely to have the run's data and environment
    /// cached.
    fn best_by_locality(
        &self,
        run: RunId,
        need: &Need,
        best: NodeId,
        without: &BTreeSet<NodeId>,
    ) -> Option<(NodeId, Devices)> {
        let state = self.input.state;
        let nodes = self.nodes.pool(self.id)?;
        let holders = state.settings(run)?.locality.iter().map(|key| state.locality.nodes(*key));
        // Full free capacity does not prove that a node is idle, because a run may reserve nothing.
        let is_idle = |node| state.node(node).is_some_and(|node| node.attempts.is_empty());
        let is_equal = |node: &NodeId| {
            !without.contains(node)
                && nodes.is_as_good(*node, best, need)
                && (*need != Need::WholeNode || is_idle(*node))
        };
        let mut chosen: Vec<NodeId> = Vec::new();
        for has in holders {
            if chosen.is_empty() {
                chosen.extend(has.iter().copied().filter(is_equal));
            } else if chosen.iter().any(|node| has.contains(node)) {
                chosen.retain(|node| has.contains(node));
            }
        }
        let node = if chosen.contains(&best) { best } else { *chosen.first()? };
        nodes.devices_on(node, need)
    }

    /// What an element takes of a node.
    fn takes(&self, need: &Need, node: NodeId) -> Resources {
        let own = if self.pool.is_unequal() {
            self.input.state.node(node).and_then(|node| node.size)
        } else {
            None
        };
        need.on(own.as_ref().unwrap_or(self.pool.capacity()))
    }

    /// Places all members of a gang, or none.
    fn place_gang(&mut self, run: RunId, demand: Demand, barred: (Millis, u64), plan: &mut Plan) -> bool {
        let Some(nodes) = self.nodes.pool(self.id) else { return false };
        let choose = |without: &BTreeSet<NodeId>| gang::choose(self.input.state, nodes, &demand, without);
        let barred = &self.barred[&barred];
        let chosen = self
            .find_avoided_nodes(run, barred)
            .and_then(|avoided| choose(&avoided))
            .or_else(|| choose(barred));
        let Some(chosen) = chosen else { return false };
        let until = self.input.now.after(demand.time);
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

impl<'a> RunGroup<'a, '_> {
    /// Moves on to the next run, and returns its rank.
    fn next_run(&mut self) -> Option<Rank> {
        let (rank, startable) = self.runs.next()?;
        self.remaining = startable;
        self.elements = None;
        Some(rank)
    }

    /// The next element of the current run.
    fn next_element(&mut self, state: &'a State, run: RunId, is_node_suspect: bool) -> Option<u32> {
        self.remaining = self.remaining.checked_sub(1)?;
        if self.elements.is_none() {
            self.elements = Some(state.run(run)?.elements.waiting());
        }
        let waiting = self.elements.as_mut()?;
        if is_node_suspect { waiting.next_for_suspect_node() } else { waiting.next() }
    }
}
