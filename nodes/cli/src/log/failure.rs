//! Quotes the last lines that a failed run has printed, which usually say why it failed.

use crate::error::CliError;
use crate::failures::{fetch_failures, part_name};
use crate::follow::trials;
use crate::output::note;
use crate::shell_record::ShellRecord;
use crate::table::cut;
use std::path::Path;
use tidegate_api::{RunDetails, RunState, TrialState};
use tidegate_client::{Client, LogAttempts, RunLogReader, RunOutputStream};
use tidegate_spec::{ArrayIndices, CommandJob, PipelineDocument, is_logged_address};
use tidegate_wire::run_text::HOST_PROGRAMS;

const QUOTE: &str = "  | ";
const LINES: usize = 10;
const LINE_WIDTH: usize = 500;
/// The maximum number of bytes that are kept of a log, because a progress bar can make a single line as long as the
/// whole log.
const KEPT_BYTES: usize = 64 << 10;

/// Returns the quoted last lines of a failed run, and the command that prints the whole log. Without an `element`, the
/// lines are those of the first element, step or trial that failed. Returns `None` if nothing failed or nothing was
/// printed.
pub(crate) fn last_lines(client: &Client, run: &RunDetails, element: Option<u32>) -> Option<String> {
    if run.summary.state != RunState::Failed {
        return None;
    }
    // Do not fail if the log is unavailable, because reporting the run's result matters more.
    quote(&client.clone().without_retries(), run, element).unwrap_or_else(|error| {
        let logs = format!("tidegate logs {}{}", run.summary.name, client.workspace_option());
        Some(format!("the log cannot be read now ({error}); try `{logs}`"))
    })
}

/// Prints possible remedies for the failure of `run`, preceded by the last lines of its log if `quotes_log` is set.
pub(crate) fn note_cause(client: &Client, run: &RunDetails, quotes_log: bool) {
    let Some(lines) = last_lines(client, run, None) else { return };
    if quotes_log {
        note(&lines);
    }
    suggest_remedies(run, &lines).into_iter().for_each(note);
}

/// Returns the differences from the submitting shell that may explain the [`last_lines`] of a run, each with its remedy.
pub(crate) fn suggest_remedies(run: &RunDetails, last_lines: &str) -> Vec<String> {
    let log = last_lines.lines().filter_map(|line| line.strip_prefix(QUOTE)).collect::<Vec<_>>().join("\n");
    let mut record = ShellRecord::from_properties(&run.properties);
    // A copied run inherits the original's shell record, so ignore the recorded environment if the run had its own.
    record.environment.take_if(|_| !run.attempts.is_empty() && !is_on_host(run));
    let job = CommandJob::from_json(&run.job).ok();
    if let Some(earlier) = job.as_ref().and_then(find_unused_predecessor)
        && let Some(remedy) = record.suggest_earlier_run(earlier, &log)
    {
        return vec![remedy];
    }
    let mut remedies = record.explain_failure(&log);
    if [r"\r'", r"\r’", "^M: bad interpreter"].iter().any(|sign| log.contains(sign))
        && !log.contains("Traceback")
    {
        remedies.push("a script seems to have Windows line endings (CRLF); save it with LF".to_owned());
    }
    if log.contains("ModuleNotFoundError") && !is_on_host(run) {
        remedies.extend(job.as_ref().and_then(suggest_extras));
    }
    // If the submitting shell had no active environment either, only the log reveals that packages are missing.
    if record.environment.is_none()
        && is_on_host(run)
        && !allows_venv(run)
        && log.contains("ModuleNotFoundError")
    {
        remedies.push(match find_package_list() {
            Some(file) => format!("{file} was not installed; submit with `--environment {file}`"),
            None => {
                "to install packages, list them in a file and submit with `--environment requirements.txt`"
                    .to_owned()
            }
        });
    }
    remedies
}

/// Returns the last run that `job` waits for, unless the job has the files of some run.
fn find_unused_predecessor(job: &CommandJob) -> Option<&str> {
    let has_files = job.properties.values().flatten().any(|value| is_logged_address(value));
    job.tidegate.after.last().filter(|_| !has_files).map(|after| after.run.as_str())
}

/// Returns a hint that names the extras and groups of the job's project that were not selected.
fn suggest_extras(job: &CommandJob) -> Option<String> {
    let project = job.environment.definition()?.project.as_ref()?;
    if project.package.is_some() {
        let hint = "if the module is in another member of the workspace, submit from the workspace's root with \
                    `--environment MEMBER/pyproject.toml`; add `[NAME]` to that for an extra or a group";
        return Some(hint.to_owned());
    }
    let whole: toml::Table = project.pyproject.parse().ok()?;
    let tables = [
        whole.get("project").and_then(|keys| keys.get("optional-dependencies")),
        whole.get("dependency-groups"),
    ];
    let mut selected: Vec<String> = project.extras.iter().chain(&project.groups).cloned().collect();
    let names = tables.into_iter().flatten().filter_map(toml::Value::as_table).flat_map(toml::Table::keys);
    let others: Vec<String> = names
        .map(|name| name.to_lowercase().replace(['_', '.'], "-"))
        .filter(|name| !selected.contains(name))
        .collect();
    selected.push(others.first()?.clone());
    let hint = format!(
        "the module may be in one of the project's extras or groups ({}); select them as in `--environment 'pyproject.toml[{}]'`",
        others.join(", "),
        selected.join(",")
    );
    Some(crate::printable::one_line(&hint).into_owned())
}

