//! Shows the trials of a sweep: as a table, and live while a command waits for it.

use super::table_report;
use crate::error::CliError;
use crate::output::note;
use crate::run_cost::format_run_cost;
use crate::table::{between, wide_table};
use crate::{outcome, printable};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tidegate_api::{RunDetails, RunOutcome, RunStatus, SweepView, TrialState, TrialView, TrialsQuery};
use tidegate_client::{Client, ClientError};
use tidegate_spec::{PipelineDocument, TRIAL_LIMIT, short_number};

/// The interval between polls of the trials.
const PAUSE: Duration = Duration::from_millis(500);
/// The number of rows in a table of trials that is printed only once.
pub const ROWS: usize = 20;

/// Returns `true` if the run `name` is a sweep. Returns `false` if the request fails, in which case the caller's next
/// request reports the unknown run or the unresponsive server.
pub fn is_sweep(client: &Client, name: &str) -> bool {
    client.clone().notifying(drop).run(name, None).is_ok_and(|run| PipelineDocument::is_sweep(&run.job))
}

/// Fetches the sweep `name` with its `rows` best trials.
pub fn best(client: &Client, name: &str, rows: usize) -> Result<SweepView, ClientError> {
    client.trials(name, &TrialsQuery { limit: Some(rows), ..TrialsQuery::default() })
}

/// Returns the name of `run`, or of its best trial so far if it is a sweep. Returns `None` if the sweep has no best
/// trial.
pub fn resolve_to_one_run(client: &Client, run: &RunDetails) -> Result<Option<String>, ClientError> {
    let name = &run.summary.name;
    if !PipelineDocument::is_sweep(&run.job) {
        return Ok(Some(name.clone()));
    }
    Ok(best(client, name, 1)?.best.map(|trial| trial.name))
}

pub(crate) fn in_state(client: &Client, name: &str, state: TrialState, rows: usize) -> Vec<TrialView> {
    let query = TrialsQuery { state: Some(state), limit: Some(rows), ..TrialsQuery::default() };
    client.trials(name, &query).map(|sweep| sweep.items).unwrap_or_default()
}

/// Waits until a sweep has ended. On a terminal, shows a live table meanwhile. Otherwise prints a line whenever more
/// trials have ended.
pub fn wait(client: &Client, name: &str) -> Result<RunStatus, CliError> {
    // Do not join the waiting thread, so that a print error ends the command immediately.
    let (sender, ended) = mpsc::channel();
    let waiter = client.clone();
    let run = name.to_owned();
    let screen = ProgressBar::no_length()
        .with_style(ProgressStyle::with_template("{msg}").map_err(anyhow::Error::from)?);
    let notes = screen.clone();
    std::thread::spawn(move || {
        sender.send(waiter.wait(&run, |text| notes.suspend(|| note(format_args!("run {run}: {text}")))))
    });
    let quiet = client.clone().without_retries().notifying(drop);
    let mut reported = 0;
    let mut has_reported_failure = false;
    let mut has_reported_notes = false;
    let mut status = None;
    let mut awaits_report = table_report::is_expected(&quiet, name);
    loop {
        let height =
            terminal_size::terminal_size_of(std::io::stderr()).map_or(24, |(_, rows)| usize::from(rows.0));
        let rows = height.saturating_sub(8).clamp(2, 50);
        // Ignore errors: the waiting thread reports an unreachable server.
        if let Ok(mut sweep) = best(&quiet, name, rows) {
            if awaits_report && let Some(report) = table_report::find(&quiet, &sweep) {
                awaits_report = false;
                screen.suspend(|| note(report));
            }
            if sweep.counts.failed > 0 && !has_reported_failure {
                has_reported_failure = true;
                screen.suspend(|| report_failure(&quiet, name));
            }
            if !screen.is_hidden() {
                // Also show running trials that are not among the best.
                let mut running = in_state(&quiet, name, TrialState::Running, rows / 2);
                running.retain(|trial| {
                    sweep.items.iter().take(rows - rows / 2).all(|shown| shown.number != trial.number)
                });
                sweep.items.retain(|shown| running.iter().all(|trial| shown.number != trial.number));
                sweep.items.truncate(rows - running.len());
                sweep.items.extend(running);
                screen.set_message(printable::lines(&table(&sweep)).into_owned());
            } else if status.is_none() && count_ended_trials(&sweep) != reported {
                reported = count_ended_trials(&sweep);
                note(summary(&sweep));
                // If there is no best trial yet, print the note that says why no trial has a value, instead of waiting
                // for all trials.
                if sweep.best.is_none() && !sweep.state.is_over() && !has_reported_notes {
                    has_reported_notes = !sweep.notes.is_empty();
                    sweep.notes.iter().for_each(note);
                }
            }
        }
        if let Some(status) = status {
            screen.finish_and_clear();
            return Ok(status?);
        }
        status = match ended.recv_timeout(PAUSE) {
            Err(RecvTimeoutError::Timeout) => None,
            status => Some(status.map_err(anyhow::Error::from)?),
        };
    }
}

/// Prints the result and the last lines of one failed trial of `sweep`. Trials often fail for the same reason, so
/// the first failure is enough.
fn report_failure(client: &Client, sweep: &str) {
    let Some(trial) = in_state(client, sweep, TrialState::Failed, 1).pop() else { return };
    let name = &trial.name;
    let workspace = client.workspace_option();
    let result = trial.result.as_ref().map(|result| format!(" ({result})")).unwrap_or_default();
    note(format_args!("trial {} failed{result}; see `tidegate run logs {name}{workspace}`", trial.number));
    match outcome::fetch(client, name, None) {
        Ok(RunOutcome { log: Some(log), .. }) => note(outcome::format_log(&log)),
        Ok(_) => {}
        // The sweep is still running, so keep waiting despite the error.
        Err(error) => note(error),
    }
}

