//! Reads runs and attempts from run history, on threads that may block.

use crate::app::{App, blocking};
use crate::body_stream::blob_body;
use crate::problem::{ApiError, internal, not_found};
use futures_util::TryStreamExt;
use tidegate_api::{RunState, format_wall};
use tidegate_scheduler::event::What;
use tidegate_scheduler::forecast::money;
use tidegate_scheduler::ids::{Fence, NodeId, RunId, Slot};
use tidegate_scheduler::message::{End, Report};
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_spec::ArrayIndices;
use tidegate_store::{AttemptRow, Digest, EventFilter, RunHistory, RunRow};
use tidegate_wire::artifacts::{Artifacts, StoredLog};
use tidegate_wire::bulk::LogStream;
use tidegate_wire::log_copy::LOG_MAY_LACK_END;

/// A run can have any number of events. Notes are made from the latest ones only.
const MAX_EVENTS: u32 = 1000;
/// In a note about the first failure of a distributed run. Each of its instances has the same note.
const FIRST_FAILURE: &str = " failed first, ";
/// A note that matters for a whole run contains one of these (see the agent's notes): its results are incomplete, or it says
/// what failed first.
const RUN_NOTE_WORDS: [&str; 3] = ["kept", "incomplete", FIRST_FAILURE];
/// For an array run, missing results are reported for this many elements at most.
const MAX_ELEMENTS: u32 = 10;
/// The last line of a log is looked for in so many bytes.
const LAST_LINE_BYTES: u64 = 1024;

/// Queries history once it contains every change that the core has announced.
pub(crate) async fn query<T: Send + 'static>(
    app: &App,
    read: impl FnOnce(&RunHistory) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let history = app.controller.complete_history().await?;
    blocking(move || read(&history)).await
}

/// The history row of a run, and its job as submitted.
pub(crate) async fn run(app: &App, run: RunId) -> Result<(RunRow, Vec<u8>), ApiError> {
    let found = query(app, move |history| Ok(history.run(run)?.zip(history.body(run)?))).await?;
    found.ok_or_else(|| {
        not_found(
            "run history has no record of this run: it was removed a moment ago, or given up with a lost `history.db`. In that \
             case `tidegate run delete NAME` frees its name",
        )
    })
}

/// The index by which people know an element.
fn index_of(history: &RunHistory, slot: Slot) -> Result<u32, ApiError> {
    let job =
        history.body(slot.run)?.map(|body| serde_json::from_slice(&body)).transpose().map_err(internal)?;
    Ok(ArrayIndices::of_job(&job.unwrap_or_default()).index(slot.element))
}

/// Notes on what happened to a run while it was queued, oldest first.
pub(crate) async fn queue_notes(app: &App, run: RunId) -> Result<Vec<String>, ApiError> {
    query(app, move |history| {
        let mut lines = Vec::new();
        let mut idle_nodes = IdleGangNodes::default();
        for event in history.events(EventFilter::Run(run), None, MAX_EVENTS)?.items {
            let at = format_wall(event.wall);
            match event.what {
                What::Promoted { band, .. } => {
                    let band = format!("{band:?}").to_lowercase();
                    lines.push(format!("raised to priority band {band} after a long wait ({at})"));
                }
                What::PrerequisiteNotMet { after, .. } => {
                    let name = history.run(after)?.map_or_else(|| after.to_string(), |row| row.submit.name);
                    lines.push(format!(
                        "canceled, because it depends on run {name}, which did not end as required ({at})"
                    ));
                }
                What::Moved { pool, .. } => lines.push(format!("moved to pool {pool} ({at})")),
                What::Preempted { slot, by, .. } => {
                    let name = history.run(by)?.map_or_else(|| by.to_string(), |row| row.submit.name);
                    let subject = if slot.element == 0 {
                        "the run".to_owned()
                    } else {
                        format!("element {}", index_of(history, slot)?)
                    };
                    lines.push(format!("{subject} was stopped for run {name} and queued again ({at})"));
                }
                What::Incomplete { idle_ms, cost_micros, .. } => idle_nodes.add(idle_ms, cost_micros),
                _ => {}
            }
        }
        lines.reverse();
        lines.extend(idle_nodes.note());
        Ok(lines)
    })
    .await
}

/// Nodes that were reserved for a gang and released unused, because the other nodes could not be obtained.
#[derive(Clone, Copy, Debug, Default)]
struct IdleGangNodes {
    nodes: u64,
    idle_ms: u64,
    cost_micros: u64,
}

impl IdleGangNodes {
    fn add(&mut self, idle_ms: u64, cost_micros: u64) {
        self.nodes += 1;
        self.idle_ms += idle_ms;
        self.cost_micros += cost_micros;
    }

