//! The planner's index of queued runs and free nodes.
//!
//! Every replica derives the index from the state, and updates it with the changes that `apply` reports.

mod demands;
mod lane;
mod lane_order;
mod needs;
mod nodes;
mod queue;
mod shapes;

pub(crate) use demands::{DemandBounds, DemandClass, Demands};
pub use lane::Lane;
pub(crate) use needs::NeedCounts;
pub use nodes::PoolNodes;
pub(crate) use nodes::{Nodes, TakenCapacity};
pub use queue::Queue;
pub(crate) use shapes::Standing;
pub use shapes::{Rank, Ranked, ShapeQueue};

use crate::ids::{FNV_OFFSET, NodeId, PoolId, RunId, fnv1a};
use crate::page_map::PageMap;
use crate::state::State;
use crate::state::apply::IndexUpdate;
use crate::state::pools::Pool;
use crate::state::runs::Run;
use crate::time::Millis;
use lane::LaneKey;
use std::collections::{BTreeMap, BTreeSet};

/// An index of the state for the planner: the queued runs by pool and demand, and the nodes by pool and free capacity.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Index {
    queues: BTreeMap<PoolId, Queue>,
    nodes: Nodes,
    /// Runs with a deadline that have not ended, and those that wait for low-priority VMs only for a time.
    runs_with_deadline: PageMap<RunId, ()>,
    /// The runs that wait in a pool other than the one that they were submitted to.
    waiting_guests: PageMap<RunId, ()>,
    /// The waiting runs that may change their partition, each with its pool.
    switchable: PageMap<RunId, PoolId>,
    /// The elastic runs that have members on nodes, each with its pool.
    running_elastic: PageMap<RunId, PoolId>,
    /// The runs that are known to resume and have elements on VMs, which may therefore move to cheaper ones. A run that
    /// can move only within its pool has that pool.
    resumable: PageMap<RunId, Option<PoolId>>,
    /// Pools that changed since they were last planned.
    dirty: BTreeSet<PoolId>,
}

impl Index {
    /// Builds the index of a whole state.
    pub fn of(state: &State) -> Index {
        // A run that has ended has no waiting elements.
        let open = state.runs().iter().filter(|(_, run)| run.ended.is_none());
        Index::with(state, open.map(|(id, _)| id))
    }

    /// Builds an index of `state` whose queues contain only `runs`.
    pub fn with(state: &State, runs: impl Iterator<Item = RunId>) -> Index {
        let mut index = Index::default();
        runs.for_each(|run| index.refresh(IndexUpdate::Run(run), state));
        index.with_nodes(state)
    }

    /// Returns a copy of the index without the nodes. The copy shares the memory of the queues, so its cost does not
    /// depend on their length.
    pub(crate) fn fork_queues(&self) -> Index {
        Index {
            queues: self.queues.clone(),
            runs_with_deadline: self.runs_with_deadline.clone(),
            waiting_guests: self.waiting_guests.clone(),
            switchable: self.switchable.clone(),
            running_elastic: self.running_elastic.clone(),
            resumable: self.resumable.clone(),
            ..Index::default()
        }
    }

    /// Returns an index that has only copies of `queues` and `nodes`, which are enough to place a pool's runs.
    pub(crate) fn of_parts(queues: &BTreeMap<PoolId, Queue>, nodes: &Nodes) -> Index {
        Index { queues: queues.clone(), nodes: nodes.clone(), ..Index::default() }
    }

    /// Returns whether the nodes are indexed as `state` has them.
    pub(crate) fn has_nodes_of(&self, state: &State) -> bool {
        self.nodes == Index::default().with_nodes(state).nodes
    }

    /// Adds all nodes of `state` to an index that has none, and marks all pools dirty.
    pub(crate) fn with_nodes(mut self, state: &State) -> Index {
        let nodes = state.nodes().map(|(id, _)| IndexUpdate::Node(id));
        let pools = state.pools().map(|(id, _)| IndexUpdate::Pool(id));
        for touched in nodes.chain(pools) {
            self.refresh(touched, state);
        }
        self.nodes.load_ends(state);
        self
    }

