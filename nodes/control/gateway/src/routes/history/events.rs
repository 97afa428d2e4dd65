//! Lists what has happened to runs and nodes.

use crate::app::App;
use crate::problem::{ApiResult, bad_request};
use crate::routes::parameters::{WorkspaceQuery, WorkspacesQuery};
use crate::routes::pools::nodes;
use crate::routes::pools::resolve_pool_name;
use crate::run_watch::event_run;
use crate::{history_view, live_view};
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use tidegate_api::{EventView, Page, Timestamp};
use tidegate_history::{EventFilter, HistoryCursor, RunHistory};
use tidegate_scheduler::State;
use tidegate_scheduler::command::ReleaseReason;
use tidegate_scheduler::event::{Event, NodeChange, What};
use tidegate_scheduler::ids::{NodeId, RunId};
use tidegate_scheduler::time::Millis;
use tidegate_spec::ArrayIndices;
use utoipa::IntoParams;

/// The maximum number of events that one request examines.
const MAX_EXAMINED: usize = 50_000;
const KINDS: &str = "canceled cancel_requested retried held released changed moved promoted preempted stopping incomplete \
    prerequisite_not_met requested ready failed evicted reclaimed gives_way stays lost leaving gone drained resumed resized";

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct EventQuery {
    /// Only events of this run. The run's attempts are in its timeline instead.
    run: Option<String>,
    /// Only events of this node, such as `n7`, even if the node no longer exists.
    node: Option<String>,
    /// Only events in this pool.
    pool: Option<String>,
    /// Only events of this kind, or of several: `evicted,lost`.
    kind: Option<String>,
    /// Largest number of events per page: 1 to 1000, 100 if absent.
    limit: Option<usize>,
    /// `next_cursor` of the previous page. A page can have fewer than `limit` events although more follow.
    cursor: Option<String>,
}

/// Lists events of runs and nodes, newest first.
#[utoipa::path(operation_id = "list_events", tag = "cluster", params(EventQuery, WorkspacesQuery), responses(
    (status = 200, description = "One page of events.", body = Page<EventView>),
))]
#[get("/api/v1/events")]
pub(crate) async fn list(
    app: web::Data<App>,
    query: web::Query<EventQuery>,
    scope: web::Query<WorkspacesQuery>,
) -> ApiResult {
    let EventQuery { run, node, pool, kind, limit, cursor } = query.into_inner();
    let only = scope.0.workspace;
    let pool = resolve_pool_name(&app, pool).await?;
    if kind.iter().flat_map(|kinds| kinds.split(',')).any(|kind| !KINDS.split(' ').any(|known| known == kind))
    {
        return Err(bad_request(format!("`kind` must be one of: {KINDS}")).at("kind"));
    }
    let cursor = cursor.as_deref().map(str::parse::<HistoryCursor>).transpose();
    let cursor = cursor.map_err(|error| bad_request(error.to_string()))?;
    let filter = match (run, node) {
        (Some(_), Some(_)) => return Err(bad_request("use either `run` or `node`, not both")),
        (Some(run), None) => {
            let workspace = WorkspaceQuery { workspace: only.clone() }.name();
            EventFilter::Run(live_view::run(&app, workspace, run).await?.id)
        }
        (None, Some(node)) => EventFilter::Node(nodes::id(&node)?),
        (None, None) => EventFilter::All,
    };
    let state = app.read(|core| core.state().fork()).await?;
    let limit = limit.unwrap_or(100).clamp(1, 1000);
    let page = history_view::query(&app, move |history| {
        let mut events = Vec::new();
        let mut examined = 0;
        let next = history.scan_events(filter, cursor, |event| {
            let is_wanted =
                view(&state, &event, only.as_deref(), &ArrayIndices::default()).is_some_and(|view| {
                    kind.as_ref().is_none_or(|kinds| kinds.split(',').any(|kind| kind == view.kind))
                        && pool.as_ref().is_none_or(|pool| {
                            view.pool.as_ref().is_some_and(|of| of.eq_ignore_ascii_case(pool))
                        })
                });
            if is_wanted {
                events.push(event);
            }
            examined += 1;
            events.len() < limit && examined < MAX_EXAMINED
        })?;
        let items = build_views(history, &state, &events)?;
        Ok(Page { items, next_cursor: next.map(|next| next.to_string()) })
    });
    Ok(HttpResponse::Ok().json(page.await?))
}

/// Returns the workspace of `node`, whose events record only the name of its `pool`. Once the node is gone, returns
/// `None` unless that pool name is unique.
pub(super) fn workspace_of_node<'a>(state: &'a State, node: NodeId, pool: &str) -> Option<&'a str> {
    state.workspace_of_node(node).or_else(|| {
        let mut named = state.pools().filter(|(_, known)| known.settings.name == pool);
        let (_, first) = named.next()?;
        named.next().is_none().then_some(first.settings.workspace.as_str())
    })
}

pub(super) fn name_of(state: &State, run: RunId) -> String {
    state.run(run).map_or_else(|| "(removed)".to_owned(), |run| run.name.to_string())
}

/// Builds the views of `events`. An array's indices are stored only in its job, so they are loaded once for each array
/// on the page.
fn build_views(history: &RunHistory, state: &State, events: &[Event]) -> ApiResult<Vec<EventView>> {
    let mut arrays: BTreeMap<RunId, ArrayIndices> = BTreeMap::new();
    let mut items = Vec::new();
    for event in events {
        let array = event_run(&event.what)
            .filter(|id| state.run(*id).is_some_and(|run| run.elements.count() > 1 && run.gang().is_none()));
        let indices = match array {
            Some(id) => match arrays.entry(id) {
                Entry::Occupied(known) => known.get().clone(),
                Entry::Vacant(new) => new.insert(history_view::load_indices(history, id)?).clone(),
            },
            None => ArrayIndices::default(),
        };
        items.extend(view(state, event, None, &indices));
    }
    Ok(items)
}

