//! Reads runs and attempts from run history, on threads that may block.

use crate::app::{App, run_blocking};
use crate::problem::{ApiError, internal};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::format_wall;
use tidegate_history::{EventFilter, RunHistory};
pub(crate) use tidegate_reconcile::runs::history::{
    HistoryAttempt, exit_code, load_attempts, run, silent_attempt,
};
use tidegate_scheduler::event::{What, requeue_reason};
use tidegate_scheduler::forecast::money;
use tidegate_scheduler::ids::{Fence, RunId, Slot};
use tidegate_scheduler::message::{End, StopCause};
use tidegate_scheduler::time::Millis;
use tidegate_spec::ArrayIndices;
use tidegate_wire::artifacts::Artifacts;
use tidegate_wire::note::{Note, NoteKind};

/// The maximum number of a run's events from which notes are built. A run can have any number of events, and only the
/// latest are used.
const MAX_EVENTS: u32 = 1000;
/// The maximum number of a run's latest events that are searched for the reasons of its stops.
const MAX_SEARCHED_EVENTS: u32 = 20_000;
/// The maximum number of an array's elements for which missing results are reported.
const MAX_ELEMENTS: u32 = 10;

/// Queries history once it contains every change that the core has announced.
pub(crate) async fn query<T: Send + 'static>(
    app: &App,
    read: impl FnOnce(&RunHistory) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let history = app.controller.complete_history().await?;
    run_blocking(move || read(&history)).await
}

/// Loads the array indices by which users refer to the elements of `run`.
pub(crate) fn load_indices(history: &RunHistory, run: RunId) -> Result<ArrayIndices, ApiError> {
    let job =
        history.load_body(run)?.map(|body| serde_json::from_slice(&body)).transpose().map_err(internal)?;
    Ok(ArrayIndices::of_job(&job.unwrap_or_default()))
}

fn load_index(history: &RunHistory, slot: Slot) -> Result<u32, ApiError> {
    Ok(load_indices(history, slot.run)?.index(slot.element))
}

/// Returns notes on what happened to `run` while it was queued, oldest first.
pub(crate) async fn queue_notes(app: &App, run: RunId) -> Result<Vec<String>, ApiError> {
    query(app, move |history| {
        let mut lines = Vec::new();
        let mut idle_nodes = IdleGangNodes::default();
        for event in history.list_events(EventFilter::Run(run), None, MAX_EVENTS)?.items {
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
                What::Preempted { slot, fence, by } => {
                    lines.push(format!("{} ({at})", describe_stop(history, slot, fence, by)?));
                }
                What::Incomplete { idle_ms, cost_micros, .. } => idle_nodes.add(idle_ms, cost_micros),
                _ => {}
            }
        }
        // A distributed run has one event for each stopped instance, which would repeat the same line.
        lines.dedup();
        lines.reverse();
        lines.extend(idle_nodes.note());
        Ok(lines)
    })
    .await
}

/// Loads the reasons for which the attempts `fences` of `run` were told to stop. Other attempts are left out.
pub(crate) async fn load_stop_reasons(
    app: &App,
    run: RunId,
    mut fences: BTreeSet<Fence>,
) -> Result<BTreeMap<Fence, String>, ApiError> {
    let mut reasons = BTreeMap::new();
    if fences.is_empty() {
        return Ok(reasons);
    }
    query(app, move |history| {
        let mut searched = 0;
        history.scan_events(EventFilter::Run(run), None, |event| {
            if let What::StopRequested { fence, reason, .. } = event.what
                && fences.remove(&fence)
            {
                reasons.insert(fence, reason);
            }
            searched += 1;
            // Events come newest first, and none from before an attempt's start can concern it.
            searched < MAX_SEARCHED_EVENTS
                && fences.first().is_some_and(|oldest| *oldest < Fence::new(event.index + 1, 0))
        })?;
        Ok(reasons)
    })
    .await
}

/// Describes why the attempt `fence` was stopped for the run `by`. History has the cause only once the attempt has
/// ended.
fn describe_stop(history: &RunHistory, slot: Slot, fence: Fence, by: RunId) -> Result<String, ApiError> {
    let name = history.run(by)?.map_or_else(|| by.to_string(), |row| row.submit.name);
    let is_array = history
        .run(slot.run)?
        .is_some_and(|row| row.submit.count > 1 && row.submit.scheduling.gang.is_none());
    let subject =
        if is_array { format!("element {}", load_index(history, slot)?) } else { "the run".to_owned() };
    let attempt = history.attempt(fence)?;
    if let Some(row) = attempt.as_ref().filter(|row| row.accepted()) {
        if row.report.as_ref().is_some_and(|report| report.end == End::Stopped) {
            return Ok(format!("{subject} was stopped for run {name}, and not queued again"));
        }
        return Ok(format!("{subject} was asked to make room for run {name}, but ended first"));
    }
    let reason = attempt.and_then(|row| row.reason);
    Ok(match reason.as_deref().and_then(requeue_reason::cause) {
        Some(StopCause::Yielded) => {
            format!("{subject} yielded at a checkpoint to run {name}, which had run for less time")
        }
        Some(StopCause::Relocated) => {
            format!("{subject} was moved to another node to make room for run {name}")
        }
        Some(StopCause::Shrinking) => format!("the run gave borrowed instances back for run {name}"),
        _ => format!("{subject} was stopped for run {name} and queued again"),
    })
}

/// The totals for nodes that were reserved for a gang and released unused, because the other nodes could not be
/// obtained.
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

/// Loads the notes on logs and outputs that could not be kept, and on the first failure of a distributed run. For an
/// array, loads those of the first elements that have such notes, skipping `except_element`.
pub(crate) async fn load_missing_result_notes(
    app: &App,
    run: RunId,
    count: u32,
    except_element: Option<u32>,
) -> Result<Vec<String>, ApiError> {
    query(app, move |history| {
        let mut lines = Vec::new();
        for attempt in history.list_attempts_with_run_notes(run, MAX_ELEMENTS)? {
            let Some(report) = attempt.report.filter(|_| Some(attempt.slot.element) != except_element) else {
                continue;
            };
            let kinds = Artifacts::decode(&report.artifacts).map_err(internal)?.note_kinds;
            let notes = report.notes.into_iter().map(|text| kinds.restore(text));
            for Note { kind, text } in notes.filter(|note| note.kind.concerns_run()) {
                let of_all = count == 1 || matches!(kind, NoteKind::FirstFailure | NoteKind::Misconfigured);
                let line = if of_all {
                    text
                } else {
                    format!("element {}: {text}", load_index(history, attempt.slot)?)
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
