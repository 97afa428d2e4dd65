//! Reports the interruptions of runs by providers, by other runs, and by faults.

use super::events::{name_of, workspace_of_node};
use crate::app::App;
use crate::history_view;
use crate::problem::ApiResult;
use crate::routes::parameters::{self, WorkspacesQuery};
use crate::routes::pools::resolve_pool_name;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{
    InterruptionKind, InterruptionReport, InterruptionSum, InterruptionView, Timestamp, format_wall,
};
use tidegate_history::{AttemptRow, EventFilter};
use tidegate_scheduler::State;
use tidegate_scheduler::event::{Event, NodeChange, What};
use tidegate_scheduler::ids::{Fence, NodeId, RunId};
use tidegate_scheduler::time::WallMicros;
use utoipa::IntoParams;

const MAX_EVENTS: usize = 50_000;
const MAX_ITEMS: usize = 200;
const MAX_RUNS: usize = 10;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct InterruptionQuery {
    /// The start of the period: a time such as `2027-03-31`, or a duration before now; `7d` if absent.
    since: Option<String>,
    /// Only this pool.
    pool: Option<String>,
}

/// Reports evictions, preemptions, and reclaimed and lost nodes, with the work that was lost to them.
#[utoipa::path(operation_id = "report_interruptions", tag = "cluster", params(InterruptionQuery, WorkspacesQuery), responses(
    (status = 200, description = "The interruptions, and the work that was lost to them.", body = InterruptionReport),
))]
#[get("/api/v1/interruptions")]
pub(crate) async fn report(
    app: web::Data<App>,
    query: web::Query<InterruptionQuery>,
    scope: web::Query<WorkspacesQuery>,
) -> ApiResult {
    let mut query = query.into_inner();
    query.pool = resolve_pool_name(&app, query.pool).await?;
    let mut since = parameters::parse_time("since", query.since.as_deref().unwrap_or("7d"))?;
    let state = app.read(|core| core.state().fork()).await?;
    let made = history_view::query(&app, move |history| {
        let mut events = Vec::new();
        history.scan_events(EventFilter::All, None, |event| {
            if events.len() == MAX_EVENTS {
                since = since.max(WallMicros(event.wall.0 + 1));
            }
            let is_recent = event.wall >= since;
            events.extend(kind(&event.what).filter(|_| is_recent).map(|kind| (kind, event)));
            is_recent
        })?;
        let ended = events.last().map(|(_, first)| history.list_lost_attempts(first.index));
        let mut stopped = StoppedAttempts::of(ended.transpose()?.unwrap_or_default());
        let all =
            events.iter().rev().filter_map(|(kind, event)| build_view(&state, *kind, event, &mut stopped));
        let wanted = all.filter(|item| {
            (scope.workspace.is_none() || scope.workspace == item.workspace)
                && query.pool.as_ref().is_none_or(|pool| pool.eq_ignore_ascii_case(&item.pool))
        });
        Ok(summarize(wanted.collect(), since))
    });
    Ok(HttpResponse::Ok().json(made.await?))
}

fn kind(what: &What) -> Option<InterruptionKind> {
    Some(match what {
        What::Preempted { .. } => InterruptionKind::Preempted,
        What::Incomplete { .. } => InterruptionKind::Incomplete,
        What::Node { change: NodeChange::Evicted { .. }, .. } => InterruptionKind::Evicted,
        What::Node { change: NodeChange::Reclaimed { .. }, .. } => InterruptionKind::Reclaimed,
        What::Node { change: NodeChange::Lost | NodeChange::Failed { .. }, .. } => InterruptionKind::Lost,
        _ => return None,
    })
}

/// The attempts without a result, with the seconds that each has lost. Each attempt counts towards the first event that
/// explains it.
struct StoppedAttempts {
    attempts: BTreeMap<Fence, (AttemptRow, f64)>,
    on_nodes: BTreeMap<NodeId, Vec<Fence>>,
}

