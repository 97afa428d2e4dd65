//! Hides the names of other workspaces' runs and pools in explanations.

use crate::ids::{PoolId, RunId};
use crate::state::State;

/// The placeholder for the name of a run that the user may have no right to see. It cannot be mistaken for a real name,
/// because names have no spaces.
pub const OTHER_RUN: &str = "a run of another workspace";
/// The placeholder for the name of a pool that the user may have no right to see.
pub(super) const OTHER_POOL: &str = "a pool of another workspace";

/// Returns the name to show for `run` in an explanation about the run `own`: its real name if both are in the same
/// workspace, otherwise `OTHER_RUN`.
pub(super) fn run_name(state: &State, own: RunId, run: RunId) -> Option<String> {
    let run = state.run(run)?;
    let is_visible = state.run(own).is_some_and(|own| own.workspace == run.workspace);
    Some(if is_visible { run.name.to_string() } else { OTHER_RUN.to_owned() })
}

/// Returns the name to show for `pool` in an explanation about a run of the pool `own`: its real name if both are in
/// the same workspace, otherwise `OTHER_POOL`.
pub(super) fn pool_name(state: &State, own: PoolId, pool: PoolId) -> Option<String> {
    let pool = state.pool(pool)?;
    let is_visible = state.pool(own).is_some_and(|own| own.workspace == pool.workspace);
    Some(if is_visible { pool.settings.name.clone() } else { OTHER_POOL.to_owned() })
}
