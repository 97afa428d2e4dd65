//! Searches for the cheapest set of concessions that lets a run start, whatever their kinds.
//!
//! As in Kueue, concessions are added until the run fits, and those that it does not need are then taken back. The
//! result depends on their order, so the search is repeated from several seeds: the cheapest set that makes room on each
//! node, and each single concession. A budget of steps ends it.

use super::guarantees::{Overshoot, TeamLosses};
use super::outcome::{SimulationDepth, StopDecision, StopProblem, sum_costs};
use super::rights::{Conceded, Concession};
use super::victims::StopCost;
use crate::command::StopRule;
use crate::ids::{Fence, NodeId};
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::policy::Topology;
use crate::sorting::CompactSort;
use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

/// No further seed is tried once the simulations have visited this many nodes and concessions.
const MAX_SEED_STEPS: usize = 4096;
/// A set that suffices is not reduced any further after this many steps.
const MAX_STEPS: usize = 1 << 18;

/// The reason why no runs are stopped for a challenger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopRefusal {
    /// The challenger has no right to stop any run now.
    NoConcessions,
    /// The workspace's limit on running elements forbids the start, and no stop can lift it now.
    RunningLimit,
    /// All concessions together make too little room.
    TooLittleRoom,
    /// Every seed was tried, but each set lacks quota, takes a guarantee, or leaves a run without its restart.
    NoValidSet,
    /// The budget of steps ran out, so a valid set may exist.
    BudgetSpent,
}

/// Concessions from which a search starts. All concessions are given by their positions, which are in order of cost.
struct Seed {
    chosen: Vec<usize>,
    /// The node on which they make room, if they were chosen for one.
    node: Option<NodeId>,
}

/// The concessions of a problem, with the tables that the search needs.
struct Solver<'a, 'p> {
    problem: &'p StopProblem<'a>,
    /// The concessions in order of cost.
    all: Vec<&'a Concession<'a>>,
    /// The nodes on which each concession frees resources.
    freed: Vec<Vec<NodeId>>,
    /// The concessions that free resources on each node.
    by_node: BTreeMap<NodeId, Vec<usize>>,
    /// The shrinks of each elastic unit, by its first attempt.
    shrinks: BTreeMap<Fence, Vec<usize>>,
    /// The nodes that have room without any concession, in order of their ids.
    open: Vec<NodeId>,
    steps: Cell<usize>,
}

/// Returns the attempts whose places a concession frees.
fn list_leaving<'a>(concession: &Concession<'a>) -> impl Iterator<Item = (Fence, NodeId)> + use<'a> {
    let members = match concession.what {
        Conceded::Unit { unit, restart_size } if concession.rule == StopRule::Shrink => {
            &unit.members[restart_size..]
        }
        Conceded::Unit { unit, .. } => &unit.members[..],
        Conceded::Claim(_) => &[],
    };
    members.iter().map(|(fence, attempt)| (*fence, attempt.node))
}

/// Returns a minimal part of `order` that `suffices`: its shortest prefix that does, without the items that can be
/// spared, the most expensive first. No further item is spared once `may_go_on` fails.
fn find_minimal(
    order: &[usize],
    suffices: &dyn Fn(&[usize]) -> bool,
    may_go_on: &dyn Fn() -> bool,
) -> Option<Vec<usize>> {
    // Double the prefix until it suffices.
    let mut too_few = 0;
    let mut enough = order.len().min(1);
    while !suffices(&order[..enough]) {
        if enough == order.len() {
            return None;
        }
        too_few = enough;
        enough = order.len().min(2 * enough);
    }

    // Bisect for the shortest prefix that does.
    while too_few + 1 < enough {
        let middle = too_few.midpoint(enough);
        if suffices(&order[..middle]) {
            enough = middle;
        } else {
            too_few = middle;
        }
    }

    if mutants::is(Mutant::PreemptTooMany) {
        return Some(order.to_vec());
    }

    // Take each item out in turn, and put it back only if it is needed.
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
    pub(super) fn solve(&self, concessions: &'a [Concession<'a>]) -> Result<StopDecision<'a>, StopRefusal> {
        let solver = Solver::new(self, concessions);
        if let Some(decision) = self.simulate(Vec::new(), &solver.open, SimulationDepth::Complete) {
            return Ok(decision);
        }

        // An owner takes another team below its guarantee only if what that team borrows is not enough.
        let seeds = solver.list_seeds()?;
        let result = solver.search(&seeds, Overshoot::Forbidden);
        if result.is_err() && self.challenger.find_max_overshoot() == Overshoot::ByOneVictim {
            return solver.search(&seeds, Overshoot::ByOneVictim);
        }
        result
    }
}

