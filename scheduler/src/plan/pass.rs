//! Input and result of a planning pass.

use super::offers::KeptRental;
use crate::command::{ClientCommand, Place, PlanCommand};
use crate::ids::{NodeId, PoolId, RunId};
use crate::limits::Limits;
use crate::state::State;
use crate::state::quota::Now;
use crate::time::{Millis, WallMicros};
use crate::version;
use std::collections::BTreeSet;
use std::ops::Range;

/// The input of a planning pass.
pub struct PlanInput<'a> {
    pub state: &'a State,
    /// The current cluster time. The time in `state` may be a little older.
    pub now: Millis,
    /// The current wall-clock time. The one in `state` does not advance while nothing happens.
    pub wall: WallMicros,
    /// The nodes whose agent is silent. Nothing may be placed on them.
    pub silent: &'a BTreeSet<NodeId>,
    pub drain: DrainMode,
    pub limits: &'a Limits,
}

impl<'a> PlanInput<'a> {
    /// Returns the same input once `time` has passed.
    pub(crate) fn after(&self, time: Millis) -> PlanInput<'a> {
        PlanInput { now: self.now.after(time), wall: self.wall.after(time), ..*self }
    }

    /// Returns the cluster time and wall time of the pass, for which quota is computed.
    pub(crate) fn moment(&self) -> Now {
        Now { time: self.now, wall: self.wall }
    }

    /// Converts the wall-clock time `wall` to cluster time. The result is after `now` if and only if `wall` is in the
    /// future.
    pub(crate) fn to_cluster_time(&self, wall: WallMicros) -> Millis {
        match wall.0.checked_sub(self.wall.0) {
            Some(micros) => self.now.after(Millis(micros.div_ceil(1000))),
            None => self.now.since(Millis((self.wall.0 - wall.0) / 1000)),
        }
    }
}

/// The interval at which a leader plans again while runs are waiting and nothing happens.
pub const REPLAN_INTERVAL: Millis = Millis::seconds(10);

/// The way in which the cluster is being drained, if it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DrainMode {
    #[default]
    No,
    /// No run starts, and nodes are released once they are idle.
    Wait,
    /// No run starts, running attempts are stopped, and nodes are released afterwards.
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
    /// The commands for the next log entry.
    pub commands: Vec<PlanCommand>,
    /// Decisions that have no [`PlanCommand`], and are expressed as client commands.
    pub requests: Vec<ClientCommand>,
    /// The time at which to plan again even if nothing has happened by then, if any.
    pub look_again: Option<Millis>,
    /// Whether any run is waiting. The reason may go away with time or through changes elsewhere, at a moment that
    /// cannot be computed, so the caller should plan again soon.
    pub waits: bool,
    /// Pools in which the step budget ran out.
    pub unfinished: BTreeSet<PoolId>,
    /// Pools that the next pass must include even if they have not changed: those that were promised quota, have nodes
    /// above a quota, or whose gang has just lost its quota to another pool.
    pub holds: BTreeSet<PoolId>,
    /// Nodes above a quota. No run starts on them, and this pass releases the idle ones.
    pub over_quota: BTreeSet<NodeId>,
    /// Idle nodes that are not released yet, because they are kept warm or a running run is about to move there. Once the pass
    /// is over, also those that are kept for the runs of their pool.
    pub(crate) spared: BTreeSet<NodeId>,
    /// The nodes that give way to a serverless run, and whose drain therefore goes on.
    pub(crate) giving_way: BTreeSet<NodeId>,
    /// The serverless runs for which quota or a spending limit is kept free, in the order of their queues.
    pub(crate) kept_rentals: Vec<KeptRental>,
    /// The reservations of waiting runs. No run may take resources that would delay them.
    pub kept: Vec<ReservedNodes>,
    /// The runs whose quota is kept, and for which a later run was held back.
    pub(crate) promised: Vec<RunId>,
    /// The claims that go with the requests for nodes which have not been granted yet. Trials of later pools respect them.
    pub(crate) proposed_claims: Vec<PlanCommand>,
    /// The pools whose rentals depend on more than a count of single runs, and are rehearsed once the plan is finished.
    pub(crate) doubtful_rentals: BTreeSet<PoolId>,
    /// The positions of the commands that stop runs for others, or rent nodes to go with such stops, each with its pool.
    pub(crate) stops: Vec<(PoolId, Range<usize>)>,
    /// The number of times that the pass examined a demand, or a branch of several. It is a measure of the pass's cost.
    pub steps: u64,
}

/// Nodes of which all or a part is reserved for a waiting run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReservedNodes {
    pub pool: PoolId,
    pub run: RunId,
    /// The time from which the run should have the nodes, or [`Millis::NEVER`] if that is unknown.
    pub from: Millis,
    /// The reserved nodes that already exist.
    pub nodes: Vec<NodeId>,
}

impl Plan {
    /// Returns the runs that start, move or claim resources in this pass. Further decisions about these runs must wait
    /// for the next pass.
    pub(super) fn decided_runs(&self) -> BTreeSet<RunId> {
        let runs = self.commands.iter().filter_map(|command| match command {
            PlanCommand::Start { slot, .. } => Some(slot.run),
            PlanCommand::StartGang { run, .. }
            | PlanCommand::Move { run, .. }
            | PlanCommand::ClaimStart { run, .. }
            | PlanCommand::SwitchPartition { run, .. } => Some(*run),
            PlanCommand::Rearrange(decision) => decision.by,
            PlanCommand::Relocate(relocation) => Some(relocation.run),
            _ => None,
        });
        runs.collect()
    }

