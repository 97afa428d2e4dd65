//! Returns what is recorded about many runs in one request, for tables with a row for each run.

use super::details;
use crate::app::App;
use crate::history_view::{self, HistoryAttempt};
use crate::live_view::{self, ElementPosition, LiveRun};
use crate::problem::{ApiResult, bad_request, internal};
use crate::routes::parameters::WorkspaceQuery;
use crate::use_view;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use serde_json::Value;
use tidegate_api::{AfterView, AttemptUseView, Page, RunDetails};
use tidegate_history::RunHistory;
use tidegate_scheduler::Core;
use tidegate_scheduler::ids::Slot;
use utoipa::IntoParams;

const MAX_NAMES: usize = 1000;
/// The size of jobs at which a response ends.
const MAX_JOB_BYTES: usize = 4 << 20;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct RecordsQuery {
    /// Up to 1000 names of runs, separated by commas.
    names: String,
}

/// What the core knows of a run and its first element.
struct LiveRecord {
    run: LiveRun,
    position: ElementPosition,
    after: Vec<AfterView>,
    /// The latest readings of the attempt, if the element is on a node.
    usage: Option<AttemptUseView>,
}

/// Returns the job, settings, dependencies and attempts of several runs.
///
/// What `GET /runs/{name}` works out beyond that is left out: children, costs, saves, interruptions, private variables,
/// longer or shorter retention of results, and all notes but those of the last attempt. Unknown runs are skipped. The list ends
/// early once its jobs reach 4 MiB.
#[utoipa::path(operation_id = "list_run_records", tag = "runs", params(RecordsQuery, WorkspaceQuery), responses(
    (status = 200, description = "The runs, in the order of the request.", body = Page<RunDetails>),
))]
#[get("/api/v1/runs:records")]
pub(crate) async fn list(
    app: web::Data<App>,
    query: web::Query<RecordsQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let RecordsQuery { names } = query.into_inner();
    if names.split(',').count() > MAX_NAMES {
        return Err(bad_request(format!("`names` takes at most {MAX_NAMES} names")).at("names"));
    }

    let workspace = scope.name();
    let read = move |core: &Core| -> Vec<LiveRecord> {
        names.split(',').filter_map(|name| read_live(core, &workspace, name)).collect()
    };
    let mut records = app.read(read).await?;
    for record in &mut records {
        if let ElementPosition::Placed { fence, node, .. } = record.position {
            record.usage = use_view::running(&app, node, fence);
        }
    }

    let body = history_view::query(&app, move |history| {
        serde_json::to_vec(&Page::whole(build_views(history, records)?)).map_err(internal)
    });
    Ok(HttpResponse::Ok().content_type("application/json").body(body.await?))
}

fn read_live(core: &Core, workspace: &str, name: &str) -> Option<LiveRecord> {
    let (id, run) = core.state().find_run(workspace, name)?;
    Some(LiveRecord {
        run: LiveRun::of(core, id, run),
        position: live_view::find_position(core, Slot { run: id, element: 0 }),
        after: live_view::list_dependencies(core, id),
        usage: None,
    })
}

/// Builds the [`RunDetails`] of the first `records` as JSON, with passwords hidden.
fn build_views(history: &RunHistory, records: Vec<LiveRecord>) -> ApiResult<Vec<Value>> {
    let mut views = Vec::new();
    let mut job_bytes = 0;
    for LiveRecord { run, position, after, usage } in records {
        // The run may have been removed since the core was read.
        let Some(row) = history.run(run.id)? else { continue };
        let Some(body) = history.load_body_of(&row)? else { continue };
        let job = serde_json::from_slice(&body).map_err(internal)?;
        let attempts = history.list_attempts(Slot { run: run.id, element: 0 })?;
        let attempts = attempts.into_iter().map(HistoryAttempt::read).collect::<Result<Vec<_>, _>>()?;

        let mut record = RunDetails { after, ..details(&run, 0, job, &row, &attempts, position) };
        if let ElementPosition::Placed { fence, .. } = position
            && let Some(attempt) =
                record.attempts.iter_mut().find(|attempt| attempt.fence == fence.to_string())
        {
            attempt.usage = usage;
        }
        let mut view = serde_json::to_value(record).map_err(internal)?;
        tidegate_spec::hide_passwords_in(&mut view);
        views.push(view);

        job_bytes += body.len();
        if job_bytes >= MAX_JOB_BYTES {
            break;
        }
    }
    Ok(views)
}
