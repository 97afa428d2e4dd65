//! Tracks how many more elements each workspace may run.
//!
//! Part of that allowance is reserved for a gang that has waited for a long time, because smaller runs would otherwise
//! keep taking it one element at a time.

use super::constraints::PoolConstraints;
use super::eligibility::Eligibility;
use super::excluded_nodes::find_excluded_nodes;
use super::gang;
use super::place::{PoolPlacement, QueuedPool};
use super::timeline::{PoolInPass, is_ending};
use crate::demand::Demand;
use crate::ids::{NodeId, PoolId, RunId, WorkspaceId};
use crate::index::{DemandBounds, Index, Nodes, PoolNodes};
use crate::plan::assertions::must_exist;
use crate::plan::bookings;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::scaling::node_count::elements_per_node;
use crate::plan::scaling::pool_growth::{Growth, count_lost_nodes, is_served_by_new_nodes};
use crate::policy::Topology;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Band;
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The number of further elements that a workspace may run, and the gang for which some of them are reserved.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RunningLimit {
    all: u32,
    /// The number once the attempts that are ending have ended. It is negative if the limit has been lowered.
    after_stops: i64,
    /// The part of both numbers that the claims of other pools keep from the pool that is being planned.
    withheld: u32,
    gang: Option<WaitingGang>,
}

/// A gang that has waited for a long time. Gangs are ordered by band, and then by the time at which they were queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct WaitingGang {
    band: Reverse<Band>,
    queued: Millis,
    run: RunId,
    members: u32,
}

impl WaitingGang {
    /// Only the gang itself, runs of a higher band, and runs that have claimed their slots may use those that are reserved.
    fn binds(&self, state: &State, run: RunId) -> bool {
        self.run != run
            && !state.has_quota_claim(run)
            && state.find_queue_band(run).is_none_or(|band| band <= self.band.0)
    }
}

impl RunningLimit {
    /// Returns what the attempts and the claims of `workspace` leave of its limit, or `None` if it has no limit.
    fn measure(input: &PlanInput<'_>, id: WorkspaceId) -> Option<RunningLimit> {
        let state = input.state;
        let Some(workspace) = state.workspace_of(id) else { return Some(RunningLimit::default()) };
        let max = workspace.limits.max_running?;

        let is_here = |run: RunId| state.run(run).is_some_and(|run| run.workspace == id);
        let ending = state
            .attempts()
            .filter(|(_, attempt)| is_ending(attempt, input.now) && is_here(attempt.slot.run));
        let mut all = workspace.room();
        let mut after_stops = i64::from(max) - i64::from(workspace.running) + ending.count() as i64;

        for (run, _) in state.claims().filter(|(run, _)| is_here(*run)) {
            all = all.saturating_sub(state.count_claimed_slots(run));
            after_stops -=
                state.find_live_claim(run).map_or(0, |(claim, run)| claim.count_members(run).into());
        }
        Some(RunningLimit { all, after_stops, withheld: 0, gang: None })
    }

    pub(crate) fn all(&self) -> u32 {
        self.all.saturating_sub(self.withheld)
    }

    /// Returns the number of further elements that any run may start, which excludes those reserved for the gang.
    pub(crate) fn unreserved(&self) -> u32 {
        self.all().saturating_sub(self.gang.map_or(0, |gang| gang.members))
    }

    /// Returns the number of further elements that `run` may start.
    pub(crate) fn of(&self, state: &State, run: RunId) -> u32 {
        if self.gang.is_some_and(|gang| gang.binds(state, run)) { self.unreserved() } else { self.all() }
    }

    /// Returns how many further elements must stop before `members` of `run` may start.
    pub(crate) fn count_missing(&self, state: &State, run: RunId, members: u32) -> u32 {
        let reserved = self.gang.filter(|gang| gang.binds(state, run)).map_or(0, |gang| gang.members);
        let missing = i64::from(members) + i64::from(reserved) + i64::from(self.withheld) - self.after_stops;
        u32::try_from(missing.max(0)).unwrap_or(u32::MAX)
    }