    /// Lists the run and the places of each start, in order.
    pub(super) fn list_starts(&self) -> impl Iterator<Item = (RunId, Vec<Place>)> {
        self.commands.iter().filter_map(|command| match command {
            PlanCommand::Start { slot, node, devices } => {
                Some((slot.run, vec![Place { node: *node, devices: *devices }]))
            }
            PlanCommand::StartGang { run, places } => Some((*run, places.clone())),
            _ => None,
        })
    }

    /// Lists the nodes on which the claims of `state` and of this pass keep places.
    pub(super) fn list_claimed_nodes(&self, state: &State) -> BTreeSet<NodeId> {
        let mut places = Vec::new();
        for command in &self.commands {
            match command {
                PlanCommand::Rearrange(decision) => {
                    places.extend(decision.claims.iter().flat_map(|(_, claimed)| claimed))
                }
                PlanCommand::Relocate(relocation) => places.extend(&relocation.places),
                _ => {}
            }
        }

        let stored = state.claims().flat_map(|(_, claim)| &claim.nodes).map(|(node, _)| *node);
        stored.chain(places.into_iter().map(|place: &Place| place.node)).collect()
    }

    /// Stores a claim on `places` of `pool` for a run that has moved there, or on new nodes if there are no places.
    pub(super) fn claim_start(&mut self, state: &State, run: RunId, pool: PoolId, places: Vec<Place>) {
        if state.version() >= version::PREPAID_CLAIMS {
            self.commands.push(PlanCommand::ClaimStart { run, pool, places });
        }
    }

    /// Drops the pins of runs that have got a claim since. A claim keeps its run's turn, and the pin stays with the run that
    /// is first again afterwards.
    pub(super) fn drop_needless_pins(&mut self) {
        let find_pinned =
            |command: &PlanCommand| if let PlanCommand::Pin { run, .. } = command { *run } else { None };
        if self.commands.iter().any(|command| find_pinned(command).is_some()) {
            let decided = self.decided_runs();
            let started = BTreeSet::from_iter(self.list_starts().map(|(run, _)| run));
            let claimed = &decided - &started;
            self.commands.retain(|command| find_pinned(command).is_none_or(|run| !claimed.contains(&run)));
        }
    }

    /// Records that the commands from position `first` on belong to a decision to stop runs of `pool`.
    pub(super) fn mark_stops(&mut self, pool: PoolId, first: usize) {
        if first < self.commands.len() {
            self.stops.push((pool, first..self.commands.len()));
        }
    }

    pub(super) fn is_stop(&self, command: usize) -> bool {
        self.stops.iter().any(|(_, commands)| commands.contains(&command))
    }

    /// Leaves all decisions to stop runs for others to the next pass.
    pub(super) fn withdraw_stops(&mut self) {
        while let Some((pool, commands)) = self.stops.pop() {
            self.commands.drain(commands);
            self.unfinished.insert(pool);
        }
    }

    /// Leaves the rentals of the pools that `is_outdated` selects to the next pass, with the claims that go with them.
    pub(super) fn withdraw_rentals(&mut self, is_outdated: impl Fn(PoolId) -> bool) {
        let mut pools = self.list_renting_pools();
        pools.retain(|pool| is_outdated(*pool));
        self.commands.retain(|command| match command {
            PlanCommand::RequestNode { pool }
            | PlanCommand::RequestNodes { pool, .. }
            | PlanCommand::ClaimQuota { pool, .. } => !pools.contains(pool),
            PlanCommand::ClaimStart { pool, places, .. } => !(places.is_empty() && pools.contains(pool)),
            _ => true,
        });
        self.unfinished.extend(pools);
    }

    /// Takes the last `count` nodes that `pool` requests out of a finished plan, with the claims that they leave without any.
    pub(super) fn drop_rentals(&mut self, pool: PoolId, mut count: u32) {
        self.stops.clear();
        for at in (0..self.commands.len()).rev() {
            let requested = match self.commands[at] {
                PlanCommand::RequestNode { pool: other } if other == pool => 1,
                PlanCommand::RequestNodes { pool: other, count } if other == pool => count,
                _ => continue,
            };
            if count < requested {
                if count > 0 {
                    self.commands[at] = PlanCommand::RequestNodes { pool, count: requested - count };
                }
                return;
            }

            // A gang's claim follows its nodes.
            let has_claim = matches!(&self.commands[at + 1..], [PlanCommand::ClaimStart { places, .. }, ..] if places.is_empty());
            self.commands.drain(at..=at + usize::from(has_claim));
            count -= requested;
        }
        self.commands.retain(
            |command| !matches!(command, PlanCommand::ClaimQuota { pool: other, .. } if *other == pool),
        );
    }

    pub(super) fn request_nodes(&mut self, pool: PoolId, count: u64) {
        self.commands.push(match count {
            1 => PlanCommand::RequestNode { pool },
            _ => PlanCommand::RequestNodes { pool, count: count as u32 },
        });
    }

    /// Lists the pools that request nodes in this pass.
    pub(super) fn list_renting_pools(&self) -> BTreeSet<PoolId> {
        let pools = self.commands.iter().filter_map(|command| match command {
            PlanCommand::RequestNode { pool } | PlanCommand::RequestNodes { pool, .. } => Some(*pool),
            _ => None,
        });
        pools.collect()
    }

    pub(super) fn look_again_at(&mut self, moment: Millis) {
        self.look_again = Some(self.look_again.map_or(moment, |known| known.min(moment)));
    }
}