    /// Updates the index from `state` for one item, `touched`, that an entry changed.
    pub fn refresh(&mut self, touched: IndexUpdate, state: &State) {
        match touched {
            IndexUpdate::Run(id) => self.refresh_run(id, state),
            IndexUpdate::Node(id) => self.dirty.extend(self.nodes.refresh(id, state)),
            IndexUpdate::End { pool, fence, before } => self.nodes.refresh_end(pool, fence, before, state),
            IndexUpdate::Packing(pool) => self.nodes.repack(pool, state),
            // The same log entry deleted the run, so its queue position is unknown and the whole queue must be rebuilt.
            IndexUpdate::Moved(run, from) if state.run(run).is_none() => {
                self.refresh(IndexUpdate::Order(from), state)
            }
            IndexUpdate::Moved(run, from) => {
                self.remove_from_queue(run, from, state);
                self.refresh(IndexUpdate::Run(run), state);
            }
            IndexUpdate::Settings(run, previous) => {
                // The same log entry may have moved the run, so remove it from every queue.
                self.queues.values_mut().for_each(|queue| queue.remove_by_demand(run, previous));
                self.queues.retain(|_, queue| !queue.is_empty());
                self.refresh(IndexUpdate::Run(run), state);
            }
            IndexUpdate::Controllers => {}
            IndexUpdate::Quota => {
                // Quota matters to pools with queued runs, with headroom, or below their minimum. If a quota is exceeded,
                // any pool may have to shed nodes.
                let serving = |id| self.nodes.pool(id).map_or(0, PoolNodes::serving);
                let keeps = |pool: &Pool| pool.settings.policy.headroom > 0;
                let is_exceeded = state.quota().is_exceeded();
                let below = state.pools().filter(|(id, pool)| {
                    is_exceeded || serving(*id) < pool.settings.min_instances || keeps(pool)
                });
                self.dirty.extend(below.map(|(id, _)| id));
                self.dirty.extend(self.queues.keys());
                self.dirty.extend(self.running_elastic.iter().map(|(_, pool)| pool));
            }
            IndexUpdate::Pool(id) => {
                self.nodes.take_kept_starts(id);
                self.dirty.insert(id);
            }
            IndexUpdate::Saved(pool) => {
                self.dirty.insert(pool);
            }
            IndexUpdate::Order(pool) => {
                self.queues.remove(&pool);
                let waiting = state.runs().iter().filter(|(_, run)| run.pool == pool && run.ended.is_none());
                let waiting: Vec<RunId> = waiting.map(|(id, _)| id).collect();
                for run in waiting {
                    self.refresh(IndexUpdate::Run(run), state);
                }
            }
            IndexUpdate::Workspace(workspace) => {
                let of = |pool: &PoolId| state.pool(*pool).is_some_and(|pool| pool.workspace == workspace);
                let growing = self.running_elastic.iter().map(|(_, pool)| pool);
                self.dirty.extend(self.queues.keys().chain(growing).copied().filter(of));
            }
        }
    }

    fn refresh_run(&mut self, id: RunId, state: &State) {
        let run = state.run(id);
        let waits_for_a_time = |run: &Run| run.startable() > 0 && state.find_spot_timeout(id).is_some();
        if run.is_some_and(|run| run.is_timed() || waits_for_a_time(run)) {
            self.runs_with_deadline.insert(id, ())
        } else {
            self.runs_with_deadline.remove(&id)
        };
        if state.home_pool(id).is_some() && run.is_some_and(|run| run.startable() > 0) {
            self.waiting_guests.insert(id, ())
        } else {
            self.waiting_guests.remove(&id)
        };
        match run.filter(|run| state.can_switch_partition(id, run)) {
            Some(run) => self.switchable.insert(id, run.pool),
            None => self.switchable.remove(&id),
        };
        match run.filter(|run| run.elastic().is_some() && run.elements.counts().placed > 0) {
            Some(run) => self.running_elastic.insert(id, run.pool),
            None => self.running_elastic.remove(&id),
        };
        let is_on_vms = |run: &Run| run.elements.counts().placed > 0 && !state.machines().has_pool(run.pool);
        match run.filter(|run| is_on_vms(run) && state.is_known_to_resume(id)) {
            Some(run) if state.home_pool(id).is_none() && state.list_offers(id).is_empty() => {
                self.resumable.insert(id, Some(run.pool))
            }
            Some(_) => self.resumable.insert(id, None),
            None => self.resumable.remove(&id),
        };
        let Some(run) = run else { return };
        self.dirty.insert(run.pool);
        // The pool was deleted, so drop its whole queue.
        let Some(pool) = state.pool(run.pool) else {
            self.queues.remove(&run.pool);
            return;
        };
        let queue = self.queues.entry(run.pool).or_default();
        queue.set(LaneKey::of(state, id, run), id, run, &pool.settings);
        if queue.is_empty() {
            self.queues.remove(&run.pool);
        }
    }

    /// Removes a run from the queue of a pool in which it no longer waits.
    fn remove_from_queue(&mut self, id: RunId, from: PoolId, state: &State) {
        if let (Some(run), Some(pool), Some(queue)) =
            (state.run(id), state.pool(from), self.queues.get_mut(&from))
        {
            queue.remove_moved(id, run, &pool.settings);
            if queue.is_empty() {
                self.queues.remove(&from);
            }
        }
        self.dirty.insert(from);
    }

    /// Returns the queue of `pool`, or `None` if it is empty.
    pub fn queue(&self, pool: PoolId) -> Option<&Queue> {
        self.queues.get(&pool)
    }

    /// Returns the number of queued elements in all pools.
    pub fn waiting(&self) -> u64 {
        self.queues.values().map(Queue::waiting).sum()
    }

