//! Moves a waiting run to another pool.

use crate::command::{Place, PlanCommand};
use crate::demand::Demand;
use crate::ids::{PoolId, RunId};
use crate::index::Index;
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::plan::offers::PRICE_FACTOR;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::constraints::PoolConstraints;
use crate::plan::quota::kept_quota::KeptQuota;
use crate::plan::scaling::node_count::elements_per_node;
use crate::plan::scaling::pool_growth::Growth;
use crate::plan::scaling::scale::{count_probe_nodes, must_probe};
use crate::plan::trial::{BootOrder, PlacementTrial, has_coming_nodes, is_limited};
use crate::policy::Topology;
use crate::resources::Tier;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::quota::Quota;
use crate::state::run_quota::QuotaCause;
use crate::state::runs::Run;
use crate::state::teams::QueueEntry;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Returns the dedicated pools to which runs of `pool` may move, the cheapest first. Their VMs have at least the
/// capacity of those of `pool`.
pub(crate) fn find_dedicated_pools<'a>(state: &'a State, pool: &Pool) -> Vec<(PoolId, &'a Pool)> {
    let fits = |(id, other): &(PoolId, &Pool)| {
        other.workspace == pool.workspace
            && other.settings.tier == Tier::Dedicated
            && !other.is_unequal()
            && other.capacity().fits(pool.capacity())
            && state.may_choose_pool(*id)
    };
    let mut dedicated: Vec<_> = state.pools().filter(fits).collect();
    dedicated.sort_by_key(|(id, other)| (other.settings.size.hourly_price_micros, *id));
    dedicated
}

/// Returns the pools among `dedicated` that the run `id` may use: those that an operator has made fallbacks of its pool, and
/// those to which its owner could submit it, unless they are out of proportion.
pub(crate) fn keep_permitted_pools<'a>(
    state: &State,
    id: RunId,
    dedicated: &[(PoolId, &'a Pool)],
) -> Vec<(PoolId, &'a Pool)> {
    let own = [state.home_pool(id), state.run(id).map(|run| run.pool)];
    let Some(home) = own.iter().flatten().copied().find(|own| state.pool(*own).is_some()) else {
        return Vec::new();
    };
    let is_fallback = |to: PoolId| {
        own.iter().flatten().filter_map(|own| state.pool(*own)).any(|pool| {
            let mut names = pool.settings.policy.fallbacks.iter();
            names.any(|name| state.find_pool(pool.workspace, name).is_some_and(|(named, _)| named == to))
        })
    };

    let mut permitted = dedicated.to_vec();
    permitted.retain(|(to, _)| {
        let entry = QueueEntry { pool: Some(*to), ..state.start_entry_of(id) };
        let is_open = state.check_queue_access(entry).is_ok() || mutants::is(Mutant::MoveToForeignPool);
        is_fallback(*to) || (is_open && is_alike(state, home, *to))
    });

    let price = |pool: &Pool| pool.settings.size.hourly_price_micros;
    let cheapest =
        permitted.iter().map(|(_, pool)| price(pool)).filter(|price| *price > 0).min().unwrap_or(0);
    permitted.retain(|(to, pool)| price(pool) <= cheapest.saturating_mul(PRICE_FACTOR) || is_fallback(*to));
    permitted
}

/// Returns whether the pool `to` can stand in for `home` although nobody has named it. Runs on rented VMs do not move to
/// other machines, and a run does not get far more GPUs than it had.
fn is_alike(state: &State, home: PoolId, to: PoolId) -> bool {
    let is_rented = |pool| state.rentals().pool(pool).is_some();
    let gpus = |pool| state.pool(pool).map_or(0, |pool| u64::from(pool.capacity().gpu_milli));
    (is_rented(to) || !is_rented(home)) && gpus(to) <= PRICE_FACTOR * gpus(home)
}

/// Lists the pools that would take the run `id` of `pool` once it falls behind its deadline. Those of a serverless run may
/// not exist yet, so all its pools stand in for them.
pub(crate) fn list_deadline_pools<'a>(state: &'a State, id: RunId, pool: &Pool) -> Vec<(PoolId, &'a Pool)> {
    if state.has_offer_of(id, Tier::Dedicated) {
        return state.list_offer_pools(id);
    }
    let mut pools = keep_permitted_pools(state, id, &find_dedicated_pools(state, pool));
    pools.retain(|(to, _)| state.meets_limits_of(id, *to));
    pools
}

