//! A naive planning pass, which finds the next run of a pool to start, and its nodes, by walking over all waiting runs
//! and all nodes at each step.

use super::capacity::{NaivePoolCapacity, NodeCounts, open};
use super::constraints::NaiveConstraints;
use super::demand::{NaiveDemand, PassContext};
use super::reservations::NaiveReservations;
use super::restrictions::is_restricted;
use super::run_quota::{NaiveRunQuota, list_member_nodes};
use super::running::NaiveRunningLimit;
use super::runs;
use super::shares::{NaiveLane, NaiveOrder};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::{NodeId, PoolId, RunId};
use tidegate_scheduler::policy::{Backfill, Band, Topology};
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::elements::Waiting;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::{Millis, WallMicros};

/// A waiting run, and how many of its elements may still start in this pass.
struct NaiveWaitingRun<'a> {
    id: RunId,
    run: &'a Run,
    demand: NaiveDemand,
    lane: NaiveLane<'a>,
    left: u32,
    /// Whether the run has had its turn among the owners.
    is_deferred: bool,
    elements: Waiting<'a>,
}

/// The next start that is due.
#[derive(Clone, Debug)]
pub(crate) struct NextStart {
    pub(crate) run: RunId,
    pub(crate) demand: NaiveDemand,
    /// The index of the element that starts. For a gang, this is the first member.
    pub(crate) element: u32,
    /// The nodes on which the run delays no reservation, with the number of elements that fit. Nodes on which the run
    /// has failed are left out if it fits elsewhere.
    pub(crate) open: NodeCounts,
    /// Whether the run starts on its claim. `open` then has exactly the claimed places.
    pub(crate) is_claimed: bool,
    /// Whether the run fits only on nodes where it has failed.
    is_suspect: bool,
    at: usize,
}

/// One pass over a pool.
pub(crate) struct NaivePass<'a> {
    state: &'a State,
    id: PoolId,
    pool: &'a Pool,
    now: Millis,
    wall: WallMicros,
    reserve_after: Millis,
    pub(crate) capacity: NaivePoolCapacity<'a>,
    waiting: Vec<NaiveWaitingRun<'a>>,
    pub(crate) order: NaiveOrder,
    pub(crate) constraints: NaiveConstraints<'a>,
    /// Whether only runs within their team's guarantee are served at present.
    is_owners_round: bool,
    /// The runs that have a reservation because of their position in the queue.
    reserved: BTreeSet<RunId>,
    reservations: NaiveReservations,
    /// The claims that are still to be served, the next one last.
    claims: Vec<RunId>,
    /// The runs whose claims hold resources.
    claimants: BTreeSet<RunId>,
    /// Whether a run has started on its claim, after which the queue waits for the next pass.
    has_redeemed: bool,
    /// Whether an elastic run has started on its claim. It borrows what the queue leaves, so the queue has its turn after all.
    has_elastic_claimant: bool,
    /// The number of further elements that the workspace may run.
    running_limit: NaiveRunningLimit,
    /// The first run that did not fit.
    pub(crate) first: Option<(RunId, NaiveDemand)>,
    pub(crate) is_first_an_owner: bool,
}

fn collect_waiting(state: &State, id: PoolId) -> Vec<NaiveWaitingRun<'_>> {
    let entry = |(id, run)| match runs::startable(run) {
        0 => None,
        left => {
            let (elements, lane) = (run.elements.waiting(), NaiveLane::of(state, id, run));
            Some(NaiveWaitingRun {
                id,
                run,
                demand: NaiveDemand::of(run),
                lane,
                left,
                is_deferred: false,
                elements,
            })
        }
    };
    state.runs().iter().filter(|(_, run)| run.pool == id).filter_map(entry).collect()
}

fn next_element(waiting: &mut Waiting<'_>, is_suspect: bool) -> Option<u32> {
    if is_suspect { waiting.next_for_suspect_node() } else { waiting.next() }
}

