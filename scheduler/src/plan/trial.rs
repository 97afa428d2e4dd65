//! Tries a decision on a fork of the cluster, with the real `apply` and the real placement.
//!
//! A move, a change of partition, a rental and growth all count on a start that is not part of the pass. A trial makes the
//! decision on a fork, lets the requested nodes boot at once, and places the pool's runs. It needs no model of the next
//! pass, so it knows every rule that placement has. The decision stands only if its run starts, and a
//! [claim](crate::state::claims) then keeps that start.

mod rehearsal;
mod rental;

pub(super) use rehearsal::drop_unused_rentals;
pub(super) use rental::{BootOrder, RentalOutcome};

use super::bookings::list_planned;
use super::pass::{Plan, PlanInput};
use super::placement::constraints::PoolConstraints;
use super::placement::eligibility::Eligibility;
use super::placement::place::{PoolPlacement, QueuedPool};
use super::placement::running_limit::RunningLimits;
use super::placement::timeline::PoolInPass;
use super::placement::unplaced::Unplaced;
use super::scaling::pool_growth::Growth;
use super::stopping::growing::plan_restart;
use super::{PassDepth, PlanningPass};
use crate::command::{Command, Entry, Observation, Place, PlanCommand};
use crate::demand::Demand;
use crate::ids::{NodeId, PoolId, RunId};
use crate::index::{Index, Nodes, PoolNodes, Queue};
use crate::message::{End, Report};
use crate::state::State;
use crate::state::apply::{Changes, IndexUpdate};
use crate::state::pools::Pool;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of passes in which a pool may come to rest. A start on a claim or in a booking ends a pass.
const MAX_PASSES: usize = 8;

/// The cluster as it will be once the decisions of a pass have taken effect.
#[derive(Clone)]
pub(super) struct PlacementTrial<'a> {
    /// The input of the real pass.
    input: &'a PlanInput<'a>,
    state: State,
    index: Index,
    /// The time that has passed in the trial, while nodes were booting.
    elapsed: Millis,
    over_quota: BTreeSet<NodeId>,
    /// The pools in which the real pass has left starts to the next one.
    unfinished: BTreeSet<PoolId>,
}

/// Returns whether the runs of `pool` need quota or slots, which other pools may take too.
pub(super) fn is_limited(state: &State, pool: &Pool) -> bool {
    state.run_quota().covers(&pool.settings) || state.limits_running(pool.workspace)
}

pub(super) fn has_coming_nodes(index: &Index, pool: PoolId) -> bool {
    index.pool_nodes(pool).is_some_and(|nodes| nodes.coming().len() > 0)
}

impl<'a> PlacementTrial<'a> {
    /// Forks the cluster, and applies the commands of `plan` whose position `is_included` selects. `index` is a
    /// copy of the pass's own, in which the starts of `plan` have already taken their capacity.
    pub(super) fn new(
        input: &'a PlanInput<'a>,
        index: Index,
        plan: &Plan,
        is_included: &dyn Fn(usize) -> bool,
    ) -> PlacementTrial<'a> {
        let mut trial = PlacementTrial {
            input,
            state: input.state.fork(),
            index,
            elapsed: Millis(0),
            over_quota: plan.over_quota.clone(),
            unfinished: plan.unfinished.clone(),
        };