    /// Subtracts `placed` elements of `run` from the limit, and ends the reservation if `run` is the gang. A claim may
    /// take slots that attempts have yet to give up.
    pub(crate) fn take(&mut self, run: RunId, placed: u32) {
        self.all = self.all.saturating_sub(placed);
        self.after_stops -= i64::from(placed);
        if placed > 0 && self.gang.is_some_and(|gang| gang.run == run) {
            self.gang = None;
        }
    }
}

/// The `RunningLimit` of each workspace that a pass has visited.
#[derive(Default)]
pub(crate) struct RunningLimits(BTreeMap<WorkspaceId, RunningLimit>);

impl RunningLimits {
    /// Returns the limit of `workspace`, which is computed when the pass first meets it. The `released` nodes do not count.
    ///
    /// It is the turn of `pool`, so both the limit and the ledger of `growth` leave out what other pools have claimed.
    pub(crate) fn of(
        &mut self,
        input: &PlanInput<'_>,
        index: &Index,
        growth: &mut Growth<'_>,
        (workspace, pool): (WorkspaceId, PoolId),
        released: &BTreeSet<NodeId>,
    ) -> &mut RunningLimit {
        let limit = self.0.entry(workspace).or_insert_with(|| {
            let Some(mut limit) = RunningLimit::measure(input, workspace) else {
                return RunningLimit {
                    all: u32::MAX,
                    after_stops: u32::MAX.into(),
                    ..RunningLimit::default()
                };
            };

            // A workspace that is at its limit has no spare slots to reserve.
            if limit.all > 0 {
                limit.gang = find_gang_to_reserve(input, index, growth, workspace, limit.all, released);
            }
            limit
        });

        growth.quota_claims.withhold_from(pool, &mut growth.quota, input);
        limit.withheld = growth.quota_claims.count_withheld_slots(input.state, workspace);
        limit
    }
}

/// Returns the gang for which `workspace` reserves elements, and the number of elements, as the planner would decide
/// now.
pub(crate) fn find_reserved_gang(
    input: &PlanInput<'_>,
    index: &Index,
    workspace: WorkspaceId,
) -> Option<(RunId, u32)> {
    let free = RunningLimit::measure(input, workspace)?.all;
    let gang = find_gang_to_reserve(input, index, &mut Growth::of(input), workspace, free, &BTreeSet::new())?;
    Some((gang.run, gang.members))
}

/// Returns the first gang of `workspace` that has waited for a long time and would start if not for `max_running`, of
/// which `free` slots are left.
///
/// A gang that is short of nodes is skipped: it waits for nodes, and other runs are not in its way. Nodes that this
/// pass has `released` do not count.
fn find_gang_to_reserve(
    input: &PlanInput<'_>,
    index: &Index,
    growth: &mut Growth<'_>,
    workspace: WorkspaceId,
    free: u32,
    released: &BTreeSet<NodeId>,
) -> Option<WaitingGang> {
    let state = input.state;
    let max_running = state.workspace_of(workspace)?.limits.max_running?;
    let mut found: Option<WaitingGang> = None;
    for (id, pool) in state.pools().filter(|(_, pool)| pool.workspace == workspace) {
        let Some(queue) = index.queue(id) else { continue };

        // The gang keeps its slots while a VM is being replaced, or other runs would rent for them in between.
        let new_nodes = growth.nodes(id, pool) + count_lost_nodes(input, (id, pool), index.nodes());
        queue.search(|_, demands| {
            // Skip a branch whose runs are no gangs within the limit, have not waited long, or come after the best so far.
            let DemandBounds { min, first, queued, .. } = demands.bounds;
            let is_behind = |found: WaitingGang| (first.band(), queued) > (found.band, found.queued);
            if !(2..=max_running).contains(&min.members)
                || queued.after(input.limits.patience) > input.now
                || found.is_some_and(is_behind)
            {
                return false;
            }

            // Ignore the topology when testing a whole branch: even if the free nodes are too far apart for its
            // smallest gang, a larger gang may fit on new nodes.
            let demand = if demands.is_item() { min } else { Demand { topology: Topology::Any, ..min } };
            if !fits_pool(input, pool, index.pool_nodes(id), &demand, new_nodes, released) {
                return false;
            }

            if demands.is_item()
                && let Some(run) = must_exist(state.run(first.run()))
                && run.gang_at() <= input.now
                && state.claim(first.run()).is_none()
            {
                let gang = WaitingGang {
                    band: Reverse(run.queue_band(&pool.settings)),
                    queued,
                    run: first.run(),
                    members: min.members,
                };
                let queued = QueuedPool {
                    id,
                    pool,
                    queue,
                    growth: u32::try_from(new_nodes).unwrap_or(u32::MAX),
                    constraints: PoolConstraints::find(input, id, &growth.quota),
                    bookings: bookings::list_planned(input, id),
                };
                if found.is_none_or(|found| gang < found)
                    && lacks_only_slots(input, queued, index.nodes().clone(), (gang, &min), free, released)
                {
                    found = Some(gang);
                }
            }
            true
        });
    }
    found
}

