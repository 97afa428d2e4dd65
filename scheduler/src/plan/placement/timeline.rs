//! Models the resources of a pool over time, during one pass: when its attempts free which resources, what is reserved
//! for waiting runs, and what is booked.
//!
//! Backfill, preemption and fallbacks all query this one model for where a run fits. The model is rebuilt in each pass,
//! so an attempt that ends early or late moves the reservations.

use super::eligibility::Eligibility;
use super::node_map::NodeMap;
use super::node_timeline::{Hold, NodeAmount, NodeTimeline, Window};
use super::scarcity::ModelScarcity;
use crate::access::principal;
use crate::command::Place;
use crate::demand::Demand;
use crate::ids::{Fence, NodeId, PoolId, RunId};
use crate::index::{Nodes, PoolNodes};
use crate::isolation::Isolation;
use crate::machine::GPU_LABEL;
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::plan::bookings::PlannedBooking;
use crate::plan::pass::PlanInput;
use crate::resources::Need;
use crate::resources::Resources;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Attempt;
use crate::time::Millis;
use std::borrow::Cow;
use std::cell::OnceCell;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A view of a pool and its nodes, including the placements that the pass has made so far.
#[derive(Clone, Copy)]
pub(crate) struct PoolInPass<'a> {
    pub(crate) input: &'a PlanInput<'a>,
    pub(crate) id: PoolId,
    pub(crate) pool: &'a Pool,
    pub(crate) nodes: &'a Nodes,
}

impl PoolInPass<'_> {
    pub(crate) fn list_ready_nodes(&self) -> Vec<NodeId> {
        self.nodes.pool(self.id).into_iter().flat_map(PoolNodes::free).map(|(_, node)| node).collect()
    }

    /// Returns whether the provider has failed lately. A prompt retry that is still under way has not disproved that.
    pub(crate) fn has_just_failed(&self) -> bool {
        let retry = self.nodes.pool(self.id).and_then(|nodes| nodes.coming().next());
        self.input.state.has_just_failed(self.pool, retry.map_or(self.input.now, |(requested, _)| requested))
    }

    /// Returns the resources that an element with `need` takes on `node`.
    pub(crate) fn find_resources(&self, need: &Need, node: NodeId) -> Resources {
        if self.pool.is_unequal()
            && let Some(size) = self.input.state.node(node).and_then(|node| node.size)
        {
            return need.on(&size);
        }
        need.on(self.pool.capacity())
    }
}

/// The reason for a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReservationKind {
    /// The run has a stored [claim](crate::state::claims::PreemptionClaim).
    Claim,
    /// The run is first in the queue of its booking. Only booked resources are reserved.
    Booked,
    /// The run is first in the pool's queue.
    Queue,
    /// The run waits for quota, so the reservation binds only its user's other runs.
    Personal,
}

/// Resources that are kept for a waiting run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reservation {
    pub(crate) run: RunId,
    pub(crate) kind: ReservationKind,
    /// Whether the run stays within its team's guarantee.
    pub(crate) is_owner: bool,
    /// The time by which other runs must have left the resources. It is the current time if it is uncertain when the
    /// run can start.
    pub(crate) from: Millis,
    pub(crate) to: Millis,
    /// The number of reserved nodes that do not exist yet. They have no ids, so only their number is stored.
    pub(crate) future_nodes: usize,
}

impl Reservation {
    /// Returns whether `run` must leave the reserved resources alone.
    pub(crate) fn binds(&self, state: &State, run: RunId) -> bool {
        let find_user = |run| principal::user_of(state.owner(run));
        match self.kind {
            ReservationKind::Claim => true,
            ReservationKind::Booked | ReservationKind::Queue => run != self.run,
            ReservationKind::Personal => run != self.run && find_user(run) == find_user(self.run),
        }
    }
}

/// The part of a reservation that lies on one node.
pub(crate) struct ReservedHold {
    /// The position of the reservation among those of the pass.
    pub(crate) reservation: usize,
    pub(crate) hold: Hold,
}

