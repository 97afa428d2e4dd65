//! L4 and L6: without new requests the queue drains, and runs from lost nodes are queued again or end.

use super::LivenessDemand;
use crate::naive::bookings::list_upcoming;
use crate::naive::capacity::{NodeCounts, hosted};
use crate::naive::constraints::NaiveConstraints;
use crate::naive::demand::NaiveDemand;
use crate::naive::gpus::list_places;
use crate::naive::node::NaiveFree;
use crate::naive::quota::NaiveQuota;
use crate::naive::run_quota::{NaiveRunQuota, find_part};
use crate::naive::runs;
use crate::world::SimulatedWorld;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::policy::{Backfill, Topology};
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::WallMicros;
use tidegate_sim_base::Micros;

pub(super) struct RunsEnd;

fn open(state: &State) -> impl Iterator<Item = (RunId, &Run)> {
    state.runs().iter().filter(|(_, run)| run.ended.is_none())
}

/// Returns the reason why `run` may wait for ever, or `None` if it must end. For example, the pool's maximum or quota
/// allows no node for the run, its workspace may run nothing, a run quota forbids it, or it depends on a run that waits
/// for ever.
fn reason<'a>(
    state: &'a State,
    quota: &NaiveRunQuota<'a>,
    wall: WallMicros,
    id: RunId,
    run: &Run,
) -> Option<String> {
    if run.elements.placed().next().is_some() {
        return None;
    }
    if run.elements.is_held() || state.pool_drain(run.pool).is_some() {
        return Some("a client holds it, or drained its pool".into());
    }
    if state.nodes().any(|(_, node)| node.pool == run.pool && node.is_cordoned()) {
        return Some("a client drained a node of its pool, which may have no other".into());
    }
    // These times can still be in the future only if the wall clock was set back.
    if run.begin().is_some_and(|begin| begin > wall)
        || list_upcoming(state, wall, &[]).iter().any(|booking| booking.pool == run.pool)
    {
        return Some("its earliest start or a booking of its pool is still to come".into());
    }
    // The recursion terminates, because a run depends only on runs that were submitted before it.
    let first = run
        .terms
        .iter()
        .flat_map(|settings| &settings.after)
        .filter_map(|(id, _)| Some((*id, state.run(*id)?)));
    let held = first
        .filter(|(_, first)| first.ended.is_none())
        .find_map(|(id, first)| reason(state, quota, wall, id, first));
    if let Some(held) = held.filter(|_| run.pending > 0) {
        return Some(format!("it depends on a run that waits: {held}"));
    }
    let limits = state.workspace_of(run.workspace).map(|workspace| workspace.limits);
    let min = if runs::is_gang(run) { run.elements.count() } else { 1 };
    if limits.and_then(|limits| limits.max_running).is_some_and(|max| max < min) {
        return Some(format!("its workspace may not run {min} elements at once"));
    }
    let pool = state.pool(run.pool)?;
    let constraints = NaiveConstraints::new(state, run.pool, pool, quota);
    if constraints.is_limited(id, &NaiveDemand::of(run))
        || occupies_too_many_gpus(state, quota, (id, run), pool)
    {
        return Some("the quota of runs forbids its start".into());
    }
    if let Some(why) = find_blocker(state, &constraints, (id, run), pool) {
        return Some(why);
    }
    if state.nodes().any(|(_, node)| node.pool == run.pool) {
        return None;
    }
    if pool.settings.max_instances == 0 {
        return Some(format!("pool {} may have no node", pool.settings.name));
    }
    let available = NaiveQuota::of(state, |_| true).available(&pool.settings);
    (available < i64::from(pool.capacity().vcpu)).then(|| format!("quota leaves it {available} vCPU"))
}

/// Returns whether a gang's members, which share a GPU only if they share a node, would occupy more than its quota.
fn occupies_too_many_gpus(
    state: &State,
    quota: &NaiveRunQuota<'_>,
    (id, run): (RunId, &Run),
    pool: &Pool,
) -> bool {
    let Need::Part(mut part) = run.need else { return false };
    part.gpu_milli = part.gpu_milli.next_multiple_of(1000);

    let is_distinct = state.settings(id).is_some_and(|settings| settings.machines.is_distinct);
    let per_node = if is_distinct { 1 } else { hosted(pool.capacity(), &run.need).max(1) };

    let allowed = quota.count_members_allowed(id, pool, find_part(state, pool, Need::Part(part), None));
    allowed < NaiveDemand::of(run).members.div_ceil(per_node).into()
}

