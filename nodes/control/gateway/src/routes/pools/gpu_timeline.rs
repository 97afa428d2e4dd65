//! Shows for each GPU what ran, what runs, what is booked, and what the scheduler expects to start.

use super::nodes::NodeFilterQuery;
use crate::app::App;
use crate::gpu_view::{add_readings, list_gpus};
use crate::history_view;
use crate::problem::{ApiResult, bad_request, internal};
use crate::routes::runs::explain::forecast_fork;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{GpuSpan, GpuSpanKind, GpuTimeline, GpuView, Timestamp, format_wall};
use tidegate_history::RunHistory;
use tidegate_reconcile::capacity::booking_view::describe_holder;
use tidegate_scheduler::access::principal;
use tidegate_scheduler::forecast::{IndexedFork, forecast_schedule};
use tidegate_scheduler::gpus::Devices;
use tidegate_scheduler::ids::{Fence, NodeId, PoolId, RunId};
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Core, State};
use tidegate_wire::artifacts::Artifacts;
use tidegate_wire::usage::AttemptUsage;
use utoipa::IntoParams;

const MAX_HOURS: u64 = 32 * 24;
/// The maximum number of ended attempts that one request reads.
const MAX_ENDED: usize = 10_000;
const FORECAST_STEPS: u64 = 10_000;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct GpuTimelineQuery {
    /// Only GPUs of this workspace.
    workspace: Option<String>,
    /// Only GPUs of this pool.
    pool: Option<String>,
    /// How far the timeline goes back: 0 to 768 hours, 6 if absent.
    past_hours: Option<u64>,
    /// How far the timeline goes ahead: 0 to 768 hours, 24 if absent.
    future_hours: Option<u64>,
}

fn parse_hours(name: &str, hours: u64) -> ApiResult<Millis> {
    if hours > MAX_HOURS {
        return Err(bad_request(format!("`{name}` must be at most {MAX_HOURS}")));
    }
    Ok(Millis::seconds(hours * 3600))
}

/// Shows for each GPU what ran, what runs, what is booked, and where queued runs are expected to start.
///
/// Expected starts come from running the scheduler on a copy of the cluster. They are estimates, not reservations.
#[utoipa::path(operation_id = "get_gpu_timeline", tag = "nodes", params(GpuTimelineQuery), responses(
    (status = 200, description = "The GPUs, and the periods in which they are held.", body = GpuTimeline),
))]
#[get("/api/v1/gpu-timeline")]
pub(crate) async fn show(app: web::Data<App>, query: web::Query<GpuTimelineQuery>) -> ApiResult {
    let GpuTimelineQuery { workspace, pool, past_hours, future_hours } = query.into_inner();
    let past = parse_hours("past_hours", past_hours.unwrap_or(6))?;
    let future = parse_hours("future_hours", future_hours.unwrap_or(24))?;
    let filter = NodeFilterQuery::of_pool(workspace, pool);
    let shared = app.clone();
    let read = move |core: &Core| {
        let nodes = core.state().nodes().filter(|(_, node)| !node.gpus.free().is_empty());
        let nodes = nodes.filter(|(id, node)| filter.fits(core, *id, node));
        let gpus: BTreeMap<NodeId, Vec<GpuView>> =
            nodes.map(|(id, node)| (id, list_gpus(&shared, core, id, node))).collect();
        (gpus, forecast_fork(core), tidegate_controller::wall())
    };
    let (mut gpus, fork, now) = app.read(read).await?;
    let mut loads = BTreeMap::new();
    for (node, views) in &mut gpus {
        add_readings(&app, *node, views);
        let Some(sample) = app.controller.node_sample(*node) else { continue };
        let attempts = sample.attempts.iter();
        loads.extend(attempts.filter_map(|(fence, usage)| Some((Fence(*fence), compute_mean_load(usage)?))));
    }
    let timeline = history_view::query(&app, move |history| {
        let mut builder = GpuTimelineBuilder {
            state: fork.state().fork(),
            gpus,
            from: now.before(past),
            now,
            until: now.after(future),
            spans: Vec::new(),
            notes: Vec::new(),
        };
        if !builder.gpus.is_empty() {
            builder.add_bookings();
            builder.add_ended(history)?;
            builder.add_schedule(&IndexedFork::of(fork), &loads);
        }
        let GpuTimelineBuilder { gpus, spans, notes, .. } = builder;
        Ok(GpuTimeline { gpus: gpus.into_values().flatten().collect(), spans, notes })
    });
    Ok(HttpResponse::Ok().json(timeline.await?))
}

fn compute_mean_load(usage: &AttemptUsage) -> Option<f64> {
    let held = usage.gpus.iter().filter(|gpu| gpu.is_held);
    let loads: Vec<f64> = held.filter_map(|gpu| gpu.load_percent.mean()).collect();
    (!loads.is_empty()).then(|| (loads.iter().sum::<f64>() / loads.len() as f64).round())
}

fn needs_gpus(run: &Run) -> bool {
    !matches!(run.need, Need::Part(part) if part.gpu_milli == 0)
}

