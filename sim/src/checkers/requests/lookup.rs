//! Finds the runs, pools and elements that a request names, by plain walks over the state.

use super::serverless::is_for_runs;
use crate::naive::runs::is_gang;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{DependsOn, RunSelector, Submit};
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::resources::{Need, VmSize};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Run;

/// Finds the run `name` in `workspace` by a linear search.
pub(super) fn find<'a>(state: &'a State, workspace: &str, name: &str) -> Option<(RunId, &'a Run)> {
    let means = |run: &Run| &*run.name == name && state.workspace_name(run.workspace) == workspace;
    state.runs().iter().find(|(_, run)| means(run))
}

/// Finds the pool `name` in `workspace` by a linear search.
pub(super) fn find_pool<'a>(state: &'a State, workspace: &str, name: &str) -> Option<(PoolId, &'a Pool)> {
    let means =
        |pool: &Pool| pool.settings.workspace == workspace && pool.settings.name.eq_ignore_ascii_case(name);
    state.pools().find(|(_, pool)| means(pool))
}

/// Finds the pool that `submit` names. A submission that names none goes to the pool `default`, or else to the first
/// pool.
pub(super) fn find_submitted_pool<'a>(submit: &Submit, state: &'a State) -> Option<(PoolId, &'a Pool)> {
    if let Some(name) = &submit.pool {
        return find_pool(state, &submit.workspace, name);
    }
    let is_open = |pool: &Pool| {
        pool.settings.workspace == submit.workspace && !pool.deleting && !is_for_runs(&pool.settings.name)
    };
    let open = state.pools().filter(|(_, pool)| is_open(pool));
    open.min_by_key(|(_, pool)| !pool.settings.name.eq_ignore_ascii_case("default"))
}

/// Returns the elements of `run` that `which` selects. For a gang, any valid selector selects all elements.
pub(super) fn selected_elements(which: &RunSelector, run: &Run) -> std::ops::Range<u32> {
    let count = run.elements.count();
    match which.element {
        Some(element) if element >= count => 0..0,
        Some(element) if !is_gang(run) => element..element + 1,
        Some(_) | None => 0..count,
    }
}

/// Returns the runs that `submit` depends on, without duplicates, each with the way in which it must end. Returns
/// `None` if one of the runs does not exist.
pub(super) fn prerequisites(submit: &Submit, state: &State) -> Option<Vec<(RunId, DependsOn)>> {
    let found = submit.scheduling.after.iter().map(|after| {
        let (run, _) = find(state, &submit.workspace, &after.run)?;
        Some((run, after.on))
    });
    Some(found.collect::<Option<BTreeSet<_>>>()?.into_iter().collect())
}

/// Returns `true` if one element with `need` fits on an empty node of `size`.
pub(super) fn fits(need: &Need, size: &VmSize) -> bool {
    let size = size.capacity;
    match need {
        Need::WholeNode => true,
        Need::Part(part) => {
            part.vcpu <= size.vcpu && part.memory_mib <= size.memory_mib && part.gpu_milli <= size.gpu_milli
        }
    }
}
