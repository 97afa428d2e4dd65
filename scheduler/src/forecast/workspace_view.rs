//! Fits what a user is told to one workspace: runs and pools of other workspaces have no names, and commands name the
//! workspace.

use crate::ids::{PoolId, RunId};
use crate::state::{DEFAULT_WORKSPACE, State};

/// Stands for the name of a run that the user may have no right to see. No name has spaces.
pub const OTHER_RUN: &str = "a run of another workspace";
/// The same for a pool.
pub(super) const OTHER_POOL: &str = "a pool of another workspace";

/// How the commands begin that act in one workspace.
const SCOPED: [&str; 7] =
    ["run ", "pool ", "secret ", "environment ", "submit ", "node list", "token create --for worker"];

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

/// Adds `--workspace` to the commands in backticks that need it. Without it they would act on a namesake in `default`.
pub fn in_workspace(text: &str, workspace: &str) -> String {
    const START: &str = "`tidegate ";
    let mut parts = text.split(START);
    let mut fitted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let command = part.split_once('`').map_or("", |(command, _)| command);
        // What follows `--` belongs to the user's program.
        let options = command.split_once(" -- ").map_or(command, |(options, _)| options);
        let is_scoped = SCOPED.iter().any(|start| format!("{options} ").starts_with(start));
        fitted.extend([START, options]);
        if is_scoped && workspace != DEFAULT_WORKSPACE && !options.contains(" --workspace ") {
            fitted.extend([" --workspace ", workspace]);
        }
        fitted.push_str(&part[options.len()..]);
    }
    fitted
}
