//! Hides the names of other workspaces' runs and pools in explanations.

use crate::ids::{PoolId, RunId};
use crate::state::State;

/// Stands for the name of a run that the user may have no right to see. No name has spaces.
pub const OTHER_RUN: &str = "a run of another workspace";
/// Replaces the name of a pool that the user may have no right to see.
pub(super) const OTHER_POOL: &str = "a pool of another workspace";

/// The name of `run` in an answer about the run `own`.
pub(super) fn run_name(state: &State, own: RunId, run: RunId) -> Option<String> {
    let run = state.run(run)?;
    let is_visible = state.run(own).is_some_and(|own| own.workspace == run.workspace);
    Some(if is_visible { run.name.to_string() } else { OTHER_RUN.to_owned() })
}

/// The name of `pool` in an answer about a run of the pool `own`.
pub(super) fn pool_name(state: &State, own: PoolId, pool: PoolId) -> Option<String> {
    let pool = state.pool(pool)?;
    let is_visible = state.pool(own).is_some_and(|own| own.workspace == pool.workspace);
    Some(if is_visible { pool.settings.name.clone() } else { OTHER_POOL.to_owned() })
}
