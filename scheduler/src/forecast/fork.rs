//! A copy of the cluster for forecasts: made in a moment, and usable on any thread.

use super::boot_times::BootTimes;
use super::queue_position::{self, QueuePosition};
use crate::command::{ClientCommand, Command, Entry, Outcome, PoolSettings};
use crate::ids::{Fence, NodeId, PoolId, RunId};
use crate::index::{Index, Rank};
use crate::limits::Limits;
use crate::plan::{self, DrainMode, Plan, PlanInput, PoolConstraints};
use crate::refusal::Refusal;
use crate::state::State;
use crate::state::quota::Now;
use crate::state::runs::Run;
use crate::time::{Millis, WallMicros};
use std::collections::BTreeSet;

/// What a core knows at one moment. A fork shares its memory pages with the core until one of them writes to a page,
/// so the core's thread makes it in nearly the same time for a thousand queued runs and for a million.
#[derive(Clone, Debug)]
pub struct Fork {
    pub(crate) state: State,
    /// The index without its nodes, until an [`IndexedFork`] takes it.
    pub(crate) queues: Index,
    pub(crate) now: Millis,
    pub(crate) wall: WallMicros,
    pub(crate) silent: BTreeSet<NodeId>,
    pub(crate) drain: DrainMode,
    pub(crate) limits: Limits,
    pub(crate) boots: BootTimes,
}

impl Fork {
    /// A fork of a state alone, at the moment of its last entry. It reads all runs.
    pub fn of_state(state: &State, limits: Limits) -> Fork {
        Fork {
            now: state.now(),
            wall: state.wall(),
            state: state.fork(),
            queues: Index::of(state).fork_queues(),
            silent: BTreeSet::new(),
            drain: DrainMode::No,
            limits,
            boots: BootTimes::default(),
        }
    }

    /// Uses the boot times that the provider states for pools in which no node has booted yet.
    #[must_use]
    pub fn with_boot_times(mut self, stated: fn(&PoolSettings) -> Option<Millis>) -> Fork {
        self.boots.stated = Some(stated);
        self
    }

    /// The replicated state of this fork.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Lists the attempts that the next window of a booking stops, unless they end earlier than expected.
    pub fn list_displaced_attempts(&self, workspace: &str, booking: &str) -> Vec<Fence> {
        let (input, stored) = (self.plan_input(), self.state.find_booking(workspace, booking));
        let planned =
            stored.map(|stored| plan::bookings::list_planned(&input, stored.pool)).unwrap_or_default();
        let planned = planned.iter().find(|planned| planned.stored.booking.name == booking);
        planned.map(|planned| planned.list_displaced(&input)).unwrap_or_default()
    }

    pub(super) fn plan_input(&self) -> PlanInput<'_> {
        let Fork { state, now, wall, silent, drain, limits, queues: _, boots: _ } = self;
        PlanInput { state, now: *now, wall: *wall, silent, drain: *drain, limits }
    }

    /// Applies a request of a client, before anything is planned.
    pub(super) fn apply_request(&mut self, command: ClientCommand) -> Result<Outcome, Refusal> {
        let commands = vec![Command::Client { key: None, command }];
        let entry = Entry { now: self.now, wall: self.wall, commands };
        let mut changes = self.state.apply(self.state.applied() + 1, &entry);
        for touched in &changes.touched {
            self.queues.refresh(*touched, &self.state);
        }
        changes.replies.pop().map_or(Err(Refusal::Uncertain), |(_, result)| result)
    }
}

/// A fork with its index, from which futures start. Making one reads all nodes, but not the queued runs.
#[derive(Clone, Debug)]
pub struct IndexedFork {
    pub(super) fork: Fork,
    pub(super) index: Index,
    /// The queue position of the run for which this was made.
    position: Option<(RunId, QueuePosition)>,
    /// Pools for which the last plan reserves quota that is on its way.
    holds: BTreeSet<PoolId>,
}

impl IndexedFork {
    /// Makes the index of a fork.
    pub fn of(mut fork: Fork) -> IndexedFork {
        let index = std::mem::take(&mut fork.queues).with_nodes(&fork.state);
        IndexedFork { index, fork, position: None, holds: BTreeSet::new() }
    }

    /// For forecasts about one run: its position in the queue also follows the shares of teams.
    pub fn around(fork: Fork, id: RunId) -> IndexedFork {
        let present = IndexedFork::of(fork);
        let position = queue_position::position(&present.fork.plan_input(), &present.index, id);
        IndexedFork { position: Some((id, position.unwrap_or_default())), ..present }
    }

    pub(super) fn position(&self, id: RunId) -> QueuePosition {
        if let Some((_, position)) = self.position.filter(|(known, _)| *known == id) {
            return position;
        }
        let run = self.state().run(id);
        let found = run.and_then(|run| {
            let order = self.state().pool(run.pool)?.settings.order;
            let queue = self.index.queue(run.pool)?;
            let (ahead, waiting) = queue.position(Rank::of(id, run, order));
            Some(QueuePosition { ahead, waiting, ..QueuePosition::default() })
        });
        found.unwrap_or_default()
    }

    /// The replicated state of the fork.
    pub fn state(&self) -> &State {
        &self.fork.state
    }

    /// The cluster's time at this moment.
    pub fn now(&self) -> Millis {
        self.fork.now
    }

    /// Returns whether runs wait for a pool, and the quota of runs keeps every one of them from starting.
    pub fn waits_only_for_quota(&self, pool: PoolId) -> bool {
        let (state, input) = (self.state(), self.fork.plan_input());
        let Some(queue) =
            self.index.queue(pool).filter(|queue| queue.runs() > 0 && !state.run_quota().is_empty())
        else {
            return false;
        };
        let quota = state.copy_quota_for_plan(self.moment());
        let Some(constraints) = PoolConstraints::find(&input, pool, &quota) else { return false };
        let mut is_any_allowed = false;
        queue.search(|_, demands| {
            let (first, min) = (demands.bounds.first.run(), &demands.bounds.min);
            let may_start = !is_any_allowed && constraints.count_allowed(first, min) > 0;
            is_any_allowed |= may_start && demands.is_item();
            may_start
        });
        !is_any_allowed
    }

    /// The moment for which quota is computed.
    pub(super) fn moment(&self) -> Now {
        Now { time: self.fork.now, wall: self.fork.wall }
    }

    /// Plans the marked pools, and removes the marks.
    pub(super) fn plan(&mut self) -> Plan {
        let mut dirty = self.index.take_dirty();
        dirty.append(&mut self.holds);
        let plan = plan::plan(&self.fork.plan_input(), &mut self.index, &dirty);
        self.holds.clone_from(&plan.holds);
        plan
    }

    /// The gang that keeps this run from starting, and how many elements the workspace reserves for it.
    pub(super) fn find_blocking_gang(&self, id: RunId, run: &Run) -> Option<(RunId, u32)> {
        let (gang, members) = plan::find_reserved_gang(&self.fork.plan_input(), &self.index, run.workspace)?;
        (gang != id && self.state().run(gang)?.band >= run.band).then_some((gang, members))
    }

    pub(super) fn mark_all(&mut self) {
        for (pool, _) in self.fork.state.pools() {
            self.index.mark_dirty(pool);
        }
    }
}
