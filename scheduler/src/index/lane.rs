//! Lanes: the parts of a queue whose runs have the same fair share and the same quota, so that a pass can order or skip
//! them together.

use super::demands::{self, DemandBounds, DemandClass, Demands};
use super::lane_order::LaneOrder;
use super::shapes::{QueuedRun, Rank, ShapeQueue};
use crate::access::{AccessRole, SERVER_USER, principal};
use crate::demand::Demand;
use crate::ids::{PoolId, RunId};
use crate::packing::kd_tree::KdTree;
use crate::page_map::PageMap;
use crate::state::State;
use crate::state::runs::Run;
use std::collections::BTreeMap;

/// The attributes that all runs of a lane share. Unless the pool [tells people apart](State::tells_people_apart), a
/// team has one lane, and all fields other than `team` and `offers` are empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LaneKey<'a> {
    pub(super) team: &'a str,
    user: &'a str,
    /// The role to which the runs' token is restricted, in a pool whose nodes may take only the cluster's owners.
    ceiling: Option<AccessRole>,
    class: &'a str,
    partition: &'a str,
    is_session: bool,
    /// For guests, the pool that they were submitted to, which determines the team that they are charged to.
    home: Option<PoolId>,
    /// The [hash](State::hash_offers) of the offers of serverless runs.
    offers: u64,
}

impl<'a> LaneKey<'a> {
    pub(super) fn of(state: &'a State, id: RunId, run: &'a Run) -> LaneKey<'a> {
        let offers = state.hash_offers(id);
        if !state.tells_people_apart(run.pool) {
            return LaneKey { team: run.team(), offers, ..LaneKey::default() };
        }
        let settings = state.settings(id);
        let (user, ceiling) =
            principal::split(settings.and_then(|settings| settings.owner.as_deref()).unwrap_or(SERVER_USER));
        LaneKey {
            team: run.team(),
            user,
            ceiling: state.has_unconfined_nodes(run.pool).then_some(ceiling),
            class: settings.and_then(|settings| settings.class.as_deref()).unwrap_or_default(),
            partition: settings.and_then(|settings| settings.find_partition()).unwrap_or_default(),
            is_session: settings.is_some_and(|settings| settings.is_session),
            home: state.home_pool(id),
            offers,
        }
    }
}

/// A part of a pool's queue: the waiting runs of one team or, if the pool distinguishes people, the runs of one kind
/// that one user has in a team.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Lane {
    team: Box<str>,
    user: Box<str>,
    ceiling: Option<AccessRole>,
    class: Box<str>,
    partition: Box<str>,
    is_session: bool,
    home: Option<PoolId>,
    offers: u64,
    shapes: PageMap<Demand, ShapeQueue>,
    /// The same demands as in `shapes`, for searches.
    trees: BTreeMap<DemandClass, KdTree<DemandBounds>>,
    order: LaneOrder,
}

impl Lane {
    pub(super) fn new(
        LaneKey { team, user, ceiling, class, partition, is_session, home, offers }: LaneKey<'_>,
    ) -> Lane {
        Lane {
            team: team.into(),
            user: user.into(),
            ceiling,
            class: class.into(),
            partition: partition.into(),
            is_session,
            home,
            offers,
            ..Lane::default()
        }
    }

    pub(super) fn key(&self) -> LaneKey<'_> {
        LaneKey {
            team: &self.team,
            user: &self.user,
            ceiling: self.ceiling,
            class: &self.class,
            partition: &self.partition,
            is_session: self.is_session,
            home: self.home,
            offers: self.offers,
        }
    }

    /// Returns the team of the lane's runs, which is empty if they name none.
    pub fn team(&self) -> &str {
        &self.team
    }

    /// Returns the owner of the lane's runs, which is empty if the pool does not distinguish people.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Lists the demands, each with its runs. There may be as many as there are runs.
    pub fn shapes(&self) -> impl Iterator<Item = (&Demand, &ShapeQueue)> {
        self.shapes.entries().map(|(demand, shape)| (demand, shape))
    }

    /// Returns the runs that have exactly `demand`, or `None` if there are none.
    pub(crate) fn shape(&self, demand: &Demand) -> Option<&ShapeQueue> {
        self.shapes.get(demand)
    }

    /// Lists all demands, in one branch for each class of demands.
    pub(crate) fn roots(&self) -> impl Iterator<Item = &Demands> {
        self.trees.values().filter_map(KdTree::root)
    }

    /// Returns all runs of the lane, ordered by rank.
    pub(crate) fn order(&self) -> &LaneOrder {
        &self.order
    }

    pub(super) fn is_empty(&self) -> bool {
        self.shapes.is_empty()
    }

    /// Inserts or updates one run, or removes it if it has no waiting elements. Returns the change in the number of
    /// waiting elements, and the change in the number of runs.
    pub(super) fn set(&mut self, demand: Demand, rank: Rank, run: QueuedRun) -> (i64, i64) {
        if run.waiting > 0 && !self.shapes.contains(&demand) {
            self.shapes.insert(demand, ShapeQueue::default());
        }
        let Some(shape) = self.shapes.get_mut(&demand) else { return (0, 0) };
        let (had_waiting, had_runs, had_bounds) = (shape.waiting(), shape.len(), shape.bounds(demand));
        shape.set(rank, run);
        self.order.set(rank, if demand.members > 1 { run.waiting.min(1) } else { run.waiting });
        let change = (shape.waiting() as i64 - had_waiting as i64, shape.len() as i64 - had_runs as i64);
        let bounds = shape.bounds(demand);
        if bounds != had_bounds {
            self.set_bounds(&demand, bounds);
        }
        debug_assert!(!self.is_empty() || self.order.starts() == 0, "an empty lane has runs in its order");
        change
    }

    /// Sets the bounds of `demand` in the search trees. `None` removes the demand from the lane.
    fn set_bounds(&mut self, demand: &Demand, bounds: Option<DemandBounds>) {
        let class = DemandClass::of(demand);
        let tree = self.trees.entry(class).or_default();
        if let Some(bounds) = bounds {
            return tree.insert(bounds);
        }
        tree.remove(&demands::key(demand));
        if tree.root().is_none() {
            self.trees.remove(&class);
        }
        self.shapes.remove(demand);
    }
}