impl<'a, 'p> Solver<'a, 'p> {
    /// Sorts `concessions`, and finds out where each helps and where the challenger has room already.
    fn new(problem: &'p StopProblem<'a>, concessions: &'a [Concession<'a>]) -> Solver<'a, 'p> {
        let StopProblem { base, who, challenger, .. } = problem;
        let mut all = Vec::from_iter(concessions);
        all.compact_sort_by_key(|concession| concession.cost);

        // Record where each concession frees resources that the challenger could use.
        debug_assert!(problem.nodes.is_sorted());
        let is_usable = |node: &NodeId| problem.nodes.binary_search(node).is_ok();
        let mut freed = Vec::new();
        let mut by_node: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (at, concession) in all.iter().enumerate() {
            let mut nodes = match concession.what {
                Conceded::Claim(position) => base.timeline.list_reserved_nodes(position),
                Conceded::Unit { .. } => list_leaving(concession).map(|(_, node)| node).collect(),
            };
            nodes.dedup();
            nodes.retain(is_usable);
            for node in &nodes {
                by_node.entry(*node).or_default().push(at);
            }
            freed.push(nodes);
        }

        let mut shrinks: BTreeMap<Fence, Vec<usize>> = BTreeMap::new();
        for (at, concession) in all.iter().enumerate() {
            if let Conceded::Unit { unit, .. } = concession.what
                && concession.rule == StopRule::Shrink
            {
                shrinks.entry(unit.first_fence()).or_default().push(at);
            }
        }

        let has_room = |node: &NodeId| base.count_places(*who, &challenger.demand, *node, &[]) > 0;
        let hosts = base.list_possible_hosts(&challenger.demand.need);
        let open: Vec<NodeId> = hosts.into_iter().filter(is_usable).filter(has_room).collect();
        debug_assert!(problem.nodes.iter().copied().filter(has_room).eq(open.iter().copied()));

        Solver { problem, all, freed, by_node, shrinks, open, steps: Cell::new(0) }
    }

    fn spend(&self, steps: usize) {
        self.steps.set(self.steps.get() + steps);
    }

    fn may_try_seed(&self) -> bool {
        self.steps.get() < MAX_SEED_STEPS
    }

    fn may_reduce(&self) -> bool {
        self.steps.get() < MAX_STEPS
    }
    /// Returns the concessions at `positions`. Of several for one unit, the one that leaves it the least counts.
    fn resolve(&self, positions: &[usize]) -> Vec<&'a Concession<'a>> {
        let mut claims = Vec::new();
        let mut units = BTreeMap::new();
        for &at in positions {
            match self.all[at].what {
                Conceded::Claim(_) => claims.push(at),
                Conceded::Unit { unit, restart_size } => {
                    let gravest = units.entry(unit.first_fence()).or_insert((restart_size, at));
                    *gravest = (restart_size, at).min(*gravest);
                }
            }
        }

        let stops = units.into_values().map(|(_, at)| at);
        claims.into_iter().chain(stops).map(|at| self.all[at]).collect()
    }

    /// Returns how many of the challenger's members fit on `node` after the concessions in `chosen`, whatever quota allows.
    fn count_places_after(&self, node: NodeId, chosen: &[usize]) -> u32 {
        let StopProblem { base, who, challenger, .. } = self.problem;

        let mut scenario = Cow::Borrowed(base);
        let mut leaving = Vec::new();
        for concession in chosen.iter().map(|at| self.all[*at]) {
            if let Conceded::Claim(position) = concession.what {
                scenario.to_mut().overridden.insert(position);
            }
            leaving
                .extend(list_leaving(concession).filter(|(_, host)| *host == node).map(|(fence, _)| fence));
        }

        scenario.count_places(*who, &challenger.demand, node, &leaving).min(challenger.demand.members)
    }

    /// Lists the seeds, the most promising first.
    fn list_seeds(&self) -> Result<Vec<Seed>, StopRefusal> {
        let StopProblem { base, who, challenger, .. } = self.problem;
        let count_open = |node: &NodeId| u64::from(base.count_places(*who, &challenger.demand, *node, &[]));
        let mut room: u64 = self.open.iter().map(count_open).sum();

        // Each node has up to two seeds: the cheapest way to one more place, and to as many places as possible.
        let mut rated = Vec::new();
        for (&node, order) in &self.by_node {
            let is_open = self.open.binary_search(&node).is_ok();
            let before = if is_open { self.count_places_after(node, &[]) } else { 0 };
            let max_gain = self.count_places_after(node, order).saturating_sub(before);
            room += u64::from(max_gain);

            let gains: &[u32] = match max_gain {
                0 => &[],
                1 => &[1],
                _ => &[1, max_gain],
            };
            for &gain in gains {
                let suffices = |chosen: &[usize]| self.count_places_after(node, chosen) >= before + gain;
                let Some(chosen) = must_exist(find_minimal(order, &suffices, &|| true)) else { continue };

                // Seeds are compared by the work that they lose for each place.
                let mut cost = sum_costs(&self.resolve(&chosen));
                cost.lost /= u64::from(gain);
                rated.push((cost, Seed { chosen, node: Some(node) }));
            }
        }
        if room < challenger.demand.members.into() {
            return Err(StopRefusal::TooLittleRoom);
        }

        // Each single concession is a seed too, since it may help by its quota alone.
        rated.compact_sort_by_key(|(cost, _)| *cost);
        let singles = (0..self.all.len()).map(|at| Seed { chosen: vec![at], node: None });
        Ok(rated.into_iter().map(|(_, seed)| seed).chain(singles).collect())
    }

    /// Searches from each of `seeds` while the budget lasts, and returns the cheapest decision.
    fn search(&self, seeds: &[Seed], overshoot: Overshoot) -> Result<StopDecision<'a>, StopRefusal> {
        self.steps.set(0);
        let mut best: Option<(StopCost, StopDecision<'a>)> = None;
        for seed in seeds {
            if !self.may_try_seed() {
                break;
            }
            // Skip a seed that alone costs as much as the best decision.
            if best.as_ref().is_some_and(|(cost, _)| *cost <= sum_costs(&self.resolve(&seed.chosen))) {
                continue;
            }

            let Some(decision) = self.search_in_order(self.extend_seed(seed, seeds), overshoot) else {
                continue;
            };
            let cost = sum_costs(&decision.concessions);
            if best.as_ref().is_none_or(|(known, _)| cost < *known) {
                best = Some((cost, decision));
            }
        }
        if let Some((_, decision)) = best {
            return Ok(decision);
        }

        let refusal = if self.may_try_seed() { StopRefusal::NoValidSet } else { StopRefusal::BudgetSpent };
        self.search_jointly(overshoot).ok_or(refusal)
    }

    /// Adds concessions in `order` until the challenger has room, and returns that decision if it passes the complete check.
    /// If it does not, tries again without the concession that is most likely to blame.
    fn search_in_order(&self, mut order: Vec<usize>, overshoot: Overshoot) -> Option<StopDecision<'a>> {
        let makes_room = |chosen: &[usize]| self.simulate(chosen, SimulationDepth::Room).is_some();
        loop {
            let permitted = self.keep_permitted(&order, overshoot);
            let chosen = find_minimal(&permitted, &makes_room, &|| self.may_reduce())?;
            if let Some(decision) = self.simulate(&chosen, SimulationDepth::Complete) {
                return Some(decision);
            }

            let culprit = self.find_culprit(&chosen)?;
            if self.may_try_seed() {
                order.retain(|at| *at != culprit);
            } else {
                order.clear();
            }
        }
    }

    /// Returns the likeliest reason why `chosen` makes room but fails the complete check: a run that is recalled in vain,
    /// then one that cannot restart in its place, and then the one that takes longest to stop.
    fn find_culprit(&self, chosen: &[usize]) -> Option<usize> {
        let room = self.simulate(chosen, SimulationDepth::Room);
        let culprit = chosen.iter().copied().max_by_key(|at| match self.all[*at].what {
            Conceded::Unit { unit, restart_size } => {
                let is_idle = |room: &StopDecision<'_>| {
                    self.problem.challenger.is_idle_recall(self.all[*at], &room.places)
                };
                let is_in_vain = room.as_ref().is_some_and(is_idle);
                let must_move =
                    restart_size > 0 && room.as_ref().is_none_or(|room| !room.has_restart(unit.id));
                Some((is_in_vain, must_move, unit.run.grace))
            }
            Conceded::Claim(_) => None,
        });
        must_exist(culprit)
    }

    /// Searches with the complete check, because an elastic run above its limit may restart only if other runs give up quota too.
    fn search_jointly(&self, overshoot: Overshoot) -> Option<StopDecision<'a>> {
        if self.shrinks.is_empty() || self.problem.base.quota.is_empty() {
            return None;
        }

        let order = self.keep_permitted(&Vec::from_iter(0..self.all.len()), overshoot);
        let suffices = |chosen: &[usize]| self.simulate(chosen, SimulationDepth::Complete).is_some();
        let chosen = find_minimal(&order, &suffices, &|| self.may_reduce())?;
        self.simulate(&chosen, SimulationDepth::Complete)
    }

    /// Returns the order in which concessions are added to `seed`, beginning with its own.
    fn extend_seed(&self, seed: &Seed, seeds: &[Seed]) -> Vec<usize> {
        let StopProblem { base, who, challenger, missing_slots, .. } = self.problem;
        let demand = &challenger.demand;
        let mut order = seed.chosen.clone();

        // The concessions near the seed come next: on its nodes for a single run, or in its domain for a gang that needs one.
        let nodes = if seed.node.is_some() { seed.node.as_slice() } else { &self.freed[seed.chosen[0]] };
        if demand.members == 1 {
            order.extend(nodes.iter().flat_map(|node| &self.by_node[node]));
        } else if demand.topology == Topology::Required {
            let find_domain = |node: Option<&NodeId>| Some(&base.view.input.state.node(*node?)?.domain);
            let near =
                seeds.iter().filter(|other| find_domain(other.node.as_ref()) == find_domain(nodes.first()));
            order.extend(near.flat_map(|other| &other.chosen));
        }

        // Those on other nodes help only a gang, or a run that lacks quota or a slot of its workspace.
        let needs_quota = !base.has_quota(who, demand)
            || base.constraints.is_some_and(|pool| pool.is_intricate(demand.need));
        if demand.members > 1 || needs_quota || *missing_slots > 0 {
            order.extend(seeds.iter().flat_map(|other| &other.chosen));
        }

        // Put the shrinks of an elastic unit before its complete stop. The search then tries a shrink first, and still has it
        // among the chosen concessions when it tests whether the complete stop can be taken back.
        let mut with_shrinks = Vec::with_capacity(order.len());
        for at in order {
            if let Conceded::Unit { unit, restart_size: 0 } = self.all[at].what
                && let Some(shrinks) = self.shrinks.get(&unit.first_fence())
            {
                with_shrinks.extend(shrinks);
            }
            with_shrinks.push(at);
        }
        with_shrinks
    }

    /// Drops the concessions that add nothing to those before them, or that would take a team's guarantee.
    fn keep_permitted(&self, order: &[usize], overshoot: Overshoot) -> Vec<usize> {
        self.spend(order.len() / 8);

        let mut kept = Vec::new();
        let mut losses = TeamLosses::default();
        let mut claims = BTreeSet::new();
        // For each unit, the size that its gravest concession so far leaves it, and the position of that concession.
        let mut gravest: BTreeMap<Fence, (usize, usize)> = BTreeMap::new();

        for &at in order {
            let Conceded::Unit { unit, restart_size } = self.all[at].what else {
                if claims.insert(at) {
                    kept.push(at);
                }
                continue;
            };

            // A graver concession replaces the unit's earlier one, whose losses then no longer count.
            let mut sum = losses.clone();
            match gravest.get(&unit.first_fence()) {
                Some((size, _)) if *size <= restart_size => continue,
                Some((_, milder)) => sum.remove(&self.all[*milder].losses),
                None => {}
            }
            sum.add(&self.all[at].losses);

            if sum.are_permitted(overshoot) {
                losses = sum;
                gravest.insert(unit.first_fence(), (restart_size, at));
                kept.push(at);
            }
        }
        kept
    }

    /// Simulates the concessions in `chosen`, and charges the budget for the nodes and concessions that this visits.
    fn simulate(&self, chosen: &[usize], depth: SimulationDepth) -> Option<StopDecision<'a>> {
        let freed = chosen.iter().flat_map(|at| &self.freed[*at]);
        let nodes = BTreeSet::from_iter(freed.chain(&self.open).copied());

        let visited = match depth {
            SimulationDepth::Room => nodes.len(),
            SimulationDepth::Complete => self.problem.nodes.len(),
        };
        self.spend(visited + chosen.len());
        self.problem.simulate(self.resolve(chosen), &Vec::from_iter(nodes), depth)
    }
}
