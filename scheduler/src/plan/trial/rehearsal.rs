//! Rehearses a whole plan that rents nodes, and takes out those that would stay unused.
//!
//! Each pool tries its rentals alone, before it is known what the other pools start, which nodes quota grants, and who gets a
//! claim. Only the finished plan shows all of that. It is applied to a fork, on which whole passes run while the nodes boot.

use super::{BootOrder, PlacementTrial};
use crate::command::{Command, PlanCommand};
use crate::ids::{NodeId, PoolId, RunId};
use crate::index::Index;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::plan_unrehearsed;
use crate::plan::scaling::scale::min_nodes;
use crate::state::nodes::{Node, NodePhase};
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The number of passes after which a rehearsal gives up, and the plan stands.
const MAX_PASSES: usize = 32;

/// Takes the nodes on which a rehearsal starts nothing out of `plan`. The starts of `plan` have their capacity in `index`.
pub(in crate::plan) fn drop_unused_rentals(input: &PlanInput<'_>, index: &Index, plan: &mut Plan) {
    // The nodes that go with a move were tried after all other decisions.
    for command in &plan.commands {
        if let PlanCommand::Move { pool, .. } = command {
            plan.doubtful_rentals.remove(pool);
        }
    }

    let renting = &plan.doubtful_rentals & &plan.list_renting_pools();
    if renting.is_empty() {
        return;
    }

    let mut whole = Rehearsal::new(input, index, plan, &renting);
    let Some(unused) = whole.count_unused().filter(|unused| !unused.is_empty()) else { return };
    let commands = plan.commands.clone();
    for (&pool, &count) in &unused {
        plan.drop_rentals(pool, count);
    }

    // Every later pass would drop the nodes too, so a run that starts elsewhere only thanks to them would wait for ever.
    let mut fewer = Rehearsal::new(input, index, plan, &renting);
    fewer.barred = unused.into_keys().collect();
    let is_harmless =
        whole.boot_within(Millis::NEVER).and_then(|()| fewer.play_until(whole.trial.elapsed)).is_some()
            && whole.started.iter().all(|(run, members)| fewer.started.get(run) >= Some(members));
    if is_harmless {
        plan.waits = true;
    } else {
        plan.commands = commands;
    }
}

struct Rehearsal<'a> {
    trial: PlacementTrial<'a>,
    /// The pools whose runs may move to the renting ones, or share limits with theirs.
    pools: BTreeSet<PoolId>,
    /// The nodes that the plan requests and that have no run yet, each with its pool.
    rented: Vec<(PoolId, NodeId)>,
    /// The pools that get no further nodes.
    barred: BTreeSet<PoolId>,
    /// The number of members or elements that have started of each run.
    started: BTreeMap<RunId, usize>,
    passes_left: usize,
}

impl<'a> Rehearsal<'a> {
    fn new(input: &'a PlanInput<'a>, index: &Index, plan: &Plan, renting: &BTreeSet<PoolId>) -> Self {
        let trial = PlacementTrial::new(input, index.clone(), plan, &|_| true);

        let find_workspace = |id: &PoolId| Some(trial.state.pool(*id)?.workspace);
        let workspaces = BTreeSet::from_iter(renting.iter().filter_map(find_workspace));
        let pools = trial.state.pools().filter(|(_, pool)| workspaces.contains(&pool.workspace));
        let pools = pools.map(|(id, _)| id).collect();

        let mut rented = Vec::new();
        for &pool in renting {
            let coming = trial.list_coming_nodes(pool).into_iter().map(|(_, node)| (pool, node));
            rented.extend(coming.filter(|(_, node)| input.state.node(*node).is_none()));
        }
        Rehearsal {
            trial,
            pools,
            rented,
            barred: BTreeSet::new(),
            started: BTreeMap::new(),
            passes_left: MAX_PASSES,
        }
    }

    /// Returns how many of the rented nodes of each pool stay unused, or `None` if the rehearsal cannot tell.
    fn count_unused(&mut self) -> Option<BTreeMap<PoolId, u32>> {
        loop {
            let plan = self.settle()?;
            let state = &self.trial.state;
            self.rented.retain(|(_, id)| state.node(*id).is_none_or(|node| node.attempts.is_empty()));
            if !self.rented.iter().any(|(_, id)| state.node(*id).is_some_and(Node::is_coming)) {
                return Some(self.count_unwanted(&plan));
            }
            self.boot_next(Millis::NEVER);
        }
    }

