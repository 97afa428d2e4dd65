//! Reads runs and attempts from run history, on threads that may block.

use crate::error::{ReconcileResult, internal, not_found};
use crate::services::{Services, run_blocking};
use std::io::{Read, Seek, SeekFrom};
use tidegate_api::{RunState, StreamEnd};
use tidegate_history::{AttemptRow, RunHistory, RunRow};
use tidegate_scheduler::ids::{Fence, NodeId, RunId, Slot};
use tidegate_scheduler::message::{End, Report};
use tidegate_scheduler::time::WallMicros;
use tidegate_spec::text_metrics::{LikelyLine, find_likely_lines};
use tidegate_wire::artifacts::{Artifacts, StoredLog};
use tidegate_wire::bulk::LogStream;
use tidegate_wire::log_copy::LOG_MAY_BE_TRUNCATED;

/// The number of bytes at the end of a log that are searched for its last lines.
const LAST_LINES_BYTES: u64 = 64 << 10;
/// The number of bytes at the end of the record of the streams' order that are sure to hold its last line.
const ORDER_BYTES: u64 = 128;

/// Runs the query `read` on a blocking thread, once history contains every change that the core has announced.
pub(crate) async fn query<T: Send + 'static>(
    app: &Services,
    read: impl FnOnce(&RunHistory) -> ReconcileResult<T> + Send + 'static,
) -> ReconcileResult<T> {
    let history = app.controller.complete_history().await?;
    run_blocking(move || read(&history)).await
}

/// Returns the history row of `run`, and its job as submitted.
pub async fn run(app: &Services, run: RunId) -> ReconcileResult<(RunRow, Vec<u8>)> {
    let found = query(app, move |history| Ok(history.run(run)?.zip(history.load_body(run)?))).await?;
    found.ok_or_else(|| {
        not_found(
            "run history has no record of this run: it was removed a moment ago, or given up with a lost `history.db`. In that \
             case `tidegate run delete NAME` frees its name",
        )
    })
}

/// Returns all attempts of the element `slot`, oldest first.
pub async fn load_attempts(app: &Services, slot: Slot) -> ReconcileResult<Vec<HistoryAttempt>> {
    let mut attempts = Vec::new();
    for mut row in query(app, move |history| Ok(history.list_attempts(slot)?)).await? {
        // Fall back to the copied logs, because history gets a lost attempt's logs only shortly after it ends.
        if let (Some(ended), None) = (row.ended, &row.report) {
            row.report = load_copied_logs(app, row.fence).await.map(|report| Report { ended, ..report });
        }
        attempts.push(HistoryAttempt::read(row)?);
    }
    Ok(attempts)
}

/// Returns an attempt whose node does not respond, with the logs that this controller has copied. Returns `None` if the
/// controller has no copy.
pub async fn silent_attempt(app: &Services, fence: Fence) -> ReconcileResult<Option<HistoryAttempt>> {
    let Some(report) = load_copied_logs(app, fence).await else { return Ok(None) };
    let row = query(app, move |history| Ok(history.attempt(fence)?)).await?;
    row.map(|row| HistoryAttempt::read(AttemptRow { report: Some(report), ..row })).transpose()
}

/// Loads this controller's copy of an attempt's logs, if there is one. An error is only logged, because a full disk
/// must not keep a client from everything else that is known about a run.
async fn load_copied_logs(app: &Services, fence: Fence) -> Option<Report> {
    app.controller.load_copied_logs(fence).await.unwrap_or_else(|error| {
        tracing::warn!(%fence, %error, "the copy of an attempt's logs cannot be read now");
        None
    })
}

/// An attempt as history records it.
#[derive(Clone, Debug)]
pub struct HistoryAttempt {
    pub attempt: u32,
    pub fence: Fence,
    pub node: NodeId,
    /// Whether this attempt was accepted as the element's result.
    pub accepted: bool,
    pub started: Option<WallMicros>,
    pub ended: Option<WallMicros>,
    pub cpu_micros: Option<u64>,
    pub max_rss_kib: Option<u64>,
    /// The attempt's logs and outputs. `None` while the attempt runs, and if its node was lost before any log was
    /// copied.
    pub artifacts: Option<Artifacts>,
    pub notes: Vec<String>,
    end: Option<End>,
    reason: Option<String>,
}

