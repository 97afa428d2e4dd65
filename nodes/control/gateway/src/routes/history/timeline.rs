//! Divides the time of a run into spans, such as waiting and running.

use crate::app::App;
use crate::history_view;
use crate::live_view::{self, ElementPosition};
use crate::problem::{ApiError, ApiResult};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use tidegate_api::{Page, SpanKind, TimelineSpan, Timestamp, format_wall};
use tidegate_history::{AttemptRow, EventFilter, RunHistory};
use tidegate_scheduler::event::{NodeChange, What};
use tidegate_scheduler::ids::{NodeId, Slot};
use tidegate_scheduler::time::WallMicros;
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct TimelineQuery {
    /// Index of the element; 0 if absent.
    element: Option<u32>,
}

/// Returns the timeline of one element as consecutive spans, from the run's submission to the element's end.
#[utoipa::path(operation_id = "run_timeline", tag = "runs", params(("name" = String, Path, description = "The name of the run."), TimelineQuery, WorkspaceQuery), responses(
    (status = 200, description = "The spans of the timeline, in chronological order.", body = Page<TimelineSpan>),
))]
#[get("/api/v1/runs/{name}/timeline")]
pub(crate) async fn get_timeline(
    app: web::Data<App>,
    name: web::Path<String>,
    query: web::Query<TimelineQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let run = live_view::run(&app, scope.name(), name.into_inner()).await?;
    let slot = live_view::check_element(&run, query.element)?;
    let position = live_view::load_position(&app, slot).await?;
    let spans = history_view::query(&app, move |history| {
        let mut line = Timeline::begin(history, slot, run.submitted, run.held)?;
        let running = if let ElementPosition::Placed { started, .. } = position { started } else { None };
        let attempts = history.list_attempts(slot)?;
        for attempt in attempts.iter().filter(|attempt| attempt.node != NodeId::NONE) {
            line.wait(Some(attempt.placed), boot(history, attempt.node)?);
            line.attempt(attempt, running);
        }
        let end = history.load_element(slot)?.map(|row| row.ended);
        if run.pool.is_empty() {
            // A run without a pool has steps instead of attempts.
            line.wait(run.started.or(end), None);
            if let Some(started) = run.started {
                line.start_span(started, SpanKind::Running, None);
            }
        } else if slot.element < run.count && attempts.last().is_none_or(|last| last.ended.is_some()) {
            line.wait(end, None);
        }
        Ok(line.spans(end))
    });
    Ok(HttpResponse::Ok().json(Page::whole(spans.await?)))
}

/// Returns the times at which `node` was requested and at which it was first ready, or `None` if either is unknown.
fn boot(history: &RunHistory, node: NodeId) -> Result<Option<(WallMicros, WallMicros)>, ApiError> {
    let mut requested = None;
    let mut ready = None;
    history.scan_events(EventFilter::Node(node), None, |event| {
        match event.what {
            What::Node { change: NodeChange::Requested, .. } => requested = Some(event.wall),
            What::Node { change: NodeChange::Ready, .. } => ready = Some(event.wall),
            _ => {}
        }
        true
    })?;
    Ok(requested.zip(ready))
}

struct Timeline {
    /// The time up to which `spans` covers the timeline.
    now: WallMicros,
    /// The spans with their start times. Each span lasts until the next one starts.
    spans: Vec<(WallMicros, TimelineSpan)>,
    /// The times at which the run was held (`true`) or released (`false`), the oldest first.
    holds: Vec<(WallMicros, bool)>,
    retries: Vec<WallMicros>,
    /// Whether the last attempt gave the element's result, so that the element waits again only after a retry.
    has_ended: bool,
}

