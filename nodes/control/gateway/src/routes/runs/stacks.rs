//! Shows the Python stacks of a run's processes, as they are now or as they were when it stalled.

mod fold;

use crate::app::{App, run_blocking};
use crate::history_view::{self, HistoryAttempt};
use crate::live_view::{self, LiveRun};
use crate::problem::{ApiError, ApiResult, not_found};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, web};
use fold::InstanceDump;
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use tidegate_api::{RunStacks, Timestamp};
use tidegate_controller::StacksUnavailable;
use tidegate_reconcile::goodput::find_last_stalled;
use tidegate_scheduler::ids::Slot;
use tidegate_wire::artifacts::StoredLog;
use tidegate_wire::stacks::StackDump;
use utoipa::IntoParams;

/// The maximum number of nodes that are queried concurrently.
const AT_ONCE: usize = 128;
/// The maximum number of steps or trials that an error message names.
const NAMED_STEPS: usize = 5;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct StacksQuery {
    /// Only this element or instance. If absent, a distributed run returns all instances. An array then returns the
    /// element that has been stalled longest, or else the first element if it is running, or else the one that stalled
    /// last.
    element: Option<u32>,
    /// Return the stacks that were kept when this attempt stalled.
    attempt: Option<u32>,
}

/// Returns the Python stacks of a run's processes, with identical stacks grouped.
///
/// The stacks of a running run are read now, by py-spy on its nodes. For any other run, the stacks of its last stall
/// are returned.
#[utoipa::path(operation_id = "run_stacks", tag = "runs", params(("name" = String, Path, description = "The name of the run."), StacksQuery, WorkspaceQuery), responses(
    (status = 200, description = "The Python stacks of the run's processes.", body = RunStacks),
))]
#[get("/api/v1/runs/{name}/stacks")]
pub(crate) async fn get_stacks(
    app: web::Data<App>,
    name: web::Path<String>,
    query: web::Query<StacksQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let run = live_view::run(&app, scope.name(), name.into_inner()).await?;
    if run.settings.tree.has_steps {
        return Err(not_running(name_steps(&app, &run).await?));
    }
    let attempts = load_attempts(&app, &run, query.element, query.attempt).await?;
    let newest = |is_wanted: fn(&HistoryAttempt) -> bool| {
        attempts.iter().filter(|(_, found)| is_wanted(found)).map(|(_, found)| found.attempt).max()
    };
    let running = newest(|found| found.ended.is_none());
    let attempt = query
        .attempt
        .or(running)
        .or(newest(|found| stored_stacks(found).is_some()))
        .ok_or_else(|| no_stacks(&run))?;
    let of_stall = query.attempt.is_some() || running.is_none();
    let app = &app;
    let wanted =
        attempts.iter().filter(|(_, found)| found.attempt == attempt && (of_stall || found.ended.is_none()));
    let fetches = wanted.map(|(element, found)| async move {
        let dump = fetch(app, found, of_stall).await;
        let dump = dump
            .unwrap_or_else(|error| StackDump { problems: vec![error.to_string()], ..StackDump::default() });
        InstanceDump { element: *element, node: found.node, dump }
    });
    let dumps: Vec<InstanceDump> = stream::iter(fetches).buffered(AT_ONCE).collect().await;
    if dumps.is_empty() {
        return Err(not_found(format!("run {} has no attempt {attempt}", run.name)));
    }
    let folded = run_blocking(move || {
        let taken_at = dumps.iter().filter_map(|instance| Timestamp::of(instance.dump.taken)).min();
        let problems = fold::problems(&dumps);
        Ok::<_, ApiError>(RunStacks { attempt, of_stall, taken_at, groups: fold::groups(&dumps), problems })
    });
    Ok(HttpResponse::Ok().json(folded.await?))
}

/// Loads all attempts of the elements that [`StacksQuery`] selects, each with its element number.
async fn load_attempts(
    app: &App,
    run: &LiveRun,
    element: Option<u32>,
    attempt: Option<u32>,
) -> ApiResult<Vec<(u32, HistoryAttempt)>> {
    let stalled = run.stall.as_ref().filter(|stall| stall.run == run.name).and_then(|stall| stall.element);
    let first = live_view::check_element(run, element.or(stalled))?;
    let count = if run.gang.is_some() && element.is_none() { run.count } else { 1 };
    let may_choose = run.count > 1 && run.gang.is_none() && element.or(stalled).is_none();
    history_view::query(app, move |history| {
        let mut start = first.element;
        if may_choose
            && (attempt.is_some() || history.list_attempts(first)?.iter().all(|row| row.ended.is_some()))
        {
            start = find_last_stalled(history, first.run, attempt)?.unwrap_or(start);
        }
        let mut all = Vec::new();
        for element in start..start + count {
            for row in history.list_attempts(Slot { element, ..first })? {
                all.push((element, HistoryAttempt::read(row)?));
            }
        }
        Ok(all)
    })
    .await
}

fn stored_stacks(attempt: &HistoryAttempt) -> Option<&StoredLog> {
    attempt.artifacts.as_ref()?.stacks.as_ref()
}

async fn fetch(app: &App, attempt: &HistoryAttempt, of_stall: bool) -> Result<StackDump, StacksUnavailable> {
    if attempt.ended.is_none() {
        return app.controller.fetch_node_stacks(attempt.node, attempt.fence, of_stall).await;
    }
    app.controller.load_stored_stacks(stored_stacks(attempt).ok_or(StacksUnavailable::NotKept)?).await
}

/// Builds the message for a pipeline or sweep, which has no processes of its own, with the names of some runs to query
/// instead.
async fn name_steps(app: &App, run: &LiveRun) -> ApiResult<String> {
    let id = run.id;
    let steps = app.read(move |core| {
        let state = core.state();
        let children = state.trees().children(id).filter_map(|child| state.run(child));
        children.take(NAMED_STEPS).map(|child| format!("`{}`", child.name)).collect::<Vec<_>>()
    });
    let steps = steps.await?;
    let examples = if steps.is_empty() { String::new() } else { format!(", such as {}", steps.join(", ")) };
    let name = &run.name;
    Ok(format!(
        "run {name} has no processes of its own; name one of the runs that `tidegate run show {name}` lists{examples}"
    ))
}

fn no_stacks(run: &LiveRun) -> ApiError {
    let name = &run.name;
    let detail = if run.count > 1 && run.gang.is_none() {
        format!(
            "this element of run {name} is not running and has not stalled; choose another with `--element`"
        )
    } else {
        format!("run {name} is not running, and stacks are kept only when a run stalls")
    };
    not_running(detail)
}

fn not_running(detail: String) -> ApiError {
    ApiError::new(409, "not-running", "The run is not running", detail)
}