    fn note(self) -> Option<String> {
        let nodes =
            if self.nodes == 1 { "1 node was".to_owned() } else { format!("{} nodes were", self.nodes) };
        let cost = match self.cost_micros {
            0 => String::new(),
            micros => format!(", which cost {}", money(micros)),
        };
        let idle = Millis(self.idle_ms);
        (self.nodes > 0).then(|| {
            format!("{nodes} reserved for this run and released unused, because the others could not be obtained: {idle} idle in total{cost}")
        })
    }
}

/// Notes on logs and outputs that could not be kept, and on the first failure of a distributed run. For an array run, those
/// of the first elements that have such notes.
pub(crate) async fn missing_result_notes(app: &App, run: RunId, count: u32) -> Result<Vec<String>, ApiError> {
    query(app, move |history| {
        let mut lines = Vec::new();
        for attempt in history.accepted_attempts_with_words(run, &RUN_NOTE_WORDS, MAX_ELEMENTS)? {
            let notes = attempt.report.map(|report| report.notes).unwrap_or_default();
            for note in notes.into_iter().filter(|note| RUN_NOTE_WORDS.iter().any(|word| note.contains(word)))
            {
                let of_all = count == 1 || note.contains(FIRST_FAILURE);
                let line = if of_all {
                    note
                } else {
                    format!("element {}: {note}", index_of(history, attempt.slot)?)
                };
                if !lines.contains(&line) {
                    lines.push(line);
                }
            }
        }
        Ok(lines)
    })
    .await
}

/// All attempts of an element, oldest first.
pub(crate) async fn attempts(app: &App, slot: Slot) -> Result<Vec<HistoryAttempt>, ApiError> {
    let mut attempts = Vec::new();
    for mut row in query(app, move |history| Ok(history.attempts(slot)?)).await? {
        // History gets the logs of a lost attempt a moment after its end, and only once all controllers are upgraded.
        if let (Some(ended), None) = (row.ended, &row.report) {
            row.report = copied_logs(app, row.fence).await.map(|report| Report { ended, ..report });
        }
        attempts.push(HistoryAttempt::read(row)?);
    }
    Ok(attempts)
}

/// An attempt whose node is silent, with the logs that this controller has copied. `None` if it has no copy.
pub(crate) async fn silent_attempt(app: &App, fence: Fence) -> Result<Option<HistoryAttempt>, ApiError> {
    let Some(report) = copied_logs(app, fence).await else { return Ok(None) };
    let row = query(app, move |history| Ok(history.attempt(fence)?)).await?;
    row.map(|row| HistoryAttempt::read(AttemptRow { report: Some(report), ..row })).transpose()
}

/// A full disk must not keep a client from all else that is known about a run.
async fn copied_logs(app: &App, fence: Fence) -> Option<Report> {
    app.controller.copied_logs(fence).await.unwrap_or_else(|error| {
        tracing::warn!(%fence, %error, "the copy of an attempt's logs cannot be read now");
        None
    })
}

/// An attempt as history records it.
#[derive(Clone, Debug)]
pub(crate) struct HistoryAttempt {
    pub(crate) attempt: u32,
    pub(crate) fence: Fence,
    pub(crate) node: NodeId,
    /// The element's result is that of this attempt.
    pub(crate) accepted: bool,
    pub(crate) started: Option<WallMicros>,
    pub(crate) ended: Option<WallMicros>,
    pub(crate) cpu_micros: Option<u64>,
    pub(crate) max_rss_kib: Option<u64>,
    /// Logs and outputs. `None` while the attempt runs, and if its node was lost before any log was copied.
    pub(crate) artifacts: Option<Artifacts>,
    pub(crate) notes: Vec<String>,
    end: Option<End>,
    reason: Option<String>,
}

impl HistoryAttempt {
    pub(crate) fn read(row: AttemptRow) -> Result<HistoryAttempt, ApiError> {
        let accepted = row.accepted();
        let report = row.report;
        // Of a lost attempt only the logs and the start time are known.
        let measured = report.as_ref().filter(|report| !report.end.is_system() || report.max_rss_kib > 0);
        let artifacts = report.as_ref().map(|report| Artifacts::decode(&report.artifacts)).transpose();
        Ok(HistoryAttempt {
            attempt: row.attempt,
            fence: row.fence,
            node: row.node,
            accepted,
            started: report.as_ref().map(|report| report.started),
            ended: report.as_ref().map(|report| report.ended).or(row.ended),
            cpu_micros: measured.map(|report| report.cpu_micros),
            max_rss_kib: measured.map(|report| report.max_rss_kib),
            artifacts: artifacts.map_err(|error| internal(format!("attempt {}: {error}", row.fence)))?,
            notes: report.as_ref().map(|report| report.notes.clone()).unwrap_or_default(),
            end: report.map(|report| report.end),
            reason: row.reason,
        })
    }

