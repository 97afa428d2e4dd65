//! Compares the cluster before and after a change of policy, to find the runs that the change harms.

use super::misfits::find_misfits;
use super::quota_blockers::list_suitable_nodes;
use super::{Fork, IndexedFork, NothingEnds, Simulation};
use crate::command::PoolSettings;
use crate::ids::{Fence, RunId};
use crate::plan::elements_on;
use crate::state::State;
use crate::state::run_quota::{QuotaCause, QuotaObstacle, RunQuotas};
use crate::state::runs::Run;
use crate::time::Millis;
use std::collections::BTreeMap;

/// How far to simulate beyond the pools' minimum run times. Pools pause between preemptions, so not all come at once.
const HORIZON: Millis = Millis::seconds(600);
const MAX_STEPS: usize = 1000;

/// Lists the running runs that would be stopped in `after` but not in `before`, each with the reason. It assumes that no
/// run ends or is submitted in the meantime.
pub fn list_newly_stopped(before: &Fork, after: &Fork) -> BTreeMap<RunId, String> {
    let anyway = list_stopped(before);
    let stopped = list_stopped(after).into_iter().filter(|(fence, _)| !anyway.contains_key(fence));
    stopped.filter_map(|(fence, reason)| Some((before.state.attempt(fence)?.slot.run, reason))).collect()
}

/// Lists the running attempts of `fork` that would be stopped if nothing ended or was submitted, each with the reason.
fn list_stopped(fork: &Fork) -> BTreeMap<Fence, String> {
    let state = &fork.state;

    // Simulate until no attempt is protected by its `min_run_time` any more.
    let min_run_time =
        state.pools().map(|(_, pool)| pool.settings.policy.min_run_time).max().unwrap_or_default();
    let end = fork.now.after(min_run_time).after(HORIZON);
    let mut simulation = Simulation::from(IndexedFork::of(fork.clone()), NothingEnds::default());
    for _ in 0..MAX_STEPS {
        if simulation.step_until(end).is_none() {
            break;
        }
    }

    // Nothing ends by itself in this simulation, so an attempt that is gone or stopping was preempted.
    let mut stopped = BTreeMap::new();
    for (fence, _) in state.attempts() {
        if simulation.state().attempt(fence).is_none_or(|attempt| attempt.stopping.is_some()) {
            stopped.insert(fence, "a waiting run would take its place".to_owned());
        }
    }

    // The next window of a booking may lie beyond the simulation.
    for booking in state.bookings().map(|stored| &stored.booking) {
        if !booking.list_windows_from(fork.wall).is_empty() {
            for fence in fork.list_displaced_attempts(&booking.workspace, &booking.name) {
                stopped.insert(fence, format!("it is in the way of booking {}", booking.name));
            }
        }
    }
    stopped
}

/// Lists the unfinished runs that could start in an otherwise empty cluster `before`, but not `after`, each with the
/// reason. A running run is listed too, since it could not start again after a stop.
pub fn list_newly_blocked(before: &State, after: &State) -> BTreeMap<RunId, String> {
    let copy_unused_quota = |state: &State| {
        let mut quota = state.copy_quota_for_plan(state.moment());
        quota.clear_use(state.moment());
        quota
    };
    let old_quota = copy_unused_quota(before);
    let new_quota = copy_unused_quota(after);

    let mut blocked = BTreeMap::new();
    for (id, run) in after.runs.iter().filter(|(_, run)| run.ended.is_none() && run.has_pool()) {
        if let Some(reason) = find_lasting_obstacle(after, &new_quota, id, run)
            && let Some(old_run) = before.run(id)
            && find_lasting_obstacle(before, &old_quota, id, old_run).is_none()
        {
            blocked.insert(id, reason);
        }
    }
    blocked
}

/// Describes what would keep `run` from starting even in an empty cluster. `unused` is the ledger of run quotas without any
/// use.
fn find_lasting_obstacle(state: &State, unused: &RunQuotas, id: RunId, run: &Run) -> Option<String> {
    let pool = state.pool(run.pool)?;
    if let Some(misfit) = find_misfits(state, id, run, pool).first() {
        return Some(misfit.format_without_hint());
    }

    // An elastic run can start with its minimum number of members.
    let size = run.elastic().map_or(run.members(), |elastic| elastic.min);
    let workspace = state.workspaces().find(|workspace| *workspace.name == *pool.settings.workspace)?;
    if let Some(max) = workspace.limits.max_running
        && max < size
    {
        return Some(format!("`max_running` of its workspace is {max}, and it needs {size}"));
    }

    // A pool of VMs must be able to grow to the run's size.
    if !state.machines().has_pool(run.pool) {
        let nodes = u64::from(size).div_ceil(u64::from(elements_on(pool.capacity(), &run.need)).max(1));
        if nodes > u64::from(pool.settings.max_instances) {
            return Some(format!(
                "`max_instances` of its pool is {}, and it needs {nodes}",
                pool.settings.max_instances
            ));
        }
        if let Some(reason) = find_vm_limit(state, &pool.settings, nodes) {
            return Some(reason);
        }
    }

    // A run quota is an obstacle if it forbids the run wherever it starts, or on each of the suitable nodes.
    if !unused.covers(&pool.settings) {
        return None;
    }
    // With `None` for the node, this tests the least that the run would hold on any node.
    let find_on = |node| {
        let holding = state.find_holding(id, pool, run.need, size, node);
        unused.list_obstacles(&state.find_subject(id, pool), &[holding], state.moment()).pop()
    };
    let mut obstacle = find_on(None);
    if obstacle.is_none() {
        for node in list_suitable_nodes(state, id, run, pool) {
            // One node without an obstacle is enough, and makes `?` return.
            obstacle = Some(find_on(Some(node))?);
        }
    }

    let QuotaObstacle { key, cause, needed, .. } = obstacle?;
    // The ledger counts in smaller steps than users do, such as thousandths of a GPU.
    let scale = key.scope.unit.scale();
    Some(match cause {
        QuotaCause::Limit(limit) => {
            format!("the limit on {key} is {}, and it needs {}", limit / scale, needed.div_ceil(scale))
        }
        QuotaCause::Budget { budget, .. } => {
            format!("the budget for {key} is used up until the next {}", budget.period)
        }
        QuotaCause::Kept(kept) => format!("other teams do not lend {} {}", kept / scale, key.scope.unit),
    })
}

/// Describes a quota of VMs that is too small for this many `nodes` of `pool`, if there is one.
fn find_vm_limit(state: &State, pool: &PoolSettings, nodes: u64) -> Option<String> {
    let keys = state.quota().keys().filter(|key| {
        (&key.region, key.tier) == (&pool.region, pool.tier)
            && key.family.as_ref().is_none_or(|family| *family == pool.size.family)
            && key.workspace.as_ref().is_none_or(|workspace| *workspace == pool.workspace)
            && (key.team.is_none() || key.team == pool.team)
    });
    let limit = keys.filter_map(|key| state.quota().find_ceiling(&key)).min()?;

    let needed = nodes * u64::from(pool.size.capacity.vcpu);
    if needed <= limit {
        return None;
    }
    Some(format!("the quota of VMs allows {limit} vCPUs, and its nodes need {needed}"))
}
