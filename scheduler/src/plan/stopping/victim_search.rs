//! Chooses the attempts to stop so that a waiting run fits: the least entitled attempts, that lose the least work, and
//! no more of them than the run needs.

use super::ranking::ClaimRank;
use super::tenure::Tenures;
use super::victims::{self, Protection, Victim};
use crate::demand::Demand;
use crate::ids::{Fence, NodeId, RunId};
use crate::mutants::{self, Mutant};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::node_timeline::Hold;
use crate::plan::placement::timeline::{PoolInPass, PoolTimeline};
use crate::policy::Topology;
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};

/// The attempts to stop for a run, and where the run then starts.
pub(crate) struct VictimChoice {
    /// The attempts to stop. Empty if the run fits once the attempts that are already stopping have ended.
    pub(crate) victims: Vec<Fence>,
    /// The nodes, each with the number of members that it gets.
    pub(crate) nodes: Vec<(NodeId, u32)>,
}

/// A limit that keeps a search from taking more from another team than that team borrows.
#[derive(Clone, Copy)]
pub(crate) struct VictimLimit<'a> {
    pub(crate) tenures: &'a Tenures<'a>,
    /// The team that the waiting run is charged to.
    pub(crate) team: &'a str,
    /// Whether the run stays within its team's guarantee on the nodes that are searched.
    pub(crate) is_owner: bool,
}

/// A search for the victims of one waiting run.
#[derive(Clone, Copy)]
pub(crate) struct VictimSearch<'a> {
    pub(crate) view: PoolInPass<'a>,
    pub(crate) timeline: &'a PoolTimeline,
    pub(crate) who: Eligibility,
    pub(crate) demand: Demand,
    /// For each reservation of the timeline, whether the run must leave it intact.
    pub(crate) honoured: &'a [bool],
    /// A function that lists the attempts on a node that may be stopped for the run, the cheapest first.
    pub(crate) list_victims: &'a dyn Fn(NodeId) -> Vec<Victim>,
    pub(crate) limit: Option<VictimLimit<'a>>,
}

