//! What the leader decides: pure functions of state, index and time, bounded by steps and never by a clock.
//!
//! The stages, in order: shed nodes above a quota; move runs that have just saved to cheaper VMs; assign booked GPUs;
//! place queued runs on ready nodes; let running attempts give way to bookings and waiting runs, or elastic runs grow;
//! release nodes that are not needed; choose the offers of serverless runs; request nodes for the remaining runs, and
//! reclaim lent quota for them; move runs to other pools and partitions; drop runs that ended long ago.

pub mod admission;
mod assertions;
pub(crate) mod bookings;
mod cluster;
pub mod deadlocks;
mod fit;
pub mod growth;
mod moves;
pub(crate) mod offers;
mod pass;
mod placement;
mod queue;
mod quota;
mod savings;
mod scaling;
mod scenario;
mod stopping;
mod trial;

use crate::command::{Place, PlanCommand};
use crate::ids::{NodeId, PoolId, RunId};
use crate::index::{Index, Queue, TakenCapacity};
use assertions::must_exist;
use bookings::PlannedBooking;
pub use cluster::{authority, membership, version};
use moves::MoveCandidates;
pub(crate) use moves::deadlines::behind_at;
pub(crate) use moves::fallback::find_fallback_obstacles;
pub use moves::run_moves::MoveObstacle;
pub(crate) use moves::run_moves::list_deadline_pools;
pub use pass::{DrainMode, Plan, PlanInput, REPLAN_INTERVAL, ReservedNodes};
pub(crate) use placement::constraints::PoolConstraints;
use placement::constraints::TimedCharge;
pub(crate) use placement::eligibility::Eligibility;
pub(crate) use placement::kept_starts::KeptStarts;
pub(crate) use placement::node_timeline::Window;
use placement::place::{PoolPlacement, QueuedPool};
pub(crate) use placement::running_limit::find_reserved_gang;
use placement::running_limit::{RunningLimit, RunningLimits};
pub(crate) use placement::timeline::{PoolInPass, PoolTimeline};
use placement::unplaced::Unplaced;
pub(crate) use queue::queue_walk::QueueWalk;
pub(crate) use queue::shares::PoolShares;
pub(crate) use quota::kept_quota::KeptQuota;
pub(crate) use quota::reclaim::count_protected_borrowers;
pub(crate) use scaling::node_count::{elements_on, elements_per_node};
use scaling::node_request::NodeRequest;
use scaling::pool_growth::Growth;
pub(crate) use scaling::quota_claims::QuotaClaims;
use scaling::scale::ScaledPool;
pub(crate) use scenario::PoolScenario;
use std::collections::BTreeSet;
use stopping::StopStage;
use stopping::notices::give_notices;
pub(crate) use stopping::prospects::{ProspectiveStop, list_prospective_stops};
pub(crate) use stopping::rights::StopOutlook;
pub(crate) use stopping::stalls;
pub use stopping::yielding::find_fresh_time;

/// Runs one planning pass over the pools in `dirty`, and returns the plan. The index is left as it was.
pub fn plan(input: &PlanInput<'_>, index: &mut Index, dirty: &BTreeSet<PoolId>) -> Plan {
    let (plan, taken) = plan_ahead(input, index, dirty);
    index.undo(taken);
    plan
}

/// Runs one planning pass over the pools in `dirty`, and returns the plan with undo records for the capacity that it
/// took.
///
/// The index is left as if all placements had happened. A caller that does not apply the plan must give the capacity
/// back with `Index::undo`.
pub(crate) fn plan_ahead(
    input: &PlanInput<'_>,
    index: &mut Index,
    dirty: &BTreeSet<PoolId>,
) -> (Plan, Vec<TakenCapacity>) {
    let (mut plan, taken) = run_stages(input, index, dirty);
    trial::drop_unused_rentals(input, index, &mut plan);
    (plan, taken)
}

/// Plans like [`plan`], for a simulated future. That does without the rehearsal, which takes several passes and very rarely
/// changes a plan.
pub(crate) fn plan_unrehearsed(input: &PlanInput<'_>, index: &mut Index, dirty: &BTreeSet<PoolId>) -> Plan {
    let (plan, taken) = run_stages(input, index, dirty);
    index.undo(taken);
    plan
}