/// Returns whether the real placement, on a copy of the `nodes`, starts a gang that has its slots, or leaves it to new nodes.
/// Slots that were kept for a gang which waits for anything else might stay empty for ever.
fn lacks_only_slots<'q>(
    input: &'q PlanInput<'q>,
    queued: QueuedPool<'q>,
    mut nodes: Nodes,
    (gang, demand): (WaitingGang, &Demand),
    free: u32,
    released: &BTreeSet<NodeId>,
) -> bool {
    let QueuedPool { id, pool, growth, .. } = queued;

    // With all the `free` slots, a larger and more urgent gang may be first in the pool, and keep this one waiting.
    let all = free.max(gang.members);
    let mut limit = RunningLimit { all, after_stops: all.into(), withheld: 0, gang: Some(gang) };
    let mut plan = Plan { over_quota: released.clone(), ..Plan::default() };
    let unplaced = PoolPlacement::new(input, queued, &mut nodes, &mut Vec::new(), &mut limit).place(
        &[],
        None,
        &mut plan,
    );

    // If a more urgent run has started instead of the gang, the pass after that start decides again.
    if plan.list_starts().next().is_some() {
        return true;
    }

    let scenario = unplaced.to_scenario(PoolInPass { input, id, pool, nodes: &nodes });
    unplaced.head.is_none_or(|(head, _)| head == gang.run)
        && is_served_by_new_nodes(&scenario, Eligibility::new(gang.run, demand), demand, growth.into())
}

/// Returns `true` if a gang with `demand` fits on the pool's nodes, counting those already requested and the `growth`
/// nodes that the pool could request.
fn fits_pool(
    input: &PlanInput<'_>,
    pool: &Pool,
    nodes: Option<&PoolNodes>,
    demand: &Demand,
    growth: u64,
    released: &BTreeSet<NodeId>,
) -> bool {
    let mut excluded = find_excluded_nodes(input, pool, nodes);
    excluded.extend(released);
    let capacity =
        nodes.map_or(0, |nodes| gang::members_that_fit(&gang::hosts(nodes, &demand.need, &excluded)));

    if capacity >= demand.members {
        // The existing nodes suffice if they are close enough together. Do not count on new nodes, whose domain is
        // unknown.
        return demand.topology != Topology::Required
            || nodes.is_some_and(|nodes| gang::choose(input.state, nodes, demand, &excluded).is_some());
    }

    let new = nodes.map_or(0, |nodes| nodes.coming().len() as u64) + growth;
    u64::from(capacity) + new * u64::from(elements_per_node(pool.capacity(), &demand.need))
        >= demand.members.into()
}
