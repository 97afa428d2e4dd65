//! Rehearses a whole plan that rents nodes, and takes out those that would stay unused.
//!
//! Each pool tries its rentals alone, before it is known what the other pools start, which nodes quota grants, and who gets a
//! claim. Only the finished plan shows all of that. It is applied to a fork, on which whole passes run while the nodes boot.

use super::{BootOrder, PlacementTrial};
use crate::command::{Command, PlanCommand};
use crate::ids::{NodeId, PoolId};
use crate::index::Index;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::plan_unrehearsed;
use crate::plan::scaling::scale::min_nodes;
use crate::state::nodes::NodePhase;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The number of passes after which a rehearsal gives up, and the plan stands.
const MAX_PASSES: usize = 24;

/// Takes the nodes on which a rehearsal starts nothing out of `plan`. The starts of `plan` have their capacity in `index`.
pub(in crate::plan) fn drop_unused_rentals(input: &PlanInput<'_>, index: &Index, plan: &mut Plan) {
    // The nodes that go with a move were tried after all other decisions.
    for command in &plan.commands {
        if let PlanCommand::Move { pool, .. } = command {
            plan.doubtful_rentals.remove(pool);
        }
    }

    // Each round takes at least one node out.
    loop {
        let renting = &plan.doubtful_rentals & &plan.list_renting_pools();
        if renting.is_empty() {
            return;
        }

        let unused = Rehearsal::new(input, index, plan, &renting).count_unused().unwrap_or_default();
        if unused.is_empty() {
            return;
        }
        for (pool, count) in unused {
            plan.drop_rentals(pool, count);
        }
        plan.waits = true;
    }
}

struct Rehearsal<'a> {
    trial: PlacementTrial<'a>,
    /// The pools whose runs may move to the renting ones, or share limits with theirs.
    pools: BTreeSet<PoolId>,
    /// The nodes that the plan requests, each with its pool.
    rented: Vec<(PoolId, NodeId)>,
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
        Rehearsal { trial, pools, rented }
    }

    /// Returns how many of the rented nodes of each pool stay unused, or `None` if the rehearsal cannot tell.
    fn count_unused(mut self) -> Option<BTreeMap<PoolId, u32>> {
        for _ in 0..MAX_PASSES {
            let PlacementTrial { input, state, index, elapsed, .. } = &mut self.trial;
            self.rented.retain(|(_, id)| state.node(*id).is_none_or(|node| node.attempts.is_empty()));
            if self.rented.is_empty() {
                return Some(BTreeMap::new());
            }

            // Nobody knows when a stop ends, and its run or its places may change who needs the nodes.
            let is_here = |node| state.node(node).is_some_and(|node| self.pools.contains(&node.pool));
            if state.attempts().any(|(_, attempt)| attempt.stopping.is_some() && is_here(attempt.node)) {
                return None;
            }

            let plan = plan_unrehearsed(&PlanInput { state, ..input.after(*elapsed) }, index, &self.pools);
            let is_at_rest = plan.commands.is_empty() && plan.requests.is_empty() && plan.unfinished.is_empty();
            let is_coming = |(_, id): &(PoolId, NodeId)| state.node(*id).is_some_and(|node| node.is_coming());
            if !is_at_rest {
                let requests = plan.requests.into_iter().map(|command| Command::Client { key: None, command });
                self.trial.apply_entry(plan.commands.into_iter().map(Command::Plan).chain(requests).collect());
            } else if self.rented.iter().any(is_coming) {
                self.boot_next();
            } else {
                return Some(self.count_unwanted(&plan));
            }
        }
        None
    }

    /// Lets time pass until the next node is ready. Of many nodes, those that a pool has requested together come together.
    fn boot_next(&mut self) {
        let now = self.trial.input.now;
        let mut coming: Vec<(Millis, PoolId, NodeId)> = Vec::new();
        for (id, pool) in self.trial.state.pools().filter(|(id, _)| self.pools.contains(id)) {
            let nodes = self.trial.list_coming_nodes(id).into_iter();
            coming.extend(nodes.map(|(requested, node)| (requested.after(pool.usual_boot_time()), id, node)));
        }
        coming.sort_unstable();

        let (ready, pool, _) = coming[0];
        let count = if coming.len() as u64 > BootOrder::MAX_TURNS { coming.len() } else { 1 };
        let next = coming.into_iter().take(count).take_while(|(at, other, _)| (*at, *other) == (ready, pool));
        self.trial.elapsed = self.trial.elapsed.max(ready.since(now));
        self.trial.boot(pool, &Vec::from_iter(next.map(|(at, _, node)| (at, node))));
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