/// The bookings of one pool, and the reservations and starts that a pass has made in it.
#[derive(Default)]
pub(crate) struct PoolTimeline {
    pub(crate) bookings: Vec<PlannedBooking>,
    reservations: Vec<Reservation>,
    holds: NodeMap<Vec<ReservedHold>>,
    /// The elements with a known end that the pass has started, which are not in the state yet. The second part of the
    /// key only distinguishes entries on the same node.
    started: BTreeMap<(NodeId, usize), (Millis, NodeAmount)>,
    started_ends: BTreeSet<(Millis, NodeId)>,
    /// The nodes on which the pass has started an element without a known end.
    started_without_end: NodeMap<()>,
    /// Those of these elements that are [endless](is_endless), each with its run.
    pub(super) started_endless: Vec<(RunId, Place, Resources)>,
    /// The runs that the pass has started on nodes that take one user at a time, each with its expected end.
    pub(super) started_runs: BTreeMap<NodeId, Vec<(RunId, Millis)>>,
    cache: RefCell<NodeMap<Rc<NodeTimeline>>>,
    scarcity: OnceCell<Option<ModelScarcity>>,
    /// The ready nodes that have a GPU which holds only one run.
    exclusive_nodes: OnceCell<Vec<NodeId>>,
    /// The stated ends of the pool's attempts, once the pass no longer relies on predictions.
    stated_ends: Option<BTreeSet<(Millis, NodeId)>>,
}

/// Returns the predicted end of an attempt whose expected end is `until`. An overdue attempt is assumed to continue for
/// as long as it is already late, since there is no better estimate.
pub(crate) fn predict_end(until: Millis, now: Millis) -> Millis {
    if until < now { now.after(now.since(until)) } else { until }
}

/// The time that a stopped attempt may need after its grace period, for storing its results.
pub(crate) const STORING_TIME: Millis = Millis::seconds(120);

/// Returns whether `attempt` is stopping and can be counted on to end. One that is long past its grace period may never
/// do so, and nothing is stopped or kept idle on its account.
pub(crate) fn is_ending(attempt: &Attempt, now: Millis) -> bool {
    attempt.stopping.is_some() && now <= attempt.until.after(STORING_TIME)
}

/// Returns whether `attempt` is an instance of a deployment, which serves until a person retires it. Nothing is kept idle
/// for a run that waits for its end.
pub(crate) fn is_endless(state: &State, attempt: &Attempt) -> bool {
    attempt.until == Millis::NEVER
        && !mutants::is(Mutant::ReserveBehindEndless)
        && attempt.stopping.is_none()
        && state.settings(attempt.slot.run).is_some_and(|settings| settings.is_service)
}

impl PoolTimeline {
    pub(crate) fn new(bookings: Vec<PlannedBooking>) -> PoolTimeline {
        PoolTimeline { bookings, ..PoolTimeline::default() }
    }

    pub(crate) fn reservations(&self) -> &[Reservation] {
        &self.reservations
    }

    /// Returns whether the pool has no booking, and the pass has not reserved anything or set predictions aside.
    pub(super) fn is_blank(&self) -> bool {
        self.bookings.is_empty()
            && self.reservations.is_empty()
            && self.started.is_empty()
            && self.stated_ends.is_none()
    }

    /// Plans the rest of the pass with stated times instead of predicted ones.
    pub(crate) fn use_stated_times(&mut self, view: PoolInPass<'_>) {
        let state = view.input.state;
        let is_ready = |id| state.node(id).is_some_and(|node| node.pool == view.id && node.is_ready());

        // One scan of all attempts is much cheaper than looking up those of each node.
        let mut ends = BTreeSet::new();
        for (_, attempt) in state.attempts() {
            let end = predict_end(attempt.stated_end(), view.input.now);
            if end != Millis::NEVER && is_ready(attempt.node) {
                ends.insert((end, attempt.node));
            }
        }
        self.stated_ends = Some(ends);
        self.cache.take();
    }

    /// Plans the rest of the pass with predicted times again.
    pub(crate) fn use_predicted_times(&mut self) {
        self.stated_ends = None;
        self.cache.take();
    }