impl HistoryAttempt {
    pub fn read(row: AttemptRow) -> ReconcileResult<HistoryAttempt> {
        let accepted = row.accepted();
        let report = row.report;
        // A lost attempt has no usage measurements: only its logs and its start time are known.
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

    pub fn exit_code(&self) -> Option<i32> {
        self.end.as_ref().and_then(exit_code)
    }

    /// Returns a description of how the attempt ended, or `None` if that is not known yet.
    pub fn result(&self) -> Option<String> {
        self.result_by(|end| tidegate_spec::hide_passwords(&end.to_string()).into_owned())
    }

    /// Returns a description of how the attempt ended, using `describe` to format its `End`. That function can add the
    /// limits of the attempt's run.
    pub fn result_by(&self, describe: impl Fn(&End) -> String) -> Option<String> {
        if self.node == NodeId::NONE {
            return self.notes.first().cloned();
        }
        let result = self.reason.clone().or_else(|| self.end.as_ref().map(describe))?;
        let has_failed = matches!(self.end, Some(End::Exited { .. } | End::Signaled { .. }));
        let was_full = self.artifacts.as_ref().is_some_and(|artifacts| artifacts.disk_was_full);
        Some(if has_failed && was_full { format!("{result}: the node's disk was full") } else { result })
    }

    pub fn is_out_of_memory(&self) -> bool {
        matches!(self.end, Some(End::Signaled { out_of_memory: true, .. }))
    }

    pub fn is_timed_out(&self) -> bool {
        self.end == Some(End::TimedOut)
    }

    pub(crate) fn end(&self) -> Option<&End> {
        self.end.as_ref()
    }

    /// Reads the ends of the streams that have output. The one that was written last comes last. The node masked secrets
    /// before it wrote them.
    pub(crate) async fn read_stream_ends(&self, app: &Services) -> ReconcileResult<Vec<StreamEnd>> {
        let mut streams = [("stdout", self.log(LogStream::Stdout)), ("stderr", self.log(LogStream::Stderr))];
        if let (Some(order), Some(stderr)) = (self.log(LogStream::Order), self.log(LogStream::Stderr)) {
            // The last number of the record is the length of stderr when stdout last took over from it.
            let record = read_tail(app, &order, ORDER_BYTES).await?;
            if record.split_whitespace().next_back().and_then(|length| length.parse().ok())
                >= Some(stderr.written)
            {
                streams.reverse();
            }
        }

        let mut ends = Vec::new();
        for (name, log) in streams {
            let Some(log) = log else { continue };
            ends.extend(StreamEnd::from_text(name, &read_tail(app, &log, LAST_LINES_BYTES).await?));
        }
        Ok(ends)
    }

    /// Returns the lines near the end of the attempt's log that seem to hold `metric`.
    pub(crate) async fn find_metric_lines(
        &self,
        app: &Services,
        metric: &str,
    ) -> ReconcileResult<Vec<LikelyLine>> {
        let mut text = String::new();
        for log in [LogStream::Stderr, LogStream::Stdout].into_iter().filter_map(|stream| self.log(stream)) {
            text += &read_tail(app, &log, LAST_LINES_BYTES).await?;
            text.push('\n');
        }
        let metric = metric.to_owned();
        run_blocking(move || Ok(find_likely_lines(&text, &metric))).await
    }

    /// Returns the line of `streams` that most likely says why the attempt has failed. Returns `None` unless the command
    /// has exited with an error code.
    pub(crate) fn find_error(&self, streams: &[StreamEnd]) -> Option<String> {
        if !matches!(self.end, Some(End::Exited { .. })) {
            return None;
        }
        let line = StreamEnd::find_error(streams)?.trim_start_matches("error: ");
        Some(line.chars().filter(|c| !c.is_control()).take(400).collect())
    }

    /// Reads the line of the attempt's log that most likely says why it has failed.
    pub async fn read_last_error(&self, app: &Services) -> Option<String> {
        // Only warn if the log is unreadable, because the failure must be recorded even without its cause.
        let streams = self.read_stream_ends(app).await.inspect_err(|error| {
            tracing::warn!(fence = %self.fence, %error, "a log cannot be read now");
        });
        self.find_error(&streams.ok()?)
    }

    /// Returns the attempt's state according to history. Only the core knows the exact state of an attempt that is
    /// still running.
    pub fn state(&self) -> RunState {
        match &self.end {
            Some(End::Succeeded) => RunState::Completed,
            Some(End::Stopped) => RunState::Canceled,
            Some(_) => RunState::Failed,
            None if self.ended.is_some() => RunState::Failed,
            None => RunState::Preparing,
        }
    }

    pub fn is_log_end_uncertain(&self) -> bool {
        self.notes.iter().any(|note| note == LOG_MAY_BE_TRUNCATED)
    }

    pub fn log(&self, stream: LogStream) -> Option<StoredLog> {
        let artifacts = self.artifacts.as_ref()?;
        match stream {
            LogStream::Stdout => artifacts.stdout.clone(),
            LogStream::Stderr => artifacts.stderr.clone(),
            LogStream::Order => artifacts.order.clone(),
        }
    }

    /// Returns the names of the attempt's outputs: `default` for its working directory, and those that the job names.
    pub fn outputs(&self) -> Vec<String> {
        let Some(artifacts) = &self.artifacts else { return Vec::new() };
        let has_default =
            artifacts.default.is_some() || artifacts.workdir.is_some_and(|workdir| workdir.is_in_store);
        let named = artifacts.named.iter().map(|(name, _)| name.clone());
        has_default.then(|| "default".to_owned()).into_iter().chain(named).collect()
    }
}

/// Reads the whole lines among the last `bytes` of a log, or the end of a line that is longer than that.
async fn read_tail(app: &Services, log: &StoredLog, bytes: u64) -> ReconcileResult<String> {
    let Some(mut reader) = app.controller.blobs().open_blob(log.digest).await? else {
        return Ok(String::new());
    };
    let from = log.kept.saturating_sub(bytes);
    run_blocking(move || {
        let mut end = Vec::new();
        reader.seek(SeekFrom::Start(from)).and_then(|_| reader.read_to_end(&mut end)).map_err(internal)?;
        let text = String::from_utf8_lossy(&end);
        Ok(match text.trim_end().split_once(['\n', '\r']) {
            Some((_, whole_lines)) if from > 0 => whole_lines.to_owned(),
            _ => text.into_owned(),
        })
    })
    .await
}

/// Returns the exit code for `end`, or `None` if there is none. A command that was ended by a signal gets 128 plus the
/// signal's number, as in a shell.
pub fn exit_code(end: &End) -> Option<i32> {
    match end {
        End::Succeeded => Some(0),
        End::Exited { code } => Some(*code),
        End::Signaled { signal, .. } => Some(128 + signal),
        End::TimedOut
        | End::Stopped
        | End::CannotStart { .. }
        | End::System { .. }
        | End::Stalled { .. }
        | End::GivenBack { .. } => None,
    }
}

/// Returns the attempt that was accepted as its element's result, if any.
pub fn accepted(attempts: &[HistoryAttempt]) -> Option<&HistoryAttempt> {
    attempts.iter().rev().find(|attempt| attempt.accepted)
}
