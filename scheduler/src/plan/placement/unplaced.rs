//! Describes what remains in a pool's queue after placement. The description refers to the queue and copies nothing, so
//! that later stages read only as much as they need.

use super::constraints::PoolConstraints;
use super::running_limit::RunningLimit;
use super::timeline::{PoolInPass, PoolTimeline, Reservation, ReservationKind};
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::index::{Demands, Lane, NeedCounts, Queue, Rank};
use crate::limits::agreed;
use crate::plan::assertions::must_exist;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::queue::queue_walk::QueueWalk;
use crate::plan::scaling::node_count::nodes_for_singles;
use crate::plan::scenario::PoolScenario;
use crate::resources::Need;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::run_quota::RunQuotas;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of demands for which one pass computes what quota would allow on new nodes. Later passes handle
/// the rest.
const MAX_LIMITED_DEMANDS: usize = 4096;

/// Gangs with the same need and the same number of members.
#[derive(Clone, Copy)]
pub(crate) struct EqualGangs {
    pub(crate) first: RunId,
    pub(crate) need: Need,
    pub(crate) members: u32,
    /// The number of these gangs that are waiting.
    pub(crate) count: u64,
}

/// Gangs that cannot start because the pool has too few nodes.
#[derive(Clone, Copy)]
pub(crate) enum BlockedGangs<'a> {
    /// Equal gangs, of which the pass has tried the first.
    Tried(EqualGangs),
    /// A branch of demands that the pass has skipped.
    Skipped(&'a Demands),
}

/// A gang for which there is enough free capacity, but not within one domain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScatteredGang {
    pub(crate) run: RunId,
    pub(crate) members: u32,
    /// The number of additional nodes that may bring the gang's members into one domain.
    pub(crate) shortfall: u64,
}

/// The result of placing a pool's queue: the runs that did not fit, and what later stages need to know about them.
#[derive(Default)]
pub(crate) struct Unplaced<'a> {
    pub(crate) queue: Option<&'a Queue>,
    /// The pool's constraints after the starts of this pass, if it has any.
    pub(crate) constraints: Option<PoolConstraints<'a>>,
    /// The elements outside gangs that were placed, counted by need.
    pub(super) placed: NeedCounts,
    /// In a pool with constraints, the number of placed elements outside gangs for each demand of a lane, keyed by the
    /// demand's first run.
    pub(super) placed_by_demand: BTreeMap<RunId, u64>,
    /// The number of unplaced elements outside gangs that the pool may request nodes for.
    pub(crate) singles: u64,
    /// The number of `singles` that each wait for a node of their own, to be apart from other runs of their spread
    /// group.
    pub(crate) apart: u64,
    /// The blocked gangs in the order of their first runs, each with its lane and the rank of that run.
    pub(crate) gangs: Vec<(&'a Lane, Rank, BlockedGangs<'a>)>,
    /// The first of `gangs` that the workspace may run.
    pub(crate) first_gang: Option<RunId>,
    pub(crate) scattered: Option<ScatteredGang>,
    /// Whether any run was tried and did not fit.
    pub(crate) has_blocked: bool,
    /// Whether an elastic run that may fit waits for the nodes that are coming.
    pub(crate) has_gathering: bool,
    /// Whether quota has kept any run from being tried.
    pub(crate) has_limited: bool,
    /// In a pool without backfill, the run that no other may pass, and whether it is within its team's guarantee.
    pub(crate) head: Option<(RunId, bool)>,
    /// The starts and reservations that the pass has made.
    pub(crate) timeline: PoolTimeline,
    /// The first run that is not a gang and needs another node.
    pub(crate) first_single: Option<RunId>,
    /// Nodes that are not released, because waiting runs will have them.
    pub(crate) kept: BTreeSet<NodeId>,
    /// The idle nodes of reservations that need new nodes too. They are kept unless the pool decides against renting.
    pub(crate) kept_for_rental: BTreeSet<NodeId>,
    /// The nodes into which running elastic runs would grow. They are `kept` unless a trial refutes that growth.
    pub(crate) wanted_for_growth: Vec<(RunId, NodeId)>,
    /// Nodes on which nothing may be placed.
    pub(crate) excluded: BTreeSet<NodeId>,
    /// The number of further elements that the workspace may run. Some may be reserved for a gang.
    pub(crate) limit: RunningLimit,
    /// The first gang whose claim has ended because the provider could supply only some of its nodes.
    pub(crate) undersupplied: Option<RunId>,
    /// The first run whose reservation begins later than new nodes could be ready, so that no idle node is kept for it.
    pub(crate) distant: Option<RunId>,
    /// The elastic runs that have just saved a checkpoint, and for each of which enough is free to grow.
    pub(crate) growing: Vec<RunId>,
    /// How many nodes, including those that are booting, elastic runs could use above their present size or their minimum.
    /// These nodes come only from free quota.
    pub(crate) elastic_nodes: u64,
    /// How many such nodes a run needs in addition to its victims' places.
    pub(crate) nodes_for_stops: u64,
    /// The run for whose stops those nodes are rented.
    pub(crate) run_for_stops: Option<RunId>,
}