impl<'a> NaivePass<'a> {
    /// Starts a pass over pool `id`. Returns `None` if the pool does not exist or is being deleted. `running_limit` is
    /// the number of further elements that its workspace may run.
    pub(crate) fn of(
        state: &'a State,
        id: PoolId,
        context: &PassContext<'_>,
        running_limit: NaiveRunningLimit,
        quota: &NaiveRunQuota<'a>,
    ) -> Option<NaivePass<'a>> {
        let PassContext { silent, now, wall, reserve_after } = *context;
        let pool = state.pool(id).filter(|pool| !pool.deleting)?;
        let waiting = collect_waiting(state, id);
        let constraints = NaiveConstraints::new(state, id, pool, quota);
        let runs: Vec<_> = waiting.iter().map(|entry| (entry.id, entry.run)).collect();
        let order = NaiveOrder::new(state, &constraints.quota, pool, &runs, now);
        let claimed = waiting.iter().filter_map(|entry| {
            let claim = state.claim(entry.id).filter(|claim| claim.pool == id)?;
            Some((Band::of(entry.run.priority), Reverse((claim.since, entry.id))))
        });
        let claims = claimed.collect::<BTreeSet<_>>().into_iter().map(|(_, Reverse((_, run)))| run).collect();
        Some(NaivePass {
            claims,
            claimants: BTreeSet::new(),
            has_redeemed: false,
            has_elastic_claimant: false,
            state,
            id,
            pool,
            now,
            wall,
            reserve_after,
            capacity: open(state, id, pool, silent),
            waiting,
            order,
            is_owners_round: constraints.has_owners(),
            constraints,
            reserved: BTreeSet::new(),
            reservations: NaiveReservations::default(),
            running_limit,
            first: None,
            is_first_an_owner: false,
        })
    }

    /// Returns whether the planner's decisions follow from the rules alone, so that this pass can predict them.
    ///
    /// That is not so if quota depends on the node: the planner then chooses greedily for a gang of whole machines, and
    /// may ignore a run that is too large for all ready nodes. Restricted pools, and quota on the models of a node that
    /// has several, are not modelled either.
    pub(crate) fn is_exact(&self) -> bool {
        if is_restricted(self.state, self.id, self.wall)
            || !self.running_limit.is_exact
            || self.constraints.has_mixed_models()
        {
            return false;
        }
        let mut demands = self.waiting.iter().map(|entry| entry.demand);
        !demands.any(|NaiveDemand { need, members, .. }| {
            let blocks_in_vain = || {
                self.pool.settings.policy.backfill == Backfill::None
                    && self.constraints.list_suitable(need).next().is_none()
            };
            self.constraints.depends_on_node(need)
                && ((members > 1 && need == Need::WholeNode) || blocks_in_vain())
        })
    }

    /// Returns `true` if nodes are reserved for a waiting run.
    pub(crate) fn has_reservations(&self) -> bool {
        !self.reservations.is_empty()
    }

    /// Describes what keeps the other runs from starting.
    pub(crate) fn describe(&self) -> String {
        let NaivePass { capacity, reservations, first, now, pool, .. } = self;
        let backfill = pool.settings.policy.backfill;
        format!("backfill {backfill:?} at {now}: {reservations:?}; {first:?} does not fit; {capacity:?}")
    }

    /// Returns the next run that can start, or `None` if there is none. Earlier runs that do not fit are skipped.
    pub(crate) fn next(&mut self) -> Option<NextStart> {
        self.next_preferring(None)
    }

    /// Returns whether the first run has its reservation in a pool that then backfills the shortest runs first.
    pub(crate) fn is_shortest_first(&self) -> bool {
        self.pool.settings.policy.backfill == Backfill::Predicted && self.reservations.count_queued() > 0
    }

    /// Returns the next start like [`NaivePass::next`]. Where the shortest runs go first, the rules leave ties open,
    /// and `preferred` wins those ties.
    pub(crate) fn next_preferring(&mut self, preferred: Option<RunId>) -> Option<NextStart> {
        while let Some(run) = self.claims.pop() {
            if let Some(start) = self.serve_claim(run) {
                self.has_redeemed = true;
                self.has_elastic_claimant |= self.waiting[start.at].run.elastic().is_some();
                return Some(start);
            }
        }
        while self.running_limit.all > 0 && (!self.has_redeemed || self.has_elastic_claimant) {
            let Some(at) = self.next_waiting(preferred) else {
                std::mem::take(&mut self.is_owners_round).then_some(())?;
                continue;
            };
            let NaiveWaitingRun { id, run, demand, .. } = self.waiting[at];
            if demand.members > self.running_limit.for_run(id, run)
                || self.constraints.is_limited(id, &demand)
            {
                self.change_equal_runs(at, |entry| entry.left = 0);
            } else if self.is_owners_round && !self.constraints.is_guaranteed(id, demand.need) {
                self.change_equal_runs(at, |entry| entry.is_deferred = true);
            } else if let Some(start) = self.try_start(at) {
                return Some(start);
            }
        }
        None
    }

    /// Returns the start of `self.waiting[at]` if it fits. Otherwise treats the run as blocked and returns `None`.
    fn try_start(&mut self, at: usize) -> Option<NextStart> {
        let NaiveWaitingRun { id, run, demand, ref elements, .. } = self.waiting[at];
        let borrowed: Vec<NodeId> = if self.is_owners_round {
            self.constraints.list_borrowed(id, demand.need).collect()
        } else {
            Vec::new()
        };
        let mut forbidden = self.constraints.find_forbidden(id, demand.need);
        forbidden.extend(&borrowed);
        let mut open =
            self.constraints.limit_to_spare(demand.need, self.capacity.count_openings(&demand, self.now));
        open.retain(|node, _| !forbidden.contains(node));
        let is_enough = |open: &NodeCounts| {
            self.capacity.is_enough(&demand, open) && self.constraints.allows_enough(id, &demand, open)
        };
        let mut is_suspect = false;
        if let Some(failed_on) = run.failed_on() {
            let mut elsewhere = open.clone();
            elsewhere.retain(|node, _| !failed_on.contains(node));
            if is_enough(&elsewhere) {
                open = elsewhere;
            } else {
                is_suspect = demand.members == 1;
            }
        }
        if is_enough(&open)
            && let Some(element) = next_element(&mut elements.clone(), is_suspect)
        {
            return Some(NextStart { run: id, demand, element, open, is_claimed: false, is_suspect, at });
        }
        let tries_next = self.record_blocked(at, &forbidden);
        if !borrowed.is_empty() {
            // An owner may still borrow on other nodes in the borrowers' round.
            self.change_equal_runs(at, |entry| entry.is_deferred = true);
        } else if self.pool.settings.policy.backfill == Backfill::None {
            self.waiting.iter_mut().for_each(|entry| entry.left = 0);
        } else if tries_next {
            self.waiting[at].left = 0;
        } else {
            self.change_equal_runs(at, |entry| entry.left = 0);
        }
        None
    }

    /// Returns the start of run `id` if it fits on its claimed nodes now. Otherwise reserves the resources that are
    /// being freed for it, and returns `None`.
    fn serve_claim(&mut self, id: RunId) -> Option<NextStart> {
        let claimed = &self.state.claim(id)?.nodes;
        let at = self.waiting.iter().position(|entry| entry.id == id)?;
        let NaiveWaitingRun { run, demand, ref elements, .. } = self.waiting[at];
        let nodes = list_member_nodes(claimed);
        self.constraints.quota.refund_claim(id);
        if nodes.iter().any(|node| !self.capacity.nodes.contains_key(node))
            || !self.constraints.admits(id, demand.need, &nodes)
        {
            return None;
        }
        let open = self.capacity.count_openings(&demand, self.now);
        let fits = claimed.iter().all(|(node, members)| open.get(node).is_some_and(|count| count >= members));
        if fits && demand.members <= self.running_limit.for_run(id, run) {
            let (element, open) = (elements.clone().next()?, claimed.iter().copied().collect());
            return Some(NextStart {
                run: id,
                demand,
                element,
                open,
                is_claimed: true,
                is_suspect: false,
                at,
            });
        }
        if self.reservations.add_claim(&mut self.capacity, &demand, claimed, self.now) {
            self.claimants.insert(id);
            self.constraints.charge(id, demand.need, &nodes);
        }
        None
    }

    fn next_waiting(&self, preferred: Option<RunId>) -> Option<usize> {
        let has_turn =
            |entry: &NaiveWaitingRun<'_>| entry.left > 0 && !(entry.is_deferred && self.is_owners_round);
        let candidates = || (0..self.waiting.len()).filter(|at| has_turn(&self.waiting[*at]));
        let next = self.order.find_next(candidates())?;
        if !self.is_shortest_first() {
            return Some(next);
        }
        // The planner orders people with equal shares by their shortest runs. This model does not, so it accepts the
        // planner's choice.
        let is_preferred = |at: usize| Some(self.waiting[at].id) == preferred;
        let turn =
            candidates().find(|at| is_preferred(*at) && self.order.compare_runs(*at, next).0).unwrap_or(next);
        let of_person = candidates().filter(|at| self.order.compare_runs(*at, turn) == (true, true));
        of_person.min_by_key(|at| (self.waiting[*at].demand.time, !is_preferred(*at)))
    }

    /// Applies `change` to all waiting runs that have the same lane and demand as `self.waiting[at]`.
    fn change_equal_runs(&mut self, at: usize, change: fn(&mut NaiveWaitingRun<'a>)) {
        let NaiveWaitingRun { demand, lane, .. } = self.waiting[at];
        self.waiting.iter_mut().filter(|entry| entry.demand == demand && entry.lane == lane).for_each(change);
    }

    /// Records that `self.waiting[at]` does not fit, and gives it a reservation if it may have one. Returns whether the
    /// next run with the same demand is tried too.
    fn record_blocked(&mut self, at: usize, forbidden: &BTreeSet<NodeId>) -> bool {
        let NaiveWaitingRun { id, demand, left, .. } = self.waiting[at];
        self.is_first_an_owner |= self.is_owners_round;
        self.first.get_or_insert((id, demand));
        if self.claimants.contains(&id) && left == demand.members {
            return true;
        }
        let max = if self.pool.settings.policy.backfill == Backfill::Conservative { 64 } else { 1 };
        self.reservations.count_queued() < max
            && !self.reserved.contains(&id)
            && self.reserve(at, forbidden)
            && self.reservations.count_queued() < max
    }

    /// Reserves the resources that `self.waiting[at]` can have earliest, and returns whether a reservation was made.
    ///
    /// Nodes that may still come count too, unless the existing ones suffice and are only scattered, or the provider
    /// has failed recently and the existing ones will do.
    fn reserve(&mut self, at: usize, forbidden: &BTreeSet<NodeId>) -> bool {
        let NaiveWaitingRun { id, run, demand, .. } = self.waiting[at];
        let mut usable = Cow::Borrowed(&self.capacity);
        if !forbidden.is_empty() {
            usable.to_mut().nodes.retain(|node, _| !forbidden.contains(node));
        }
        // A gang with enough free capacity is blocked only by its quota constraints, so a reservation would not help
        // it.
        if demand.members > 1 && usable.is_enough(&demand, &usable.count_openings(&demand, self.now)) {
            return false;
        }
        // If there is enough free capacity but it spans several domains, another node would not help.
        let scattered = demand.topology == Topology::Required
            && usable.have(&NaiveDemand { topology: Topology::Any, ..demand }, &BTreeSet::new());
        let failed = self.pool.boot_failures > 0 || self.state.scarce().of(self.pool).is_some();
        let offers: &[bool] = match (scattered, failed) {
            (true, _) => &[false],
            (false, true) => &[false, true],
            (false, false) => &[true],
        };
        let is_overdue = self.is_owners_round || run.queued.after(self.reserve_after) <= self.now;
        let found = offers.iter().find_map(|more| {
            let new = if *more { self.future_nodes() } else { Vec::new() };
            let first = self.reservations.find_earliest(&usable, &demand, &new, self.now);
            first.filter(|reservation| reservation.from < Millis::NEVER || is_overdue)
        });
        let Some(found) = found.filter(|found| self.constraints.admits(id, demand.need, &found.members))
        else {
            return false;
        };
        self.reservations.add(&mut self.capacity, &demand, found, self.now);
        self.reserved.insert(id)
    }

    /// Returns the expected ready time of each node that is on its way or could be requested.
    fn future_nodes(&self) -> Vec<Millis> {
        let boot = if self.pool.boot_time.0 > 0 { self.pool.boot_time } else { Millis::seconds(60) };
        let requestable_nodes = runs::requestable_nodes(self.state, self.id, self.now);
        let on_their_way = self.state.nodes().filter(|(_, node)| node.pool == self.id && node.is_coming());
        let coming = on_their_way.map(|(_, node)| node.requested.after(boot).max(self.now));
        coming.chain((0..requestable_nodes).map(|_| self.now.after(boot))).collect()
    }

    /// Records that the run of `next_start` starts on `nodes`.
    pub(crate) fn start(&mut self, next_start: &NextStart, nodes: &[NodeId]) {
        let entry = &mut self.waiting[next_start.at];
        for _ in 0..next_start.demand.members {
            next_element(&mut entry.elements, next_start.is_suspect);
        }
        entry.left -= next_start.demand.members;
        self.running_limit.take(next_start.run, next_start.demand.members);
        let size = self.pool.capacity();
        let part = next_start.demand.need.on(size).dominant_part(size);
        // A start on a claim affects the shares only from the next pass on.
        if !next_start.is_claimed {
            self.order.charge(next_start.at, u128::from(part) * u128::from(next_start.demand.members));
        }
        self.constraints.charge(next_start.run, next_start.demand.need, nodes);
    }
}
