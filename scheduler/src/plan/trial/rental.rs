//! Plays a rental in a trial: the nodes boot, the pool's runs start, and some nodes may stay unused.

use super::{PlacementTrial, is_limited};
use crate::command::{Command, Observation, PlanCommand};
use crate::ids::{NodeId, PoolId, RunId};
use crate::index::{NeedCounts, PoolNodes};
use crate::plan::growth::find_growth_chance;
use crate::state::nodes::NodePhase;
use crate::time::Millis;
use std::collections::BTreeSet;

/// How the nodes of a trial become ready.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::plan) enum BootOrder {
    /// All at once, as they do for a gang that claims them.
    Together,
    /// As in a cloud, where a run takes the first node that suits it.
    InTurn,
}

impl BootOrder {
    /// Each turn costs a pass. Among more nodes than these, only the ones that were requested earlier get a turn of their own.
    pub(in crate::plan) const MAX_TURNS: u64 = 4;
}

/// What becomes of the nodes that a pool rents in a trial.
pub(in crate::plan) struct RentalOutcome {
    /// The run and the number of places of each start.
    pub(in crate::plan) started: Vec<(RunId, u32)>,
    /// The number of new nodes that no start needs, and into which no elastic run will grow.
    pub(in crate::plan) unused: u64,
    /// How many further new nodes the starts may only have preferred: to an older one that stays idle, or to one with gaps.
    dispensable: u64,
    /// The last starts, which the trial has not applied. That takes longer than to find them, and most trials end here.
    pub(in crate::plan) remaining: Vec<PlanCommand>,
}

