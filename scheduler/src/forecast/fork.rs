//! Forks: copies of the cluster for forecasts, which are cheap to create and usable on any thread.

use super::boot_times::BootTimes;
use super::queue_position::{self, QueuePosition};
use crate::command::{ClientCommand, Command, Entry, Outcome, PoolSettings};
use crate::ids::{Fence, NodeId, PoolId, RunId};
use crate::index::{Index, Rank};
use crate::limits::Limits;
use crate::plan::deadlocks::{loan_check, loans};
use crate::plan::{self, DrainMode, Plan, PlanInput, PoolConstraints};
use crate::refusal::Refusal;
use crate::state::State;
use crate::state::quota::Now;
use crate::state::runs::Run;
use crate::time::{Millis, WallMicros};
use std::collections::BTreeSet;

/// A copy of a core's view of the cluster at one moment, on which forecasts are computed.
///
/// A fork shares its memory pages with the core until one of them writes to a page, so creating it on the core's thread
/// takes nearly the same time for a thousand queued runs as for a million.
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
    /// Creates a fork from `state` alone, at the time of its last entry. This scans all runs to build the index.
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

    /// Returns the replicated state of this fork.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Lists the attempts that the next window of a booking will stop, unless they end earlier than expected.
    pub fn list_displaced_attempts(&self, workspace: &str, booking: &str) -> Vec<Fence> {
        let input = self.plan_input();
        let Some(stored) = self.state.find_booking(workspace, booking) else { return Vec::new() };

        let planned = plan::bookings::list_planned(&input, stored.pool);
        match planned.iter().find(|planned| planned.stored.booking.name == booking) {
            Some(planned) => planned.list_displaced(&input),
            None => Vec::new(),
        }
    }

    /// Returns the command by which `lender` starts a child of its run on its resources now, or `None` if no child can
    /// start. `waiting` contains the attempts that wait for their children.
    pub fn plan_loan(&self, lender: Fence, waiting: &BTreeSet<Fence>) -> Option<ClientCommand> {
        // Most requests find no child that could borrow, and need no index of the nodes.
        let mut offers = loans::list_offers(&self.state, lender, waiting).peekable();
        offers.peek()?;

        let mut index = self.queues.fork_queues().with_nodes(&self.state);
        loan_check::choose_loan(&self.plan_input(), &mut index, lender, &mut offers)
    }

    pub(super) fn plan_input(&self) -> PlanInput<'_> {
        let Fork { state, now, wall, silent, drain, limits, queues: _, boots: _ } = self;
        PlanInput { state, now: *now, wall: *wall, silent, drain: *drain, limits }
    }

    /// Applies a client's command to the fork without running the planner, and returns the outcome.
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

/// A `Fork` with a complete index, from which simulations start. Creating one scans all nodes, but not the queued runs.
#[derive(Clone, Debug)]
pub struct IndexedFork {
    pub(super) fork: Fork,
    pub(super) index: Index,
    /// The run that was passed to `IndexedFork::around`, with its queue position.
    position: Option<(RunId, QueuePosition)>,
    /// The pools for which the last plan reserves quota that is still being freed.
    holds: BTreeSet<PoolId>,
}

impl IndexedFork {
    /// Creates an indexed fork by building the node index of `fork`.
    pub fn of(mut fork: Fork) -> IndexedFork {
        let index = std::mem::take(&mut fork.queues).with_nodes(&fork.state);
        IndexedFork { index, fork, position: None, holds: BTreeSet::new() }
    }

    /// Creates an indexed fork for forecasts about the run `id`. It also computes the run's queue position, taking the
    /// shares of teams into account.
    pub fn around(fork: Fork, id: RunId) -> IndexedFork {
        let present = IndexedFork::of(fork);
        let position = queue_position::position(&present.fork.plan_input(), &present.index, id);
        IndexedFork { position: Some((id, position.unwrap_or_default())), ..present }
    }

    /// Returns the queue position of the run `id`. That of any run but the one passed to `around` follows from ranks alone.
    pub(super) fn position(&self, id: RunId) -> QueuePosition {
        if let Some((known, position)) = self.position
            && known == id
        {
            return position;
        }

        if let Some(run) = self.state().run(id)
            && let Some(pool) = self.state().pool(run.pool)
            && let Some(queue) = self.index.queue(run.pool)
        {
            let (ahead, waiting) = queue.position(Rank::of(id, run, &pool.settings));
            return QueuePosition { ahead, waiting, ..QueuePosition::default() };
        }
        QueuePosition::default()
    }

    /// Returns the replicated state of the fork.
    pub fn state(&self) -> &State {
        &self.fork.state
    }

    /// Returns the cluster time of the fork.
    pub fn now(&self) -> Millis {
        self.fork.now
    }

    /// Returns whether runs are waiting for `pool`, and run quotas keep every one of them from starting.
    pub fn waits_only_for_quota(&self, pool: PoolId) -> bool {
        let state = self.state();
        let Some(queue) = self.index.queue(pool) else { return false };
        if queue.runs() == 0 || state.run_quota().is_empty() {
            return false;
        }

        let input = self.fork.plan_input();
        let quota = state.copy_quota_for_plan(self.moment());
        let Some(constraints) = PoolConstraints::find(&input, pool, &quota) else { return false };

        // Descend into a branch of the queue only if quota allows its smallest demand, and stop at the first run that it allows.
        let mut is_any_allowed = false;
        queue.search(|_, demands| {
            let first = demands.bounds.first.run();
            let min = &demands.bounds.min;
            let may_start = !is_any_allowed && constraints.count_allowed(first, min) > 0;
            is_any_allowed |= may_start && demands.is_item();
            may_start
        });
        !is_any_allowed
    }

    /// Returns the cluster time and wall time of the fork, for which quota is computed.
    pub(super) fn moment(&self) -> Now {
        Now { time: self.fork.now, wall: self.fork.wall }
    }

    /// Runs the planner on the pools that are marked dirty, and clears the marks.
    pub(super) fn plan(&mut self) -> Plan {
        let mut dirty = self.index.take_dirty();
        dirty.append(&mut self.holds);
        let plan = plan::plan_unrehearsed(&self.fork.plan_input(), &mut self.index, &dirty);
        self.holds.clone_from(&plan.holds);
        plan
    }

    /// Returns the gang that keeps `run` from starting, and the number of elements that the workspace reserves for that
    /// gang. Returns `None` if there is no such gang.
    pub(super) fn find_blocking_gang(&self, id: RunId, run: &Run) -> Option<(RunId, u32)> {
        let (gang, members) = plan::find_reserved_gang(&self.fork.plan_input(), &self.index, run.workspace)?;
        if gang == id {
            return None;
        }

        // A run of a higher band may pass the gang.
        let is_gang_first = self.state().find_queue_band(gang)? >= self.state().find_queue_band(id)?;
        is_gang_first.then_some((gang, members))
    }

    pub(super) fn mark_all(&mut self) {
        for (pool, _) in self.fork.state.pools() {
            self.index.mark_dirty(pool);
        }
    }
}