    /// Returns the number of queued runs in all pools.
    pub fn waiting_runs(&self) -> u64 {
        self.queues.values().map(Queue::runs).sum()
    }

    /// Returns the runs that may need dedicated VMs at some time. The starting point rotates with `now`.
    pub fn runs_with_deadline(&self, now: Millis) -> impl Iterator<Item = RunId> + '_ {
        rotate(&self.runs_with_deadline, now).map(|(run, ())| run)
    }

    /// Returns the runs that wait in a pool other than the one that they were submitted to.
    pub(crate) fn waiting_guests(&self, now: Millis) -> impl Iterator<Item = RunId> + '_ {
        rotate(&self.waiting_guests, now).map(|(run, ())| run)
    }

    /// Returns the runs that are known to resume, and have elements on VMs. A run that can move only within its pool comes
    /// with that pool.
    pub(crate) fn resumable_runs(&self, now: Millis) -> impl Iterator<Item = (RunId, Option<PoolId>)> + '_ {
        rotate(&self.resumable, now)
    }

    /// Lists the pools in which runs wait, each with its queue.
    pub(crate) fn queues(&self) -> impl Iterator<Item = (PoolId, &Queue)> {
        self.queues.iter().map(|(id, queue)| (*id, queue))
    }

    /// Lists some waiting runs of a pool that may change their partition: the `count` oldest, and as many from a starting
    /// point that rotates with `now`.
    pub(crate) fn list_switchable(&self, pool: PoolId, now: Millis, count: usize) -> BTreeSet<RunId> {
        let list_from = |first: RunId| {
            self.switchable
                .range(first..)
                .filter(move |(_, own)| **own == pool)
                .map(|(run, _)| run)
                .take(count)
        };
        let Some((last, _)) = self.switchable.last() else { return BTreeSet::new() };
        let Some(oldest) = list_from(RunId(0)).next() else { return BTreeSet::new() };
        let offset = fnv1a(FNV_OFFSET, &now.0.to_le_bytes()) % (last.0 - oldest.0 + 1);
        list_from(oldest).chain(list_from(RunId(oldest.0 + offset))).collect()
    }

    /// Lists the pool of each elastic run that has members on nodes.
    pub(crate) fn list_elastic_pools(&self) -> impl Iterator<Item = PoolId> {
        self.running_elastic.iter().map(|(_, pool)| *pool)
    }

    /// Lists the elastic runs that have members on the nodes of a pool, in the order of their submission.
    pub fn list_running_elastic(&self, pool: PoolId) -> Vec<RunId> {
        self.running_elastic.iter().filter(|(_, own)| **own == pool).map(|(run, _)| run).collect()
    }

    pub(crate) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// Returns the nodes of all pools that are draining, unusable or being released.
    pub fn leaving_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.leaving_nodes()
    }

    /// Returns the nodes of `pool`, or `None` if it has none.
    pub fn pool_nodes(&self, pool: PoolId) -> Option<&PoolNodes> {
        self.nodes.pool(pool)
    }

    /// Lists the expected ends of the attempts in a pool, each with its node, the earliest first.
    pub fn list_ends(&self, pool: PoolId) -> impl Iterator<Item = (Millis, NodeId)> + '_ {
        self.nodes.list_ends(pool, Millis(0)..Millis::NEVER)
    }

    /// Borrows the queues immutably and the nodes mutably, so that the planner can place runs while it reads the
    /// queues.
    pub(crate) fn parts_mut(&mut self) -> (&BTreeMap<PoolId, Queue>, &mut Nodes) {
        (&self.queues, &mut self.nodes)
    }

    /// Gives back the capacity that a planning pass took. Must be called before the next entry is applied.
    pub(crate) fn undo(&mut self, taken: Vec<TakenCapacity>) {
        self.nodes.undo(taken);
    }

    /// Marks `pool` dirty, so that the next planning pass includes it.
    pub(crate) fn mark_dirty(&mut self, pool: PoolId) {
        self.dirty.insert(pool);
    }

    /// Returns the pools that are marked dirty, and clears the marks.
    pub(crate) fn take_dirty(&mut self) -> BTreeSet<PoolId> {
        std::mem::take(&mut self.dirty)
    }

    pub(crate) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }
}

/// Lists `runs` from a starting point that changes with `now`, so that a caller who takes only the first few eventually
/// sees them all.
fn rotate<V: Copy>(runs: &PageMap<RunId, V>, now: Millis) -> impl Iterator<Item = (RunId, V)> + '_ {
    let [min, max] = [runs.iter().next(), runs.last()].map(|run| run.map_or(0, |(run, _)| run.0));

    // Hash the time, because passes often run at round times, which would otherwise all give the same starting point.
    let first = RunId(min + fnv1a(FNV_OFFSET, &now.0.to_le_bytes()) % (max - min + 1));
    runs.range(first..).chain(runs.range(..first)).map(|(run, value)| (run, *value))
}