impl StoppedAttempts {
    fn of(rows: Vec<(AttemptRow, Option<WallMicros>)>) -> StoppedAttempts {
        let mut stopped = StoppedAttempts { attempts: BTreeMap::new(), on_nodes: BTreeMap::new() };
        for (row, checkpoint) in rows {
            let ended = row.ended.unwrap_or(row.placed);
            let saved = checkpoint.filter(|at| (row.placed..=ended).contains(at)).unwrap_or(row.placed);
            stopped.on_nodes.entry(row.node).or_default().push(row.fence);
            stopped
                .attempts
                .insert(row.fence, (row, (ended.0.saturating_sub(saved.0) / 1000) as f64 / 1000.0));
        }
        stopped
    }

    /// Removes and returns the attempts that were on `node` at the time `at`, each with the seconds that it lost.
    fn take_on(&mut self, node: NodeId, at: WallMicros) -> Vec<(AttemptRow, f64)> {
        let take = |fence: &Fence| {
            self.attempts.get(fence).filter(|(row, _)| row.placed <= at && row.ended >= Some(at))?;
            self.attempts.remove(fence)
        };
        self.on_nodes.get(&node).into_iter().flatten().filter_map(take).collect()
    }
}

fn build_view(
    state: &State,
    kind: InterruptionKind,
    event: &Event,
    stopped: &mut StoppedAttempts,
) -> Option<InterruptionView> {
    let pool_of = |run: RunId| Some(state.pool(state.run(run)?.pool)?.settings.name.clone());
    let mut runs = BTreeSet::new();
    let mut idle = 0.0;
    let (hit, node, pool, by) = match &event.what {
        What::Preempted { slot, fence, by } => {
            runs.insert(slot.run);
            let hit: Vec<_> = stopped.attempts.remove(fence).into_iter().collect();
            let node = hit.first().map(|(row, _)| row.node);
            (hit, node, pool_of(slot.run).unwrap_or_default(), Some(name_of(state, *by)))
        }
        What::Incomplete { run, node, idle_ms, .. } => {
            runs.insert(*run);
            idle = *idle_ms as f64 / 1000.0;
            (Vec::new(), Some(*node), pool_of(*run).unwrap_or_default(), None)
        }
        What::Node { node, pool, change } => {
            let hit = stopped.take_on(*node, event.wall);
            let by = match change {
                NodeChange::Reclaimed { for_pool } => Some(for_pool.clone()),
                // A node failure that hit no run, such as a VM that could not be created, is not an interruption.
                NodeChange::Failed { .. } if hit.is_empty() => return None,
                _ => None,
            };
            (hit, Some(*node), pool.clone(), by)
        }
        _ => return None,
    };
    runs.extend(hit.iter().map(|(row, _)| row.slot.run));
    let of_run = runs.iter().find_map(|run| Some(state.workspace_name(state.run(*run)?.workspace)));
    Some(InterruptionView {
        at: Timestamp(format_wall(event.wall)),
        kind,
        workspace: of_run.or_else(|| workspace_of_node(state, node?, &pool)).map(str::to_owned),
        pool,
        node: node.map(|node| node.to_string()),
        by,
        runs: runs.iter().take(MAX_RUNS).map(|run| name_of(state, *run)).collect(),
        attempts: hit.len() as u64,
        lost_seconds: hit.iter().fold(idle, |sum, (_, lost)| sum + lost),
    })
}

/// Builds the report from `items`, which are ordered oldest first.
fn summarize(items: Vec<InterruptionView>, since: WallMicros) -> InterruptionReport {
    let sums = |name: fn(&InterruptionView) -> String| {
        let mut sums = BTreeMap::new();
        for item in &items {
            let name = name(item);
            let kind = item.kind;
            let none = InterruptionSum { name: name.clone(), kind, count: 0, attempts: 0, lost_seconds: 0.0 };
            let sum = sums.entry((name, kind)).or_insert(none);
            sum.count += 1;
            sum.attempts += item.attempts;
            sum.lost_seconds += item.lost_seconds;
        }
        sums.into_values().collect()
    };
    InterruptionReport {
        since: Timestamp::of(since),
        kinds: sums(|_| String::new()),
        pools: sums(|item| item.pool.clone()),
        hours: sums(|item| format!("{}:00:00.000Z", item.at.0.split(':').next().unwrap_or_default())),
        omitted: items.len().saturating_sub(MAX_ITEMS) as u64,
        items: items.into_iter().rev().take(MAX_ITEMS).collect(),
    }
}