/// Returns the reason why `run` may never get all its nodes, or is blocked behind a gang that may not. The latter
/// happens only without backfill.
fn find_blocker(
    state: &State,
    constraints: &NaiveConstraints<'_>,
    (id, run): (RunId, &Run),
    pool: &Pool,
) -> Option<String> {
    let held = |other: &(RunId, &Run)| {
        other.1.pool == run.pool && find_shortfall(state, constraints, *other, pool).is_some()
    };
    let behind = pool.settings.policy.backfill == Backfill::None && open(state).any(|other| held(&other));
    find_shortfall(state, constraints, (id, run), pool)
        .or_else(|| behind.then(|| "without backfill, it waits behind a gang that lacks nodes".into()))
}

/// Returns the reason why a gang may never get all its nodes, or a run may never get a machine that is large enough.
/// Returns `None` if there is no such reason.
fn find_shortfall(
    state: &State,
    constraints: &NaiveConstraints<'_>,
    (id, run): (RunId, &Run),
    pool: &Pool,
) -> Option<String> {
    let demand = NaiveDemand::of(run);
    if state.machines().has_pool(run.pool) {
        let nodes = state.nodes().filter(|(_, node)| node.pool == run.pool);
        let empty: Vec<_> = nodes.map(|(id, node)| (id, NaiveFree::from_size(node.capacity(pool)))).collect();
        let is_enough = |places: NodeCounts| {
            let places = constraints.limit_to_spare(run.need, places);
            places.values().copied().map(u64::from).sum::<u64>() >= demand.members.into()
                && constraints.allows_enough(id, &demand, &places)
        };
        // For a gang on whole or mixed machines, the planner does not search all combinations that quota might allow.
        let is_greedy = demand.members > 1
            && (run.need == Need::WholeNode || constraints.has_mixed_models())
            && constraints.depends_on_node(run.need);
        return (is_greedy || !list_places(state, id, &empty).into_iter().any(is_enough)).then(|| {
            "its machines have too little that it may use, or quota allows too little of that".into()
        });
    }
    let each = hosted(pool.capacity(), &run.need).min(constraints.count_spare_fits(None, run.need));
    if each == 0 {
        return Some("it fits only on what GPUs need".into());
    }
    if !runs::is_gang(run) {
        return None;
    }
    let nodes = run.elements.count().div_ceil(each);
    if nodes > pool.settings.max_instances {
        return Some(format!("its gang needs {nodes} nodes of at most {}", pool.settings.max_instances));
    }
    if demand.topology == Topology::Required {
        return Some("only the provider decides whether its nodes share a domain".into());
    }
    let more = NaiveQuota::of(state, |_| true).available(&pool.settings) / i64::from(pool.capacity().vcpu);
    (more + i64::from(pool.nodes) < i64::from(nodes)).then(|| "quota leaves too little for its gang".into())
}

impl LivenessDemand for RunsEnd {
    fn within(&self) -> Micros {
        Micros::seconds(1800)
    }

    fn find_missing(&mut self, world: &SimulatedWorld, healed: Micros) -> Option<String> {
        let state = world.reference.state();
        let mut left: Vec<_> = open(state).collect();
        // Runs with a reason to wait are excused, once idle nodes of other pools have had time to be released.
        if world.now().since(healed) > Micros::seconds(400) {
            let quota = NaiveRunQuota::for_pass(state, state.moment());
            let wall = world.read_leader_wall();
            left.retain(|(id, run)| reason(state, &quota, wall, *id, run).is_none());
        }
        let (id, run) = left.first()?;
        let counts = run.elements.counts();
        let relevant = state.nodes().filter(|(_, node)| node.pool == run.pool);
        let nodes: Vec<_> = relevant.map(|(id, node)| (id, &node.phase, &node.free)).collect();
        Some(format!(
            "L4 queue: {} runs do not end; the first is {id} with {counts:?}: {run:?}; its pool is {:?} with nodes {nodes:?}",
            left.len(),
            state.pool(run.pool)
        ))
    }
}
