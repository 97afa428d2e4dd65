//! Groups attempts into the units that stop together, and measures what a stop costs.

use crate::command::Place;
use crate::ids::{Fence, NodeId, RunId};
use crate::index::PoolNodes;
use crate::plan::assertions::must_exist;
use crate::policy::Band;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::quota::Now;
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The maximum number of a pool's nodes that are considered.
pub(crate) const NODES_CONSIDERED: usize = 4096;

/// The minimum time between two preemptions in a pool. Stopped runs need time to end, and other runs that end by
/// themselves free capacity without any loss.
const COOLDOWN: Millis = Millis::seconds(10);

/// Returns the time at which the cooldown ends that started when `pool` last lost a run or a node.
pub(crate) fn cooldown_ends(pool: &Pool) -> Millis {
    if pool.preempted.0 == 0 { Millis(0) } else { pool.preempted.after(COOLDOWN) }
}

/// What stops as a whole: a single run, one element of an array, or all members of a gang.
pub(crate) struct StopUnit<'a> {
    pub(crate) id: RunId,
    pub(crate) run: &'a Run,
    /// The attempts by rank. There is at least one, and none is stopping.
    pub(crate) members: Vec<(Fence, &'a Attempt)>,
}

/// The ways of giving way, from the one that is tried first to the one that is tried last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StopSeverity {
    /// A waiting run loses its claim, and nothing is stopped.
    #[default]
    Withdraw,
    Shrink,
    Recall,
    Preempt,
    Yield,
    Move,
}

/// How grave a stop is, with fields ordered from the most to the least important.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StopRank {
    pub(super) severity: StopSeverity,
    pub(super) overrides_protection: bool,
    /// The band of the run that gives way.
    pub(super) band: Band,
}

/// The cost of one or more stops. The smaller value is cheaper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StopCost {
    /// The rank of the gravest of the stops, or `None` if there are none.
    rank: Option<StopRank>,
    /// The work since the last checkpoints.
    pub(super) lost: u64,
    stops: u32,
    /// The start of the oldest unit, reversed so that the newest unit is the cheapest.
    placed: Option<Reverse<Millis>>,
}

impl StopCost {
    pub(super) fn new(rank: StopRank, lost: u64, placed: Millis) -> StopCost {
        StopCost { rank: Some(rank), lost, stops: 1, placed: Some(Reverse(placed)) }
    }

    pub(super) fn plus(self, other: StopCost) -> StopCost {
        StopCost {
            rank: self.rank.max(other.rank),
            lost: self.lost.saturating_add(other.lost),
            stops: self.stops + other.stops,
            placed: self.placed.max(other.placed),
        }
    }
}

impl<'a> StopUnit<'a> {
    /// Returns the unit of an attempt, or `None` if that attempt is stopping.
    pub(crate) fn find(state: &'a State, fence: Fence) -> Option<StopUnit<'a>> {
        let find_member = |fence| {
            let attempt = must_exist(state.attempt(fence))?;
            attempt.stopping.is_none().then_some((fence, attempt))
        };
        let member @ (_, attempt) = find_member(fence)?;
        let id = attempt.slot.run;
        let run = must_exist(state.run(id))?;

        let members = match run.gang() {
            Some(_) => run.elements.placed().filter_map(|(_, fence)| find_member(fence)).collect(),
            None => vec![member],
        };
        debug_assert!(!members.is_empty(), "{fence} is not among the placed members of {id}");
        Some(StopUnit { id, run, members })
    }

    /// Returns the unit of the gang `id`, or `None` if it is not running, or its first member is stopping.
    pub(crate) fn find_gang(state: &'a State, id: RunId) -> Option<StopUnit<'a>> {
        let (_, first) = must_exist(state.run(id))?.elements.placed().next()?;
        StopUnit::find(state, first)
    }

    /// Lists the units of `attempts`, each once.
    pub(crate) fn group(
        state: &'a State,
        attempts: &mut dyn Iterator<Item = (Fence, &'a Attempt)>,
    ) -> Vec<StopUnit<'a>> {
        let mut units = Vec::new();
        let mut gangs = BTreeSet::new();
        for (fence, attempt) in attempts {
            if gangs.contains(&attempt.slot.run) {
                continue;
            }
            let Some(unit) = StopUnit::find(state, fence) else { continue };
            if unit.run.gang().is_some() {
                gangs.insert(unit.id);
            }
            units.push(unit);
        }
        units
    }

    pub(crate) fn first(&self) -> &'a Attempt {
        self.members[0].1
    }

    /// Returns the fencing number of the first member, which identifies the unit.
    pub(crate) fn first_fence(&self) -> Fence {
        self.members[0].0
    }

    pub(crate) fn list_attempts(&self) -> impl Iterator<Item = &'a Attempt> + Clone {
        self.members.iter().map(|(_, attempt)| *attempt)
    }