/// Checks that the pool `to` could ever take the run `id`, which has `demand`.
pub(crate) fn check_pool(
    state: &State,
    id: RunId,
    demand: &Demand,
    (to, pool): (PoolId, &Pool),
) -> Result<(), MoveObstacle> {
    if !state.may_choose_pool(to) {
        return Err(MoveObstacle::Closed);
    }
    if !pool.can_hold(&demand.need) {
        return Err(MoveObstacle::TooSmall);
    }
    if demand.require != 0 && !state.machines().has_pool(to) && !state.matches_vms(to, id) {
        return Err(MoveObstacle::Labels);
    }
    if state.lacks_tools_for(pool, id) {
        return Err(MoveObstacle::BuildTools);
    }
    if state.has_run_rules(to) && !state.meets_limits_of(id, to) {
        return Err(MoveObstacle::Limits);
    }
    Ok(())
}

/// The reason why a run cannot move to a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MoveObstacle {
    /// Some of the run's elements are on nodes, and a run is never split.
    PartlyPlaced,
    /// The pool is drained, is being deleted, or does not exist.
    Closed,
    /// Even an empty node of the pool cannot hold an element.
    TooSmall,
    /// The pool's VMs are not known to have what the run requires of a machine.
    Labels,
    /// The pool has no free capacity for the run, and can get no node for it.
    Full,
    /// The run exceeds a limit that the pool sets for runs, such as that on their time.
    Limits,
    /// A run quota would keep the run from starting in the pool.
    Quota,
    /// The pool's VMs lack a tool that the run's environment needs.
    BuildTools,
}

/// The nodes of another pool for which a run moves there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MoveTarget {
    ReadyNodes,
    AnyNodes,
}

/// How a run starts in another pool.
#[derive(Default)]
pub(super) struct Arrival {
    /// The places in the trial, which may be on nodes that are not ready yet.
    places: Vec<Place>,
    new_nodes: u64,
}

/// The moves of one pass, each of which is tried after the earlier ones.
pub(super) struct RunMoves<'a> {
    pub(super) input: &'a PlanInput<'a>,
    pub(super) index: &'a Index,
    /// The quota and the growth with which the pass began. They rule moves out before a trial is needed.
    pub(super) growth: Growth<'a>,
    /// The runs that the pass has started or moved, and those that new nodes will start.
    pub(super) decided: BTreeSet<RunId>,
    vm_quota: Quota,
    trial: Option<PlacementTrial<'a>>,
    /// The pools whose nodes the trial has booted, and whose own runs it has started.
    settled: BTreeSet<PoolId>,
    /// The pools in which a moved run waits for a new node.
    renting: BTreeSet<PoolId>,
    /// The pools that runs have left, or in which they have changed their partition.
    left: BTreeSet<PoolId>,
}

impl<'a> RunMoves<'a> {
    pub(super) fn new(
        input: &'a PlanInput<'a>,
        index: &'a Index,
        vm_quota: Quota,
        plan: &Plan,
    ) -> RunMoves<'a> {
        // A run for which others would be stopped may move instead.
        let mut decided = plan.decided_runs();
        for (at, command) in plan.commands.iter().enumerate() {
            if let PlanCommand::Rearrange(decision) = command
                && let Some(run) = decision.by
                && plan.is_stop(at)
                && plan.list_starts().all(|(started, _)| started != run)
            {
                decided.remove(&run);
            }
        }

