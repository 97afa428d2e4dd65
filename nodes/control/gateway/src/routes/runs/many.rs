//! Counts, cancels and retries many runs in one request.

use super::list::selection::{RunFilterQuery, SelectedRuns};
use crate::app::{App, run_blocking};
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::live_view;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, bad_request};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, post, web};
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;
use tidegate_api::{ChosenElements, ChosenRuns, RefusedRun, RunCounts, TouchedRuns};
use tidegate_scheduler::Outcome;
use tidegate_scheduler::command::{ClientCommand, RunSelector};
use tidegate_scheduler::ids::RunId;

const MAX_CHOSEN: usize = 10_000;
/// The number of commands that are sent concurrently, so that they share log entries.
const AT_ONCE: usize = 256;

/// Counts the runs that match a filter, by state.
#[utoipa::path(operation_id = "count_runs", tag = "runs", params(RunFilterQuery), responses(
    (status = 200, description = "The number of matching runs, in total and by state.", body = RunCounts),
))]
#[get("/api/v1/runs:counts")]
pub(crate) async fn count_runs(
    app: web::Data<App>,
    caller: Caller,
    query: web::Query<RunFilterQuery>,
) -> ApiResult {
    let wanted = query.parse_states()?;
    let selected = SelectedRuns::find(&app, &caller, &query).await?;
    let watermark = selected.state().runs().iter().next_back().map_or(0, |(id, _)| id.0);
    let by_state = run_blocking(move || ApiResult::Ok(selected.counts())).await?;
    let in_total = by_state.iter().filter(|(state, _)| wanted.is_empty() || wanted.contains(state));
    let total = in_total.map(|(_, count)| count).sum();
    let states = by_state.into_iter().map(|(state, count)| (state.to_string(), count)).collect();
    Ok(HttpResponse::Ok().json(RunCounts { total, states, watermark }))
}

/// Cancels runs of one workspace: those with the given names, or all that match the filter.
#[utoipa::path(operation_id = "cancel_runs", tag = "runs", params(RunFilterQuery), request_body = ChosenRuns, responses(
    (status = 200, description = "The numbers of runs and elements that were cancelled, and the runs whose cancellation was refused.", body = TouchedRuns),
))]
#[post("/api/v1/runs:cancel")]
pub(crate) async fn cancel(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    query: web::Query<RunFilterQuery>,
    chosen: JsonBody<ChosenRuns>,
) -> ApiResult {
    let mut runs = resolve_selectors(&app, &caller, query.into_inner(), &chosen).await?;
    let state = app.read(|core| core.state().fork()).await?;
    // Cancel queued runs first, or they would start on the nodes that the running ones free up.
    runs.sort_by_cached_key(|(_, which)| {
        let counts = state.find_run(&which.workspace, &which.run).map(|(_, run)| run.elements.counts());
        counts.filter(|counts| counts.placed > 0).map(|counts| counts.waiting == 0)
    });
    change_each(&app, &caller, key, runs, ClientCommand::Cancel).await
}

/// Queues the failed and cancelled elements of several runs again: the runs with the given names, or all that match the
/// filter.
#[utoipa::path(operation_id = "retry_runs", tag = "runs", params(RunFilterQuery), request_body = ChosenRuns, responses(
    (status = 200, description = "The numbers of runs and elements that were queued again, and the runs whose retry was refused.", body = TouchedRuns),
))]
#[post("/api/v1/runs:retry")]
pub(crate) async fn retry(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    query: web::Query<RunFilterQuery>,
    chosen: JsonBody<ChosenRuns>,
) -> ApiResult {
    let runs = resolve_selectors(&app, &caller, query.into_inner(), &chosen).await?;
    change_each(&app, &caller, key, runs, ClientCommand::Retry).await
}