/// Each pass starts with a different pool, so that no pool is always the last when the step budget is too small for all.
fn run_stages(
    input: &PlanInput<'_>,
    index: &mut Index,
    dirty: &BTreeSet<PoolId>,
) -> (Plan, Vec<TakenCapacity>) {
    let mut pass = PlanningPass::new(input, PassDepth::Whole);
    prepare_pass(input, index, &mut pass.plan);
    if input.drain == DrainMode::No {
        savings::decide(input, index, &mut pass.requests, &mut pass.plan);
    }

    // The pools of a serverless queue are planned together.
    let (dirty, workspaces) = offers::add_related_pools(input, index, dirty);
    let first = input.state.turn(input.now);
    let mut limits = RunningLimits::default();
    for &id in dirty.range(first..).chain(dirty.range(..first)) {
        pass.plan_pool(id, index, &mut limits);
    }

    // The requests still count a run that leaves now, so the next pass makes them again.
    if input.drain == DrainMode::No
        && moves::leave_before_rentals(input, index, &pass.requests, &mut pass.plan)
    {
        pass.plan.unfinished.extend(dirty.iter());
        return (pass.plan, pass.taken);
    }

    // The pools' own runs get their nodes first. Runs from other pools get what is left.
    scaling::rental_trials::drop_outdated(input, index, &mut pass.growth, &mut pass.requests, &mut pass.plan);
    for workspace in workspaces {
        offers::serve_queues(&mut pass, index, &mut limits, workspace);
    }
    let PlanningPass { mut plan, taken, requests, candidates, mut kept, .. } = pass;
    let vm_quota = quota::grant::grant(input, index, requests, &mut plan);
    if input.drain == DrainMode::No {
        scaling::serverless_pools::delete_unused(input, &mut plan);
        moves::decide(input, index, candidates, vm_quota, &mut plan);
    }
    plan.spared.append(&mut kept);
    plan.drop_needless_pins();
    cluster::retention::retain(input, &mut plan);
    (plan, taken)
}

/// How many stages of a pool a pass runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PassDepth {
    /// Starts and stops, which is all that a [trial] reads.
    StartsAndStops,
    Whole,
}

/// What a pass carries from one pool to the next.
struct PlanningPass<'a> {
    input: &'a PlanInput<'a>,
    depth: PassDepth,
    plan: Plan,
    taken: Vec<TakenCapacity>,
    /// The pools' requests for nodes, which are granted together at the end.
    requests: Vec<NodeRequest>,
    /// The starts so far that have a known end, at which they give their quota back.
    started: Vec<TimedCharge>,
    /// The nodes that are kept for the waiting and the growing runs of their pools.
    kept: BTreeSet<NodeId>,
    growth: Growth<'a>,
    candidates: MoveCandidates,
}