    /// Returns `demand` with the time for which the pass plans `run`.
    pub(crate) fn adjust_time(&self, state: &State, run: RunId, demand: Demand) -> Demand {
        if self.stated_ends.is_some()
            && let Some(run) = must_exist(state.run(run))
        {
            return Demand { time: crate::demand::rounded(run.find_stated_time()), ..demand };
        }
        demand
    }

    /// Returns the time at which the pass expects `attempt` to end.
    pub(crate) fn find_end(&self, attempt: &Attempt, now: Millis) -> Millis {
        predict_end(if self.stated_ends.is_some() { attempt.stated_end() } else { attempt.until }, now)
    }

    /// Lists the holds on `node` that bind `run`: those of reservations, and those of other users.
    pub(crate) fn list_holds(&self, view: PoolInPass<'_>, node: NodeId, run: RunId) -> Vec<Hold> {
        let state = view.input.state;
        let mut holds =
            Vec::from_iter(self.list_binding_holds(state, node, run).map(|reserved| reserved.hold));
        if state.separates_users(view.id) {
            holds.extend(self.list_present_holds_of_other_users(view, node, run));
        }
        holds
    }

    /// Lists the holds of the reservations on `node` that bind `run`, each with its reservation.
    pub(crate) fn list_binding_holds(
        &self,
        state: &State,
        node: NodeId,
        run: RunId,
    ) -> impl Iterator<Item = &ReservedHold> {
        let holds = self.holds.get(node).into_iter().flatten();
        holds.filter(move |reserved| self.reservations[reserved.reservation].binds(state, run))
    }

    /// Lists the nodes of the reservation at `position`.
    pub(crate) fn list_reserved_nodes(&self, position: usize) -> Vec<NodeId> {
        let nodes =
            self.holds.iter().filter(|(_, holds)| holds.iter().any(|hold| hold.reservation == position));
        nodes.map(|(node, _)| node).collect()
    }

