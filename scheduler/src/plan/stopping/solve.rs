//! Searches for the cheapest set of concessions that lets a run start, whatever their kinds.
//!
//! As in Kueue, concessions are added until the run fits, and those that it does not need are then taken back. The
//! result depends on their order, so the search is repeated from several seeds: the cheapest set that makes room on each
//! node, and each single concession. A budget of steps ends it.

use super::guarantees::TeamLosses;
use super::outcome::{SimulationDepth, StopDecision, StopProblem, sum_costs};
use super::rights::{Conceded, Concession};
use super::victims::StopCost;
use crate::command::StopRule;
use crate::ids::{Fence, NodeId};
use crate::mutants::{self, Mutant};
use crate::policy::Topology;
use crate::sorting::CompactSort;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

/// No further seed is tried once the simulations have visited this many nodes and concessions.
const MAX_SEED_STEPS: usize = 4096;
/// A set that suffices is not reduced any further after this many steps.
const MAX_STEPS: usize = 1 << 18;

/// Concessions from which a search starts. All concessions are given by their positions, which are in order of cost.
struct Seed {
    chosen: Vec<usize>,
    /// The node on which they make room, if they were chosen for one.
    node: Option<NodeId>,
}

struct Solver<'a, 'p> {
    problem: &'p StopProblem<'a>,
    all: Vec<&'a Concession<'a>>,
    /// The nodes on which each concession frees resources.
    freed: Vec<Vec<NodeId>>,
    by_node: BTreeMap<NodeId, Vec<usize>>,
    /// The shrinks of each elastic unit, by its first attempt.
    shrinks: BTreeMap<Fence, Vec<usize>>,
    /// The nodes that have room without any concession.
    open: Vec<NodeId>,
    steps: Cell<usize>,
}

/// Returns the attempts whose places a concession frees.
fn list_leaving<'a>(concession: &Concession<'a>) -> impl Iterator<Item = (Fence, NodeId)> + use<'a> {
    let members = match concession.what {
        Conceded::Unit(unit, size) if concession.rule == StopRule::Shrink => &unit.members[size..],
        Conceded::Unit(unit, _) => &unit.members[..],
        Conceded::Claim(_) => &[],
    };
    members.iter().map(|(fence, attempt)| (*fence, attempt.node))
}

/// Returns a minimal part of `order` that `suffices`: its shortest prefix that does, without the items that can be
/// spared, the most expensive first.
fn find_minimal(
    order: &[usize],
    suffices: &dyn Fn(&[usize]) -> bool,
    may_go_on: &dyn Fn() -> bool,
) -> Option<Vec<usize>> {
    let mut too_few = 0;
    let mut enough = order.len().min(1);
    while !suffices(&order[..enough]) {
        (too_few, enough) = (enough, Some(order.len().min(2 * enough)).filter(|more| *more > enough)?);
    }
    while too_few + 1 < enough {
        let middle = too_few.midpoint(enough);
        if suffices(&order[..middle]) { enough = middle } else { too_few = middle }
    }
    if mutants::is(Mutant::PreemptTooMany) {
        return Some(order.to_vec());
    }
    let mut chosen = order[..enough].to_vec();
    chosen.sort_unstable();
    for at in (0..enough).rev() {
        if chosen.len() > 1 && may_go_on() {
            let spared = chosen.remove(at);
            if !suffices(&chosen) {
                chosen.insert(at, spared);
            }
        }
    }
    Some(chosen)
}

impl<'a> StopProblem<'a> {
    /// Returns the cheapest decision that the search finds. It has no concessions if the challenger fits without any.
    pub(super) fn solve(&self, concessions: &'a [Concession<'a>]) -> Option<StopDecision<'a>> {
        let base = &self.base;
        let demand = &self.challenger.demand;
        let mut all = Vec::from_iter(concessions);
        all.compact_sort_by_key(|concession| concession.cost);
        let usable = BTreeSet::from_iter(self.nodes.iter().copied());
        let mut freed = Vec::new();
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        let mut shrinks = BTreeMap::<_, Vec<_>>::new();
        for (at, concession) in all.iter().enumerate() {
            let mut nodes = match concession.what {
                Conceded::Claim(position) => base.timeline.list_reserved_nodes(position),
                Conceded::Unit(unit, _) => {
                    if concession.rule == StopRule::Shrink {
                        shrinks.entry(unit.members[0].0).or_default().push(at);
                    }
                    list_leaving(concession).map(|(_, node)| node).collect()
                }
            };
            nodes.dedup();
            nodes.retain(|node| usable.contains(node));
            nodes.iter().for_each(|node| by_node.entry(*node).or_default().push(at));
            freed.push(nodes);
        }
        let open = Vec::from_iter(
            usable.into_iter().filter(|node| base.count_places(self.who, demand, *node, &[]) > 0),
        );
        if let Some(decision) = self.simulate(Vec::new(), &open, SimulationDepth::Complete) {
            return Some(decision);
        }
        let solver = Solver { problem: self, all, freed, by_node, shrinks, open, steps: Cell::new(0) };
        let seeds = solver.list_seeds()?;
        // An owner takes another team below its guarantee only if what that team borrows is not enough.
        solver
            .search(&seeds, false)
            .or_else(|| self.challenger.is_owner.then(|| solver.search(&seeds, true))?)
    }
}

