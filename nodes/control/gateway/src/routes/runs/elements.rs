//! Lists the elements of a run.

use crate::app::App;
use crate::history_view::{self, HistoryAttempt};
use crate::live_view::{self, LiveRun};
use crate::problem::{self, ApiError, ApiResult};
use crate::routes::parameters::{self, WorkspaceQuery};
use crate::vocabulary;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use std::str::FromStr;
use tidegate_api::{ElementView, Page, RunState, Timestamp};
use tidegate_history::RunHistory;
use tidegate_scheduler::ids::{NodeId, Slot};
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::{Core, Refusal};
use utoipa::IntoParams;

/// Largest number of elements that one request examines, because the core is blocked meanwhile.
const MAX_EXAMINED: u32 = 20_000;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ElementListQuery {
    /// Only elements in this state.
    state: Option<String>,
    /// If `true`, only elements that have had an attempt or have a checkpoint. No other has a log or files.
    attempted: Option<bool>,
    /// Largest number of elements per page: 1 to 1000, 100 if absent.
    limit: Option<usize>,
    /// `next_cursor` of the previous page. A page can have fewer than `limit` elements although more follow.
    cursor: Option<String>,
}

/// Lists the elements of a run by index.
#[utoipa::path(tag = "runs", params(("name" = String, Path, description = "The name of the run."), ElementListQuery, WorkspaceQuery), responses(
    (status = 200, description = "One page of elements.", body = Page<ElementView>),
))]
#[get("/api/v1/runs/{name}/elements")]
pub(crate) async fn elements(
    app: web::Data<App>,
    name: web::Path<String>,
    query: web::Query<ElementListQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let state = query.state.as_deref().map(RunState::from_str).transpose()?;
    let from = parameters::parse_cursor(query.cursor.as_deref())?.unwrap_or(0);
    let from = u32::try_from(from).map_err(|_| problem::bad_request("the cursor is not one of this list"))?;
    let limit = query.limit.unwrap_or(100).clamp(1, 1000);
    let workspace = scope.name();
    let name = name.into_inner();
    let mut attempted = None;
    if query.attempted == Some(true) {
        let run = live_view::run(&app, workspace.clone(), name.clone()).await?.id;
        // One more than fit on the page shows where the next page starts.
        let list = move |history: &RunHistory| Ok(history.list_attempted_elements(run, from, limit + 1)?);
        attempted = Some(history_view::query(&app, list).await?);
    }

    let (run, mut page) = app
        .read(move |core| match core.state().find_run(&workspace, &name) {
            Some((id, run)) => {
                let (examined, next) = match attempted {
                    Some(attempted) => {
                        (attempted.iter().copied().take(limit).collect(), attempted.get(limit).copied())
                    }
                    None => list_following(run, from),
                };
                Ok((LiveRun::of(core, id, run), page(core, run, state, examined, next, limit)))
            }
            None => Err(ApiError::from(Refusal::UnknownRun(name))),
        })
        .await??;
    if page.items.iter().any(|element| element.state.is_over()) {
        page = history_view::query(&app, move |history| {
            let mut ended = page.items.iter_mut().filter(|element| element.state.is_over());
            ended.try_for_each(|element| add_end(history, &run, element)).map(|()| page)
        })
        .await?;
    }
    Ok(HttpResponse::Ok().json(page))
}

/// Fills in the result, node, exit code and times of `element` from its last attempt.
fn add_end(history: &RunHistory, run: &LiveRun, element: &mut ElementView) -> Result<(), ApiError> {
    let last = history.list_attempts(Slot { run: run.id, element: element.element })?.pop();
    let Some(last) = last.map(HistoryAttempt::read).transpose()? else { return Ok(()) };
    element.result = last.result_by(|end| run.result(end)).filter(|_| element.state == RunState::Failed);
    element.node = (last.node != NodeId::NONE).then(|| last.node.to_string());
    element.exit_code = last.exit_code();
    element.started_at = last.started.and_then(Timestamp::of);
    element.ended_at = last.ended.and_then(Timestamp::of);
    Ok(())
}

/// Returns the elements from `from` on that one request examines, and the first one after them.
fn list_following(run: &Run, from: u32) -> (Vec<u32>, Option<u32>) {
    let until = from.saturating_add(MAX_EXAMINED).min(run.elements.count());
    ((from..until).collect(), (until < run.elements.count()).then_some(until))
}

/// Lists up to `limit` of the `examined` elements. If that takes all of them, the next page starts at `next`.
fn page(
    core: &Core,
    run: &Run,
    wanted: Option<RunState>,
    examined: Vec<u32>,
    next: Option<u32>,
    limit: usize,
) -> Page<ElementView> {
    let mut items = Vec::new();
    for element in examined {
        let Some(state) = run.elements.state(element) else { continue };
        let current = vocabulary::element_state(core, state);
        if wanted.is_some_and(|wanted| wanted != current) {
            continue;
        }
        if items.len() == limit {
            return Page { items, next_cursor: Some(element.to_string()) };
        }
        let node = match state {
            ElementState::Placed(fence) => {
                core.state().attempt(fence).map(|attempt| attempt.node.to_string())
            }
            ElementState::Waiting(_) | ElementState::Ended(_) => None,
        };
        items.push(ElementView {
            element,
            state: current,
            node,
            result: None,
            exit_code: None,
            started_at: None,
            ended_at: None,
        });
    }
    Page { items, next_cursor: next.map(|element| element.to_string()) }
}
