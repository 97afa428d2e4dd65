//! Gathers the timestamps of a run's attempts: from history for ended attempts, and from the core and the nodes for the
//! others.

use super::division::{self, AttemptFate, AttemptMoments, VisitAttempt};
use crate::error::{ReconcileResult, internal};
use crate::services::Services;
use std::collections::BTreeMap;
use tidegate_controller::Controller;
use tidegate_history::{AttemptRow, EventFilter, RunHistory};
use tidegate_scheduler::State;
use tidegate_scheduler::event::{What, requeue_reason};
use tidegate_scheduler::ids::{Fence, NodeId, RunId, Slot};
use tidegate_scheduler::message::{End, Phase, StopCause};
use tidegate_scheduler::stall::SpentTime;
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_wire::artifacts::Artifacts;

/// A reader that computes goodput from a snapshot of the cluster's state.
pub(crate) struct GoodputReader {
    pub(crate) state: State,
    pub(crate) now: WallMicros,
    cluster_now: Millis,
    /// The phase of each attempt that is on a node, and the time at which that phase started.
    phases: BTreeMap<Fence, (Phase, WallMicros)>,
    controller: Controller,
}

/// The information that a run's events add to the rows of its attempts.
#[derive(Default)]
struct GoodputEvents {
    spent: BTreeMap<Fence, SpentTime>,
    /// The times of manual retries by element, the newest first. `None` stands for a retry of the whole run.
    retries: BTreeMap<Option<u32>, Vec<WallMicros>>,
}

impl GoodputEvents {
    fn of(history: &RunHistory, run: RunId) -> ReconcileResult<Self> {
        let mut events = Self::default();
        history.scan_events(EventFilter::Run(run), None, |event| {
            match event.what {
                What::Spent { fence, time, .. } => {
                    events.spent.insert(fence, time);
                }
                What::Retried { element, .. } => events.retries.entry(element).or_default().push(event.wall),
                _ => {}
            }
            true
        })?;
        Ok(events)
    }

    /// Returns the time at which the element was queued again after `attempt`, or `None` if the attempt has not ended.
    /// The time until a manual retry does not count as queue time.
    fn find_requeue_time(&self, attempt: &AttemptRow) -> Option<WallMicros> {
        let ended = attempt.ended?;
        let retries =
            [None, Some(attempt.slot.element)].into_iter().filter_map(|which| self.retries.get(&which));
        Some(
            retries.flatten().copied().filter(|at| attempt.accepted() && *at >= ended).min().unwrap_or(ended),
        )
    }
}

/// Classifies how an attempt ended, based only on its own `row`.
pub(crate) fn fate(row: &AttemptRow) -> AttemptFate {
    match (row.report.as_ref().map(|report| &report.end), row.reason.as_deref()) {
        (None | Some(End::Succeeded | End::Stopped), None) => AttemptFate::Kept,
        (_, Some(reason)) if requeue_reason::cause(reason) == Some(StopCause::GangBroken) => {
            AttemptFate::Failed
        }
        (None | Some(End::Stopped | End::System { .. } | End::Stalled { .. }), Some(_)) => {
            AttemptFate::Interrupted
        }
        _ => AttemptFate::Failed,
    }
}

impl GoodputReader {
    pub(crate) async fn new(app: &Services) -> ReconcileResult<Self> {
        let controller = app.controller.clone();
        app.read(move |core| {
            let phase = |fence| core.watch().seen(fence).map(|seen| (fence, (seen.phase, seen.at)));
            GoodputReader {
                phases: core.state().attempts().filter_map(|(fence, _)| phase(fence)).collect(),
                state: core.state().fork(),
                now: tidegate_controller::wall(),
                cluster_now: core.cluster_now(),
                controller,
            }
        })
        .await
    }

    /// Calls `visit` with each attempt of a run and the parts of its time. Blocks on the history database.
    pub(crate) fn divide(
        &self,
        history: &RunHistory,
        id: RunId,
        visit: &mut VisitAttempt<'_>,
    ) -> ReconcileResult<()> {
        let Some(run) = self.state.run(id) else { return Ok(()) };
        let events = GoodputEvents::of(history, id)?;
        // Time before the run's earliest start time does not count as waiting for a node.
        let begin = self.state.settings(id).and_then(|settings| settings.begin);
        let queued = run.submitted.max(begin.unwrap_or_default());
        // An array may have a million elements, so process them one at a time.
        let mut group: Vec<AttemptRow> = Vec::new();
        let mut outcome = Ok(());
        let mut flush =
            |rows: &mut Vec<AttemptRow>| match self.collect_moments(&std::mem::take(rows), queued, &events) {
                Ok(attempts) => division::divide(&attempts, visit),
                Err(error) => outcome = Err(error),
            };
        history.scan_attempts(id, &mut |row| {
            if run.gang().is_none() && group.last().is_some_and(|last| last.slot != row.slot) {
                flush(&mut group);
            }
            if row.node != NodeId::NONE {
                group.push(row);
            }
        })?;
        flush(&mut group);
        outcome
    }

