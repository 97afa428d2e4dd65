//! Prints the server's summary of a run: what has failed, the last lines of its log, and how to go on.

use crate::log::packages::find_package_list;
use crate::printable::one_line;
use tidegate_api::{LogExcerpt, RunAdvice, RunDetails, RunOutcome, RunState};
use tidegate_client::{Client, ClientError};

/// The number of lines that are quoted of each stream.
const LINES: usize = 10;

/// Fetches the summary of a run. Callers only print its error, because the run's result matters more.
pub(crate) fn fetch(client: &Client, name: &str, element: Option<u32>) -> Result<RunOutcome, UnknownOutcome> {
    let client = &client.clone().without_retries();
    client.outcome(name, element).map_err(|cause| UnknownOutcome {
        cause: Box::new(cause),
        target: format!("{name}{}", client.workspace_option()),
    })
}

/// The summary of a run cannot be fetched.
#[derive(Debug, thiserror::Error)]
#[error("the log cannot be read now ({cause}); try `tidegate logs {target}`")]
pub(crate) struct UnknownOutcome {
    cause: Box<ClientError>,
    target: String,
}

/// Returns the last lines and the advice for a run that has failed or was cancelled, if there are any.
pub fn describe(client: &Client, run: &RunDetails) -> Option<String> {
    let has_failed = run.summary.state == RunState::Failed;
    if !has_failed && run.summary.state != RunState::Canceled {
        return None;
    }
    let outcome = match fetch(client, &run.summary.name, Some(run.element)) {
        Ok(outcome) => outcome,
        Err(error) => return has_failed.then(|| error.to_string()),
    };
    let mut lines = Vec::from_iter(outcome.log.as_ref().map(format_log));
    lines.extend(list_advice(&outcome));
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Quotes the end of each stream, and names the command that prints the whole log.
pub(crate) fn format_log(log: &LogExcerpt) -> String {
    let mut text = String::new();
    for end in &log.streams {
        text += &format!("last lines of {}:\n", end.stream);
        for line in &end.lines[end.lines.len().saturating_sub(LINES)..] {
            text += &format!("  | {line}\n");
        }
    }
    format!("{text}for the full log: `{}`", log.command)
}

/// Returns a line for each piece of advice. Only the client can name the local file that lists missing packages.
pub(crate) fn list_advice(outcome: &RunOutcome) -> Vec<String> {
    let format_line = |advice: &RunAdvice| {
        if advice.kind == RunAdvice::PACKAGES
            && let Some(file) = find_package_list()
        {
            return format!("{file} was not installed; submit with `--environment {file}`");
        }
        one_line(&advice.text).into_owned()
    };
    outcome.advice.iter().map(format_line).collect()
}
