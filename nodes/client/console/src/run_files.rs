//! Knows where the files of a run belong in the project, and which of the project's files they take the place of.

pub mod brought_home;
pub mod rivals;
pub mod starting;

pub use starting::StartingFiles;

use crate::error::CliError;
use crate::follow::trials::resolve_to_one_run;
use serde_json::Value;
use std::path::{Component, Path};
use tidegate_api::{RunDetails, RunState, WorkdirView};
use tidegate_client::{Client, ClientError};
use tidegate_spec::PipelineDocument;

/// The path of a checkpoint among the files of a run that has no `checkpoint_dir`.
pub const DEFAULT_CHECKPOINT_PATH: &str = "checkpoint";

/// Returns the value of a key below `tidegate` in a command job or in a sweep, whose own replaces that of its trial.
pub fn find_setting<'a>(job: &'a Value, key: &str) -> Option<&'a Value> {
    job["tidegate"].get(key).or(job["trial"]["tidegate"].get(key))
}

/// Returns the `checkpoint_dir` of a job, or of a sweep's trials.
pub fn find_checkpoint_dir(job: &Value) -> Option<&str> {
    let path = find_setting(job, "checkpoint_dir")?.as_str()?.trim_start_matches("./").trim_end_matches('/');
    stays_inside(path).then_some(path)
}

/// Returns `true` if `path`, which comes from a server, cannot lead out of a directory on this system.
pub fn stays_inside(path: &str) -> bool {
    !path.is_empty() && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
}

/// Fetches the best trial of `run`. Returns `None` unless that is a completed sweep, which stands for this trial.
pub fn fetch_best_trial(client: &Client, run: &RunDetails) -> Result<Option<RunDetails>, ClientError> {
    if !PipelineDocument::is_sweep(&run.job) || run.summary.state != RunState::Completed {
        return Ok(None);
    }
    resolve_to_one_run(client, run)?.map(|trial| client.run(&trial, None)).transpose()
}

/// Fails if `run` has deleted more files than its list of them has. Its result cannot be laid over a project then,
/// because the others would stay.
pub fn check_deletions(run: &str, view: &WorkdirView) -> Result<(), CliError> {
    match view.deleted.unlisted {
        0 => Ok(()),
        more => Err(CliError::Usage(format!(
            "run {run} has deleted {more} more files than it could record, so your copies of them would be mixed with its \
             result; fetch that into a new directory with `tidegate download {run}`, and copy what you want"
        ))),
    }
}