impl Timeline {
    fn begin(history: &RunHistory, slot: Slot, now: WallMicros, is_held: bool) -> Result<Timeline, ApiError> {
        let mut holds = Vec::new();
        let mut retries = Vec::new();
        history.scan_events(EventFilter::Run(slot.run), None, |event| {
            match event.what {
                What::Held { held, .. } => holds.push((event.wall, held)),
                What::Retried { element, .. } if element.is_none_or(|retried| retried == slot.element) => {
                    retries.push(event.wall);
                }
                _ => {}
            }
            true
        })?;
        // Infer the initial hold state, because a run that is submitted as held has no `Held` event.
        holds.push((now, holds.last().map_or(is_held, |(_, held)| !held)));
        holds.reverse();
        retries.reverse();
        Ok(Timeline { now, spans: Vec::new(), holds, retries, has_ended: false })
    }

    /// Starts a span of `kind` at the time `at`. The clocks of nodes and of the leader may disagree, so no span starts
    /// before the previous one.
    fn start_span(&mut self, at: WallMicros, kind: SpanKind, of: Option<&AttemptRow>) {
        self.now = self.now.max(at);
        let reason = of.and_then(|row| row.reason.as_deref()).filter(|_| kind == SpanKind::Lost);
        let span = TimelineSpan {
            kind,
            from: Timestamp(format_wall(self.now)),
            to: None,
            attempt: of.map(|row| row.attempt),
            node: of.map(|row| row.node.to_string()),
            reason: reason.map(|reason| tidegate_spec::hide_passwords(reason).into_owned()),
        };
        self.spans.pop_if(|(_, last)| last.from == span.from);
        if self.spans.last().is_none_or(|(_, last)| (last.kind, last.attempt) != (kind, span.attempt)) {
            self.spans.push((self.now, span));
        }
    }

    /// Adds the spans for the wait until `until`, or until now if it is `None`.
    fn wait(&mut self, until: Option<WallMicros>, boot: Option<(WallMicros, WallMicros)>) {
        let from = self.now;
        let retried = self.retries.iter().copied().find(|at| self.has_ended && *at >= from);
        let changes = self
            .holds
            .iter()
            .map(|(at, _)| *at)
            .chain(retried)
            .chain(boot.into_iter().flat_map(<[_; 2]>::from));
        let mut times: Vec<WallMicros> = changes.chain([from]).collect();
        times.retain(|at| *at >= from && until.is_none_or(|until| *at < until));
        times.sort_unstable();
        for at in times {
            let kind = if retried.is_some_and(|retried| at < retried) {
                SpanKind::Ended
            } else if self.holds.iter().rfind(|(since, _)| *since <= at).is_some_and(|(_, held)| *held) {
                SpanKind::Held
            } else if boot.is_some_and(|(requested, ready)| (requested..ready).contains(&at)) {
                SpanKind::Boot
            } else {
                SpanKind::Queued
            };
            self.start_span(at, kind, None);
        }
    }

    fn attempt(&mut self, row: &AttemptRow, running_since: Option<WallMicros>) {
        let within = |at: WallMicros| row.ended.map_or(at, |ended| at.min(ended));
        let report = row.report.as_ref().filter(|report| report.started.0 > 0);
        let started = report.map(|report| report.started).or(running_since.filter(|_| row.ended.is_none()));
        self.start_span(row.placed, SpanKind::Preparing, Some(row));
        if row.reason.is_some() {
            self.start_span(within(started.unwrap_or(row.placed)), SpanKind::Lost, Some(row));
        } else if let Some(started) = started {
            self.start_span(within(started), SpanKind::Running, Some(row));
            if let Some(report) = report {
                self.start_span(within(report.ended), SpanKind::Storing, Some(row));
            }
        }
        self.now = self.now.max(row.ended.unwrap_or(self.now));
        self.has_ended = row.accepted();
    }

    fn spans(self, end: Option<WallMicros>) -> Vec<TimelineSpan> {
        let ends =
            self.spans.iter().skip(1).map(|(at, _)| Some(*at)).chain([end.map(|end| end.max(self.now))]);
        let spans = self.spans.iter().zip(ends);
        spans.map(|((_, span), to)| TimelineSpan { to: to.and_then(Timestamp::of), ..span.clone() }).collect()
    }
}
