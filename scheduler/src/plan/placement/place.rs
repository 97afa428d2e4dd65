//! Places runs in queue order: each element where it leaves the fewest gaps, and all members of a gang at once.
//!
//! A pass iterates over demands, not runs: free capacity only shrinks during a pass, so a demand that did not fit once
//! need not be tried again. The pass takes demands from their trees branch by branch, and skips each branch that cannot
//! affect the result.

mod blocked;
mod borrowing;
mod choosing;
mod claimants;
mod holders;
mod own_order;
mod skipping;
mod spreading;
mod start_check;
mod turns;

use super::constraints::PoolConstraints;
use super::eligibility::Eligibility;
use super::excluded_nodes::find_excluded_nodes;
use super::gang;
use super::node_timeline::NodeAmount;
use super::reservation::PlannedStart;
use super::running_limit::RunningLimit;
use super::timeline::{Openings, PoolInPass, PoolTimeline};
use super::unplaced::Unplaced;
use crate::command::{Place, PlanCommand};
use crate::demand::Demand;
use crate::ids::{NodeId, PoolId, RunId, Slot};
use crate::index::{Nodes, PoolNodes, Queue, TakenCapacity};
use crate::isolation::Isolation;
use crate::job::NodeSpread;
use crate::plan::bookings::PlannedBooking;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::scaling::pool_growth::count_lost_nodes;
use crate::plan::scenario::PoolScenario;
use crate::state::pools::Pool;
use crate::time::Millis;
use borrowing::BorrowScope;
use holders::HolderTurn;
use own_order::OwnOrder;
use skipping::KnownFits;
use spreading::SpreadChoice;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use turns::RunGroup;

/// The working state for placing the runs of one pool during a pass. The result borrows from the queue for `'q`.
pub(crate) struct PoolPlacement<'a, 'q> {
    input: &'q PlanInput<'q>,
    id: PoolId,
    pool: &'q Pool,
    queue: &'q Queue,
    nodes: &'a mut Nodes,
    taken: &'a mut Vec<TakenCapacity>,
    /// The number of further elements that the pool's workspace may run.
    limit: &'a mut RunningLimit,
    /// The number of further nodes that the pool could request now.
    growth: u32,
    timeline: PoolTimeline,
    /// A cache of where runs may start.
    openings: BTreeMap<OpeningsKey<'q>, Rc<Openings>>,
    known: KnownFits,
    /// The number of runs of each spread group that this pass has placed on each node.
    spread: BTreeMap<(u64, NodeId), usize>,
    /// Whether only runs within their team's guarantee are currently being served.
    is_owners_round: bool,
    /// The booking whose holder alone is currently being served, if any.
    holder_turn: Option<HolderTurn>,
    /// The runs that each user's later runs may not keep from their quota.
    own_orders: BTreeMap<&'q str, OwnOrder>,
    /// The run with the first reservation and its start, until a later run could take its quota.
    first_start: Option<(RunId, PlannedStart)>,
    /// That run, once its quota is kept.
    first_promised: Option<RunId>,
    /// The runs that have started on their claims in this pass, and that the walk has not passed yet.
    started_claimants: BTreeSet<RunId>,
    /// The first elastic run that did not fit.
    first_blocked_elastic: Option<RunId>,
    unplaced: Unplaced<'q>,
}

/// The cache key for `Openings`: the attributes that runs with the same openings have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct OpeningsKey<'q> {
    /// The [normalized](PoolTimeline::normalize_time) expected time.
    time: Millis,
    require: u64,
    needs_cpus: bool,
    /// The run's share of a GPU, if the pool has GPUs that hold only one run.
    share: Option<u16>,
    /// For each booking, whether it excludes the run.
    exclusions: Vec<bool>,
    /// The positions of the reservations that do not bind the run.
    exemptions: Vec<usize>,
    /// The run's owner, if the pool has nodes that do not take every user.
    owner: Option<&'q str>,
}

