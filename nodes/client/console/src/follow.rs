//! Reports on a run that a command waits for.

pub mod steps;
mod table_report;
pub mod trials;

use crate::error::CliError;
use crate::outcome;
use crate::output::note;
use std::time::Duration;
use tidegate_api::{RunOutcome, RunState, RunStatus};
use tidegate_client::Client;

/// Pending results are not reported for a run that ends within this time.
const QUIET_PERIOD: Duration = Duration::from_secs(4);

/// The interval at which a download checks that its server responds.
const SERVER_CHECK: Duration = Duration::from_secs(2);

/// Waits until a run has ended, and prints each new note of the run.
pub fn wait(client: &Client, name: &str) -> Result<RunStatus, CliError> {
    Ok(client.wait(name, |text| note(format_args!("run {name}: {text}")))?)
}

/// Spawns a thread that reports why the results of a run are not stored yet, while the caller prints the run's log.
pub fn report_pending_results(client: &Client, name: &str) {
    let client = client.clone().without_retries().without_lending().notifying(drop);
    let name = name.to_owned();
    std::thread::spawn(move || {
        std::thread::sleep(QUIET_PERIOD);
        // Ignore the result: the thread that prints the log reports how the run ended and whether the server is
        // reachable.
        drop(wait(&client, &name));
    });
}

/// Spawns a thread that prints a note whenever no server responds any more. This is needed because a request to a
/// machine that has lost power never fails by itself.
pub fn report_silent_server(client: &Client) {
    let client = client.clone();
    std::thread::spawn(move || {
        let mut was_ready = true;
        loop {
            std::thread::sleep(SERVER_CHECK);
            let is_ready = client.is_any_ready();
            if was_ready && !is_ready {
                note(format_args!(
                    "{} does not answer; waiting for it. After Ctrl-C, the same command continues the download",
                    client.server()
                ));
            }
            was_ready = is_ready;
        }
    });
}

/// Reports how a run ended, and returns the error that gives the matching exit code. With `quotes_log`, the report of a
/// failure includes the last lines of the log.
pub fn conclude(client: &Client, status: &RunStatus, quotes_log: bool) -> Result<(), CliError> {
    let outcome = (status.state != RunState::Completed).then(|| outcome::fetch(client, &status.name, None));
    // If a run did not execute to its end, its result is only in its summary and not in its status.
    let result = status.result.clone().or_else(|| outcome.as_ref()?.as_ref().ok()?.result.clone());
    let how = match (&result, status.count) {
        (Some(result), 1) => format!("{} ({result})", status.state),
        (_, 1) => status.state.to_string(),
        _ => {
            let counts = &status.elements;
            let parts =
                [(counts.completed, "completed"), (counts.failed, "failed"), (counts.canceled, "cancelled")];
            let some: Vec<String> = parts
                .iter()
                .filter(|(count, _)| *count > 0)
                .map(|(count, how)| format!("{count} {how}"))
                .collect();
            format!("{}: {} of {} elements", status.state, some.join(", "), status.count)
        }
    };
    note(format_args!("run {} {how}", status.name));
    status.notes.iter().for_each(note);
    match &outcome {
        Some(Ok(outcome)) => note_outcome(outcome, quotes_log),
        Some(Err(error)) if status.state == RunState::Failed => note(error),
        Some(Err(_)) | None => {}
    }
    match status.state {
        RunState::Completed => Ok(()),
        RunState::Canceled => Err(CliError::RunCanceled),
        _ => Err(CliError::RunFailed),
    }
}

fn note_outcome(outcome: &RunOutcome, quotes_log: bool) {
    let has_failed = outcome.state == RunState::Failed;
    if has_failed && let Some(usage) = &outcome.usage {
        note(format_args!("it {usage}"));
    }
    for part in &outcome.failures {
        note(part.format_line());
    }
    if has_failed
        && quotes_log
        && let Some(log) = &outcome.log
    {
        note(outcome::format_log(log));
    }
    for line in outcome::list_advice(outcome) {
        note(line);
    }
}