    pub(crate) fn exit_code(&self) -> Option<i32> {
        self.end.as_ref().and_then(exit_code)
    }

    /// How the attempt ended, as text.
    pub(crate) fn result(&self) -> Option<String> {
        self.result_by(|end| tidegate_spec::hide_passwords(&end.to_string()).into_owned())
    }

    /// How the attempt ended. `in_words` knows the limits of its run.
    pub(crate) fn result_by(&self, in_words: impl Fn(&End) -> String) -> Option<String> {
        if self.node == NodeId::NONE {
            return self.notes.first().cloned();
        }
        let result = self.reason.clone().or_else(|| self.end.as_ref().map(in_words))?;
        let has_failed = matches!(self.end, Some(End::Exited { .. } | End::Signaled { .. }));
        let was_full = self.artifacts.as_ref().is_some_and(|artifacts| artifacts.disk_was_full);
        Some(if has_failed && was_full { format!("{result}: the node's disk was full") } else { result })
    }

    /// The last line of its standard error, where Tidegate's own programs in a run say why they fail.
    pub(crate) async fn last_error(&self, app: &App) -> Option<String> {
        let log = self.log(LogStream::Stderr).filter(|_| matches!(self.end, Some(End::Exited { .. })))?;
        let read = async {
            let from = log.kept.saturating_sub(LAST_LINE_BYTES);
            let Some((_, body)) = blob_body(app, log.digest, from).await? else { return Ok(Vec::new()) };
            body.map_ok(Vec::from).try_concat().await.map_err(internal)
        };
        // The failure itself must be noted, also without its cause.
        let end = read.await.inspect_err(|problem: &ApiError| tracing::warn!(fence = %self.fence, reason = problem.detail, "a log cannot be read now"));
        let end = String::from_utf8_lossy(&end.ok()?).into_owned();
        let line = end.trim_end().lines().last()?.trim_start_matches("error: ");
        Some(tidegate_spec::hide_passwords(line).chars().filter(|it| !it.is_control()).take(400).collect())
    }

    /// The state according to history. The core knows the exact state of an attempt that still runs.
    pub(crate) fn state(&self) -> RunState {
        match &self.end {
            Some(End::Succeeded) => RunState::Completed,
            Some(End::Stopped) => RunState::Canceled,
            Some(_) => RunState::Failed,
            None if self.ended.is_some() => RunState::Failed,
            None => RunState::Preparing,
        }
    }

    pub(crate) fn log_may_lack_end(&self) -> bool {
        self.notes.iter().any(|note| note == LOG_MAY_LACK_END)
    }

    pub(crate) fn log(&self, stream: LogStream) -> Option<StoredLog> {
        let artifacts = self.artifacts.as_ref()?;
        match stream {
            LogStream::Stdout => artifacts.stdout.clone(),
            LogStream::Stderr => artifacts.stderr.clone(),
            LogStream::Order => artifacts.order.clone(),
        }
    }

    /// The attempt's outputs by name: those that the job names, and `default` with the folders `outputs/` and `logs/`.
    pub(crate) fn outputs(&self) -> Vec<(String, Digest)> {
        let Some(artifacts) = &self.artifacts else { return Vec::new() };
        let default = artifacts.default.map(|tree| ("default".to_owned(), tree));
        default.into_iter().chain(artifacts.named.iter().cloned()).collect()
    }
}

/// The exit code. A command that was ended by a signal gets 128 plus the signal's number, as in a shell.
pub(crate) fn exit_code(end: &End) -> Option<i32> {
    match end {
        End::Succeeded => Some(0),
        End::Exited { code } => Some(*code),
        End::Signaled { signal, .. } => Some(128 + signal),
        End::TimedOut
        | End::Stopped
        | End::CannotStart { .. }
        | End::System { .. }
        | End::GivenBack { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_gang_nodes_are_reported_with_their_cost() {
        let mut idle_nodes = IdleGangNodes::default();
        assert_eq!(idle_nodes.note(), None);
        idle_nodes.add(120_000, 30_000);
        idle_nodes.add(180_000, 50_000);
        insta::assert_snapshot!(idle_nodes.note().expect("two nodes"), @"2 nodes were reserved for this run and released unused, because the others could not be obtained: 5 min idle in total, which cost $0.08");
    }
}