impl<'a> Unplaced<'a> {
    /// Returns the pool as the pass has left it so far.
    pub(crate) fn to_scenario<'s>(&'s self, view: PoolInPass<'s>) -> PoolScenario<'s> {
        PoolScenario::new(view, &self.timeline, &self.excluded, self.constraints.as_ref())
    }

    /// Records that `count` elements of `demand`, which are not part of a gang, were placed.
    pub(super) fn count_placed(&mut self, lane: &Lane, demand: &Demand, count: u32) {
        self.placed.add(demand.need, count.into());
        self.singles -= u64::from(count);
        if self.constraints.is_some()
            && let Some((first, _)) = lane.shape(demand).and_then(|shape| shape.runs().next())
        {
            *self.placed_by_demand.entry(first.run()).or_default() += u64::from(count);
        }
    }

    /// Drops the elements that the workspace's `limit` does not allow to run, since they need no node.
    /// `saw_whole_queue` is whether the pass has visited the whole queue.
    pub(crate) fn within(
        mut self,
        input: &PlanInput<'_>,
        pool: &Pool,
        limit: &RunningLimit,
        saw_whole_queue: bool,
    ) -> Unplaced<'a> {
        let state = input.state;
        self.limit = *limit;

        // If no limit can exclude a gang, there is no need for a walk.
        self.first_gang = if limit.unreserved() >= agreed::MEMBERS && self.constraints.is_none() {
            self.gangs.first().map(|(_, rank, _)| rank.run())
        } else {
            self.walk_gangs(input, pool).next(|_| true).map(|gangs| gangs.first)
        };