fn count_ended_trials(sweep: &SweepView) -> u32 {
    let counts = &sweep.counts;
    counts.completed + counts.stopped + counts.failed + counts.canceled
}

/// Summarises `sweep` in one line, such as `12 of 40 trials ended (3 stopped), 4 running; best loss 0.031 in trial 7`.
fn summary(sweep: &SweepView) -> String {
    let some = |parts: &[(u32, &str)]| {
        Vec::from_iter(
            parts.iter().filter(|(count, _)| *count > 0).map(|(count, how)| format!("{count} {how}")),
        )
        .join(", ")
    };
    let counts = &sweep.counts;
    let ended = some(&[
        (counts.stopped, "stopped"),
        (counts.failed, "failed"),
        (counts.canceled, "cancelled"),
        (counts.reused, "reused"),
    ]);
    let open = some(&[(counts.running, "running"), (counts.queued, "queued")]);
    let best = sweep.best.as_ref().and_then(|best| {
        Some(format!(
            "; best {} {} in trial {}",
            sweep.metric.as_ref()?,
            short_number(best.value?),
            best.number
        ))
    });
    // A sweep that plans `TRIAL_LIMIT` trials is limited only by time, so omit the total.
    let planned = if sweep.planned < TRIAL_LIMIT { format!(" of {}", sweep.planned) } else { String::new() };
    let parts = [
        Some(format!("{}{planned} trials ended", count_ended_trials(sweep))),
        (!ended.is_empty()).then(|| format!(" ({ended})")),
        (!open.is_empty()).then(|| format!(", {open}")),
        best,
        describe_unfinished_leader(sweep),
        sweep.cost.as_ref().map(|cost| format!("; {}", format_run_cost(cost))),
    ];
    parts.into_iter().flatten().collect()
}

/// Describes the leading trial if it is still running and has a better value than the best one. Completed trials take
/// precedence, so without this the best value would seem to get worse when the first trial completes.
fn describe_unfinished_leader(sweep: &SweepView) -> Option<String> {
    let best = sweep.best.as_ref()?.value?;
    let leader = sweep.items.first().filter(|trial| trial.state == TrialState::Running)?;
    let value = leader.value?;
    let is_better = if sweep.goal.as_deref() == Some("minimize") { value < best } else { value > best };
    is_better.then(|| format!(", but trial {} still runs with {}", leader.number, short_number(value)))
}

/// Formats a parameter value exactly as the trial's command receives it.
pub fn exact(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Formats the trials of `sweep` as a table, followed by the sweep's summary and notes.
pub fn table(sweep: &SweepView) -> String {
    let rows: Vec<Vec<Option<String>>> = sweep.items.iter().map(|trial| row(sweep, trial)).collect();
    let named = |names: &[&str]| Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
    let metric = sweep.metric.as_deref().unwrap_or_default();
    let headings =
        [named(&["TRIAL", "STATE", metric, "STEP"]), sweep.parameters.clone(), named(&["DURATION", "NOTE"])]
            .concat();
    let shown = Vec::from_iter((0..headings.len()).filter(|at| rows.iter().any(|row| row[*at].is_some())));
    let cells = |row: &Vec<Option<String>>| {
        shown.iter().map(|at| row[*at].clone().unwrap_or_else(|| "-".to_owned())).collect()
    };
    let table = (!rows.is_empty())
        .then(|| wide_table(shown.iter().map(|at| headings[*at].clone()).collect(), rows.iter().map(cells)));
    let more =
        sweep.next_cursor.as_ref().map(|_| format!("... `tidegate run trials {}` lists all", sweep.name));
    table
        .into_iter()
        .chain(more)
        .chain([summary(sweep)])
        .chain(sweep.notes.iter().cloned())
        .collect::<Vec<_>>()
        .join("\n")
}

fn row(sweep: &SweepView, trial: &TrialView) -> Vec<Option<String>> {
    let value = |name: &String| {
        trial
            .values
            .get(name)
            .map(|value| value.as_f64().filter(|_| value.is_f64()).map_or_else(|| exact(value), short_number))
    };
    let started = trial.started_at.as_ref().filter(|_| trial.reused_from.is_none());
    let is_best = sweep.best.as_ref().is_some_and(|best| best.number == trial.number);
    let reused = trial.reused_from.as_ref().map(|run| format!("reused from {run}"));
    let result = trial.result.clone().filter(|_| trial.state != TrialState::Completed);
    let diverged = (trial.last_step.is_some() && trial.last_value.is_none()).then(|| "diverged".to_owned());
    let notes: Vec<String> =
        is_best.then(|| "best".to_owned()).into_iter().chain(diverged).chain(reused).chain(result).collect();
    let has_steps = trial.reports > 1 || trial.step != Some(0);
    let step = trial.step.filter(|_| has_steps).map(|step| step.to_string());
    let first =
        [Some(trial.name.clone()), Some(trial.state.to_string()), trial.value.map(short_number), step];
    let last = [
        started.map(|from| between(Some(from), trial.ended_at.as_ref())),
        (!notes.is_empty()).then(|| notes.join("; ")),
    ];
    first.into_iter().chain(sweep.parameters.iter().map(value)).chain(last).collect()
}