    /// Goes on until the time `elapsed` has passed. Returns `None` if the rehearsal cannot tell what happens.
    fn play_until(&mut self, elapsed: Millis) -> Option<()> {
        self.settle()?;
        self.boot_within(elapsed)?;
        self.trial.elapsed = elapsed;
        self.settle().map(drop)
    }

    /// Boots the nodes that are due `within` the given time of the real pass, and starts their runs.
    fn boot_within(&mut self, within: Millis) -> Option<()> {
        while self.boot_next(within) {
            self.settle()?;
        }
        Some(())
    }

    /// Runs passes until one decides nothing, and returns that one. Returns `None` if the rehearsal cannot go on.
    fn settle(&mut self) -> Option<Plan> {
        loop {
            self.passes_left = self.passes_left.checked_sub(1)?;
            let PlacementTrial { input, state, index, elapsed, .. } = &mut self.trial;

            // Nobody knows when a stop ends, and its run or its places may change who needs the nodes.
            let is_here = |node| state.node(node).is_some_and(|node| self.pools.contains(&node.pool));
            if state.attempts().any(|(_, attempt)| attempt.stopping.is_some() && is_here(attempt.node)) {
                return None;
            }

            let mut plan =
                plan_unrehearsed(&PlanInput { state, ..input.after(*elapsed) }, index, &self.pools);
            for &pool in &self.barred {
                plan.drop_rentals(pool, u32::MAX);
            }
            if plan.commands.is_empty() && plan.requests.is_empty() && plan.unfinished.is_empty() {
                return Some(plan);
            }

            for (run, places) in plan.list_starts() {
                *self.started.entry(run).or_default() += places.len();
            }
            let requests = plan.requests.into_iter().map(|command| Command::Client { key: None, command });
            self.trial.apply_entry(plan.commands.into_iter().map(Command::Plan).chain(requests).collect());
        }
    }

    /// Lets time pass until the next node is ready, and returns whether that is `within` the given time of the real pass. Of
    /// many nodes, those that a pool has requested together come together.
    fn boot_next(&mut self, within: Millis) -> bool {
        let now = self.trial.input.now;
        let mut coming: Vec<(Millis, PoolId, NodeId)> = Vec::new();
        for (id, pool) in self.trial.state.pools().filter(|(id, _)| self.pools.contains(id)) {
            for (requested, node) in self.trial.list_coming_nodes(id) {
                coming.push((requested.after(pool.usual_boot_time()).since(now), id, node));
            }
        }
        coming.sort_unstable();
        let Some(&(ready, pool, _)) = coming.first().filter(|(ready, ..)| *ready <= within) else {
            return false;
        };

        let count = if coming.len() as u64 > BootOrder::MAX_TURNS { coming.len() } else { 1 };
        let next = coming.into_iter().take(count).take_while(|(at, other, _)| (*at, *other) == (ready, pool));
        self.trial.elapsed = self.trial.elapsed.max(ready);
        self.trial.boot(pool, &Vec::from_iter(next.map(|(at, _, node)| (at, node))));
        true
    }

    /// Counts the rented nodes that the last `plan` keeps neither for a run nor for the minimum of their pool.
    fn count_unwanted(&self, plan: &Plan) -> BTreeMap<PoolId, u32> {
        let PlacementTrial { state, index, .. } = &self.trial;
        let mut unwanted = BTreeMap::new();
        for own in self.rented.chunk_by(|one, other| one.0 == other.0) {
            let id = own[0].0;
            let Some((pool, nodes)) = state.pool(id).zip(index.pool_nodes(id)) else { continue };

            let is_released = |node| state.node(node).is_none_or(|node| node.phase == NodePhase::Leaving);
            let released = own.iter().filter(|(_, node)| is_released(*node)).count() as u32;
            let unkept = own.iter().filter(|(_, node)| !plan.spared.contains(node)).count() as u32;
            let surplus = (nodes.serving() + released).saturating_sub(min_nodes(pool, Some(nodes)));
            if unkept.min(surplus) > 0 {
                unwanted.insert(id, unkept.min(surplus));
            }
        }
        unwanted
    }
}