impl VictimSearch<'_> {
    /// Chooses victims on `nodes`. Returns `None` if the run would not fit even if all stoppable attempts were stopped.
    pub(crate) fn choose(&self, nodes: &[NodeId]) -> Option<VictimChoice> {
        let alternatives = self.who.list_alternatives(self.view).into_iter();
        let choices = alternatives.filter_map(|who| VictimSearch { who, ..*self }.choose_victims(nodes));
        choices.min_by_key(|choice| choice.victims.len())
    }

    /// Returns the number of elements, up to `max`, that would fit on `nodes` if all stoppable attempts were stopped.
    pub(crate) fn count_places(&self, nodes: &[NodeId], max: u32) -> u32 {
        let choices = nodes.iter().filter_map(|node| self.choose_on_node(*node, max, &[]));
        choices.fold(0, |sum, choice| choice.members.saturating_add(sum)).min(max)
    }

    fn choose_victims(&self, nodes: &[NodeId]) -> Option<VictimChoice> {
        let members = self.demand.members;
        let mut choices: Vec<NodePreemption> =
            nodes.iter().filter_map(|node| self.choose_on_node(*node, members, &[])).collect();
        choices.sort_unstable();
        let mut chosen = match self.demand.topology {
            Topology::Required => self.choose_in_one_domain(choices),
            Topology::Any | Topology::Preferred => self.choose_enough(choices),
        }?;
        if let [choice] = &mut chosen[..] {
            while let Some(smaller) = self.find_smaller_choice(choice, nodes) {
                *choice = smaller;
            }
        }
        // A gang's members on different nodes are listed as separate victims, although stopping one member stops them
        // all.
        let victims: BTreeSet<Fence> =
            chosen.iter().flat_map(|choice| &choice.victims).map(|victim| victim.fence).collect();
        let nodes: BTreeMap<NodeId, u32> =
            chosen.iter().map(|choice| (choice.node, choice.members)).collect();
        Some(VictimChoice { victims: victims.into_iter().collect(), nodes: nodes.into_iter().collect() })
    }

    /// Chooses the attempts to stop on the node `id` so that as many members as possible, up to `max`, fit there.
    /// `chosen` contains the victims on other nodes.
    fn choose_on_node(&self, id: NodeId, max: u32, chosen: &[Fence]) -> Option<NodePreemption> {
        let (state, now) = (self.view.input.state, self.view.input.now);
        let (victims, mut others) = group_by_gang(state, (self.list_victims)(id));
        let holds = self.timeline.holds(id).iter().filter(|hold| self.honoured[hold.reservation]);
        let holds: Vec<Hold> = holds.copied().collect();
        let count_fitting = |taken: &[Victim]| {
            let others = taken.iter().filter_map(|victim| others.get(&victim.fence)).flatten();
            let gone: BTreeSet<Fence> = taken.iter().chain(others).map(|victim| victim.fence).collect();
            let node = self.timeline.build_node(self.view, id, &|fence, attempt| {
                attempt.stopping.is_some() || gone.contains(&fence)
            });
            let window = node.map(|node| node.find_window(&holds, now, now.after(self.demand.time)));
            window.map_or(0, |window| {
                self.timeline.restrict(self.view, id, window, &self.who, now).count_fitting(&self.demand.need)
            })
        };
        let limit = |mut victims: Vec<Victim>, may_overshoot| {
            if let Some(limit) = self.limit {
                limit.tenures.limit_victims(&mut victims, chosen, limit.team, may_overshoot);
            }
            (count_fitting(&victims).min(max), victims)
        };
        // An owner takes another team below its guarantee only if what that team borrows is not enough.
        let beyond = self.limit.is_some_and(|limit| limit.is_owner).then(|| limit(victims.clone(), true));
        let within = limit(victims, false);
        let (members, victims) = beyond.filter(|(members, _)| *members > within.0).unwrap_or(within);
        if members == 0 {
            return None;
        }
        let fits = |taken: &[Victim]| count_fitting(taken) >= members;
        let mut chosen =
            if mutants::is(Mutant::PreemptTooMany) { victims } else { victims::fewest(victims, fits)? };
        let rank = chosen.iter().map(|victim| (victim.protection, victim.rank)).max();
        let lost = chosen.iter().map(|victim| victim.lost).sum::<u64>() / u64::from(members);
        let others: Vec<Victim> =
            chosen.iter().filter_map(|victim| others.remove(&victim.fence)).flatten().collect();
        chosen.extend(others);
        chosen.sort_unstable();
        Some(NodePreemption { rank, lost, node: id, members, victims: chosen })
    }

    /// Returns a choice on another of `nodes` that stops only some of the gangs in `choice`, and no other run.
    ///
    /// Each node is rated on its own, but a gang stops on all of its nodes, and may free more on another one.
    fn find_smaller_choice(&self, choice: &NodePreemption, nodes: &[NodeId]) -> Option<NodePreemption> {
        let state = self.view.input.state;
        let count_stops = |choice: &NodePreemption| group_by_gang(state, choice.victims.clone()).0.len();
        let stops = Some(count_stops(choice)).filter(|stops| *stops > 1)?;
        let gangs: BTreeSet<RunId> = choice.victims.iter().filter_map(|one| find_gang(state, one)).collect();
        let list_members = |node| {
            let mut victims = (self.list_victims)(node);
            victims.retain(|victim| find_gang(state, victim).is_some_and(|gang| gangs.contains(&gang)));
            victims
        };
        let search = VictimSearch { list_victims: &list_members, ..*self };
        let members = gangs.iter().filter_map(|gang| state.run(*gang)).flat_map(|run| run.elements.placed());
        let hosts: BTreeSet<NodeId> =
            members.filter_map(|(_, fence)| Some(state.attempt(fence)?.node)).collect();
        let others = nodes.iter().filter(|node| **node != choice.node && hosts.contains(node));
        let choices = others.filter_map(|node| search.choose_on_node(*node, choice.members, &[]));
        choices.filter(|other| other.members == choice.members && count_stops(other) < stops).min()
    }

    /// Returns the first of `choices` that together hold all members, or `None` if all of them are too few.
    fn choose_enough(&self, choices: Vec<NodePreemption>) -> Option<Vec<NodePreemption>> {
        let mut unplaced = self.demand.members;
        let (mut chosen, mut victims) = (Vec::new(), Vec::new());
        for choice in choices {
            // Recompute the choice if the node needs to hold fewer members, or if earlier victims already count against
            // what a team borrows.
            let is_outdated = choice.members > unplaced || !victims.is_empty();
            let choice =
                if is_outdated { self.choose_on_node(choice.node, unplaced, &victims) } else { Some(choice) };
            let Some(choice) = choice else { continue };
            unplaced -= choice.members;
            if self.limit.is_some_and(|limit| limit.tenures.has_owners()) {
                victims.extend(choice.victims.iter().map(|victim| victim.fence));
            }
            chosen.push(choice);
            if unplaced == 0 {
                return Some(chosen);
            }
        }
        None
    }

    /// Chooses enough of `choices` within one domain. If several domains qualify, takes the one whose most expensive
    /// node costs least.
    fn choose_in_one_domain(&self, choices: Vec<NodePreemption>) -> Option<Vec<NodePreemption>> {
        let mut domains: BTreeMap<&str, Vec<NodePreemption>> = BTreeMap::new();
        for choice in choices {
            let domain = self.view.input.state.node(choice.node).map_or("", |node| &node.domain);
            domains.entry(domain).or_default().push(choice);
        }
        let chosen = domains.into_values().filter_map(|choices| self.choose_enough(choices));
        chosen.min_by(|one, other| one.last().cmp(&other.last()))
    }
}

/// The attempts that must stop on one node, and the number of members that then fit. Values are ordered cheapest first:
/// by protection and rank, then by the work that is lost for each member that fits.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NodePreemption {
    rank: Option<(Protection, ClaimRank)>,
    lost: u64,
    node: NodeId,
    members: u32,
    victims: Vec<Victim>,
}

/// Returns the gang that `victim` is a member of, if any.
fn find_gang(state: &State, victim: &Victim) -> Option<RunId> {
    let run = state.attempt(victim.fence)?.slot.run;
    state.run(run)?.gang().map(|_| run)
}

/// Keeps one victim of each gang, and maps it to the gang's other members, which stop with it at no further cost.
fn group_by_gang(state: &State, victims: Vec<Victim>) -> (Vec<Victim>, BTreeMap<Fence, Vec<Victim>>) {
    let mut first: BTreeMap<RunId, Fence> = BTreeMap::new();
    let mut others: BTreeMap<Fence, Vec<Victim>> = BTreeMap::new();
    let mut ones = Vec::new();
    for victim in victims {
        let gang = find_gang(state, &victim);
        let one = gang.map_or(victim.fence, |gang| *first.entry(gang).or_insert(victim.fence));
        if one == victim.fence { ones.push(victim) } else { others.entry(one).or_default().push(victim) }
    }
    (ones, others)
}
