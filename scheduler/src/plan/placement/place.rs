//! Places runs in queue order: each element where it leaves the fewest gaps, and all members of a gang at once.
//!
//! A pass walks demands, not runs: free capacity only shrinks during a pass, so a demand that did not fit
//! once is done. It takes them from their trees branch by branch, and skips each branch that cannot matter.

mod blocked;
mod claimants;
mod skipping;
mod spreading;
mod turns;

use super::constraints::PoolConstraints;
use super::excluded_nodes::find_excluded_nodes;
use super::gang;
use super::node_timeline::NodeAmount;
use super::running_limit::RunningLimit;
use super::timeline::{Openings, PoolInPass, PoolTimeline};
use super::unplaced::Unplaced;
use crate::command::{Place, PlanCommand};
use crate::demand::Demand;
use crate::gpus::Devices;
use crate::ids::{NodeId, PoolId, RunId, Slot};
use crate::index::{Nodes, PoolNodes, Queue, TakenCapacity};
use crate::mutants::{self, Mutant};
use crate::plan::pass::{Plan, PlanInput};
use crate::resources::{Need, Resources};
use crate::state::pools::Pool;
use crate::time::Millis;
use skipping::KnownFits;
use spreading::SpreadChoice;
use std::collections::{BTreeMap, BTreeSet};
use turns::RunGroup;

/// Places the runs of one pool during a pass. Its result borrows from the queue for `'q`.
pub(crate) struct PoolPlacement<'a, 'q> {
    input: &'q PlanInput<'q>,
    id: PoolId,
    pool: &'q Pool,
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
    /// Whether only runs within their team's guarantee are served at present.
    is_owners_round: bool,
    unplaced: Unplaced<'q>,
}

/// A pool that has queued runs.
pub(crate) struct QueuedPool<'q> {
    pub(crate) id: PoolId,
    pub(crate) pool: &'q Pool,
    pub(crate) queue: &'q Queue,
    /// How many more nodes the pool could request now.
    pub(crate) growth: u32,
    pub(crate) constraints: Option<PoolConstraints<'q>>,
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
        input: &'q PlanInput<'q>,
        QueuedPool { id, pool, queue, growth, constraints }: QueuedPool<'q>,
        nodes: &'a mut Nodes,
        taken: &'a mut Vec<TakenCapacity>,
        limit: &'a mut RunningLimit,
    ) -> PoolPlacement<'a, 'q> {
        let unplaced = Unplaced {
            queue: Some(queue),
            constraints,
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
            is_owners_round: false,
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
            return Unplaced { constraints: self.unplaced.constraints, ..Unplaced::default() };
        }
        self.walk_queue(plan);
        Unplaced { timeline: self.timeline, ..self.unplaced }
    }

    fn constraints(&self) -> Option<&PoolConstraints<'q>> {
        self.unplaced.constraints.as_ref()
    }

    fn is_guaranteed(&self, run: RunId, demand: &Demand) -> bool {
        self.constraints().is_some_and(|constraints| constraints.is_guaranteed(run, demand))
    }

    /// Lists the nodes that a run must leave alone during the owners' round, because it would borrow there.
    fn list_borrowed_nodes(&self, run: RunId, demand: &Demand) -> impl Iterator<Item = NodeId> {
        let constraints = self.constraints().filter(|_| self.is_owners_round);
        constraints.into_iter().flat_map(move |constraints| constraints.list_borrowed_nodes(run, demand))
    }

    /// Returns the nodes that the pool's constraints close to a run at present.
    fn find_forbidden(&self, run: RunId, demand: &Demand) -> BTreeSet<NodeId> {
        let forbidden = self.constraints().map(|constraints| constraints.find_forbidden(run, demand.need));
        let mut forbidden = forbidden.unwrap_or_default();
        forbidden.extend(self.list_borrowed_nodes(run, demand));
        forbidden
    }

    fn charge(&mut self, run: RunId, need: Need, nodes: &[(NodeId, u32)]) {
        if let Some(constraints) = &mut self.unplaced.constraints {
            constraints.charge(run, need, nodes);
        }
    }

    /// Places up to `max` elements of the group's current run.
    fn place_elements(
        &mut self,
        run: RunId,
        group: &mut RunGroup<'q>,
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
            let mut barred = self.openings[&key].find_barred(&need);
            let mut forbidden = self.find_forbidden(run, &demand);
            if !forbidden.is_empty() {
                barred.to_mut().append(&mut forbidden);
            }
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
            self.charge(run, need, &[(node, 1)]);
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
        let mut hosts = self.openings[&key].limit_hosts(&demand.need, nodes.hosts(&demand.need));
        let forbidden = self.find_forbidden(run, demand);
        hosts.retain(|(node, _)| !forbidden.contains(node));
        let choose = |hosts| self.choose_hosts(run, demand, nodes, hosts);
        let elsewhere = self.find_avoided_nodes(run, &BTreeSet::new()).and_then(|avoided| {
            choose(hosts.iter().copied().filter(|(node, _)| !avoided.contains(node)).collect())
        });
        let chosen = elsewhere.or_else(|| choose(hosts))?;
        let members = gang::count_members(&chosen);
        let places = self.take_places(chosen, demand)?;
        self.charge(run, demand.need, &members);
        plan.commands.push(PlanCommand::StartGang { run, places });
        Some(())
    }

    /// Chooses a node for each member of a gang. If the best choice breaks a constraint, chooses among fewer places.
    fn choose_hosts(
        &self,
        run: RunId,
        demand: &Demand,
        nodes: &PoolNodes,
        hosts: Vec<(NodeId, u32)>,
    ) -> Option<Vec<NodeId>> {
        let choose = |hosts| gang::choose_among(self.input.state, nodes, demand, hosts);
        let Some(constraints) = self.constraints() else { return choose(hosts) };
        let best = choose(hosts.clone())?;
        if constraints.admits(run, demand.need, &gang::count_members(&best)) {
            return Some(best);
        }
        choose(constraints.trim_hosts(run, demand.need, hosts))
    }
}
