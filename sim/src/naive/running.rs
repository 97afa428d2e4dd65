//! Recalculates how many more elements a workspace may run, and how many of them are held back for a gang that has
//! waited for a long time.

use super::capacity::open;
use super::demand::{NaiveDemand, PassContext};
use super::restrictions::is_restricted;
use super::run_quota::NaiveRunQuota;
use super::runs::{self, is_gang, startable};
use super::shares::NaiveLane;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::{PoolId, RunId, WorkspaceId};
use tidegate_scheduler::state::nodes::{Node, NodePhase};
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::state::runs::Run;

/// The number of further elements that a workspace may run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NaiveRunningLimit {
    pub(crate) all: u32,
    kept: Option<GangReservation>,
    /// False if claims hold slots, or if the gang for which elements are held back may be one in a pool that is restricted, is
    /// losing nodes, or has a more urgent run waiting.
    pub(crate) is_exact: bool,
}

#[derive(Clone, Copy, Debug)]
struct GangReservation {
    run: RunId,
    band: u8,
    members: u32,
}

impl NaiveRunningLimit {
    pub(crate) fn of<'a>(
        state: &'a State,
        workspace: WorkspaceId,
        context: &PassContext<'_>,
    ) -> NaiveRunningLimit {
        let all = runs::running_allowance(state, workspace);
        let max = state.workspace_of(workspace).and_then(|workspace| workspace.limits.max_running);
        let mut is_exact = true;
        let kept = max.and_then(|max| {
            let gangs: Vec<(RunId, &Run)> = state
                .runs()
                .iter()
                .filter(|(_, run)| run.workspace == workspace && is_gang(run) && startable(run) > 0)
                .filter(|(_, run)| (2..=max).contains(&run.elements.count()))
                .collect();
            let place = |(id, run): &(RunId, &Run)| {
                state.pool(run.pool).map(|pool| runs::queue_position(&pool.settings, *id, run))
            };
            let describe = |(id, run): &(RunId, &'a Run)| {
                (run.pool, NaiveLane::of(state, *id, run), NaiveDemand::of(run))
            };
            let is_first = |gang: &&(RunId, &'a Run)| {
                !gangs.iter().any(|other| describe(gang) == describe(other) && place(other) < place(gang))
            };
            let is_overdue =
                |(_, run): &&(RunId, &Run)| run.queued.after(context.reserve_after) <= context.now;
            let possible = |(id, run): &&(RunId, &Run)| {
                let is_allowed =
                    |pool| !NaiveRunQuota::of(state, state.moment()).with_lending().forbids(state, *id, pool);
                run.gang_at() <= context.now
                    && has_or_gets_nodes(state, run, context)
                    && state.pool(run.pool).is_some_and(is_allowed)
            };
            let claimants = state.claims().map(|(id, _)| id).chain(state.quota_claims().map(|(id, _)| id));
            is_exact = !gangs.iter().filter(is_overdue).any(|(_, run)| {
                is_restricted(state, run.pool, context.wall)
                    || is_losing_nodes(state, run.pool)
                    || waits_behind_higher_band(state, run)
            }) && !claimants.filter_map(|id| state.run(id)).any(|run| run.workspace == workspace);
            let first = gangs.iter().filter(is_first).filter(is_overdue).filter(possible);
            first.min_by_key(|(id, run)| (Reverse(find_band(state, run)), run.queued, *id)).copied()
        });
        let kept = kept.map(|(run, of)| GangReservation {
            run,
            band: find_band(state, of),
            members: of.elements.count(),
        });
        NaiveRunningLimit { all, kept, is_exact }
    }

    /// Returns how many elements `run` may start.
    pub(crate) fn for_run(&self, state: &State, id: RunId, run: &Run) -> u32 {
        match self.kept {
            Some(kept) if kept.run != id && find_band(state, run) <= kept.band => {
                self.all.saturating_sub(kept.members)
            }
            _ => self.all,
        }
    }
}

/// Returns whether a pool has nodes on their way out, on whose successors the scheduler may count.
pub(crate) fn is_losing_nodes(state: &State, pool: PoolId) -> bool {
    let is_going = |node: &Node| matches!(node.phase, NodePhase::Draining { .. } | NodePhase::Leaving);
    state.nodes().any(|(_, node)| node.pool == pool && is_going(node))
}

fn waits_behind_higher_band(state: &State, gang: &Run) -> bool {
    let band = find_band(state, gang);
    state
        .runs()
        .iter()
        .any(|(_, run)| run.pool == gang.pool && startable(run) > 0 && find_band(state, run) > band)
}

fn find_band(state: &State, run: &Run) -> u8 {
    state.pool(run.pool).map_or(0, |pool| runs::find_queue_band(&pool.settings, run))
}

/// Returns `true` if `run` has enough nodes or can get them. A run that is short of nodes must not keep others from
/// running.
fn has_or_gets_nodes(state: &State, run: &Run, context: &PassContext<'_>) -> bool {
    let Some(pool) = state.pool(run.pool) else { return false };
    let capacity = open(state, run.pool, pool, context.silent, Now { time: context.now, wall: context.wall });
    let demand = NaiveDemand::of(run);
    let there: u64 = capacity.by_domain(&run.need, &BTreeSet::new()).into_values().sum();
    if there >= demand.members.into() {
        return capacity.have(&demand, &BTreeSet::new());
    }
    let coming = state.nodes().filter(|(_, node)| node.pool == run.pool && node.is_coming()).count() as u64;
    let new = coming + u64::from(runs::requestable_nodes(state, run.pool, context.now));
    there + new * u64::from(capacity.hosted(&run.need)) >= demand.members.into()
}