fn view(state: &State, event: &Event, only: Option<&str>, indices: &ArrayIndices) -> Option<EventView> {
    let (workspace, run, node, pool, (kind, text)) = if let What::Node { node, pool, change } = &event.what {
        (
            workspace_of_node(state, *node, pool),
            None,
            Some(*node),
            Some(pool.clone()),
            describe_node_change(change),
        )
    } else {
        let run = state.run(event_run(&event.what)?)?;
        let node = if let What::Incomplete { node, .. } = event.what { Some(node) } else { None };
        let pool = state.pool(run.pool).map(|pool| pool.settings.name.clone());
        let description = describe_run_event(state, &event.what, run.elements.count(), indices)?;
        (Some(state.workspace_name(run.workspace)), Some(run.name.to_string()), node, pool, description)
    };
    let at = Timestamp::of(event.wall);
    let node = node.map(|node| node.to_string());
    (only.is_none() || only == workspace).then(|| EventView {
        at,
        kind: kind.to_owned(),
        text,
        run,
        node,
        pool,
    })
}

fn describe_run_event(
    state: &State,
    what: &What,
    count: u32,
    indices: &ArrayIndices,
) -> Option<(&'static str, String)> {
    let of = |element: Option<u32>| {
        element
            .filter(|_| count > 1)
            .map_or(String::new(), |element| format!(" (element {})", indices.index(element)))
    };
    Some(match what {
        What::Canceled { from, to, .. } if to - from == 1 => {
            ("canceled", format!("cancelled{}", of(Some(*from))))
        }
        What::Canceled { from, to, .. } => (
            "canceled",
            format!("elements {} to {} cancelled in the queue", indices.index(*from), indices.index(to - 1)),
        ),
        What::CancelRequested { element, .. } => {
            ("cancel_requested", format!("asked to cancel{}", of(*element)))
        }
        What::Retried { element, .. } => ("retried", format!("queued again{}", of(*element))),
        What::Held { held: true, .. } => ("held", "held".to_owned()),
        What::Held { held: false, .. } => ("released", "released".to_owned()),
        What::Resized { run, count: size } if state.run(*run)?.elastic().is_none() => {
            ("resized", format!("now asks for {size} instances"))
        }
        What::Resized { run, count: size } if state.run(*run)?.submitted_count() == *size => {
            ("resized", "queued again with its minimum of instances".to_owned())
        }
        What::Resized { count: size, .. } => ("resized", format!("starts with {size} instances")),
        What::RunSet { .. } => ("changed", "its settings were changed".to_owned()),
        What::Moved { pool, .. } => ("moved", format!("moved to pool {pool}")),
        What::Promoted { .. } => ("promoted", "raised by a priority band after a long wait".to_owned()),
        What::Preempted { slot, by, .. } => {
            ("preempted", format!("stopped for run {}{}", name_of(state, *by), of(Some(slot.element))))
        }
        What::StopRequested { slot, reason, .. } => {
            ("stopping", format!("{reason}{}", of(Some(slot.element))))
        }
        What::Incomplete { node, idle_ms, .. } => (
            "incomplete",
            format!("{node} was kept idle for {}, and the other nodes did not come", Millis(*idle_ms)),
        ),
        What::PrerequisiteNotMet { after, .. } => (
            "prerequisite_not_met",
            format!("cancelled, because run {} did not end as required", name_of(state, *after)),
        ),
        _ => return None,
    })
}

fn describe_node_change(change: &NodeChange) -> (&'static str, String) {
    let plain = |kind, text: &str| (kind, text.to_owned());
    match change {
        NodeChange::Requested => plain("requested", "requested from the provider"),
        NodeChange::Ready => plain("ready", "ready for runs"),
        NodeChange::Failed { reason } => {
            ("failed", format!("failed: {}", tidegate_spec::hide_passwords(reason)))
        }
        NodeChange::Evicted { notice_ms: 0 } => plain("evicted", "evicted without notice"),
        NodeChange::Evicted { notice_ms } => {
            ("evicted", format!("evicted, with {} of notice", Millis(*notice_ms)))
        }
        NodeChange::Reclaimed { for_pool } => {
            ("reclaimed", format!("its quota was reclaimed for pool {for_pool}"))
        }
        NodeChange::GivesWay { for_pool } => {
            ("gives_way", format!("takes no new run, and gives way to pool {for_pool}"))
        }
        NodeChange::Stays => plain("stays", "takes runs again, and need not give way"),
        NodeChange::Lost => plain("lost", "given up, because it was silent for too long"),
        NodeChange::Released { reason } => {
            let why = match reason {
                ReleaseReason::Idle => "it was idle",
                ReleaseReason::Unusable => "it was unusable",
                ReleaseReason::PoolShrunk => "its pool or quota has shrunk",
                ReleaseReason::Evicted => "it was evicted",
                ReleaseReason::Reclaimed => "its quota went to another pool",
                ReleaseReason::Incomplete { .. } => "a distributed run did not get its other nodes",
                ReleaseReason::Drained => "the cluster is drained",
                ReleaseReason::Capped => "`max_monthly_cost` is reached",
                ReleaseReason::Stopped => "the cluster was stopped",
            };
            ("leaving", format!("released: {why}"))
        }
        NodeChange::Gone => plain("gone", "gone"),
        NodeChange::Cordoned { reason } if reason.is_empty() => plain("drained", "drained"),
        NodeChange::Cordoned { reason } => ("drained", format!("drained: {reason}")),
        NodeChange::Resumed => plain("resumed", "resumed"),
    }
}