/// Queues the given failed or cancelled elements of a run again.
#[utoipa::path(operation_id = "retry_elements", tag = "runs", params(("name" = String, Path, description = "The name of the run."), WorkspaceQuery), request_body = ChosenElements, responses(
    (status = 200, description = "The number of elements that were queued again, and the elements whose retry was refused.", body = TouchedRuns),
))]
#[post("/api/v1/runs/{name}/elements:retry")]
pub(crate) async fn retry_elements(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    chosen: JsonBody<ChosenElements>,
) -> ApiResult {
    check_number(chosen.elements.len(), "elements")?;
    let run = live_view::run(&app, scope.name(), name.into_inner()).await?;
    let selector = |element: &u32| {
        live_view::check_element(&run, Some(*element))?;
        let which = RunSelector::new(scope.name(), run.name.clone()).with_element(Some(*element));
        Ok((*element as usize, which))
    };
    let elements =
        BTreeSet::from_iter(&chosen.elements).into_iter().map(selector).collect::<ApiResult<_>>()?;
    change_each(&app, &caller, key, elements, ClientCommand::Retry).await
}

fn check_number(count: usize, key: &str) -> ApiResult<()> {
    let refusal =
        || bad_request(format!("`{key}` takes at most {MAX_CHOSEN}; send several requests")).at(key);
    if count > MAX_CHOSEN { Err(refusal()) } else { Ok(()) }
}

/// Resolves the request to the runs that it selects, each with a number for its part of the idempotency key. With a
/// filter, the oldest run comes first, because later runs may depend on it.
async fn resolve_selectors(
    app: &App,
    caller: &Caller,
    mut query: RunFilterQuery,
    chosen: &ChosenRuns,
) -> ApiResult<Vec<(usize, RunSelector)>> {
    let workspace = WorkspaceQuery { workspace: query.workspace.clone() }.name();
    let selector = |run: &str| RunSelector::new(workspace.clone(), run.to_owned());
    match (&chosen.names, chosen.expected) {
        (Some(names), None) if query.is_empty() && chosen.watermark.is_none() => {
            check_number(names.len(), "names")?;
            Ok(names.iter().map(|name| selector(name)).enumerate().collect())
        }
        (None, Some(expected)) => {
            query.workspace = Some(workspace.clone());
            let wanted = query.parse_states()?;
            let selected = SelectedRuns::find(app, caller, &query).await?;
            let state = selected.state().fork();
            let mut runs: Vec<(RunId, _)> =
                run_blocking(move || ApiResult::Ok(selected.in_states(&wanted).collect())).await?;
            runs.retain(|(id, _)| chosen.watermark.is_none_or(|last| id.0 <= last));
            let found = runs.len() as u64;
            if found > expected || (found < expected && chosen.watermark.is_none()) {
                let detail = format!("{found} runs fit the filter now, not {expected}; nothing was changed");
                return Err(
                    ApiError::new(409, "other-count", "The filter finds other runs", detail).at("expected")
                );
            }
            let named = |id: RunId| Some((id.0 as usize, selector(&state.run(id)?.name)));
            Ok(runs.into_iter().rev().filter_map(|(id, _)| named(id)).collect())
        }
        _ => Err(bad_request("give either `names` and no filter, or a filter in the query and `expected`")),
    }
}

async fn change_each(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    chosen: Vec<(usize, RunSelector)>,
    command: fn(RunSelector) -> ClientCommand,
) -> ApiResult {
    let send = |(part, which): (usize, RunSelector)| async move {
        (super::retry::request_retry(app, caller, key.part(part), command(which.clone())).await, which)
    };
    let mut results = stream::iter(chosen).map(send).buffered(AT_ONCE);
    let mut touched = TouchedRuns::default();
    let mut runs = BTreeSet::new();
    while let Some((result, RunSelector { run, element, .. })) = results.next().await {
        match result {
            Ok(outcome) => {
                touched.elements += if let Outcome::Touched { elements } = outcome { elements } else { 0 };
                runs.insert(run);
            }
            Err(problem) if problem.status >= 500 => {
                return Err(crate::problem::uncertain(format_args!(
                    "{} runs were changed, and then: {problem}. Send the request again with the same `Idempotency-Key`",
                    runs.len()
                )));
            }
            Err(problem) => {
                let name = element.map_or_else(|| run.clone(), |element| format!("{run}[{element}]"));
                let kind = problem.0.kind.to_string();
                touched.refused.push(RefusedRun { name, kind, detail: problem.0.detail });
            }
        }
    }
    Ok(HttpResponse::Ok().json(TouchedRuns { runs: runs.len() as u64, ..touched }))
}