struct GpuTimelineBuilder {
    state: State,
    gpus: BTreeMap<NodeId, Vec<GpuView>>,
    from: WallMicros,
    now: WallMicros,
    until: WallMicros,
    spans: Vec<GpuSpan>,
    notes: Vec<String>,
}

impl GpuTimelineBuilder {
    /// Adds a span, unless it lies outside the timeline's GPUs or period.
    fn add_span(
        &mut self,
        kind: GpuSpanKind,
        (name, holder): (String, String),
        (node, devices): (NodeId, Devices),
        (from, until): (WallMicros, Option<WallMicros>),
        mean_load_percent: Option<f64>,
    ) {
        let present = self.gpus.get(&node).into_iter().flatten().map(|gpu| gpu.device);
        let devices: Vec<u32> = present.filter(|device| devices.contains(*device as usize)).collect();
        if devices.is_empty() || from > self.until || until.is_some_and(|until| until < self.from) {
            return;
        }
        self.spans.push(GpuSpan {
            kind,
            name,
            holder,
            node: node.to_string(),
            devices,
            starts_at: Timestamp(format_wall(from)),
            ends_at: until.and_then(Timestamp::of),
            mean_load_percent,
        });
    }

    /// Returns the name and the owner of a run, if it exists and needs GPUs.
    fn describe_run(&self, id: RunId) -> Option<(String, String)> {
        let run = self.state.run(id).filter(|run| needs_gpus(run))?;
        Some((run.name.to_string(), principal::user_of(self.state.owner(id)).to_owned()))
    }

    fn add_bookings(&mut self) {
        let (state, until) = (self.state.fork(), self.until);
        for stored in state.bookings() {
            let booking = &stored.booking;
            let kind = if booking.is_maintenance() { GpuSpanKind::Maintenance } else { GpuSpanKind::Booked };
            let names = (booking.name.clone(), describe_holder(&booking.holder));
            let windows = booking.list_windows_from(self.from);
            for (node, part) in state.list_booked_parts(stored) {
                for window in windows.iter().take_while(|window| window.from <= until) {
                    let period = (window.from, Some(window.until));
                    self.add_span(kind, names.clone(), (node, part.devices), period, None);
                }
            }
        }
    }

    fn add_ended(&mut self, history: &RunHistory) -> ApiResult<()> {
        let attempts = history.list_attempts_ended_since(self.from, MAX_ENDED)?;
        if attempts.len() == MAX_ENDED {
            self.notes.push(format!("The past covers only the cluster's last {MAX_ENDED} attempts."));
        }
        let mut unrecorded = 0;
        for attempt in attempts {
            // History is read after the state, so an attempt can be in both.
            if !self.gpus.contains_key(&attempt.node) || self.state.attempt(attempt.fence).is_some() {
                continue;
            }
            let Some(names) = self.describe_run(attempt.slot.run) else { continue };
            let encoded = attempt.report.map(|report| report.artifacts).unwrap_or_default();
            let Artifacts { devices, usage, .. } = Artifacts::decode(&encoded).map_err(internal)?;
            unrecorded += usize::from(devices.is_empty());
            let load = usage.as_ref().and_then(compute_mean_load);
            let period = (attempt.placed, attempt.ended);
            self.add_span(GpuSpanKind::Ended, names, (attempt.node, devices), period, load);
        }
        if unrecorded > 0 {
            self.notes.push(format!(
                "Ended attempts whose nodes did not report their GPUs are left out: {unrecorded}."
            ));
        }
        Ok(())
    }

    fn add_schedule(&mut self, present: &IndexedFork, loads: &BTreeMap<Fence, f64>) {
        let state = present.state();
        let pools: BTreeSet<PoolId> = self.gpus.keys().filter_map(|id| Some(state.node(*id)?.pool)).collect();
        let queued = state.runs().iter().filter(|(_, run)| {
            pools.contains(&run.pool) && run.elements.counts().waiting > 0 && needs_gpus(run)
        });
        let queued: BTreeSet<RunId> = queued.map(|(id, _)| id).collect();
        let schedule = forecast_schedule(present, &queued, FORECAST_STEPS);
        let (wall, now) = (self.now, present.now());
        let to_wall = |at: Millis| wall.after(at.since(now)).before(now.since(at));
        for (fence, attempt) in &schedule.attempts {
            let Some(names) = self.describe_run(attempt.run) else { continue };
            let (kind, load) = match state.attempt(*fence) {
                Some(_) => (GpuSpanKind::Running, loads.get(fence).copied()),
                None => (GpuSpanKind::Expected, None),
            };
            let period = (to_wall(attempt.from), attempt.until.map(to_wall));
            self.add_span(kind, names, (attempt.node, attempt.devices), period, load);
        }
        if schedule.is_cut_short {
            self.notes.push("The queue is long, so the forecast covers only its first part.".to_owned());
        } else if let unknown @ 1.. = queued.len() - schedule.starts_in.len() {
            self.notes.push(format!("Queued runs whose start cannot be estimated are left out: {unknown}."));
        }
    }
}
