//! Gathers what a message says about an ended run: the cause of a failure, the end of its log, and its metrics.

use crate::error::{ReconcileResult, internal};
use crate::runs::history::{self, HistoryAttempt};
use crate::services::Services;
use tidegate_api::remove_colours;
use tidegate_scheduler::State;
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::message::End;
use tidegate_scheduler::time::WallMicros;
use tidegate_spec::ArrayIndices;
use tidegate_store::tracking::{ItemKind, job_run_id};
use tidegate_store::{AttemptRow, RunHistory};
use tidegate_wire::bulk::LogStream;

const LOG_BYTES: u64 = 8192;
const LOG_LINES: usize = 20;
const METRICS: usize = 20;

/// The attempt that made a run fail.
pub(super) struct FailedAttempt {
    /// The arguments by which `tidegate logs` finds the attempt.
    pub(super) selector: String,
    /// The cause, if it is in Tidegate's own words. Other causes may quote what a program has printed.
    pub(super) plain_cause: Option<String>,
    pub(super) is_out_of_memory: bool,
    pub(super) is_timed_out: bool,
    attempt: HistoryAttempt,
}

/// Returns the attempt of the first failed element. If the run has been retried since, returns its last failure up to
/// `ended`.
fn find_failed_row(
    history: &RunHistory,
    id: RunId,
    ended: WallMicros,
) -> ReconcileResult<Option<AttemptRow>> {
    let is_cause = |row: &AttemptRow| {
        row.ended.is_some_and(|at| at <= ended)
            && row.report.as_ref().is_some_and(|report| !matches!(report.end, End::Succeeded | End::Stopped))
    };
    let mut found = history.list_failed_attempts(id, 64)?.into_iter().find(is_cause);
    if found.is_none() {
        history.scan_attempts(id, &mut |row| {
            if row.accepted() && is_cause(&row) {
                found = Some(row);
            }
        })?;
    }
    Ok(found)
}

/// Returns the indices by which users name the elements of a run.
async fn load_indices(app: &Services, id: RunId) -> ReconcileResult<ArrayIndices> {
    let (_, body) = history::run(app, id).await?;
    Ok(ArrayIndices::of_job(&serde_json::from_slice(&body).map_err(internal)?))
}

/// Finds the failed attempt of a run, or of its first failed step.
pub(super) async fn find_failure(
    app: &Services,
    state: &State,
    mut id: RunId,
    ended: WallMicros,
) -> ReconcileResult<Option<FailedAttempt>> {
    let has_failed = |id: &RunId| state.run(*id).is_some_and(|run| run.ending() == Some(Ending::Failed));
    while state.has_steps(id) {
        let Some(step) = state.trees().children(id).find(has_failed) else { return Ok(None) };
        id = step;
    }
    let row = history::query(app, move |history| find_failed_row(history, id, ended)).await?;
    let (Some(run), Some(row)) = (state.run(id), row) else { return Ok(None) };
    let end = row.report.as_ref().map(|report| report.end.clone());
    let index = load_indices(app, id).await?.index(row.slot.element);
    let element = if run.elements.count() > 1 { format!(" --element {index}") } else { String::new() };
    Ok(Some(FailedAttempt {
        selector: format!("{}{element}", run.name),
        is_out_of_memory: matches!(end, Some(End::Signaled { out_of_memory: true, .. })),
        is_timed_out: end == Some(End::TimedOut),
        plain_cause: end
            .filter(|end| {
                matches!(end, End::Exited { .. } | End::Signaled { .. } | End::TimedOut | End::Stalled { .. })
            })
            .map(|end| end.to_string()),
        attempt: HistoryAttempt::read(row)?,
    }))
}

impl FailedAttempt {
    /// Reads the last lines of standard error, or of standard output if there are none. The node masked secrets before
    /// it wrote the log.
    pub(super) async fn read_last_lines(&self, app: &Services) -> ReconcileResult<Vec<String>> {
        let log = self.attempt.log(LogStream::Stderr).or_else(|| self.attempt.log(LogStream::Stdout));
        let Some(log) = log else { return Ok(Vec::new()) };
        Ok(select_last_lines(&String::from_utf8_lossy(&history::read_tail(app, &log, LOG_BYTES).await?)))
    }
}

/// Returns the last lines as a terminal would show them: without colours, and with a progress bar's final state.
fn select_last_lines(log: &str) -> Vec<String> {
    let shown = log.trim_end().lines().rev().take(LOG_LINES).filter_map(|line| line.rsplit('\r').next());
    let mut lines: Vec<String> =
        shown.map(|line| format!("{:.500}", tidegate_spec::hide_passwords(&remove_colours(line)))).collect();
    lines.reverse();
    lines
}

/// Returns a line with the last value of each metric of a run, or of its steps.
pub(super) async fn list_metrics(app: &Services, state: &State, id: RunId) -> ReconcileResult<Vec<String>> {
    let Some(run) = state.run(id) else { return Ok(Vec::new()) };
    let workspace = state.workspace_name(run.workspace).to_owned();
    let is_array = run.elements.count() > 1 && run.gang().is_none();
    let mut sources = vec![(job_run_id(id, 0), String::new())];
    if is_array {
        let indices = load_indices(app, id).await?;
        sources = (0..run.elements.count())
            .take(100)
            .map(|at| (job_run_id(id, at), format!("element {}: ", indices.index(at))))
            .collect();
    } else if state.has_steps(id) {
        let steps = state.trees().children(id).take(100);
        sources.extend(
            steps.filter_map(|step| Some((job_run_id(step, 0), format!("{}: ", state.run(step)?.name)))),
        );
    }
    history::query(app, move |history| {
        let mut lines = Vec::new();
        for (key, prefix) in sources {
            let item = history.find_tracked(&workspace, ItemKind::Run, &key)?;
            for (name, points) in
                history.with_values(Vec::from_iter(item))?.into_iter().flat_map(|(_, values)| values.metrics)
            {
                if lines.len() == METRICS {
                    lines.push("(and more)".to_owned());
                    return Ok(lines);
                }
                lines.push(format!("{prefix}{name} = {}", points.last.value));
            }
        }
        Ok(lines)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_log_reads_as_in_a_terminal() {
        let lines = select_last_lines(&("old\n".repeat(30) + "10%\r90%\r\n\x1b[31mError\x1b[0m\n\n"));
        assert_eq!(lines[LOG_LINES - 3..], ["old", "90%", "Error"]);
    }
}