/// A pool that has queued runs.
pub(crate) struct QueuedPool<'q> {
    pub(crate) id: PoolId,
    pub(crate) pool: &'q Pool,
    pub(crate) queue: &'q Queue,
    /// The number of further nodes that the pool could request now.
    pub(crate) growth: u32,
    pub(crate) constraints: Option<PoolConstraints<'q>>,
    pub(crate) bookings: Vec<PlannedBooking>,
}

/// The result of placing the elements of a run, with the number of elements that were placed.
enum PlaceResult {
    /// The given number of elements were placed, and more may fit.
    Placed(u32),
    /// The given number of elements were placed, and the next one does not fit.
    Blocked(u32),
}

/// Where the next element of a run goes.
enum ElementChoice {
    /// The element fits in `place`. `is_suspect` tells whether the run has failed on that node before.
    Place {
        place: Place,
        is_suspect: bool,
    },
    /// The element waits for a new node, to be apart from the other runs of its spread group.
    NewNode,
    NoRoom,
}

impl<'a, 'q> PoolPlacement<'a, 'q> {
    pub(crate) fn new(
        input: &'q PlanInput<'q>,
        QueuedPool { id, pool, queue, growth, constraints, bookings }: QueuedPool<'q>,
        nodes: &'a mut Nodes,
        taken: &'a mut Vec<TakenCapacity>,
        limit: &'a mut RunningLimit,
    ) -> PoolPlacement<'a, 'q> {
        let unplaced = Unplaced {
            queue: Some(queue),
            constraints,
            singles: queue.singles().elements(),
            excluded: find_excluded_nodes(input, pool, nodes.pool(id)),
            ..Unplaced::default()
        };
        PoolPlacement {
            input,
            id,
            pool,
            queue,
            nodes,
            taken,
            limit,
            growth,
            timeline: PoolTimeline::new(bookings),
            openings: BTreeMap::new(),
            known: KnownFits::default(),
            spread: BTreeMap::new(),
            is_owners_round: false,
            holder_turn: None,
            own_orders: BTreeMap::new(),
            first_start: None,
            first_promised: None,
            started_claimants: BTreeSet::new(),
            first_blocked_elastic: None,
            unplaced,
        }
    }

