//! Prints errors as JSON, for scripts that set `TIDEGATE_ERROR_FORMAT`.

use super::{CliError, report};
use serde_json::{Value, json};
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use tidegate_os::env_vars::TIDEGATE_ERROR_FORMAT;
use tidegate_types::action::in_workspace;

/// Whether this process has printed an error as JSON.
static HAS_PRINTED: AtomicBool = AtomicBool::new(false);

pub fn is_requested() -> bool {
    std::env::var_os(TIDEGATE_ERROR_FORMAT).is_some_and(|format| format == "json")
}

/// Fails if the variable names no format, so that a script does not find out only at its first error.
pub fn check_variable() -> Result<(), CliError> {
    let format = std::env::var_os(TIDEGATE_ERROR_FORMAT).unwrap_or_default();
    if format.is_empty() || format == "json" || format == "text" {
        return Ok(());
    }
    Err(CliError::Usage(format!(
        "{TIDEGATE_ERROR_FORMAT} is `{}`, but can only be `json` or `text`",
        format.display()
    )))
}

/// Prints `error` as one line on standard error. The commands that it suggests name `workspace`.
pub(super) fn print(error: &CliError, workspace: &str) {
    let has_printed = HAS_PRINTED.swap(true, Ordering::Relaxed);
    let is_repeated = has_printed && matches!(error, CliError::Reported(_));
    if is_repeated || matches!(error, CliError::Interrupted | CliError::OutputClosed) {
        return;
    }
    // Nothing can be done if standard error is closed.
    drop(writeln!(std::io::stderr(), "{}", convert(error, workspace)));
}

fn convert(error: &CliError, workspace: &str) -> Value {
    let text = crate::printable::shorten(&in_workspace(&describe(error), workspace));
    let mut object = json!({"type": classify(error), "message": text, "commands": list_commands(&text)});
    if let Some(problem) = error.refusal() {
        object["problem"] = json!(problem);
    }
    if let Some(run) = error.run_in_doubt() {
        object["run"] = run.into();
    }
    let findings = report::list_findings(error);
    if !findings.is_empty() {
        object["findings"] = findings.into();
    }
    object
}

fn classify(error: &CliError) -> &str {
    match error {
        CliError::Refused(problem) | CliError::RefusedAt { problem, .. } => problem.word(),
        CliError::Explained(error, _) => classify(error),
        CliError::RunFailed | CliError::Reported(_) | CliError::Command(_) => "failed",
        CliError::RunCanceled => "canceled",
        CliError::Usage(_) => "usage",
        CliError::Spec(_) => "invalid-file",
        CliError::Unreachable(_) => "unreachable",
        CliError::InDoubt { .. } => "in-doubt",
        CliError::Untrusted(_) => "untrusted",
        CliError::TimedOut(_) => "timeout",
        CliError::Broken(_) => "connection-lost",
        CliError::Damaged(_) => "damaged",
        CliError::LeftCluster(_) => "left-cluster",
        CliError::Local(_) | CliError::Interrupted | CliError::OutputClosed => "local",
    }
}

/// Returns the message of `error`, without the lines of a file that it points to.
fn describe(error: &CliError) -> String {
    match error {
        CliError::RunFailed | CliError::Reported(_) => {
            "the run or the command has failed; see the earlier messages".to_owned()
        }
        CliError::RunCanceled => "the run was cancelled".to_owned(),
        CliError::Command(code) => format!("the program has exited with {code}"),
        CliError::Spec(errors) => errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
        CliError::Explained(error, cause) => format!("{}\n{cause}", describe(error)),
        other => other.to_string().trim_start_matches("error: ").to_owned(),
    }
}

/// Returns the commands that `text` suggests. Messages put each of them between backticks.
fn list_commands(text: &str) -> Vec<&str> {
    let starts = text.match_indices("`tidegate ").map(|(at, _)| &text[at + 1..]);
    starts.filter_map(|rest| Some(rest.split_once('`')?.0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::Problem;

    #[test]
    fn a_refusal_has_the_type_of_its_problem_and_commands_for_its_workspace() {
        let problem =
            Problem::new(404, "unknown-run", "No run", "there is no run `a`; see `tidegate run list`");
        let error = CliError::Explained(Box::new(problem.into()), "or ask `tidegate status`".to_owned());
        let object = convert(&error, "lab");
        assert_eq!(object["type"], "unknown-run");
        assert_eq!(object["commands"], json!(["tidegate run list --workspace lab", "tidegate status"]));
        assert_eq!(object["problem"]["status"], 404);
        assert!(object["message"].as_str().is_some_and(|text| text.starts_with("there is no run `a`")));
    }
}
