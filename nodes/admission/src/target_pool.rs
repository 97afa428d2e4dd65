//! Finds the pool to which a run is submitted.

use tidegate_scheduler::State;
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::state::pools::Pool;

/// The named pool, or the workspace's default pool if the job names none.
pub(crate) fn target_pool<'a>(
    state: &'a State,
    workspace: &str,
    name: Option<&str>,
) -> Option<(PoolId, &'a Pool)> {
    let workspace = state.workspace(workspace)?;
    match name {
        Some(name) => state.find_pool(workspace, name),
        None => state.default_pool(workspace),
    }
}