    fn view(&self) -> PoolInPass<'_> {
        PoolInPass { input: self.input, id: self.id, pool: self.pool, nodes: self.nodes }
    }

    fn to_scenario(&self) -> PoolScenario<'_> {
        PoolScenario::new(
            self.view(),
            &self.timeline,
            &self.unplaced.excluded,
            self.unplaced.constraints.as_ref(),
        )
    }

    fn find_eligibility(&self, run: RunId, demand: &Demand) -> Eligibility {
        let who = Eligibility::new(run, demand);
        if self.holder_turn.is_some() { who.keep_to_bookings(self.input.state) } else { who }
    }

    /// Computes where a run with `demand` may start, caches the result in `openings`, and returns its key.
    ///
    /// The run may not start on excluded nodes, on nodes without the labels that it requires, or on resources that are
    /// reserved or booked before it would end.
    fn load_openings(&mut self, who: &Eligibility, demand: &Demand) -> OpeningsKey<'q> {
        let state = self.input.state;
        let now = self.input.now;

        let exclusions =
            self.timeline.bookings.iter().map(|booking| booking.excludes(state, who, now)).collect();
        let exemptions =
            self.timeline.reservations().iter().enumerate().filter(|(_, other)| !other.binds(state, who.run));
        let has_exclusive_gpus = !self.timeline.list_exclusive_nodes(self.view(), who).is_empty();
        let key = OpeningsKey {
            time: self.timeline.normalize_time(demand.time, now),
            require: demand.require,
            needs_cpus: demand.need.on(self.pool.capacity()).vcpu > 0,
            share: if has_exclusive_gpus { who.find_share() } else { None },
            exclusions,
            exemptions: exemptions.map(|(position, _)| position).collect(),
            owner: state.separates_users(self.id).then(|| state.owner(who.run)),
        };

        // Bypass the cache within a booking, where the openings also depend on whether the run needs GPUs.
        if who.is_within_booking || !self.openings.contains_key(&key) {
            let without = self.without_labels(who.run, demand);
            let openings = self.timeline.find_openings(self.view(), who, demand.time, without);
            self.openings.insert(key.clone(), Rc::new(openings));
        }
        key
    }

    /// Returns the `barred` nodes plus those on which `run` has failed, or `None` if it has failed nowhere. The run
    /// returns to a node where it has failed only if it fits nowhere else.
    fn find_avoided_nodes(&self, run: RunId, barred: &BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
        let failed_on = self.input.state.run(run)?.failed_on()?;
        Some(failed_on | barred)
    }

    /// Returns the excluded nodes, plus those that are missing a label which `run` requires, or are kept for others.
    fn without_labels(&self, run: RunId, demand: &Demand) -> BTreeSet<NodeId> {
        let mut without = self.unplaced.excluded.clone();
        let state = self.input.state;
        if state.separates_users(self.id) {
            without.extend(
                state.list_unconfined_nodes(self.id).filter(|node| state.is_kept_for_owners(*node, run)),
            );
        }
        if demand.require != 0 {
            let ready = self.nodes.pool(self.id).into_iter().flat_map(PoolNodes::free);
            without.extend(ready.map(|(_, node)| node).filter(|node| !state.fulfils(*node, run)));
        }
        without
    }

    /// Places what fits, and returns the rest. `elastic` has the pool's running elastic runs. A `latecomer` may get what
    /// the queue leaves over afterwards, so the quota of the runs that it could delay is kept too.
    pub(crate) fn place(
        mut self,
        elastic: &[RunId],
        latecomer: Option<RunId>,
        plan: &mut Plan,
    ) -> Unplaced<'q> {
        self.unplaced.excluded.extend(&plan.over_quota);
        let state = self.input.state;
        let first_command = plan.commands.len();

        // Claims go first. A start on one ends the pool's pass, unless the run is elastic: it may borrow only what queued runs
        // leave over, which takes a walk over the queue in this same pass.
        let has_claimant_started = self.serve_claims(plan);
        let is_elastic = |id: &RunId| state.run(*id).is_some_and(|run| run.elastic().is_some());
        if has_claimant_started && !self.started_claimants.iter().any(is_elastic) {
            return self.postpone(plan);
        }

        // The holders of bookings are next. A start of theirs ends the pool's pass too.
        if self.serve_holders(plan) {
            self.widen_starts(first_command, BorrowScope::OwnBookings, plan);
            return self.postpone(plan);
        }

        self.walk_queue(&|_| true, plan);
        self.widen_starts(first_command, BorrowScope::WholePool, plan);
        if has_claimant_started {
            return self.postpone(plan);
        }

        self.pin_first_run(plan);
        self.plan_growth(elastic, plan);
        if let Some(run) = latecomer {
            self.keep_quota_ahead_of(run);
        }
        Unplaced { timeline: self.timeline, ..self.unplaced }
    }

    /// Leaves the remaining stages to the next pass, because the queue still lists the elements that have just started.
    fn postpone(self, plan: &mut Plan) -> Unplaced<'q> {
        plan.unfinished.insert(self.id);
        Unplaced { constraints: self.unplaced.constraints, ..Unplaced::default() }
    }

    /// Returns the number of further nodes on which a reservation may count. A distant start releases its idle nodes, and would
    /// lose its turn if their successors did not count until they are gone.
    fn count_reservable_nodes(&self) -> u32 {
        let lost = count_lost_nodes(self.input, (self.id, self.pool), self.nodes);
        self.growth.saturating_add(lost as u32)
    }

    /// Returns the constraints on the runs that are being served. Within bookings, only personal ones have any.
    fn constraints(&self) -> Option<&PoolConstraints<'q>> {
        if self.holder_turn.is_some_and(|turn| !turn.is_personal) {
            return None;
        }
        self.unplaced.constraints.as_ref()
    }

    fn is_guaranteed(&self, run: RunId, demand: &Demand) -> bool {
        self.constraints().is_some_and(|constraints| constraints.is_guaranteed(run, demand))
    }

    /// Lists the nodes that `run` may not use during the owners' round, because it would borrow quota there.
    fn list_borrowed_nodes(&self, run: RunId, demand: &Demand) -> impl Iterator<Item = NodeId> {
        let constraints = if self.is_owners_round { self.constraints() } else { None };
        constraints.into_iter().flat_map(move |constraints| constraints.list_borrowed_nodes(run, demand))
    }

    /// Returns the nodes that the pool's constraints currently forbid for `run`.
    fn find_forbidden(&self, run: RunId, demand: &Demand) -> BTreeSet<NodeId> {
        let forbidden = self.constraints().map(|constraints| constraints.find_forbidden(run, demand.need));
        let mut forbidden = forbidden.unwrap_or_default();
        forbidden.extend(self.list_borrowed_nodes(run, demand));
        forbidden
    }

    /// Places up to `max` elements of `run`, which is the group's current run. A gang is placed as a whole.
    fn place_elements(
        &mut self,
        run: RunId,
        group: &mut RunGroup<'q>,
        max: u32,
        plan: &mut Plan,
    ) -> PlaceResult {
        let state = self.input.state;
        let demand = self.timeline.adjust_time(state, run, group.demand);
        if demand.members > 1 {
            return self.place_gang(run, &demand, plan);
        }

        let budget = self.input.limits.placements_per_pass.saturating_sub(plan.commands.len());
        let max = max.min(group.remaining).min(u32::try_from(budget).unwrap_or(u32::MAX));
        let spread = state.settings(run).and_then(|settings| settings.spread);
        let who = self.find_eligibility(run, &demand);

        for placed in 0..max {
            let (place, is_suspect) = match self.choose_element_place(who, &demand, spread) {
                ElementChoice::Place { place, is_suspect } => (place, is_suspect),
                ElementChoice::NoRoom => return PlaceResult::Blocked(placed),
                // The run does not count as blocked, because later runs with the same demand may use the capacity that it
                // skips.
                ElementChoice::NewNode => {
                    self.unplaced.first_single.get_or_insert(run);
                    self.unplaced.apart += 1;
                    group.remaining = 0;
                    return PlaceResult::Placed(placed);
                }
            };

            let Some(element) = group.next_element(state, run, is_suspect) else {
                return PlaceResult::Placed(placed);
            };
            self.assert_start_fits(who, &demand, &[place]);
            if !self.take_places(&who, &demand, &[place]) {
                return PlaceResult::Blocked(placed);
            }

            let Place { node, devices } = place;
            if let Some(spread) = spread {
                *self.spread.entry((spread.group, node)).or_default() += 1;
            }
            plan.commands.push(PlanCommand::Start { slot: Slot { run, element }, node, devices });
        }
        PlaceResult::Placed(max)
    }

    /// Chooses the place of one element that is no member of a gang.
    fn choose_element_place(
        &mut self,
        who: Eligibility,
        demand: &Demand,
        spread: Option<NodeSpread>,
    ) -> ElementChoice {
        // Reservations, bookings, labels and constraints bar nodes outright.
        let key = self.load_openings(&who, demand);
        let openings = Rc::clone(&self.openings[&key]);
        let mut barred = openings.find_barred(&demand.need);
        let mut forbidden = self.find_forbidden(who.run, demand);
        if !forbidden.is_empty() {
            barred.to_mut().append(&mut forbidden);
        }

        // The run merely avoids the nodes that its spread group crowds, and those on which it has failed.
        let avoided = self.find_avoided_nodes(who.run, &barred);
        let crowded = match spread.map(|spread| self.spread_choice(who.run, spread, &demand.need, &barred)) {
            Some(SpreadChoice::NewNode) => return ElementChoice::NewNode,
            Some(SpreadChoice::Without(crowded)) => Some(crowded),
            None => None,
        };

        for without in [crowded.as_ref(), avoided.as_ref(), Some(&*barred)].into_iter().flatten() {
            if let Some(place) = self.choose_place(who, demand, without) {
                let is_suspect = avoided.as_ref().is_some_and(|avoided| avoided.contains(&place.node));
                return ElementChoice::Place { place, is_suspect };
            }
        }
        ElementChoice::NoRoom
    }

    /// Takes the capacity and the quota for an element of `demand` in each of `places`, for the rest of the pass. Returns
    /// `false` if the index lacks that capacity, which cannot happen.
    fn take_places(&mut self, who: &Eligibility, demand: &Demand, places: &[Place]) -> bool {
        let until = self.input.now.after(demand.time);
        for &Place { node, devices } in places {
            let resources = self.view().find_resources(&demand.need, node);
            let taken = self.nodes.take_capacity(node, &resources, devices, until);
            debug_assert!(taken.is_some(), "{node} lacks the capacity that was chosen for {}", who.run);
            let Some(taken) = taken else { return false };

            self.taken.push(taken);
            self.timeline.record_start(node, || NodeAmount::from_placement(&resources, devices), until);
            self.openings.retain(|_, openings| !openings.limited.contains_key(&node));

            let state = self.input.state;
            if until == Millis::NEVER && state.settings(who.run).is_some_and(|settings| settings.is_service) {
                self.timeline.started_endless.push((who.run, Place { node, devices }, resources));
            }
            if state.isolation(node) == Isolation::OneUser {
                self.timeline.record_user(node, who.run, until);
                self.openings.retain(|key, _| key.owner == Some(state.owner(who.run)));
            }
        }

        for booking in &mut self.timeline.bookings {
            booking.record_start(self.input.state, who.run, places);
        }
        if let Some(constraints) = &mut self.unplaced.constraints {
            constraints.charge(who, demand, places);
        }
        true
    }

    /// Places all members of a gang, or none.
    fn place_gang(&mut self, run: RunId, demand: &Demand, plan: &mut Plan) -> PlaceResult {
        let who = self.find_eligibility(run, demand);
        let Some(places) = self.choose_gang_places(who, demand) else { return PlaceResult::Blocked(0) };
        self.assert_start_fits(who, demand, &places);
        if !self.take_places(&who, demand, &places) {
            return PlaceResult::Blocked(0);
        }

        plan.commands.push(PlanCommand::StartGang { run, places });
        PlaceResult::Placed(demand.members)
    }

    fn choose_gang_places(&mut self, who: Eligibility, demand: &Demand) -> Option<Vec<Place>> {
        // The index proposes the hosts, and rules most gangs out without a scenario.
        let key = self.load_openings(&who, demand);
        let hosts = self.nodes.pool(self.id)?.hosts(&demand.need);
        let mut hosts = self.openings[&key].limit_hosts(&demand.need, hosts);
        let forbidden = self.find_forbidden(who.run, demand);
        hosts.retain(|(node, _)| !forbidden.contains(node));
        if gang::members_that_fit(&hosts) < demand.members {
            return None;
        }

        let fit_without = |avoided: &BTreeSet<NodeId>| {
            let nodes = hosts.iter().map(|(node, _)| *node).filter(|node| !avoided.contains(node));
            self.to_scenario().fit(who, demand, &Vec::from_iter(nodes)).ok()
        };
        if let Some(avoided) = self.find_avoided_nodes(who.run, &forbidden)
            && let Some(places) = fit_without(&avoided)
        {
            return Some(places);
        }
        fit_without(&forbidden)
    }
}
