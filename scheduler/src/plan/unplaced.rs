//! What remains in a pool's queue after a pass.

use super::running_limit::RunningLimit;
use crate::ids::{NodeId, RunId};
use crate::resources::Need;
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};

/// Gangs with the same need and the same number of members.
#[derive(Debug)]
pub(super) struct EqualGangs {
    pub(super) first: RunId,
    pub(super) need: Need,
    pub(super) members: u32,
    /// How many such gangs wait.
    pub(super) count: u64,
}

/// A gang for which there is enough free capacity, but not within one domain.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScatteredGang {
    pub(super) run: RunId,
    pub(super) members: u32,
    /// How many more nodes may bring its members together.
    pub(super) lacks: u64,
}

/// The runs that did not fit.
#[derive(Debug, Default)]
pub(super) struct Unplaced {
    /// Elements that start one by one, by need.
    pub(super) singles: BTreeMap<Need, u64>,
    pub(super) gangs: Vec<EqualGangs>,
    pub(super) scattered: Option<ScatteredGang>,
    /// The first run of each demand that did not fit, in queue order over all teams.
    pub(super) blocked: Vec<RunId>,
    /// Nodes that are not released, because waiting runs will have them.
    pub(super) kept: BTreeSet<NodeId>,
    /// Nodes on which nothing may be placed.
    pub(super) excluded: BTreeSet<NodeId>,
    /// How many more elements the workspace may run; some may be reserved for a gang.
    pub(super) limit: RunningLimit,
}

fn cut(singles: &mut BTreeMap<Need, u64>, limit: u32) {
    let mut limit = u64::from(limit);
    for waiting in singles.values_mut().rev() {
        *waiting = (*waiting).min(limit);
        limit -= *waiting;
    }
    singles.retain(|_, waiting| *waiting > 0);
}

impl Unplaced {
    /// Drops the elements that the workspace may not run, since they need no node. `is_all` tells whether the pass has
    /// seen the whole queue.
    pub(super) fn within(mut self, state: &State, limit: &RunningLimit, is_all: bool) -> Unplaced {
        self.limit = *limit;
        self.gangs.retain(|gangs| gangs.members <= limit.of(state, gangs.first));
        self.singles = match self.first_single(state) {
            // None of them lacks a node: those that wait may not run.
            None if is_all => BTreeMap::new(),
            _ => self.singles_within(state, limit),
        };
        self
    }

    /// Elements that start one by one, within the limit of the workspace: the largest first.
    pub(super) fn singles_within(&self, state: &State, limit: &RunningLimit) -> BTreeMap<Need, u64> {
        // An unfinished pass may have looked at no run.
        let most = self.first_single(state).map_or(limit.unreserved(), |first| limit.of(state, first));
        let mut singles = self.singles.clone();
        cut(&mut singles, most);
        singles
    }

    /// The first run that lacks a node and whose elements start one by one.
    fn first_single(&self, state: &State) -> Option<RunId> {
        let is_single = |id: &RunId| state.run(*id).is_some_and(|run| run.gang().is_none());
        self.blocked.iter().copied().find(is_single)
    }

    /// Whether another node would help no run.
    pub(super) fn is_empty(&self) -> bool {
        self.singles.is_empty() && self.gangs.is_empty()
    }
}