impl<'a> PlanningPass<'a> {
    fn new(input: &'a PlanInput<'a>, depth: PassDepth) -> PlanningPass<'a> {
        PlanningPass {
            input,
            depth,
            plan: Plan::default(),
            taken: Vec::new(),
            requests: Vec::new(),
            started: Vec::new(),
            kept: BTreeSet::new(),
            growth: Growth::of(input),
            candidates: MoveCandidates::default(),
        }
    }

    /// Runs the stages of the pool `id`: starts, stops and scaling.
    fn plan_pool(&mut self, id: PoolId, index: &mut Index, limits: &mut RunningLimits) {
        let input = self.input;
        let plan = &mut self.plan;
        let growth = &mut self.growth;

        // A pool is also marked as changed when it is deleted.
        let Some(pool) = input.state.pool(id) else { return };

        let bookings = keep_calendar(input, index, id, plan);
        if input.drain > DrainMode::No {
            give_notices(input, &bookings, plan);
            return scaling::scale::drain(input, index.pool_nodes(id), plan);
        }

        let unkept = growth.leave_kept_quota(index, id);

        // Elastic runs may be able to grow even if the queue is empty.
        let limit = limits.of(input, index, growth, (pool.workspace, id), &plan.over_quota);
        let elastic = &index.list_running_elastic(id);
        let switchable = index.list_switchable(id, input.now, moves::partitions::RUNS_PER_PASS);
        let (queues, nodes) = index.parts_mut();
        let empty_queue = Queue::default();
        let queue = queues.get(&id).or((!elastic.is_empty()).then_some(&empty_queue));

        // Start what fits.
        let open = growth.nodes(id, pool);
        let taken_before = self.taken.len();
        let mut unplaced = Unplaced::default();
        if let Some(queue) = queue
            && !pool.deleting
        {
            queue::band_promotion::promote(input, queue, plan);
            let constraints =
                PoolConstraints::find(input, id, &growth.quota).map(|pool| pool.after(&self.started));
            let new_nodes = u32::try_from(open).unwrap_or(u32::MAX);
            let queued =
                QueuedPool { id, pool, queue, growth: new_nodes, constraints, bookings: bookings.clone() };
            let placement = PoolPlacement::new(input, queued, nodes, &mut self.taken, limit);
            unplaced = placement.place(elastic, None, plan);
            unplaced = unplaced.within(input, pool, limit, !plan.unfinished.contains(&id));

            unplaced.hand_over_quota(input, pool, &mut growth.quota, plan);
            if let Some(constraints) = &unplaced.constraints {
                self.started.clone_from(&constraints.started);
            }
        }
        let view = PoolInPass { input, id, pool, nodes };
        self.candidates.add(view, &unplaced, switchable, growth, plan);

        // Stop runs for a booking, or else for a waiting run. The latter needs the result of the whole queue.
        if !give_notices(input, &bookings, plan) && !plan.unfinished.contains(&id) {
            let has_started = self.taken.len() > taken_before;
            let first_command = plan.commands.len();
            let queues = (self.depth == PassDepth::Whole).then_some(queues);
            let quota = &growth.quota;
            let stage = StopStage { view, unplaced: &unplaced, queues, elastic, open, has_started, quota };
            let effects = stage.decide(plan);
            plan.mark_stops(id, first_command);

            effects.record_in(&mut unplaced);
            for (run, places) in &effects.claims {
                pay_claim(view, *run, places, growth, limit);
            }
        }
        if self.depth == PassDepth::StartsAndStops {
            return;
        }

        // Backfill, preemption and the growth of other pools also depend on time, so plan again even if nothing happens.
        if !unplaced.is_empty() || unplaced.has_blocked {
            plan.waits = true;
            queue::overruns::record_overrun(view, plan);
        }
        unplaced.kept.extend(unplaced.wanted_for_growth.iter().map(|(_, node)| node));
        self.kept.extend(unplaced.kept.union(&unplaced.kept_for_rental));

        let scaled = ScaledPool { id, pool, nodes, queues, elastic, growth: open, unkept };
        let requests = scaling::scale::scale(input, scaled, &unplaced, plan);
        propose_claims(view, &unplaced, &requests, growth, limit, plan);
        self.requests.extend(requests);
    }
}

/// Enforces the deadlines of drains and the bookings of the pool `id`, and returns those bookings. Both hold even while
/// the cluster is drained.
fn keep_calendar(input: &PlanInput<'_>, index: &Index, id: PoolId, plan: &mut Plan) -> Vec<PlannedBooking> {
    stopping::drain_deadlines::vacate(input, index.pool_nodes(id), plan);
    let bookings = bookings::list_planned(input, id);
    bookings::enforce(input, &bookings, plan);
    bookings
}

/// Makes the claims that go with the `requests` of a pool known to the later pools, before any request is granted.
fn propose_claims(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    requests: &[NodeRequest],
    growth: &mut Growth<'_>,
    limit: &mut RunningLimit,
    plan: &mut Plan,
) {
    for run in requests.iter().filter_map(|request| request.gang) {
        pay_claim(view, run, &[], growth, limit);
        plan.proposed_claims.push(PlanCommand::ClaimStart { run, pool: view.id, places: Vec::new() });
    }
    growth.quota_claims.update(view, unplaced, requests, plan);
}

/// Takes the quota and the slots of a new claim on `places`, or on new nodes, from what the later pools may use.
fn pay_claim(
    view: PoolInPass<'_>,
    id: RunId,
    places: &[Place],
    growth: &mut Growth<'_>,
    limit: &mut RunningLimit,
) {
    let Some(run) = must_exist(view.input.state.run(id)) else { return };
    growth.charge_claim(id, view.pool, places);
    limit.take(id, if places.is_empty() { run.members() } else { places.len() as u32 });
}

/// Makes the decisions that do not depend on any pool's queue.
fn prepare_pass(input: &PlanInput<'_>, index: &Index, plan: &mut Plan) {
    quota::over_quota::shed(input, plan);
    quota::over_quota::enforce_caps(input, index, plan);
    quota::over_quota::shed_unpaid(input, index, plan);
    quota::over_quota::shed_overpriced(input, plan);
    scaling::serverless_pools::keep_warm(input, index, plan);
    placement::claims::release_unused(input, plan);
    scaling::quota_claims::release_unused(input, plan);
    queue::deferred::begin_due_runs(input, plan);
}
