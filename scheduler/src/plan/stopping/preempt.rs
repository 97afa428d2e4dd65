//! Preemption: the first waiting run gets nodes of less entitled runs, if nothing else frees capacity for it soon. A
//! pool makes one decision at a time and then rests, and runs that are stopping count as gone.

use super::victims::{self, NODES_CONSIDERED, Victim};
use crate::command::PlanCommand;
use crate::ids::{Fence, NodeId, RunId};
use crate::index::PoolNodes;
use crate::mutants::{self, Mutant};
use crate::packing::{self, FreeCapacity};
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::unplaced::Unplaced;
use crate::plan::queue::team_share;
use crate::plan::scaling::node_count::count_fits_on;
use crate::policy::{Preemption, Topology};
use crate::resources::Need;
use crate::state::State;
use crate::state::nodes::Node;
use crate::state::pools::Pool;
use crate::state::quota::Ratio;
use crate::state::runs::{Attempt, Band, Run};
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// How long a pool rests between two preemptions: stopped runs need time to end, and other runs that end by themselves
/// free capacity without a loss.
const COOLDOWN: Millis = Millis::seconds(10);

/// For how many runs one pass considers preemption.
const RUNS_PER_PASS: usize = 4;

/// How many blocked runs a pass must record. Without preemption one is enough, to show that runs are waiting.
pub(crate) fn candidates(pool: &Pool) -> usize {
    if pool.settings.policy.preemption == Preemption::None { 1 } else { RUNS_PER_PASS }
}

/// The end of the cooldown after the pool last lost a run or a node.
pub(crate) fn cooldown_ends(pool: &Pool) -> Millis {
    if pool.preempted.0 == 0 { Millis(0) } else { pool.preempted.after(COOLDOWN) }
}

/// Stops what is in the way of the first run for which that helps. A run that needs more than there is, or that may
/// not preempt, does not hold up the runs behind it.
pub(crate) fn preempt(
    input: &PlanInput<'_>,
    pool: &Pool,
    nodes: &PoolNodes,
    unplaced: &Unplaced<'_>,
    plan: &mut Plan,
) {
    if pool.settings.policy.preemption == Preemption::None || unplaced.blocked.is_empty() {
        return;
    }
    let cooldown_ends = cooldown_ends(pool);
    if cooldown_ends > input.now {
        return plan.look_again_at(cooldown_ends);
    }
    // Nodes are on their way: wait for them instead.
    if nodes.coming().next().is_some() {
        return;
    }
    for (at, run) in unplaced.blocked.iter().take(RUNS_PER_PASS).enumerate() {
        let Some(waiting) = input.state.run(*run) else { continue };
        let usable = |node: &NodeId| !unplaced.excluded.contains(node) && input.state.fulfils(*node, *run);
        if let Some(victims) = find_victims(input, pool, waiting, nodes, usable) {
            let freed = find_freed_nodes(input.state, &victims);
            let takes = |first: &RunId| would_be_reserved(input, pool, nodes, unplaced, *first, &freed);
            if unplaced.blocked[..at].iter().any(takes) {
                break;
            }
            if !victims.is_empty() {
                plan.commands.push(PlanCommand::Preempt { run: *run, victims });
            }
            return;
        }
    }
    // A run that is spared because it has just started is not spared for ever.
    if let Some(at) = victims::next_stoppable_at(input.state, pool, nodes, input.now) {
        plan.look_again_at(at);
    }
}

/// The nodes that are idle once these attempts have ended; `victims` is sorted.
fn find_freed_nodes(state: &State, victims: &[Fence]) -> BTreeSet<NodeId> {
    debug_assert!(victims.is_sorted());
    let is_stopping = |fence| state.attempt(fence).is_some_and(|attempt| attempt.stopping.is_some());
    let goes = |fence: &Fence| victims.binary_search(fence).is_ok() || is_stopping(*fence);
    let is_free = |id: &NodeId| state.node(*id).is_some_and(|node| node.attempts.iter().all(goes));
    attempts(state, victims).map(|attempt| attempt.node).filter(is_free).collect()
}