    /// Lists the bookings that `run` holds, and that are active at the time `at`.
    pub(crate) fn list_own_bookings<'a>(
        &'a self,
        state: &'a State,
        run: RunId,
        at: Millis,
    ) -> impl Iterator<Item = &'a PlannedBooking> {
        self.bookings.iter().filter(move |booking| {
            booking.is_active(at) && state.is_booking_holder(run, &booking.stored.booking)
        })
    }

    pub(crate) fn is_holder(&self, state: &State, run: RunId, at: Millis) -> bool {
        self.list_own_bookings(state, run, at).next().is_some()
    }

    /// Returns the scarcity of the pool's GPU models, or `None` if it does not matter to the run `who`.
    pub(crate) fn find_scarcity(&self, view: PoolInPass<'_>, who: &Eligibility) -> Option<&ModelScarcity> {
        if !who.needs_gpus {
            return None;
        }
        if who.has_requirement && view.input.state.settings(who.run)?.require.contains_key(GPU_LABEL) {
            return None;
        }
        self.scarcity.get_or_init(|| ModelScarcity::measure(view)).as_ref()
    }

    /// Lists the nodes on which the share of the run `who` may not fit although the index has room for it.
    pub(crate) fn list_exclusive_nodes(&self, view: PoolInPass<'_>, who: &Eligibility) -> &[NodeId] {
        if who.find_share().is_none() {
            return &[];
        }
        self.exclusive_nodes.get_or_init(|| {
            let is_exclusive = |node: &NodeId| !view.input.state.find_exclusive_gpus(*node).is_empty();
            view.list_ready_nodes().into_iter().filter(is_exclusive).collect()
        })
    }

    /// Records an element that the pass has started. The index already counts its resources as taken.
    pub(crate) fn record_start(&mut self, node: NodeId, amount: impl FnOnce() -> NodeAmount, until: Millis) {
        self.cache.get_mut().remove(node);
        if until == Millis::NEVER {
            *self.started_without_end.entry(node) = Some(());
        } else {
            self.started.insert((node, self.started.len()), (until, amount()));
            self.started_ends.insert((until, node));
        }
    }

    /// Lists the nodes on which an element that the pass has started should have ended by the time `at`.
    pub(crate) fn list_nodes_of_ended_starts(&self, at: Millis) -> impl Iterator<Item = NodeId> {
        self.started_ends.iter().take_while(move |(end, _)| *end <= at).map(|(_, node)| *node)
    }

    /// Adds a reservation with the amount that it holds on each node, where `None` means the whole node.
    pub(crate) fn add(&mut self, reservation: Reservation, amounts: Vec<(NodeId, Option<NodeAmount>)>) {
        let Reservation { from, to, .. } = reservation;
        let position = self.reservations.len();
        self.reservations.push(reservation);

        for (node, mut amount) in amounts {
            if mutants::is(Mutant::ReserveWholeNodes) {
                amount = None;
            }
            let hold = ReservedHold { reservation: position, hold: Hold { from, to, amount } };
            self.holds.entry(node).get_or_insert_default().push(hold);
        }
    }

    /// Frees what is reserved for `run`, which has started.
    pub(crate) fn lift(&mut self, run: RunId) {
        for node in Vec::from_iter(self.holds.keys()) {
            if let Some(holds) = self.holds.entry(node) {
                holds.retain(|hold| self.reservations[hold.reservation].run != run);
            }
        }
    }

    /// Returns the timeline of a node, or `None` if the node is not ready.
    pub(crate) fn load_node(&self, view: PoolInPass<'_>, node: NodeId) -> Option<Rc<NodeTimeline>> {
        if let Some(known) = self.cache.borrow().get(node) {
            return Some(Rc::clone(known));
        }
        let built =
            Rc::new(self.build_node(view, node, &|_, attempt| self.find_end(attempt, view.input.now))?);
        *self.cache.borrow_mut().entry(node) = Some(Rc::clone(&built));
        Some(built)
    }

    /// Returns what a node has free for `run` once all but the [endless](is_endless) attempts have ended, or `None` if it is
    /// not ready.
    pub(crate) fn find_lasting_window(
        &self,
        view: PoolInPass<'_>,
        node: NodeId,
        run: RunId,
    ) -> Option<Window> {
        let state = view.input.state;
        let mut window = self.load_node(view, node)?.find_empty_window();
        if state.list_attempts_of_other_users(node, run).any(|(_, attempt)| is_endless(state, attempt)) {
            return Some(window.close());
        }

        for (other, place, resources) in
            self.started_endless.iter().filter(|(_, place, _)| place.node == node)
        {
            if state.isolation(node) == Isolation::OneUser && state.owner(*other) != state.owner(run) {
                return Some(window.close());
            }
            window = window.subtract(resources, place.devices);
        }

        // The index knows whether all attempts have an end, which saves reading them.
        let (_, clears) = view.nodes.find_ready(node)?;
        if clears != Millis::NEVER {
            return Some(window);
        }
        for (_, attempt) in state.attempts_on(node).filter(|(_, attempt)| is_endless(state, attempt)) {
            window = window.subtract(&attempt.resources, attempt.devices);
        }
        Some(window)
    }

    /// Builds the timeline of a node whose attempts end at the times that `find_end` returns.
    pub(crate) fn build_node(
        &self,
        view: PoolInPass<'_>,
        id: NodeId,
        find_end: &dyn Fn(Fence, &Attempt) -> Millis,
    ) -> Option<NodeTimeline> {
        let state = view.input.state;
        let (free, _) = view.nodes.find_ready(id)?;
        let node = must_exist(state.node(id))?;

        let mut has_unknown_end = self.started_without_end.get(id).is_some();
        let mut ends = Vec::with_capacity(node.attempts.len());
        ends.extend(self.started.range((id, 0)..(id, self.started.len())).map(|(_, end)| *end));

        for &fence in &node.attempts {
            let Some(attempt) = must_exist(state.attempt(fence)) else { continue };
            match find_end(fence, attempt) {
                Millis::NEVER => has_unknown_end = true,
                end => ends.push((end, NodeAmount::from_placement(&attempt.resources, attempt.devices))),
            }
        }
        Some(NodeTimeline::new(*node.capacity(view.pool), free, ends, has_unknown_end))
    }

    /// Returns the known ends of the pool's attempts, each with its node, the earliest first.
    pub(crate) fn list_ends<'a>(
        &'a self,
        view: PoolInPass<'a>,
    ) -> impl Iterator<Item = (Millis, NodeId)> + 'a {
        let now = view.input.now;
        let of_state: Box<dyn Iterator<Item = (Millis, NodeId)>> = match &self.stated_ends {
            Some(stated) => Box::new(stated.iter().copied()),
            None => {
                // The later an attempt is, the later is its predicted end, so the overdue ones come in reverse.
                let overdue = view.nodes.list_ends(view.id, Millis(0)..now).rev();
                let overdue = overdue.map(move |(until, node)| (predict_end(until, now), node));
                Box::new(merge(overdue, view.nodes.list_ends(view.id, now..Millis::NEVER)))
            }
        };
        merge(of_state, self.started_ends.iter().copied())
    }

    /// Returns the resources of `node` that the run `who` can use without delaying a reservation, if it starts now and
    /// takes `time`. Returns `None` if the node is not ready.
    pub(crate) fn find_opening(
        &self,
        view: PoolInPass<'_>,
        node: NodeId,
        time: Millis,
        who: &Eligibility,
    ) -> Option<Window> {
        let window = self.find_free(view, node, &self.list_holds(view, node, who.run), time)?;
        Some(self.restrict(view, node, window, who, view.input.now))
    }

    /// Returns the resources of `node` that are free now, and that `holds` leave free for `time`.
    pub(crate) fn find_free(
        &self,
        view: PoolInPass<'_>,
        node: NodeId,
        holds: &[Hold],
        time: Millis,
    ) -> Option<Window> {
        let now = view.input.now;
        let end = view.input.now.after(time);
        let mut is_held = holds.iter().any(|hold| hold.overlaps(now, end));
        if mutants::is(Mutant::IgnorePromises) {
            is_held = false;
        }

        // Without a hold, the index knows all that matters.
        if !is_held {
            let (free, _) = view.nodes.find_ready(node)?;
            return Some(Window::from_free(free, view.nodes.is_idle(node)));
        }
        Some(self.load_node(view, node)?.find_opening(holds, now, end))
    }

    /// Returns `hosts` with the number of members on each lowered to what the run `who` can use there now. Hosts that
    /// can take no member are dropped.
    pub(crate) fn narrow_hosts(
        &self,
        view: PoolInPass<'_>,
        who: &Eligibility,
        demand: &Demand,
        hosts: &[(NodeId, u32)],
    ) -> Vec<(NodeId, u32)> {
        let mut narrowed = Vec::new();
        for &(node, max) in hosts {
            let Some(window) = self.find_opening(view, node, demand.time, who) else { continue };
            let count = window.count_fitting(&demand.need).min(max);
            if count > 0 {
                narrowed.push((node, count));
            }
        }
        narrowed
    }

    /// Returns whether a run that starts at `now` and takes `time` overlaps a reservation on `node`.
    pub(crate) fn is_restricted(&self, node: NodeId, now: Millis, time: Millis) -> bool {
        let mut holds = self.holds.get(node).into_iter().flatten();
        holds.any(|reserved| reserved.hold.overlaps(now, now.after(time)))
    }

    /// Computes where the run `who` may be placed if it starts now and takes `time`, excluding the nodes in `barred`.
    pub(crate) fn find_openings(
        &self,
        view: PoolInPass<'_>,
        who: &Eligibility,
        time: Millis,
        mut barred: BTreeSet<NodeId>,
    ) -> Openings {
        let state = view.input.state;
        let now = view.input.now;
        barred.extend(self.list_nodes_of_other_users(view, who.run, time));

        // List the nodes that are reserved during that time. Most nodes of a wide reservation are full, and the index rules
        // those out by itself.
        let needs_cpus = who.need.on(view.pool.capacity()).vcpu > 0;
        let has_room =
            |node| !needs_cpus || view.nodes.find_ready(node).is_some_and(|(free, _)| free.cpu > 0);
        let mut restricted = Vec::from_iter(
            self.holds.keys().filter(|node| has_room(*node) && self.is_restricted(*node, now, time)),
        );

        // Add those that are booked for others.
        for booking in self.bookings.iter().filter(|booking| booking.excludes(state, who, now)) {
            restricted.extend(booking.parts.keys());
        }

        // The index does not know GPU models, booking boundaries or which members need distinct machines, so add the
        // affected nodes too.
        if who.is_within_booking {
            restricted.extend(view.list_ready_nodes());
        } else if who.has_requirement {
            let is_uneven = |node: &NodeId| {
                state.find_gpu_names(*node).is_mixed() || state.holds_one_member(*node, who.run)
            };
            restricted.extend(view.list_ready_nodes().into_iter().filter(is_uneven));
        }
        restricted.extend(self.list_exclusive_nodes(view, who));

        // Bar each of these nodes, and record what the run can still use of it.
        let mut limited = BTreeMap::new();
        for node in restricted {
            if barred.insert(node)
                && let Some(window) = self.find_opening(view, node, time, who)
                && !window.is_closed()
            {
                limited.insert(node, window);
            }
        }
        Openings { barred, limited }
    }

    /// Returns the shortest run time that overlaps the same reservations as `time`, so that both have the same
    /// openings.
    pub(crate) fn normalize_time(&self, time: Millis, now: Millis) -> Millis {
        let begins = self.reservations.iter().map(|reservation| reservation.from);
        let last = begins.filter(|from| now < *from && *from < now.after(time)).max();
        last.map_or(Millis(0), |from| from.after(Millis(1)).since(now))
    }
}