impl<'a> Solver<'a, '_> {
    /// Returns the concessions at `positions`. Of several for one unit, the one that leaves it the least counts.
    fn resolve(&self, positions: &[usize]) -> Vec<&'a Concession<'a>> {
        let mut claims = Vec::new();
        let mut units = BTreeMap::new();
        for &at in positions {
            match self.all[at].what {
                Conceded::Claim(_) => claims.push(at),
                Conceded::Unit(unit, size) => {
                    let known = units.entry(unit.members[0].0).or_insert((size, at));
                    *known = (size, at).min(*known);
                }
            }
        }
        claims.into_iter().chain(units.into_values().map(|(_, at)| at)).map(|at| self.all[at]).collect()
    }

    /// Lists the seeds, the most promising first. Returns `None` if all concessions together make too little room.
    fn list_seeds(&self) -> Option<Vec<Seed>> {
        let StopProblem { base, who, challenger, .. } = self.problem;
        let demand = &challenger.demand;
        let mut rated = Vec::new();
        let mut room: u64 =
            self.open.iter().map(|node| u64::from(base.count_places(*who, demand, *node, &[]))).sum();
        for (&node, order) in &self.by_node {
            let count = |chosen: &[usize]| {
                let leaving = chosen.iter().flat_map(|at| list_leaving(self.all[*at]));
                let leaving =
                    Vec::from_iter(leaving.filter(|(_, host)| *host == node).map(|(fence, _)| fence));
                let mut scenario = None;
                for at in chosen {
                    if let Conceded::Claim(position) = self.all[*at].what {
                        scenario.get_or_insert_with(|| base.clone()).overridden.insert(position);
                    }
                }
                scenario
                    .as_ref()
                    .unwrap_or(base)
                    .count_places(*who, demand, node, &leaving)
                    .min(demand.members)
            };
            let before = if self.open.binary_search(&node).is_ok() { count(&[]) } else { 0 };
            let max_gain = count(order).saturating_sub(before);
            room += u64::from(max_gain);
            for gain in [1, max_gain].into_iter().take(max_gain as usize) {
                let Some(chosen) = find_minimal(order, &|chosen| count(chosen) >= before + gain, &|| true)
                else {
                    continue;
                };
                let mut cost: StopCost = sum_costs(&self.resolve(&chosen));
                cost.lost /= u64::from(gain);
                rated.push((cost, Seed { chosen, node: Some(node) }));
            }
        }
        rated.compact_sort_by_key(|(cost, _)| *cost);
        let singles = (0..self.all.len()).map(|at| Seed { chosen: vec![at], node: None });
        (room >= demand.members.into())
            .then(|| rated.into_iter().map(|(_, seed)| seed).chain(singles).collect())
    }

    fn search(&self, seeds: &[Seed], may_overshoot: bool) -> Option<StopDecision<'a>> {
        let mut best: Option<(StopCost, StopDecision<'a>)> = None;
        self.steps.set(0);
        for seed in seeds.iter().take_while(|_| self.steps.get() < MAX_SEED_STEPS) {
            if best.as_ref().is_some_and(|(cost, _)| *cost <= sum_costs(&self.resolve(&seed.chosen))) {
                continue;
            }
            let mut order = self.extend_seed(seed, seeds);
            while let Some(chosen) = self.choose(&self.keep_permitted(&order, may_overshoot)) {
                if let Some(decision) = self.simulate(&chosen, SimulationDepth::Complete) {
                    let cost = sum_costs(&decision.concessions);
                    if best.as_ref().is_none_or(|(known, _)| cost < *known) {
                        best = Some((cost, decision));
                    }
                    break;
                }
                // A run is recalled in vain, cannot restart, or takes too long to stop. Try again without the likeliest culprit.
                let room = self.simulate(&chosen, SimulationDepth::Room);
                let is_seated = |run| room.as_ref().is_some_and(|room| room.has_restart(run));
                let is_idle = |at: usize| {
                    room.as_ref().is_some_and(|room| {
                        self.problem.challenger.is_idle_recall(self.all[at], &room.places)
                    })
                };
                let culprit = chosen.into_iter().max_by_key(|at| match self.all[*at].what {
                    Conceded::Unit(unit, size) => {
                        Some((is_idle(*at), size > 0 && !is_seated(unit.id), unit.run.grace))
                    }
                    Conceded::Claim(_) => None,
                });
                order.retain(|at| Some(*at) != culprit && self.steps.get() < MAX_SEED_STEPS);
            }
        }
        best.map(|(_, decision)| decision).or_else(|| self.search_jointly(may_overshoot))
    }

    /// Searches with the complete check, because an elastic run above its limit may restart only if other runs give up quota too.
    fn search_jointly(&self, may_overshoot: bool) -> Option<StopDecision<'a>> {
        if self.shrinks.is_empty() || self.problem.base.quota.is_empty() {
            return None;
        }
        let order = self.keep_permitted(&Vec::from_iter(0..self.all.len()), may_overshoot);
        let simulate = |chosen: &[usize]| self.simulate(chosen, SimulationDepth::Complete);
        simulate(&find_minimal(&order, &|chosen| simulate(chosen).is_some(), &|| {
            self.steps.get() < MAX_STEPS
        })?)
    }

    /// Returns the order in which concessions are added to `seed`. Those on other nodes help only a gang, or with quota.
    fn extend_seed(&self, seed: &Seed, seeds: &[Seed]) -> Vec<usize> {
        let StopProblem { base, who, challenger, missing_slots, .. } = self.problem;
        let state = base.view.input.state;
        let demand = &challenger.demand;
        let mut order = seed.chosen.clone();
        let nodes = if seed.node.is_some() { seed.node.as_slice() } else { &self.freed[seed.chosen[0]] };
        if demand.members == 1 {
            order.extend(nodes.iter().flat_map(|node| &self.by_node[node]));
        } else if demand.topology == Topology::Required {
            let find_domain = |node: Option<&NodeId>| Some(&state.node(*node?)?.domain);
            let near =
                seeds.iter().filter(|other| find_domain(other.node.as_ref()) == find_domain(nodes.first()));
            order.extend(near.flat_map(|other| &other.chosen));
        }
        let needs_quota = !base.has_quota(who, demand)
            || base.constraints.is_some_and(|pool| pool.is_intricate(demand.need));
        if demand.members > 1 || needs_quota || *missing_slots > 0 {
            order.extend(seeds.iter().flat_map(|other| &other.chosen));
        }
        // A unit's shrinks go before its other concessions, so that one remains if the graver concession is spared.
        let list_shrinks = |at: usize| match self.all[at].what {
            Conceded::Unit(unit, 0) => self.shrinks.get(&unit.members[0].0),
            Conceded::Unit(..) | Conceded::Claim(_) => None,
        };
        order.into_iter().flat_map(|at| list_shrinks(at).into_iter().flatten().copied().chain([at])).collect()
    }

    /// Drops the concessions that add nothing to those before them, or that would take a team's guarantee.
    fn keep_permitted(&self, order: &[usize], may_overshoot: bool) -> Vec<usize> {
        let mut losses = TeamLosses::default();
        let mut units = BTreeMap::<Fence, (usize, usize)>::new();
        let mut seen = BTreeSet::new();
        self.steps.set(self.steps.get() + order.len() / 8);
        let is_permitted = |at: &usize| {
            let Conceded::Unit(unit, size) = self.all[*at].what else { return seen.insert(*at) };
            let mut sum = losses.clone();
            match units.get(&unit.members[0].0) {
                Some((known, _)) if *known <= size => return false,
                Some((_, milder)) => sum.remove(&self.all[*milder].losses),
                None => {}
            }
            sum.add(&self.all[*at].losses);
            let is_permitted = sum.are_permitted(may_overshoot);
            if is_permitted {
                losses = sum;
                units.insert(unit.members[0].0, (size, *at));
            }
            is_permitted
        };
        order.iter().copied().filter(is_permitted).collect()
    }

    fn choose(&self, order: &[usize]) -> Option<Vec<usize>> {
        let suffices = |chosen: &[usize]| self.simulate(chosen, SimulationDepth::Room).is_some();
        find_minimal(order, &suffices, &|| self.steps.get() < MAX_STEPS)
    }

    fn simulate(&self, chosen: &[usize], depth: SimulationDepth) -> Option<StopDecision<'a>> {
        let nodes: BTreeSet<NodeId> =
            chosen.iter().flat_map(|at| &self.freed[*at]).chain(&self.open).copied().collect();
        let visited = if depth == SimulationDepth::Complete { self.problem.nodes.len() } else { nodes.len() };
        self.steps.set(self.steps.get() + visited + chosen.len());
        self.problem.simulate(self.resolve(chosen), &Vec::from_iter(nodes), depth)
    }
}