/// Whether an earlier run would get a reservation on the freed nodes: then no later run may have them.
fn would_be_reserved(
    input: &PlanInput<'_>,
    pool: &Pool,
    nodes: &PoolNodes,
    unplaced: &Unplaced<'_>,
    run: RunId,
    freed: &BTreeSet<NodeId>,
) -> bool {
    let Some(run) = input.state.run(run) else { return false };
    let demand = run.demand();

    let has_waited_long = run.queued.after(input.limits.patience) <= input.now;
    let mut clear = nodes.clearing().filter(|(clears, node)| {
        let is_known = *clears != Millis::NEVER || freed.contains(node);
        (is_known || has_waited_long) && !unplaced.excluded.contains(node)
    });
    let mut capacity = 0;
    clear.any(|(_, node)| {
        capacity += count_fits_on(input.state, pool, Some(node), &demand.need);
        capacity >= demand.members.into()
    })
}

/// The attempts to stop for a run: none if it fits once stopping attempts have ended, and `None` if it does not fit
/// even without all that may be stopped.
fn find_victims(
    input: &PlanInput<'_>,
    pool: &Pool,
    waiting: &Run,
    nodes: &PoolNodes,
    usable: impl Fn(&NodeId) -> bool,
) -> Option<Vec<Fence>> {
    let entitlement = Entitlement::of(input, pool, waiting);
    let members = waiting.members();
    let preempt_on = |node, members| node_preemption(input, pool, waiting, &entitlement, node, members);
    let nodes = nodes.free().map(|(_, node)| node).filter(usable).take(NODES_CONSIDERED);
    let mut choices: Vec<NodePreemption> = nodes.filter_map(|node| preempt_on(node, members)).collect();
    choices.sort_unstable();
    let chosen = match waiting.demand().topology {
        Topology::Required => choose_in_one_domain(input.state, choices, members, preempt_on),
        Topology::Any | Topology::Preferred => enough(choices, members, preempt_on),
    };
    // Members of one gang on several nodes are separate victims, although all of them stop with the first.
    let victims = chosen?.into_iter().flat_map(|choice| choice.victims).map(|victim| victim.fence);
    Some(victims.collect::<BTreeSet<Fence>>().into_iter().collect())
}

/// The first nodes that together hold all members; `None` if all of them are too few.
fn enough(
    choices: Vec<NodePreemption>,
    members: u32,
    preempt_on: impl Fn(NodeId, u32) -> Option<NodePreemption>,
) -> Option<Vec<NodePreemption>> {
    let mut unplaced = members;
    let mut chosen = Vec::new();
    for choice in choices {
        // On the last node stop only what the remaining members need.
        let choice = if choice.members > unplaced { preempt_on(choice.node, unplaced)? } else { choice };
        unplaced -= choice.members;
        chosen.push(choice);
        if unplaced == 0 {
            return Some(chosen);
        }
    }
    None
}

/// Nodes of one domain that are enough: of several domains the one whose most expensive node costs least.
fn choose_in_one_domain(
    state: &State,
    choices: Vec<NodePreemption>,
    members: u32,
    preempt_on: impl Fn(NodeId, u32) -> Option<NodePreemption>,
) -> Option<Vec<NodePreemption>> {
    let mut domains: BTreeMap<&str, Vec<NodePreemption>> = BTreeMap::new();
    for choice in choices {
        let domain = state.node(choice.node).map_or("", |node| &node.domain);
        domains.entry(domain).or_default().push(choice);
    }
    let chosen = domains.into_values().filter_map(|choices| enough(choices, members, &preempt_on));
    chosen.min_by(|one, other| one.last().cmp(&other.last()))
}

/// What must stop on a node. The cheapest comes first: by band, then by the work that is lost for each
/// member that fits.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NodePreemption {
    band: Option<Band>,
    lost: u64,
    node: NodeId,
    members: u32,
    victims: Vec<Victim>,
}