/// Returns the file in the current directory that most likely lists the project's packages, if any.
pub(crate) fn find_package_list() -> Option<&'static str> {
    let files = [
        "uv.lock",
        "requirements.txt",
        "pyproject.toml",
        "environment.yml",
        "environment.yaml",
        "conda.yaml",
    ];
    files.into_iter().find(|file| Path::new(file).is_file())
}

/// Warns if the packages of an ended run were to be installed with `venv`, and its node could not do that.
pub(crate) fn warn_about_packages(client: &Client, name: &str) {
    let show = format!("tidegate run show {name}{}", client.workspace_option());
    match client.clone().without_retries().run(name, None) {
        Ok(run) if is_on_host(&run) => note(format_args!(
            "warning: no packages were installed, so the run used {HOST_PROGRAMS}; `{show}` says why"
        )),
        Ok(_) => {}
        Err(error) => {
            note(format_args!("cannot tell whether packages were installed ({error}); try `{show}`"))
        }
    }
}

fn is_on_host(run: &RunDetails) -> bool {
    run.attempts.last().is_some_and(|attempt| attempt.environment.as_deref() == Some(HOST_PROGRAMS))
}

/// Returns `true` if the run's node was allowed to install its packages with `venv` and pip.
pub(crate) fn allows_venv(run: &RunDetails) -> bool {
    CommandJob::from_json(&run.job).is_ok_and(|job| job.environment.allows_venv())
}

fn quote(client: &Client, run: &RunDetails, element: Option<u32>) -> Result<Option<String>, CliError> {
    let name = &run.summary.name;
    if run.summary.steps.is_some() {
        let Some(child) = find_failed_child(client, run)? else { return Ok(None) };
        return quote(client, &client.run(&child, None)?, None);
    }
    let element = match element {
        _ if run.summary.count == 1 => None,
        None => fetch_failures(client, name)?.first().and_then(|group| group.elements.first().copied()),
        chosen => chosen,
    };
    // The result of a failed build already includes the last log lines.
    let is_quoted = run.summary.result.as_ref().is_some_and(|result| result.contains('\n'));
    if is_quoted || (element.is_none() && run.attempts.is_empty()) {
        return Ok(None);
    }
    let index = element.map(|element| ArrayIndices::of_job(&run.job).index(element));
    let part = index.map(|index| format!(" --{} {index}", part_name(run))).unwrap_or_default();
    for (stream, label) in [(RunOutputStream::Stderr, "stderr"), (RunOutputStream::Stdout, "stdout")] {
        let mut end = Vec::new();
        let mut log = RunLogReader::new(client, (name, element), LogAttempts::Latest, stream);
        log.read_present::<CliError>(Some(LINES), |_, chunk| {
            end.extend(chunk);
            end.drain(..end.len().saturating_sub(KEPT_BYTES));
            Ok(())
        })?;
        let lines = quote_lines(&String::from_utf8_lossy(&end));
        if !lines.is_empty() {
            let logs = format!("tidegate logs {name}{part}{}", client.workspace_option());
            return Ok(Some(format!("last lines of {label}:\n{lines}for the full log: `{logs}`")));
        }
    }
    Ok(None)
}

fn find_failed_child(client: &Client, parent: &RunDetails) -> Result<Option<String>, CliError> {
    let name = &parent.summary.name;
    if PipelineDocument::is_sweep(&parent.job) {
        return Ok(trials::in_state(client, name, TrialState::Failed, 1).pop().map(|trial| trial.name));
    }
    let mut steps = client.run_tree(name)?.into_iter();
    Ok(steps
        .find(|step| step.state == Some(RunState::Failed) && step.pool.is_some())
        .and_then(|step| step.name))
}

/// Prefixes each line of `text` with a bar, keeping only what a terminal would still show after carriage returns.
fn quote_lines(text: &str) -> String {
    let shown = text.trim_end().lines().filter_map(|line| line.trim_end().rsplit('\r').next());
    shown.map(|line| format!("{QUOTE}{}\n", cut(&tidegate_api::remove_colours(line), LINE_WIDTH))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_excerpt_strips_progress_bars_and_colours() {
        assert_eq!(quote_lines("1%\r99%\r\n\x1b[1;31mKeyError\x1b[0m: x\n\n"), "  | 99%\n  | KeyError: x\n");
        assert_eq!(quote_lines(" \n"), "");
    }
}