        self.singles = match self.first_single {
            // No single run is short of a node: the waiting ones are all blocked by a limit.
            None if saw_whole_queue => 0,
            _ => self.singles_within(state, limit),
        };
        self
    }

    /// Copies the charges of this pool's starts into `quota`, for the pools that are planned later, and makes sure that
    /// runs which wait for quota are planned again. An attempt that ends already marks the pools of those runs dirty.
    pub(crate) fn hand_over_quota(
        &self,
        input: &PlanInput<'_>,
        pool: &Pool,
        quota: &mut RunQuotas,
        plan: &mut Plan,
    ) {
        let Some(constraints) = &self.constraints else { return };
        quota.clone_from(&constraints.quota);
        if self.has_limited {
            // Claims and the capacity of other pools change without marking this one.
            plan.waits = true;
            if let Some(wait) = quota.find_next_period(&pool.settings, input.moment()) {
                plan.look_again_at(input.now.after(wait));
            }
        }
    }

    fn singles_within(&self, state: &State, limit: &RunningLimit) -> u64 {
        // `first_single` can be `None` if the pass ran out of steps before it visited any run.
        let max = self.first_single.map_or(limit.unreserved(), |first| limit.of(state, first));
        self.singles.min(max.into())
    }

    /// Returns the number of empty nodes, up to `max`, that are needed for the unplaced elements outside gangs, within
    /// the workspace's `limit`.
    pub(crate) fn nodes_for_singles(
        &self,
        state: &State,
        pool: &Pool,
        limit: &RunningLimit,
        max: u64,
    ) -> u64 {
        let elements = self.singles_within(state, limit);
        let packed = match (self.count_singles_within_quota(), self.queue) {
            (Some(allowed), _) => {
                let elements = elements.min(allowed.elements());
                nodes_for_singles(&allowed, &NeedCounts::default(), elements, pool, max)
            }
            (None, Some(queue)) => nodes_for_singles(queue.singles(), &self.placed, elements, pool, max),
            (None, None) => 0,
        };

        // A run that waits to be apart from others needs a node of its own, however well the rest packs.
        packed.max(self.apart.min(elements).min(max))
    }

    /// Returns `false` if the unplaced elements outside gangs differ, and some order might pack them on fewer than `nodes`.
    pub(crate) fn surely_fill(&self, pool: &Pool, nodes: u64) -> bool {
        self.queue.map(Queue::singles).is_none_or(|singles| {
            singles.min_nodes(&self.placed, pool.capacity()) >= nodes
                || singles.without(&self.placed).nth(1).is_none()
        })
    }

    /// Counts the unplaced elements outside gangs that quota would allow to start on new nodes. Returns `None` if the pool
    /// has no constraints.
    fn count_singles_within_quota(&self) -> Option<NeedCounts> {
        let mut constraints = self.constraints.clone()?;
        let mut allowed = NeedCounts::default();
        let mut demands_left = MAX_LIMITED_DEMANDS;
        self.queue?.search(|lane, demands| {
            let first = demands.bounds.first.run();
            let min = &demands.bounds.min;
            if min.members > 1 || demands_left == 0 {
                return false;
            }
            let max = constraints.count_allowed_on_new_nodes(first, min);
            if max == 0 {
                return false;
            }

            // Charge each demand's elements, so that later demands cannot count on the same quota.
            if demands.is_item()
                && constraints.count_spare_fits_on_new_node(min.need) > 0
                && let Some(shape) = must_exist(lane.shape(min))
            {
                let placed = self.placed_by_demand.get(&first).copied().unwrap_or(0);
                let count = max.min(shape.waiting() - placed);
                constraints.charge_future(first, min, count);
                allowed.add(min.need, count as i64);
                demands_left -= 1;
            }
            true
        });
        Some(allowed)
    }

    /// Starts a walk over the blocked gangs that the workspace may run.
    pub(crate) fn walk_gangs<'b>(&'b self, input: &PlanInput<'b>, pool: &Pool) -> GangWalk<'b> {
        let mut gangs = self.gangs.clone();
        gangs.sort_unstable_by_key(|(lane, rank, _)| (lane.team(), lane.user(), *rank));
        let walk = QueueWalk::new(input, pool, gangs.into_iter());
        GangWalk {
            limit: self.limit,
            constraints: self.constraints.clone(),
            state: input.state,
            rented: self.list_rented_gangs().map(|(_, claim)| claim.run).collect(),
            walk,
            seen: BTreeSet::new(),
            steps: 0,
        }
    }

    /// Lists the reservations of the gangs whose claims wait for new nodes, each with its position.
    pub(crate) fn list_rented_gangs(&self) -> impl Iterator<Item = (usize, &Reservation)> {
        let reservations = self.timeline.reservations().iter().enumerate();
        reservations.filter(|(_, other)| other.kind == ReservationKind::Claim && other.future_nodes > 0)
    }

    /// Returns the reservation of the [distant](Self::distant) run, if it is the queue's first, and so binds all other runs.
    pub(crate) fn find_distant_reservation(&self) -> Option<&Reservation> {
        let mut reservations = self.timeline.reservations().iter();
        reservations
            .find(|other| other.kind == ReservationKind::Queue)
            .filter(|first| Some(first.run) == self.distant)
    }

    /// Returns whether a reservation counts on nodes that its run does not request now, so that other runs may not get them.
    pub(crate) fn reserves_new_nodes(&self, state: &State) -> bool {
        // A single run that counts on a new node requests it at once, unless its start is distant.
        self.timeline.reservations().iter().any(|other| {
            let is_gang = state.run(other.run).is_some_and(|run| run.members() > 1);
            other.kind == ReservationKind::Queue
                && other.future_nodes > 0
                && (is_gang || self.distant == Some(other.run))
        })
    }

    /// Returns whether a waiting run will have `node`, if the pool rents what that run lacks.
    pub(crate) fn keeps(&self, node: NodeId) -> bool {
        self.kept.contains(&node) || self.kept_for_rental.contains(&node)
    }

    /// Returns `true` if another node would help no run.
    pub(crate) fn is_empty(&self) -> bool {
        self.singles == 0 && self.first_gang.is_none()
    }
}