    pub(crate) fn list_fences(&self) -> Vec<Fence> {
        self.members.iter().map(|(fence, _)| *fence).collect()
    }

    /// Returns the places of the first `count` members.
    pub(crate) fn list_places(&self, count: usize) -> Vec<Place> {
        self.list_attempts()
            .take(count)
            .map(|member| Place { node: member.node, devices: member.devices })
            .collect()
    }

    /// Returns the number of leading members that includes all those within the run's own bookings.
    pub(super) fn count_booked(&self, state: &State, now: Now) -> usize {
        let is_booked = |(_, member): &(Fence, &Attempt)| {
            state.is_within_booking(self.id, member.node, member.granted_devices(), now.wall)
        };
        self.members.iter().rposition(is_booked).map_or(0, |rank| rank + 1)
    }

    /// Returns the unit's size, in millionths of a node.
    pub(super) fn measure_size(&self, pool: &Pool) -> u64 {
        self.list_attempts().map(|member| member.resources.dominant_part(pool.capacity())).sum()
    }

    /// Returns the work since the last checkpoint. In many gangs only one member saves, so the latest one counts.
    pub(super) fn measure_loss(&self, pool: &Pool, now: Millis) -> u64 {
        let saved = self
            .list_attempts()
            .map(|member| member.find_last_save().unwrap_or(member.placed))
            .max()
            .unwrap_or(now);
        measure_work(pool, self.measure_size(pool), now.since(saved))
    }
}

/// Returns the work of `size` millionths of a node during `time`, in vCPUs multiplied by milliseconds.
pub(super) fn measure_work(pool: &Pool, size: u64, time: Millis) -> u64 {
    let vcpu = u128::from(size) * u128::from(pool.capacity().vcpu);
    u64::try_from(vcpu * u128::from(time.0) / 1_000_000).unwrap_or(u64::MAX)
}

/// Returns the work that is lost if `node` is reclaimed, or `None` if one of its attempts is protected or stopping.
pub(crate) fn measure_node_loss(state: &State, node: NodeId, now: Now) -> Option<u64> {
    let pool = must_exist(state.node(node).and_then(|node| state.pool(node.pool)))?;
    if state.attempts_on(node).any(|(_, attempt)| attempt.stopping.is_some()) {
        return None;
    }

    let mut lost = 0;
    for unit in StopUnit::group(state, &mut state.attempts_on(node)) {
        let is_stoppable = unit.first().placed.after(pool.settings.policy.min_run_time) <= now.time
            && !unit.run.is_protected()
            && unit.count_booked(state, now) == 0;
        if !is_stoppable {
            return None;
        }
        lost += unit.measure_loss(pool, now.time);
    }
    Some(lost)
}

/// Returns the next time after `now` at which an attempt in `pool` reaches its `min_run_time`, before which it is not
/// stopped. Returns `None` if there is no such attempt.
pub(crate) fn next_stoppable_at(
    state: &State,
    pool: &Pool,
    nodes: &PoolNodes,
    now: Millis,
) -> Option<Millis> {
    let min = pool.settings.policy.min_run_time;
    if min.0 == 0 {
        return None;
    }
    let attempts = nodes.free().take(NODES_CONSIDERED).flat_map(|(_, node)| state.attempts_on(node));
    attempts.map(|(_, attempt)| attempt.placed.after(min)).filter(|at| *at > now).min()
}
