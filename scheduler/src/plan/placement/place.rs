//! Places runs in queue order: each element where it leaves the fewest gaps, and all members of a gang at once.
//!
//! A pass walks demands, not runs: free capacity only shrinks during a pass, so a demand that did not fit
//! once is done. It takes them from their trees branch by branch, and skips each branch that cannot matter.

mod blocked;
mod claimants;
mod skipping;
mod spreading;

use super::excluded_nodes::find_excluded_nodes;
use super::gang;
use super::node_timeline::NodeAmount;
use super::running_limit::RunningLimit;
use super::timeline::{Openings, PoolInPass, PoolTimeline};
use super::unplaced::{BlockedGangs, Unplaced};
use crate::command::{Place, PlanCommand};
use crate::demand::Demand;
use crate::gpus::Devices;
use crate::ids::{NodeId, PoolId, RunId, Slot};
use crate::index::{Demands, Nodes, PoolNodes, Queue, Rank, Ranked, TakenCapacity};
use crate::mutants::{self, Mutant};
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::queue::queue_walk::QueueWalk;
use crate::plan::queue::team_share::TeamShares;
use crate::policy::Backfill;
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
    timeline: PoolTimeline,
    /// Caches where a run may start, by its normalized expected time and the hash of its required labels.
    openings: BTreeMap<(Millis, u64), Openings>,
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
            timeline: PoolTimeline::default(),
            openings: BTreeMap::new(),
            known: KnownFits::default(),
            spread: BTreeMap::new(),
            unplaced,
        }
    }

    fn view(&self) -> PoolInPass<'_> {
        PoolInPass { input: self.input, id: self.id, pool: self.pool, nodes: self.nodes }
    }

    /// Works out where a run with this demand may start: not on excluded nodes, nor on those without the labels that it
    /// requires, nor on resources that are reserved before it would end. Returns the key of the result in `openings`.
    fn load_openings(&mut self, run: RunId, demand: &Demand) -> (Millis, u64) {
        let key = (self.timeline.normalize_time(demand.time, self.input.now), demand.require);
        if !self.openings.contains_key(&key) {
            let openings =
                self.timeline.find_openings(self.view(), demand.time, self.without_labels(run, demand));
            self.openings.insert(key, openings);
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
        if self.serve_claims(plan) {
            // The queue still lists the elements that have just started, so the rest is left to the next pass.
            plan.unfinished.insert(self.id);
            return Unplaced::default();
        }
        self.walk_queue(plan);
        Unplaced { timeline: self.timeline, ..self.unplaced }
    }

    fn walk_queue(&mut self, plan: &mut Plan) {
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

    /// Places up to `max` elements of the group's current run.
    fn place_elements(
        &mut self,
        run: RunId,
        group: &mut RunGroup<'a, 'q>,
        max: u32,
        plan: &mut Plan,
    ) -> PlaceResult {
        let demand @ Demand { need, members, .. } = group.demand;
        if members > 1 {
            let placed = self.place_gang(run, &demand, plan);
            return placed.map_or(PlaceResult::Blocked(0), |()| PlaceResult::Placed(members));
        }
        let budget = self.input.limits.placements_per_pass.saturating_sub(plan.commands.len());
        let max = max.min(group.remaining).min(u32::try_from(budget).unwrap_or(u32::MAX));
        let spread = self.input.state.settings(run).and_then(|settings| settings.spread);
        for placed in 0..max {
            let key = self.load_openings(run, &demand);
            let barred = self.openings[&key].find_barred(&need);
            let avoided = self.find_avoided_nodes(run, &barred);
            let crowded = match spread.map(|spread| self.spread_choice(run, spread, &need, &barred)) {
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
                let mut choices = crowded.iter().chain(&avoided).chain([&*barred]);
                choices.find_map(|without| nodes.find_best_fit(&need, without))
            });
            let Some((node, devices)) = best else { return PlaceResult::Blocked(placed) };
            let (node, devices) = self
                .best_by_locality(run, &need, node, crowded.as_ref().or(avoided.as_ref()).unwrap_or(&barred))
                .unwrap_or((node, devices));
            let is_suspect = avoided.as_ref().is_some_and(|avoided| avoided.contains(&node));
            let Some(element) = group.next_element(self.input.state, run, is_suspect) else {
                return PlaceResult::Placed(placed);
            };
            let Some(Place { node, devices }) = self.take_place(node, devices, &demand) else {
                return PlaceResult::Blocked(placed);
            };
            if let Some(spread) = spread {
                *self.spread.entry((spread.group, node)).or_default() += 1;
            }
            plan.commands.push(PlanCommand::Start { slot: Slot { run, element }, node, devices });
        }
        PlaceResult::Placed(max)
    }

    /// Takes the capacity for one element from a node: on the `preferred` devices, unless a reservation needs them.
    fn take_place(&mut self, node: NodeId, preferred: Devices, demand: &Demand) -> Option<Place> {
        let (now, resources) = (self.input.now, self.takes(&demand.need, node));
        let devices = if self.timeline.is_restricted(node, now, demand.time) {
            self.timeline
                .find_opening(self.view(), node, demand.time)?
                .choose_devices(&resources, preferred)?
        } else {
            preferred
        };
        let until = now.after(demand.time);
        self.taken.push(self.nodes.take_capacity(node, &resources, devices, until)?);
        self.timeline.record_start(node, || NodeAmount::from_placement(&resources, devices), until);
        if !self.timeline.holds(node).is_empty() {
            self.openings.clear();
        }
        Some(Place { node, devices })
    }

    /// Takes the capacity for one element on each of these nodes, which may repeat.
    fn take_places(&mut self, nodes: Vec<NodeId>, demand: &Demand) -> Option<Vec<Place>> {
        let take = |node| {
            let (node, devices) = self.nodes.pool(self.id)?.devices_on(node, &demand.need)?;
            self.take_place(node, devices, demand)
        };
        nodes.into_iter().map(take).collect()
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
    fn place_gang(&mut self, run: RunId, demand: &Demand, plan: &mut Plan) -> Option<()> {
        let key = self.load_openings(run, demand);
        let nodes = self.nodes.pool(self.id)?;
        let hosts = self.openings[&key].limit_hosts(&demand.need, nodes.hosts(&demand.need));
        let choose = |hosts| gang::choose_among(self.input.state, nodes, demand, hosts);
        let elsewhere = self.find_avoided_nodes(run, &BTreeSet::new()).and_then(|avoided| {
            choose(hosts.iter().copied().filter(|(node, _)| !avoided.contains(node)).collect())
        });
        let chosen = elsewhere.or_else(|| choose(hosts))?;
        let places = self.take_places(chosen, demand)?;
        plan.commands.push(PlanCommand::StartGang { run, places });
        Some(())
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
