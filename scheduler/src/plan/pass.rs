//! Input and result of a planning pass.

use crate::command::{ClientCommand, PlanCommand};
use crate::ids::{NodeId, PoolId, RunId};
use crate::limits::Limits;
use crate::state::State;
use crate::state::quota::Now;
use crate::time::{Millis, WallMicros};
use std::collections::BTreeSet;

/// The input of a planning pass.
pub struct PlanInput<'a> {
    pub state: &'a State,
    /// The cluster's time; the one in `state` may be a little older.
    pub now: Millis,
    /// The wall clock; the one in `state` stands still while nothing happens.
    pub wall: WallMicros,
    /// Nodes whose agent is silent: nothing may be placed on them.
    pub silent: &'a BTreeSet<NodeId>,
    pub drain: DrainMode,
    pub limits: &'a Limits,
}

impl PlanInput<'_> {
    /// The moment for which quota is computed.
    pub(crate) fn moment(&self) -> Now {
        Now { time: self.now, wall: self.wall }
    }

    /// Converts a moment on the wall clock to the cluster's time. The result is after `now` exactly if that moment is still to
    /// come.
    pub(crate) fn to_cluster_time(&self, wall: WallMicros) -> Millis {
        match wall.0.checked_sub(self.wall.0) {
            Some(micros) => self.now.after(Millis(micros.div_ceil(1000))),
            None => self.now.since(Millis((self.wall.0 - wall.0) / 1000)),
        }
    }
}

/// How long a leader waits until it plans again while runs wait and nothing happens.
pub const REPLAN_INTERVAL: Millis = Millis::seconds(10);

/// Whether the cluster is being stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DrainMode {
    #[default]
    No,
    /// Nothing starts; nodes are released once they are idle.
    Wait,
    /// Nothing starts; attempts are stopped, and nodes are released then.
    Force,
}

impl DrainMode {
    pub(crate) fn of(force: bool) -> DrainMode {
        if force { DrainMode::Force } else { DrainMode::Wait }
    }
}

/// The decisions of a planning pass.
#[derive(Debug, Default)]
pub struct Plan {
    /// For the next log entry.
    pub commands: Vec<PlanCommand>,
    /// Decisions expressed as client commands, so that older releases without a matching [`PlanCommand`] can apply them.
    pub requests: Vec<ClientCommand>,
    /// When to plan again even if nothing has happened until then.
    pub look_again: Option<Millis>,
    /// Whether any run waits. The reason may go away with time or through changes elsewhere, at a moment that cannot
    /// be computed, so the caller should plan again before long.
    pub waits: bool,
    /// Pools in which the step budget ran out.
    pub unfinished: BTreeSet<PoolId>,
    /// Pools that the next pass must include even if they have not changed: those that were promised quota, have nodes
    /// above a quota, or whose gang has just lost its quota to another pool.
    pub holds: BTreeSet<PoolId>,
    /// Nodes above a quota. No run starts on them, and this pass releases the idle ones.
    pub over_quota: BTreeSet<NodeId>,
    /// The reservations of waiting runs. No run may take resources that would delay them.
    pub kept: Vec<ReservedNodes>,
    /// How often the pass looked at a demand, or at a branch of several: a measure of its cost.
    pub steps: u64,
}

/// Nodes of which all or a part is reserved for a waiting run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReservedNodes {
    pub pool: PoolId,
    pub run: RunId,
    /// When the run should have them; [`Millis::NEVER`] if that is unknown.
    pub from: Millis,
    /// The reserved nodes that already exist.
    pub nodes: Vec<NodeId>,
}

impl Plan {
    /// Runs that start, move or claim resources in this pass: further decisions about them wait for the next one.
    pub(super) fn decided_runs(&self) -> BTreeSet<RunId> {
        let runs = self.commands.iter().filter_map(|command| match command {
            PlanCommand::Start { slot, .. } => Some(slot.run),
            PlanCommand::StartGang { run, .. }
            | PlanCommand::Move { run, .. }
            | PlanCommand::Claim { run, .. } => Some(*run),
            _ => None,
        });
        runs.collect()
    }

    pub(super) fn look_again_at(&mut self, moment: Millis) {
        self.look_again = Some(self.look_again.map_or(moment, |known| known.min(moment)));
    }
}