/// The restrictions on where runs of one duration can start now.
pub(crate) struct Openings {
    /// The nodes whose free capacity the runs cannot use without restriction. This includes the nodes in `limited`.
    pub(crate) barred: BTreeSet<NodeId>,
    /// The nodes of which the runs can use only a part, each with that part.
    pub(crate) limited: BTreeMap<NodeId, Window>,
}

impl Openings {
    /// Lists the limited nodes on which `need` fits, each with the number of times that it does.
    pub(crate) fn list_limited_hosts(&self, need: &Need) -> impl Iterator<Item = (NodeId, u32)> {
        let counts = self.limited.iter().map(|(node, window)| (*node, window.count_fitting(need)));
        counts.filter(|(_, count)| *count > 0)
    }

    /// Returns the nodes on which not even one element with this need may start.
    pub(crate) fn find_barred(&self, need: &Need) -> Cow<'_, BTreeSet<NodeId>> {
        let mut barred = Cow::Borrowed(&self.barred);
        for (node, _) in self.list_limited_hosts(need) {
            barred.to_mut().remove(&node);
        }
        barred
    }

    /// Lowers the number of elements that fit on each host to what the reservations leave.
    pub(crate) fn limit_hosts(&self, need: &Need, mut hosts: Vec<(NodeId, u32)>) -> Vec<(NodeId, u32)> {
        hosts.retain_mut(|(node, count)| {
            if self.barred.contains(node) {
                *count = self.limited.get(node).map_or(0, |window| window.count_fitting(need));
            }
            *count > 0
        });
        hosts
    }
}

/// Merges two sequences that are sorted by time.
fn merge(
    one: impl Iterator<Item = (Millis, NodeId)>,
    other: impl Iterator<Item = (Millis, NodeId)>,
) -> impl Iterator<Item = (Millis, NodeId)> {
    let mut one = one.peekable();
    let mut other = other.peekable();
    std::iter::from_fn(move || match (one.peek(), other.peek()) {
        (Some((first, _)), Some((second, _))) if second < first => other.next(),
        (Some(_), _) => one.next(),
        (None, _) => other.next(),
    })
}