    fn collect_moments(
        &self,
        rows: &[AttemptRow],
        first_queued: WallMicros,
        events: &GoodputEvents,
    ) -> ReconcileResult<Vec<AttemptMoments>> {
        let mut all = Vec::new();
        // The queue time of each attempt, taken from rank 0, which comes first. An elastic run's rank did not wait
        // during the attempts that it skipped.
        let mut requeues: BTreeMap<u32, WallMicros> = BTreeMap::new();
        for element in rows.chunk_by(|one, next| one.slot == next.slot) {
            let Some(last) = element.last() else { continue };
            let waits = last.ended.is_some() && self.is_waiting(last.slot);
            let (mut queued, mut previous) = (first_queued, 0);
            for row in element {
                let mut attempt = match row.ended {
                    Some(ended) => ended_moments(row, ended, events)?,
                    None => self.running_moments(row),
                };
                if attempt.fate == AttemptFate::Kept && (waits || row.fence != last.fence) {
                    attempt.fate = AttemptFate::Failed;
                }
                let of_first = *requeues.entry(row.attempt).or_insert(queued);
                if previous + 1 < row.attempt {
                    queued = of_first;
                }
                previous = row.attempt;
                all.push(AttemptMoments { number: row.attempt, queued, placed: row.placed, ..attempt });
                queued = events.find_requeue_time(row).unwrap_or(self.now);
            }
            if waits {
                all.push(AttemptMoments { number: last.attempt + 1, queued, ..self.unstarted_moments() });
            }
        }
        Ok(all)
    }

    fn is_waiting(&self, slot: Slot) -> bool {
        matches!(self.state.element(slot), Some(ElementState::Waiting(_)))
    }

    fn unstarted_moments(&self) -> AttemptMoments {
        let now = self.now;
        AttemptMoments { placed: now, started: now, exited: now, ended: now, ..AttemptMoments::default() }
    }

    fn running_moments(&self, row: &AttemptRow) -> AttemptMoments {
        let sample = self.controller.node_sample(row.node);
        let attempt = AttemptMoments {
            spent: self.state.spent(row.fence, self.cluster_now),
            saves: sample.and_then(|sample| sample.attempts.get(&row.fence.0)?.saves),
            ..self.unstarted_moments()
        };
        match self.phases.get(&row.fence) {
            Some((Phase::Preparing | Phase::Starting, _)) => attempt,
            Some((Phase::Running, at)) => AttemptMoments { started: *at, ..attempt },
            // In these two cases, the command's start time is unknown until the attempt's final report.
            Some((Phase::Finalizing, at)) => AttemptMoments { started: row.placed, exited: *at, ..attempt },
            None => AttemptMoments { started: row.placed, ..attempt },
        }
    }
}

fn ended_moments(
    row: &AttemptRow,
    ended: WallMicros,
    events: &GoodputEvents,
) -> ReconcileResult<AttemptMoments> {
    let spent = events.spent.get(&row.fence).copied().unwrap_or_default();
    let attempt = AttemptMoments {
        started: row.placed,
        exited: ended,
        ended,
        fate: fate(row),
        spent,
        ..AttemptMoments::default()
    };
    Ok(match &row.report {
        None => attempt,
        Some(report) if report.started.0 == 0 => AttemptMoments { started: ended, ..attempt },
        Some(report) => {
            let usage = Artifacts::decode(&report.artifacts).map_err(internal)?.usage;
            let saves = usage.and_then(|usage| usage.saves);
            AttemptMoments { started: report.started, exited: report.ended, saves, ..attempt }
        }
    })
}

/// Returns the element of the most recent attempt of `run` that stalled and has ended. `attempt` limits the search to
/// one attempt number. Blocks on the history database.
pub fn find_last_stalled(
    history: &RunHistory,
    run: RunId,
    attempt: Option<u32>,
) -> ReconcileResult<Option<u32>> {
    let mut newest_first = Vec::new();
    history.scan_events(EventFilter::Run(run), None, |event| {
        if let What::Spent { fence, time, .. } = event.what
            && time.stalled.0 > 0
        {
            newest_first.push(fence);
        }
        true
    })?;
    for fence in newest_first {
        if let Some(row) = history.attempt(fence)?
            && attempt.is_none_or(|number| number == row.attempt)
        {
            return Ok(Some(row.slot.element));
        }
    }
    Ok(None)
}