        let included = plan.commands.iter().enumerate().filter(|(at, _)| is_included(*at));
        let planned = included.map(|(_, command)| command).chain(&plan.proposed_claims);
        let planned = planned.cloned().map(Command::Plan);
        let requested =
            plan.requests.iter().map(|command| Command::Client { key: None, command: command.clone() });
        trial.apply_entry(planned.chain(requested).collect());
        debug_assert!(trial.index.has_nodes_of(&trial.state), "a start of {:?} is refused", plan.commands);
        trial
    }

    /// Forks the cluster in the middle of a pass, for a trial in the one pool that has these running `elastic` runs.
    pub(super) fn of_pool(
        input: &'a PlanInput<'a>,
        queues: &BTreeMap<PoolId, Queue>,
        nodes: &Nodes,
        elastic: &[RunId],
        plan: &Plan,
    ) -> PlacementTrial<'a> {
        let mut index = Index::of_parts(queues, nodes);
        for id in elastic {
            index.refresh(IndexUpdate::Run(*id), input.state);
        }
        PlacementTrial::new(input, index, plan, &|_| true)
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn apply(&mut self, commands: Vec<PlanCommand>) -> Changes {
        self.apply_entry(commands.into_iter().map(Command::Plan).collect())
    }

    fn apply_entry(&mut self, commands: Vec<Command>) -> Changes {
        let changes = self.apply_to_state(commands);
        for update in &changes.touched {
            self.index.refresh(*update, &self.state);
        }
        changes
    }

    fn apply_to_state(&mut self, commands: Vec<Command>) -> Changes {
        let PlanInput { now, wall, .. } = self.input.after(self.elapsed);
        let entry = Entry { now, wall, commands };
        self.state.apply(self.state.applied() + 1, &entry)
    }

    fn list_coming_nodes(&self, pool: PoolId) -> Vec<(Millis, NodeId)> {
        self.index.pool_nodes(pool).into_iter().flat_map(PoolNodes::coming).collect()
    }

    /// Makes the requested nodes of `pool` ready at once.
    pub(super) fn boot_nodes(&mut self, pool: PoolId) {
        self.boot(pool, &self.list_coming_nodes(pool));
    }

    /// Makes `nodes` ready. They have the GPUs of the other nodes of `pool`, and confine runs no better.
    fn boot(&mut self, pool: PoolId, nodes: &[(Millis, NodeId)]) {
        let unconfined = self.state.list_unconfined_nodes(pool).next();
        let isolation = unconfined.map(|node| self.state.reported_isolation(node));

        let mut reports = Vec::new();
        for &(_, node) in nodes {
            reports.extend(isolation.map(|isolation| Observation::IsolationReported { node, isolation }));
            reports.extend(self.state.predict_gpu_report(node));
            reports.push(Observation::NodeReady { node, incarnation: 1 });
        }
        if !reports.is_empty() {
            self.apply_entry(reports.into_iter().map(Command::Observed).collect());
        }
    }

    /// Lists the pools that are about to start runs which take quota or slots from those of other pools. Not all of
    /// those runs have claims, so a decision is tried only after these pools have settled.
    pub(super) fn list_rival_pools(&self) -> Vec<PoolId> {
        let is_rival = |(id, pool): &(PoolId, &Pool)| {
            (has_coming_nodes(&self.index, *id) || self.unfinished.contains(id))
                && self.index.queue(*id).is_some()
                && is_limited(&self.state, pool)
        };
        self.state.pools().filter(is_rival).map(|(id, _)| id).collect()
    }

    /// Requests `count` nodes for `pool`. Returns `None` if the pool may not have them.
    fn request(&mut self, pool: PoolId, count: u64) -> Option<Vec<NodeId>> {
        let mut nodes = Vec::new();
        if count > 0 {
            let count = u32::try_from(count).ok()?;
            nodes = self.apply(vec![PlanCommand::RequestNodes { pool, count }]).provision;
        }
        (nodes.len() as u64 == count).then_some(nodes)
    }

    /// Returns the starts and stops of the next pass in `pool`. The trial stays as it was.
    pub(super) fn plan_stops(&mut self, pool: PoolId) -> Plan {
        let input = PlanInput { state: &self.state, ..self.input.after(self.elapsed) };
        let mut pass = PlanningPass::new(&input, PassDepth::StartsAndStops);
        pass.plan.over_quota.clone_from(&self.over_quota);
        pass.plan_pool(pool, &mut self.index, &mut RunningLimits::default());
        self.index.undo(pass.taken);
        pass.plan
    }

    /// Starts the runs of `pool` that fit, and returns them in order, each with its number of places. Returns `None` if the
    /// pool does not come to rest.
    pub(super) fn settle(&mut self, pool: PoolId) -> Option<Vec<(RunId, u32)>> {
        let (started, last) = self.place_until_rest(pool)?;
        if !last.commands.is_empty() {
            self.apply(last.commands);
        }
        Some(started)
    }

    /// Returns the starts like [`Self::settle`], and the last pass without applying it.
    fn place_until_rest(&mut self, pool: PoolId) -> Option<(Vec<(RunId, u32)>, Plan)> {
        let mut started = Vec::new();
        for _ in 0..MAX_PASSES {
            let plan = self.place(pool, &[], None, |_, _, plan| plan)?;
            started.extend(plan.list_starts().map(|(run, places)| (run, places.len() as u32)));
            if !plan.unfinished.contains(&pool) {
                return Some((started, plan));
            }
            self.apply(plan.commands);
        }
        None
    }

    /// Returns the places that the runs of `pool` leave for `demand` of the run `id`, which is placed after all of them.
    /// Nodes that are ready in the real cluster are preferred.
    pub(super) fn place_last(&mut self, pool: PoolId, id: RunId, demand: &Demand) -> Option<Vec<Place>> {
        let real = self.input.state;
        self.place(pool, &[], Some(id), |view, unplaced, plan| {
            // Without backfill, no run passes the first one.
            let has_turn = !plan.unfinished.contains(&pool) && unplaced.head.is_none();
            if !has_turn || demand.members > unplaced.limit.of(view.input.state, id) {
                return None;
            }

            let hosts =
                Vec::from_iter(view.nodes.pool(pool)?.hosts(&demand.need).into_iter().map(|(node, _)| node));
            let is_ready = |node: &NodeId| real.node(*node).is_some_and(|node| node.is_ready());
            let ready = Vec::from_iter(hosts.iter().copied().filter(is_ready));

            let scenario = unplaced.to_scenario(view);
            let who = Eligibility::new(id, demand);
            scenario.fit(who, demand, &ready).or_else(|_| scenario.fit(who, demand, &hosts)).ok()
        })?
    }

    /// Returns the places of the run `id` if it moves to `pool`, which rents `new_nodes` for it. The trial stays as it was.
    pub(super) fn try_move(&mut self, id: RunId, pool: PoolId, new_nodes: u64) -> Option<Vec<Place>> {
        let before = self.state.fork();
        let rented = self.request(pool, new_nodes);
        self.boot_nodes(pool);

        // The index does not learn of the move, so the run is not part of the pool's queue.
        self.apply_to_state(vec![Command::Plan(PlanCommand::Move { run: id, pool })]);
        let demand = self.state.run(id).filter(|run| run.pool == pool).map(|run| run.demand());
        let places =
            demand.filter(|_| rented.is_some()).and_then(|demand| self.place_last(pool, id, &demand));

        self.state = before;
        for node in rented.into_iter().flatten() {
            self.index.refresh(IndexUpdate::Node(node), &self.state);
        }
        places
    }

    /// Returns the starts and stops of the pool of the run `id` if that changes to `partition`. The trial stays as it was.
    pub(super) fn try_partition(&mut self, id: RunId, partition: &str) -> Option<Plan> {
        let before = self.state.fork();
        self.apply(vec![PlanCommand::SwitchPartition { run: id, partition: partition.to_owned() }]);
        let run = self.state.run(id)?;
        let (pool, demand) = (run.pool, run.demand());

        let has_changed =
            self.state.settings(id).and_then(|settings| settings.find_partition()) == Some(partition);
        let plan = has_changed.then(|| self.plan_stops(pool));

        self.state = before;
        self.index.refresh(IndexUpdate::Settings(id, demand), &self.state);
        plan
    }

    /// Returns whether the elastic run `id` has more members after a restart, in which the waiting runs go before those that it
    /// borrows. Returns `None` if it cannot restart now, or its pool does not come to rest.
    pub(super) fn try_growth(mut self, id: RunId) -> Option<bool> {
        let pool = self.state.run(id)?.pool;
        let restart = plan_restart(&self.state, id)?;
        let fences = restart.stops[0].fences.clone();
        self.apply(vec![PlanCommand::Rearrange(Box::new(restart))]);

        let mut reports = Vec::new();
        for &fence in &fences {
            let node = self.state.attempt(fence)?.node;
            let report = Box::new(Report::without_usage(fence, End::Stopped, self.state.wall()));
            reports.push(Command::Observed(Observation::Ended { node, report }));
        }
        self.apply_entry(reports);

        let (started, _) = self.place_until_rest(pool)?;
        Some(started.iter().any(|(run, members)| *run == id && *members as usize > fences.len()))
    }

    /// Places the runs of the pool `id` without applying the starts, and returns what `read` makes of the result.
    fn place<T>(
        &mut self,
        id: PoolId,
        elastic: &[RunId],
        latecomer: Option<RunId>,
        read: impl FnOnce(PoolInPass<'_>, &Unplaced<'_>, Plan) -> T,
    ) -> Option<T> {
        let input = &PlanInput { state: &self.state, ..self.input.after(self.elapsed) };
        let pool = input.state.pool(id).filter(|pool| !pool.deleting)?;
        let mut plan = Plan { over_quota: self.over_quota.clone(), ..Plan::default() };
        let mut growth = Growth::of(input);
        let mut limits = RunningLimits::default();
        let limit = limits.of(input, &self.index, &mut growth, (pool.workspace, id), &plan.over_quota);

        let empty_queue = Queue::default();
        let (queues, nodes) = self.index.parts_mut();
        let queued = QueuedPool {
            id,
            pool,
            queue: queues.get(&id).unwrap_or(&empty_queue),
            growth: u32::try_from(growth.nodes(id, pool)).unwrap_or(u32::MAX),
            constraints: PoolConstraints::find(input, id, &growth.quota),
            bookings: list_planned(input, id),
        };
        let mut taken = Vec::new();
        let mut unplaced =
            PoolPlacement::new(input, queued, nodes, &mut taken, limit).place(elastic, latecomer, &mut plan);
        unplaced.limit = *limit;

        let result = read(PoolInPass { input, id, pool, nodes }, &unplaced, plan);
        nodes.undo(taken);
        Some(result)
    }
}