        let growth = Growth::of(input);
        let (settled, renting, left) = Default::default();
        RunMoves { input, index, growth, decided, vm_quota, trial: None, settled, renting, left }
    }

    pub(super) fn has_moved(&self) -> bool {
        !self.left.is_empty()
    }

    /// Returns whether the moves may have taken the quota, the slots or the runs for which the pool `id` rents. The rentals
    /// of a serverless queue go with moves of their own.
    pub(super) fn may_outdate_rentals(&self, id: PoolId) -> bool {
        let state = self.input.state;
        !self.renting.contains(&id)
            && state.pool(id).is_some_and(|pool| {
                pool.offer.is_none() && (self.left.contains(&id) || is_limited(state, pool))
            })
    }

    /// Returns the trial, in which the runs of `pool` have taken what they can of its present and coming nodes.
    pub(super) fn prepare_trial(&mut self, pool: PoolId, plan: &Plan) -> &mut PlacementTrial<'a> {
        let RunMoves { input, index, .. } = *self;
        let mut rivals = Vec::new();
        let trial = self.trial.get_or_insert_with(|| {
            let trial = PlacementTrial::new(input, index.clone(), plan, &|at| !plan.is_stop(at));
            rivals = trial.list_rival_pools();
            trial
        });
        for pool in rivals.into_iter().chain([pool]) {
            if self.settled.insert(pool) {
                // No time passes, since a move to nodes that are ready starts at once.
                let started = [trial.boot_in_turns(pool, BootOrder::InTurn, Millis(0)), trial.settle(pool)];
                self.decided.extend(started.into_iter().flatten().flatten().map(|(run, _)| run));
            }
        }
        trial
    }

    /// Keeps the runs of `pool` waiting in the trial, so that they can leave although nodes are coming for them.
    pub(super) fn leave_unsettled(&mut self, pool: PoolId) {
        self.settled.insert(pool);
    }

    /// Adds `commands`, which move the run `id` within or to `pool`, to the plan and to the trial.
    pub(super) fn commit(&mut self, id: RunId, pool: PoolId, commands: Vec<PlanCommand>, plan: &mut Plan) {
        let trial = self.prepare_trial(pool, plan);
        trial.apply(commands.clone());
        trial.boot_nodes(pool);
        trial.settle(pool);

        plan.commands.extend(commands);
        self.decided.insert(id);
        self.left.extend(must_exist(self.input.state.run(id)).map(|run| run.pool));
    }

    /// Returns whether all `places` are on nodes that are ready outside the trial too.
    pub(super) fn are_ready(&self, places: &[Place]) -> bool {
        places.iter().all(|place| self.input.state.node(place.node).is_some_and(|node| node.is_ready()))
    }

    /// Moves the run `id` to the first pool in `to` in which it starts on the nodes of `target`. Returns `true` if the run
    /// was moved.
    pub(super) fn move_run(
        &mut self,
        id: RunId,
        to: &[(PoolId, &Pool)],
        target: MoveTarget,
        plan: &mut Plan,
    ) -> bool {
        if self.decided.contains(&id) {
            return false;
        }

        for &(to, pool) in to {
            let Ok(Arrival { mut places, new_nodes }) = self.find_arrival(id, (to, pool), plan) else {
                continue;
            };
            if !self.are_ready(&places) {
                if target == MoveTarget::ReadyNodes {
                    continue;
                }
                places.clear();
                self.renting.insert(to);
            }

            // The move, its nodes and its claim are one entry, so nothing can come between them.
            let mut decision = Plan::default();
            decision.commands.push(PlanCommand::Move { run: id, pool: to });
            let requested = self.limit_to_probe(to, pool, new_nodes, plan);
            if requested > 0 {
                let vcpu = u64::from(pool.capacity().vcpu) * requested;
                self.vm_quota.grant(&pool.account(), vcpu, self.input.moment());
                decision.request_nodes(to, requested);
            }
            decision.claim_start(self.input.state, id, to, places);

            self.commit(id, to, decision.commands, plan);
            return true;
        }
        false
    }

    /// Returns how many of `wanted` nodes the pool may request at once.
    fn limit_to_probe(&self, id: PoolId, pool: &Pool, wanted: u64, plan: &Plan) -> u64 {
        if wanted == 0 || !must_probe(self.input.state, id, pool) {
            return wanted;
        }
        if self.has_coming_nodes(id, plan) { 0 } else { count_probe_nodes(self.input.state, id, wanted) }
    }

    /// Returns whether the pool `id` has requested nodes, in this pass or before, that are not ready yet.
    fn has_coming_nodes(&self, id: PoolId, plan: &Plan) -> bool {
        has_coming_nodes(self.index, id) || plan.list_renting_pools().contains(&id)
    }

    /// Returns how the run `id` would start in the pool `to`, or what keeps it from moving there.
    pub(super) fn find_arrival(
        &mut self,
        id: RunId,
        (to, pool): (PoolId, &Pool),
        plan: &Plan,
    ) -> Result<Arrival, MoveObstacle> {
        let state = self.input.state;
        let run = state
            .run(id)
            .filter(|run| run.elements.counts().placed == 0)
            .ok_or(MoveObstacle::PartlyPlaced)?;
        let demand = run.demand();
        check_pool(state, id, &demand, (to, pool))?;
        if mutants::is(Mutant::MoveToFullPool) {
            return Ok(Arrival::default());
        }

        let obstacle =
            if self.has_quota_in(to, id, &demand) { MoveObstacle::Full } else { MoveObstacle::Quota };
        let on_empty_nodes = demand.members.div_ceil(elements_per_node(pool.capacity(), &demand.need));
        let kept = KeptQuota::find(self.input, self.index, to);
        let unkept = kept.map_or(u64::MAX, |kept| kept.count_nodes_for(id, run));
        let mut max_nodes = self.count_open_nodes(to, pool).min(on_empty_nodes.into()).min(unkept);
        if max_nodes > 0 && !self.has_budget_after_boot(id, run, pool) {
            max_nodes = 0;
        }
        if max_nodes == 0 && !self.may_have_room(to, &demand, plan) {
            return Err(obstacle);
        }

        // Rent as few nodes as possible.
        let trial = self.prepare_trial(to, plan);
        let mut try_with =
            |new_nodes| Some(Arrival { places: trial.try_move(id, to, new_nodes)?, new_nodes });
        if let Some(arrival) = try_with(0) {
            return Ok(arrival);
        }
        if max_nodes == 0 {
            return Err(obstacle);
        }

        let mut enough = try_with(max_nodes).ok_or(obstacle)?;
        let mut too_few = 0;
        while too_few + 1 < enough.new_nodes {
            let middle = too_few.midpoint(enough.new_nodes);
            match try_with(middle) {
                Some(arrival) => enough = arrival,
                None => too_few = middle,
            }
        }
        Ok(enough)
    }

    /// Returns `true` if the pool `to` may be able to take a run whose demand is at least `min`, and that requires the same
    /// labels as the run `first`.
    pub(super) fn may_take(
        &mut self,
        (min, first): (&Demand, RunId),
        (to, pool): (PoolId, &Pool),
        plan: &Plan,
    ) -> bool {
        let state = self.input.state;
        if !state.may_choose_pool(to) || !pool.can_hold(&min.need) {
            return false;
        }
        // The other runs may have other users than the first.
        if state.separates_users(to) || mutants::is(Mutant::MoveToFullPool) {
            return true;
        }

        // A run needs no quota within its own booking.
        if !self.has_quota_in(to, first, min) && state.list_pool_bookings(to).next().is_none() {
            return false;
        }
        if self.count_open_nodes(to, pool) > 0 {
            return true;
        }

        let min = Demand { topology: Topology::Any, ..*min };
        self.may_have_room(to, &min, plan)
            && self.prepare_trial(to, plan).place_last(to, first, &min).is_some()
    }

    /// Returns `false` if the pool `to` is simply full, which is common and needs no trial.
    fn may_have_room(&self, to: PoolId, demand: &Demand, plan: &Plan) -> bool {
        let nodes = self.index.pool_nodes(to);
        let last_host =
            nodes.and_then(|nodes| nodes.last_host(&demand.need, demand.members.into(), self.input.silent));
        last_host.is_some() || self.has_coming_nodes(to, plan)
    }

    fn has_quota_in(&self, to: PoolId, id: RunId, demand: &Demand) -> bool {
        PoolConstraints::find(self.input, to, &self.growth.quota)
            .is_none_or(|constraints| constraints.count_allowed(id, demand) > 0)
    }

    /// Returns whether the budgets of a run last until a new node of `pool` is ready. No time passes in a trial of a move.
    fn has_budget_after_boot(&self, id: RunId, run: &Run, pool: &Pool) -> bool {
        let state = self.input.state;
        let holding = state.find_holding(id, pool, run.need, run.members(), None);
        let ready = self.input.after(pool.usual_boot_time()).moment();
        let obstacles = self.growth.quota.list_obstacles(&state.find_subject(id, pool), &[holding], ready);
        !obstacles.iter().any(|obstacle| matches!(obstacle.cause, QuotaCause::Budget { .. }))
    }

    /// Returns how many nodes `pool` may request for runs from other pools.
    fn count_open_nodes(&mut self, id: PoolId, pool: &Pool) -> u64 {
        let PlanInput { state, now, .. } = *self.input;

        // Avoid a pool that has failed recently. Long after the failure, let a run probe the pool, which may have no runs of
        // its own to do so.
        if state.has_just_failed(pool, now) {
            return 0;
        }

        let by_quota = self.vm_quota.room(&pool.account(), pool.capacity().vcpu.into(), self.input.moment());
        let planned = self.trial.as_ref().and_then(|trial| trial.state().pool(id)).unwrap_or(pool);
        let by_size = pool.settings.max_instances.saturating_sub(planned.nodes);
        self.growth.nodes(id, pool).min(by_quota).min(by_size.into())
    }
}
