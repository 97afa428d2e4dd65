//! Finds the checkpoint of another run from which a job starts.

use std::{io, time::Duration};

use serde_json::Value;
use tidegate_spec::forget_saves;
use tidegate_store::Digest;
use tidegate_types::message::Assignment;
use tidegate_wire::note::Note;

use super::CheckpointError;
use crate::{job::JobPlan, prepare::Preparer};

/// How long to wait for a controller. After that, the attempt is requeued.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// Returns the tree of the checkpoint, if the job names one for the attempt's element.
///
/// The final checkpoint of a run that was still active at the submission is requested with the attempt's own rights.
pub(super) async fn find_source(
    preparer: &Preparer,
    job: &JobPlan,
    assignment: &Assignment,
    notes: &mut Vec<Note>,
) -> Result<Option<Digest>, CheckpointError> {
    let Some(fork) = &job.spec.fork else { return Ok(job.checkpoint(assignment)) };
    let run = &fork.run;
    let element = fork.find_element(assignment.slot.element);
    let is_in_gang = assignment.gang.is_some();

    // An instance that the other run did not have at its end starts from the files of the first.
    let mut reason = "it has no such element".to_owned();
    for element in element.into_iter().chain(is_in_gang.then_some(0)) {
        let path = format!("{}/outputs?element={element}", format_run_path(run));
        let body = fetch_json(preparer, assignment, path).await?;
        if let Some(tree) = body["checkpoint"]["tree"].as_str().and_then(|tree| tree.parse().ok()) {
            return Ok(Some(tree));
        }
        reason = body["detail"].as_str().unwrap_or("it has left none").to_owned();
    }

    // Only an element that has no counterpart in the other run may start without a checkpoint.
    let error = CheckpointError::NoSource { run: run.to_owned(), reason };
    if element.is_some() || is_in_gang {
        return Err(error);
    }
    notes.push(Note::detail(format!("this element starts from the beginning: {error}")));
    Ok(None)
}

/// Returns `true` if the job takes up a run that had the same command, began from nothing and did not complete. All its files
/// are then of this very program, like those of an earlier attempt.
pub(super) async fn is_repetition(
    preparer: &Preparer,
    job: &JobPlan,
    assignment: &Assignment,
) -> Result<bool, CheckpointError> {
    let Some(origin) = &job.spec.origin else { return Ok(false) };
    let mut source = fetch_json(preparer, assignment, format_run_path(&origin.run)).await?;
    Ok(source["state"] != "Completed"
        && source["job"]["command"] == job.spec.command
        && source.get_mut("job").and_then(forget_saves).is_none())
}

async fn fetch_json(preparer: &Preparer, assignment: &Assignment, path: String) -> io::Result<Value> {
    let response = tokio::time::timeout(MAX_WAIT, preparer.api.get_json(assignment.fence, path)).await;
    response.map_err(|_| io::Error::other("no controller has answered"))
}

/// Returns the path of `run` in the REST API.
pub(super) fn format_run_path(run: &str) -> String {
    format!("/api/v1/runs/{}", tidegate_os::url::escape(run))
}
