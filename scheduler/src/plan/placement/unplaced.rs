//! What remains in a pool's queue after a pass. It refers to the queue and copies nothing, so that later stages read only
//! as much as they need.

use super::running_limit::RunningLimit;
use super::timeline::PoolTimeline;
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::index::{Demands, NeedCounts, Queue, Rank};
use crate::limits::agreed;
use crate::plan::queue::queue_walk::QueueWalk;
use crate::plan::queue::team_share::TeamShares;
use crate::plan::scaling::node_count::nodes_for_singles;
use crate::plan::stopping::preempt::Candidates;
use crate::resources::Need;
use crate::state::State;
use crate::state::pools::Pool;
use std::collections::BTreeSet;

/// Gangs with the same need and the same number of members.
#[derive(Clone, Copy)]
pub(crate) struct EqualGangs {
    pub(crate) first: RunId,
    pub(crate) need: Need,
    pub(crate) members: u32,
    /// How many such gangs wait.
    pub(crate) count: u64,
}

/// Gangs that lack nodes.
#[derive(Clone, Copy)]
pub(crate) enum BlockedGangs<'a> {
    /// The pass has tried the first of them.
    Tried(EqualGangs),
    /// The pass has skipped these demands.
    Skipped(&'a Demands),
}

/// A gang for which there is enough free capacity, but not within one domain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScatteredGang {
    pub(crate) run: RunId,
    pub(crate) members: u32,
    /// How many more nodes may bring its members together.
    pub(crate) shortfall: u64,
}

/// The runs that did not fit.
#[derive(Default)]
pub(crate) struct Unplaced<'a> {
    pub(crate) queue: Option<&'a Queue>,
    pub(crate) shares: TeamShares<'a>,
    /// Elements that start one by one, and were placed.
    pub(crate) placed: NeedCounts,
    /// How many unplaced elements outside gangs the pool may request nodes for.
    pub(crate) singles: u64,
    /// How many of these wait for a node each, to be apart from other runs of their group.
    pub(crate) apart: u64,
    /// In the order of their first runs, each with its team and the rank of that run.
    pub(crate) gangs: Vec<(&'a str, Rank, BlockedGangs<'a>)>,
    /// The first of these gangs that the workspace may run.
    pub(crate) first_gang: Option<RunId>,
    pub(crate) scattered: Option<ScatteredGang>,
    /// Whether any run was tried and did not fit.
    pub(crate) has_blocked: bool,
    /// The runs for which others may be stopped.
    pub(crate) candidates: Candidates,
    /// What the pass has started and reserved.
    pub(crate) timeline: PoolTimeline,
    /// The first run that lacks a node and whose elements start one by one.
    pub(crate) first_single: Option<RunId>,
    /// Nodes that are not released, because waiting runs will have them.
    pub(crate) kept: BTreeSet<NodeId>,
    /// Nodes on which nothing may be placed.
    pub(crate) excluded: BTreeSet<NodeId>,
    /// How many more elements the workspace may run; some may be reserved for a gang.
    pub(crate) limit: RunningLimit,
}

impl<'a> Unplaced<'a> {
    /// Drops the elements that the workspace may not run, since they need no node. `saw_whole_queue` tells whether the pass has
    /// seen the whole queue.
    pub(crate) fn within(
        mut self,
        state: &State,
        limit: &RunningLimit,
        saw_whole_queue: bool,
    ) -> Unplaced<'a> {
        self.limit = *limit;
        self.first_gang = if limit.unreserved() >= agreed::MEMBERS {
            self.gangs.first().map(|(_, rank, _)| rank.run())
        } else {
            self.walk_gangs(state).next(|_| true).map(|gangs| gangs.first)
        };
        self.singles = match self.first_single {
            // None of them lacks a node: those that wait may not run.
            None if saw_whole_queue => 0,
            _ => self.singles_within(state, limit),
        };
        self
    }

    fn singles_within(&self, state: &State, limit: &RunningLimit) -> u64 {
        // An unfinished pass may have looked at no run.
        let max = self.first_single.map_or(limit.unreserved(), |first| limit.of(state, first));
        self.singles.min(max.into())
    }

    /// How many empty nodes hold the elements that start one by one, within this limit of the workspace; up to `max`.
    pub(crate) fn nodes_for_singles(
        &self,
        state: &State,
        pool: &Pool,
        limit: &RunningLimit,
        max: u64,
    ) -> u64 {
        let elements = self.singles_within(state, limit);
        let packed = self
            .queue
            .map_or(0, |queue| nodes_for_singles(queue.singles(), &self.placed, elements, pool, max));
        packed.max(self.apart.min(elements).min(max))
    }

    /// Begins a walk over the gangs that the workspace may run.
    pub(crate) fn walk_gangs<'b>(&'b self, state: &'b State) -> GangWalk<'b> {
        let walk = QueueWalk::of(self.gangs.iter().copied(), &self.shares);
        GangWalk { unplaced: self, state, walk, seen: BTreeSet::new(), steps: 0 }
    }

    /// Whether another node would help no run.
    pub(crate) fn is_empty(&self) -> bool {
        self.singles == 0 && self.first_gang.is_none()
    }
}

/// The gangs that lack nodes, in queue order; only the first ones of each need and number of members.
pub(crate) struct GangWalk<'a> {
    unplaced: &'a Unplaced<'a>,
    state: &'a State,
    walk: QueueWalk<'a, BlockedGangs<'a>>,
    seen: BTreeSet<(Need, u32)>,
    pub(crate) steps: u64,
}

impl GangWalk<'_> {
    /// Returns the next group of equal gangs. If `matters` rejects a demand, all larger ones may be skipped too.
    pub(crate) fn next(&mut self, matters: impl Fn(&Demand) -> bool) -> Option<EqualGangs> {
        let Unplaced { queue, shares, limit, .. } = self.unplaced;
        loop {
            let (team, rank, gangs) = self.walk.next(shares)?;
            self.steps += 1;
            let gangs = match gangs {
                BlockedGangs::Tried(gangs) => gangs,
                BlockedGangs::Skipped(demands) => {
                    let min @ Demand { need, members, .. } = demands.bounds.min;
                    if members > limit.all() || !matters(&min) {
                        continue;
                    }
                    if let Some(sides) = demands.sides() {
                        for side in sides {
                            self.walk.push(side.bounds.first, BlockedGangs::Skipped(side));
                        }
                        continue;
                    }
                    let count = (*queue)?.shape(team, &min)?.waiting() / u64::from(members);
                    EqualGangs { first: rank.run(), need, members, count }
                }
            };
            if gangs.members <= limit.of(self.state, gangs.first)
                && self.seen.insert((gangs.need, gangs.members))
            {
                return Some(gangs);
            }
        }
    }
}