/// What must stop on a node so that as many members as possible, up to `max`, fit there.
fn node_preemption(
    input: &PlanInput<'_>,
    pool: &Pool,
    waiting: &Run,
    entitlement: &Entitlement<'_>,
    id: NodeId,
    max: u32,
) -> Option<NodePreemption> {
    let state = input.state;
    let node = state.node(id)?;
    let mut victims = victims::stoppable(state, id, input.now)?;
    victims.retain(|victim| entitlement.may_preempt(victim));
    let shape = packing::task_shape(&waiting.need.on(pool.capacity()))?;
    let is_stopping = |attempt: &&Attempt| attempt.stopping.is_some();
    let ending: Vec<&Attempt> = attempts(state, &node.attempts).filter(is_stopping).collect();
    let (victims, mut others) = one_of_each_gang(state, victims);
    let capacity = |gone: &[Victim]| {
        let others = gone.iter().filter_map(|victim| others.get(&victim.fence)).flatten();
        let gone = gone.iter().chain(others).map(|victim| &victim.fence);
        match waiting.need {
            Need::WholeNode => u32::from(gone.count() + ending.len() == node.attempts.len()),
            Need::Part(_) => {
                free_without(node, attempts(state, gone).chain(ending.iter().copied())).times(&shape)
            }
        }
    };
    let members = capacity(&victims).min(max);
    if members == 0 {
        return None;
    }
    let fits = |taken: &[Victim]| capacity(taken) >= members;
    let mut chosen =
        if mutants::is(Mutant::PreemptTooMany) { victims } else { victims::fewest(victims, fits)? };
    let band = chosen.iter().map(|victim| victim.band).max();
    let lost = chosen.iter().map(|victim| victim.lost).sum::<u64>() / u64::from(members);
    let others: Vec<Victim> =
        chosen.iter().filter_map(|victim| others.remove(&victim.fence)).flatten().collect();
    chosen.extend(others);
    chosen.sort_unstable();
    Some(NodePreemption { band, lost, node: id, members, victims: chosen })
}

/// Keeps one victim of each gang, and maps it to the gang's other members, which stop with it at no further cost.
fn one_of_each_gang(state: &State, victims: Vec<Victim>) -> (Vec<Victim>, BTreeMap<Fence, Vec<Victim>>) {
    let is_gang = |run: &RunId| state.run(*run).is_some_and(|run| run.gang().is_some());
    let mut first: BTreeMap<RunId, Fence> = BTreeMap::new();
    let mut others: BTreeMap<Fence, Vec<Victim>> = BTreeMap::new();
    let mut ones = Vec::new();
    for victim in victims {
        let gang = state.attempt(victim.fence).map(|attempt| attempt.slot.run).filter(is_gang);
        let one = gang.map_or(victim.fence, |gang| *first.entry(gang).or_insert(victim.fence));
        if one == victim.fence { ones.push(victim) } else { others.entry(one).or_default().push(victim) }
    }
    (ones, others)
}

fn attempts<'a>(
    state: &'a State,
    fences: impl IntoIterator<Item = &'a Fence>,
) -> impl Iterator<Item = &'a Attempt> {
    fences.into_iter().filter_map(|fence| state.attempt(*fence))
}

/// The free capacity of a node once these attempts have left it.
fn free_without<'a>(node: &Node, gone: impl Iterator<Item = &'a Attempt>) -> FreeCapacity {
    let (free, gpus) = gone.fold((node.free, node.gpus), |(free, gpus), attempt| {
        let back = attempt.resources.gpus().and_then(|need| gpus.plus(need, attempt.devices));
        (free.plus(&attempt.resources), back.unwrap_or(gpus))
    });
    packing::free_capacity(&free, gpus)
}

/// Decides which runs a waiting run may preempt.
struct Entitlement<'a> {
    input: &'a PlanInput<'a>,
    pool: &'a Pool,
    band: Band,
    team: &'a str,
    /// The share that its team would have; `None` if shares do not count.
    share: Option<Ratio>,
}

impl<'a> Entitlement<'a> {
    fn of(input: &'a PlanInput<'a>, pool: &'a Pool, waiting: &'a Run) -> Entitlement<'a> {
        let part = waiting.need.on(pool.capacity()).dominant_part(pool.capacity()) as i64;
        let share = (pool.settings.policy.preemption == Preemption::Shares)
            .then(|| team_share::share_with(input, pool, waiting.team(), part));
        Entitlement { input, pool, band: waiting.band, team: waiting.team(), share }
    }

    /// A run of a lower band may always be preempted. Within the same band, the victim's team must keep at least the share
    /// that the waiting run's team reaches.
    fn may_preempt(&self, victim: &Victim) -> bool {
        if mutants::is(Mutant::PreemptEquals) {
            return true;
        }
        if victim.band != self.band {
            return victim.band < self.band;
        }
        let state = self.input.state;
        let (Some(own_share), Some(attempt)) = (self.share, state.attempt(victim.fence)) else {
            return false;
        };
        let Some(run) = state.run(attempt.slot.run).filter(|run| run.team() != self.team) else {
            return false;
        };
        let part = attempt.resources.dominant_part(self.pool.capacity()) as i64;
        team_share::share_with(self.input, self.pool, run.team(), -part) >= own_share
    }
}