/// A walk, in queue order, over the gangs that need more nodes. It returns only the first gangs of each need and number
/// of members.
pub(crate) struct GangWalk<'a> {
    limit: RunningLimit,
    /// A copy of the pool's constraints, which is charged with the gangs that get nodes.
    constraints: Option<PoolConstraints<'a>>,
    state: &'a State,
    /// The gangs that have got their nodes already.
    rented: Vec<RunId>,
    walk: QueueWalk<'a, BlockedGangs<'a>>,
    seen: BTreeSet<(Need, u32)>,
    pub(crate) steps: u64,
}

impl GangWalk<'_> {
    /// Records that a gang like `run` gets its nodes, so that later gangs cannot count on its quota.
    pub(crate) fn charge(&mut self, id: RunId) {
        let Some(run) = must_exist(self.state.run(id)) else { return };
        self.seen.insert((run.need, run.members()));
        if let Some(constraints) = &mut self.constraints {
            constraints.charge_future(id, &run.demand(), 1);
        }
    }

    /// Returns the next group of equal gangs. If `matters` rejects a demand, all larger ones may be skipped too.
    pub(crate) fn next(&mut self, matters: impl Fn(&Demand) -> bool) -> Option<EqualGangs> {
        let limit = self.limit;
        loop {
            let (lane, rank, gangs) = self.walk.next()?;
            self.steps += 1;

            // A branch that placement has skipped is descended now, down to a single demand.
            let mut gangs = match gangs {
                BlockedGangs::Tried(gangs) => gangs,
                BlockedGangs::Skipped(demands) => {
                    let min @ Demand { need, members, .. } = demands.bounds.min;
                    if members > limit.all() || !matters(&min) {
                        continue;
                    }
                    if let Some(sides) = demands.sides() {
                        for side in sides {
                            self.walk.push(lane, side.bounds.first, BlockedGangs::Skipped(side));
                        }
                        continue;
                    }
                    let count = must_exist(lane.shape(&min))?.waiting() / u64::from(members);
                    EqualGangs { first: rank.run(), need, members, count }
                }
            };

            let rented = self.rented.iter().filter_map(|id| self.state.run(*id));
            let equal = rented.filter(|run| (run.need, run.members()) == (gangs.need, gangs.members));
            gangs.count = gangs.count.saturating_sub(equal.count() as u64);

            // Return only gangs that quota and the workspace's limit allow, and each shape only once. Where nodes take one user
            // at a time, a shape gets a turn for each user until it has nodes.
            let run = must_exist(self.state.run(gangs.first))?;
            let demand = run.demand();
            if let Some(constraints) = &self.constraints {
                gangs.count = gangs.count.min(constraints.count_allowed_on_new_nodes(gangs.first, &demand));
            }
            if gangs.count > 0
                && gangs.members <= limit.of(self.state, gangs.first)
                && !self.seen.contains(&(gangs.need, gangs.members))
            {
                if !self.state.separates_users(run.pool) {
                    self.seen.insert((gangs.need, gangs.members));
                }
                return Some(gangs);
            }
        }
    }
}
