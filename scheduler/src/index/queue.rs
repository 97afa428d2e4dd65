//! The queue of one pool, organised by team, lane and demand, and within these by rank. Like the state, the queue
//! shares its memory with forks.

use super::demands::Demands;
use super::lane::{Lane, LaneKey};
use super::needs::NeedCounts;
use super::shapes::{QueuedRun, Rank, ShapeQueue};
use crate::command::{PoolSettings, QueueOrder};
use crate::demand::Demand;
use crate::ids::RunId;
use crate::page_map::PageMap;
use crate::state::runs::Run;
use std::collections::BTreeMap;
use std::sync::Arc;

/// All runs that wait for one pool.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Queue {
    /// The lanes of each team, sorted by their keys. No lane and no list is empty.
    teams: BTreeMap<Box<str>, Arc<Vec<Lane>>>,
    /// The runs that have reached the number of evictions that they allow.
    evicted_too_often: PageMap<RunId, ()>,
    singles: NeedCounts,
    waiting: u64,
    runs: u64,
}

impl Queue {
    /// Inserts or updates `run` with the number of its elements that may start. A run without any is removed.
    pub(super) fn set(&mut self, key: LaneKey<'_>, id: RunId, run: &Run, pool: &PoolSettings) {
        self.put(key, id, run, pool, run.startable());
    }

    /// Removes a run that has moved to another pool. A move can change the run's team and home, so all lanes are
    /// searched.
    pub(super) fn remove_moved(&mut self, id: RunId, run: &Run, pool: &PoolSettings) {
        for lane in self.copy_lanes_with(&run.demand()) {
            self.put(lane.key(), id, run, pool, 0);
        }
    }

    /// Removes the run `id`, which was queued with `demand`, whatever its lane and rank were.
    pub(super) fn remove_by_demand(&mut self, id: RunId, demand: Demand) {
        let mut entries = Vec::new();
        for lane in self.lanes() {
            let ranks = lane.shape(&demand).into_iter().flat_map(|shape| shape.find_ranks(id));
            entries.extend(ranks.map(|rank| (Lane::new(lane.key()), rank)));
        }
        for (lane, rank) in entries {
            self.set_entry(lane.key(), demand, rank, QueuedRun::GONE);
        }
        self.evicted_too_often.remove(&id);
    }

    /// Returns an empty copy of each lane that has runs with `demand`. The copies hold the lanes' keys, so that the
    /// queue can be modified while the keys are in use.
    fn copy_lanes_with(&self, demand: &Demand) -> Vec<Lane> {
        self.lanes().filter(|lane| lane.shape(demand).is_some()).map(|lane| Lane::new(lane.key())).collect()
    }

    fn put(&mut self, key: LaneKey<'_>, id: RunId, run: &Run, pool: &PoolSettings, waiting: u32) {
        if waiting > 0 && run.is_tired() {
            self.evicted_too_often.insert(id, ())
        } else {
            self.evicted_too_often.remove(&id)
        };
        let demand = run.demand();
        let rank = Rank::of(id, run, pool);
        // Remove the entries that the run had before it was promoted.
        let mut band = run.own_band();
        while pool.order != QueueOrder::Strict && band < run.band {
            self.set_entry(key, demand, rank.in_band(band), QueuedRun::GONE);
            band = band.higher();
        }
        let queued = QueuedRun { waiting, queued: run.queued, rises_at: run.rises_at(pool.order) };
        self.set_entry(key, demand, rank, queued);
    }

    fn set_entry(&mut self, key: LaneKey<'_>, demand: Demand, rank: Rank, run: QueuedRun) {
        let lanes = match self.teams.get_mut(key.team) {
            Some(lanes) => Arc::make_mut(lanes),
            None if run.waiting == 0 => return,
            None => Arc::make_mut(self.teams.entry(key.team.into()).or_default()),
        };
        let at = match lanes.binary_search_by(|lane| lane.key().cmp(&key)) {
            Ok(at) => at,
            Err(_) if run.waiting == 0 => return,
            Err(at) => {
                lanes.insert(at, Lane::new(key));
                at
            }
        };
        let (waiting, runs) = lanes[at].set(demand, rank, run);
        if lanes[at].is_empty() {
            lanes.remove(at);
        }
        if lanes.is_empty() {
            self.teams.remove(key.team);
        }
        self.waiting = self.waiting.saturating_add_signed(waiting);
        self.runs = self.runs.saturating_add_signed(runs);
        if demand.members == 1 && waiting != 0 {
            self.singles.add(demand.need, waiting);
        }
    }

    /// Returns the runs that have reached the number of evictions that they allow, and so should move to a dedicated
    /// pool.
    pub fn evicted_too_often(&self) -> impl Iterator<Item = RunId> + '_ {
        self.evicted_too_often.iter().map(|(run, ())| run)
    }

    /// Returns the names of the teams that have elements that may start.
    pub fn teams(&self) -> impl ExactSizeIterator<Item = &str> {
        self.teams.keys().map(|team| &**team)
    }

    /// Lists the lanes, ordered by team and then by user.
    pub fn lanes(&self) -> impl Iterator<Item = &Lane> {
        self.teams.values().flat_map(|lanes| lanes.iter())
    }

    /// Lists each demand of each lane, with the lane's team and the runs that have the demand. There may be as many
    /// demands as there are runs.
    pub fn shapes(&self) -> impl Iterator<Item = (&str, &Demand, &ShapeQueue)> {
        self.lanes().flat_map(|lane| lane.shapes().map(|(demand, shape)| (lane.team(), demand, shape)))
    }

    /// Lists all demands in the order of the lanes, in one branch for each lane and class of demands.
    pub(crate) fn demands(&self) -> impl Iterator<Item = (&Lane, &Demands)> {
        self.lanes().flat_map(|lane| lane.roots().map(move |root| (lane, root)))
    }

    /// Visits the trees of demands from the roots down, descending only into branches for which `enters` returns
    /// `true`. Returns the number of branches visited.
    pub(crate) fn search<'a>(&'a self, mut enters: impl FnMut(&'a Lane, &'a Demands) -> bool) -> u64 {
        self.demands().map(|(lane, root)| root.search(&mut |demands| enters(lane, demands))).sum()
    }

    /// Returns the counts, by need, of the waiting elements that are not part of a gang.
    pub(crate) fn singles(&self) -> &NeedCounts {
        &self.singles
    }

    /// Returns the number of elements that may start.
    pub fn waiting(&self) -> u64 {
        self.waiting
    }

    /// Returns the number of waiting runs.
    pub fn runs(&self) -> u64 {
        self.runs
    }

    /// Returns the number of elements ranked before `rank`, and the total number of elements, across all lanes and
    /// demands. A gang counts as one.
    pub fn position(&self, rank: Rank) -> (u64, u64) {
        let ahead = self.lanes().map(|lane| lane.order().starts_before(rank)).sum();
        (ahead, self.lanes().map(|lane| lane.order().starts()).sum())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.teams.is_empty()
    }
}