impl PlacementTrial<'_> {
    fn list_idle_nodes(&self, pool: PoolId) -> BTreeSet<NodeId> {
        self.index.pool_nodes(pool).into_iter().flat_map(PoolNodes::idle).map(|(_, node)| node).collect()
    }

    /// Lets time pass until the requested nodes of `pool` are ready. By then a run may no longer end before a reservation or a
    /// booking, and another may be overdue. Returns the starts before the last nodes came.
    pub(in crate::plan) fn wait_for_nodes(
        &mut self,
        pool: PoolId,
        order: BootOrder,
    ) -> Option<Vec<(RunId, u32)>> {
        self.boot_in_turns(pool, order, self.state.pool(pool)?.usual_boot_time())
    }

    /// Makes the requested nodes of `pool` ready, each `boot_time` after its request. Returns the starts before the last came.
    pub(in crate::plan) fn boot_in_turns(
        &mut self,
        pool: PoolId,
        order: BootOrder,
        boot_time: Millis,
    ) -> Option<Vec<(RunId, u32)>> {
        let now = self.input.now;
        let coming = self.list_coming_nodes(pool);
        let come_together = |(one, _): &(Millis, NodeId), (other, _): &(Millis, NodeId)| match order {
            BootOrder::Together => true,
            BootOrder::InTurn => coming.len() as u64 > BootOrder::MAX_TURNS && (*one < now) == (*other < now),
        };

        let mut started = Vec::new();
        for (turn, nodes) in coming.chunk_by(come_together).enumerate() {
            if turn > 0 {
                started.extend(self.settle(pool)?);
            }
            let (requested, _) = nodes[nodes.len() - 1];
            self.elapsed = self.elapsed.max(requested.min(now).after(boot_time).since(now));
            self.boot(pool, nodes);
        }
        Some(started)
    }

    /// Lets the released nodes of `pool` go, as they usually do before a new one is ready. A reservation can then count on
    /// their successors, and may keep later runs off the new nodes.
    fn delete_released_nodes(&mut self, pool: PoolId) {
        let is_released = |id: &NodeId| {
            self.state.node(*id).is_some_and(|node| node.pool == pool && node.phase == NodePhase::Leaving)
        };
        let released = self.index.leaving_nodes().filter(is_released);
        let reports = Vec::from_iter(released.map(|node| Command::Observed(Observation::NodeGone { node })));
        if !reports.is_empty() {
            self.apply_entry(reports);
        }
    }

    /// Rents `count` nodes for `pool`, and starts its runs. Returns `None` if the trial cannot tell what happens, as with
    /// more starts than a few passes make.
    pub(in crate::plan) fn try_rental(
        &mut self,
        pool: PoolId,
        count: u64,
        order: BootOrder,
    ) -> Option<RentalOutcome> {
        let before = (count > 1).then(|| self.clone());
        let mut outcome = self.rent_and_start(pool, count, order)?;
        let Some(mut before) = before else { return Some(outcome) };

        // A start may take a new node that it does not need, so try with fewer.
        let used = count.saturating_sub(outcome.unused);
        let mut spared = outcome.dispensable.min(used.saturating_sub(1));
        if spared == 0 {
            return Some(outcome);
        }

        // The gangs will have claims, so other runs make do with what they leave.
        let is_gang = |run: &RunId| before.state.run(*run).is_some_and(|run| run.members() > 1);
        let gangs = outcome.started.iter().map(|(run, _)| *run).filter(is_gang);
        let claims =
            Vec::from_iter(gangs.map(|run| PlanCommand::ClaimStart { run, pool, places: Vec::new() }));
        before.apply(claims);

        let mut expected = outcome.started.clone();
        expected.sort_unstable();
        let is_same = |mut fewer: RentalOutcome| {
            fewer.started.sort_unstable();
            fewer.started == expected
        };
        while spared > 0 && !before.clone().rent_and_start(pool, used - spared, order).is_some_and(is_same) {
            spared /= 2;
        }
        outcome.unused += spared;
        Some(outcome)
    }

    fn rent_and_start(&mut self, pool: PoolId, count: u64, order: BootOrder) -> Option<RentalOutcome> {
        let idle_before = self.list_idle_nodes(pool);
        let coming = self.index.pool_nodes(pool).map_or(0, |nodes| nodes.coming().len());
        let empty = count + (idle_before.len() + coming) as u64;

        self.request(pool, count)?;
        self.delete_released_nodes(pool);

        // The next pass may start more at once, and take quota that the new nodes were meant for.
        let mut started = Vec::new();
        if order == BootOrder::InTurn && is_limited(&self.state, self.state.pool(pool)?) {
            started = self.settle(pool)?;
        }
        started.extend(self.wait_for_nodes(pool, order)?);
        let (on_last, last) = self.place_until_rest(pool)?;
        started.extend(on_last);

        let mut idle = self.list_idle_nodes(pool);
        for place in last.list_starts().flat_map(|(_, places)| places) {
            idle.remove(&place.node);
        }

        let mut remaining = last.commands;
        let is_elastic =
            |(id, _): &(RunId, u32)| self.state.run(*id).is_some_and(|run| run.elastic().is_some());
        let may_grow = started.iter().any(is_elastic) || !self.index.list_running_elastic(pool).is_empty();
        if !idle.is_subset(&idle_before) && may_grow {
            self.apply(std::mem::take(&mut remaining));
            let mut elastic = self.index.list_running_elastic(pool);
            elastic.retain(|id| !self.should_have_ended(*id));
            let wanted = self.place(pool, &elastic, None, |_, unplaced, _| {
                BTreeSet::from_iter(unplaced.wanted_for_growth.iter().map(|(_, node)| *node))
            })?;
            let left = &idle - &wanted;

            let grows = |id: &RunId| {
                find_growth_chance(&self.state, *id, self.state.now()).is_ok()
                    && self.clone().try_growth(*id) != Some(false)
            };
            if left != idle && elastic.iter().any(grows) {
                idle = left;
            }
        }

        // The starts alone do not show whether fewer nodes would leave an elastic run less.
        let unused = idle.difference(&idle_before).count() as u64;
        let needed = self.count_filled_nodes(pool, &started)?;
        let dispensable = if may_grow { 0 } else { empty.saturating_sub(unused + needed) };
        Some(RentalOutcome { started, unused, dispensable, remaining })
    }

    /// Returns whether the run `id` is expected to end during the trial. No run ends there, so it would seem to be late, and
    /// to have an unknown time left.
    fn should_have_ended(&self, id: RunId) -> bool {
        let members = self.state.run(id).and_then(|run| self.state.list_steady_members(run));
        members
            .into_iter()
            .flatten()
            .any(|member| (self.input.now..=self.state.now()).contains(&member.until))
    }

    /// Returns the number of nodes of `pool` that the runs which have `started` would need if they left no gaps.
    fn count_filled_nodes(&self, pool: PoolId, started: &[(RunId, u32)]) -> Option<u64> {
        let capacity = self.state.pool(pool)?.capacity();
        let mut needs = NeedCounts::default();
        for (id, places) in started {
            needs.add(self.state.run(*id)?.need, (*places).into());
        }
        Some(needs.min_nodes(&NeedCounts::default(), capacity))
    }
}
