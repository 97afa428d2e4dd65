//! Reports goodput: the share of the time of runs that went into work that was kept.

use crate::app::App;
use crate::live_view;
use crate::problem::ApiResult;
use crate::routes::access::usage::{UsageQuery, check_month};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, web};
use tidegate_api::{GoodputReport, RunGoodput};
use tidegate_reconcile::goodput::{self, GoodputScope};

/// Returns a breakdown of a run's time into kept work, queueing, start-up, lost work, stalls and storing results.
#[utoipa::path(operation_id = "run_goodput", tag = "runs", params(("name" = String, Path, description = "The name of the run."), WorkspaceQuery), responses(
    (status = 200, description = "The run's goodput, with advice on how often to save checkpoints.", body = RunGoodput),
))]
#[get("/api/v1/runs/{name}/goodput")]
pub(crate) async fn get_run_goodput(
    app: web::Data<App>,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let run = live_view::run(&app, scope.name(), name.into_inner()).await?;
    Ok(HttpResponse::Ok().json(goodput::measure_run(&app, run).await?))
}

/// Reports the goodput of each pool and team, over the runs that are still kept.
///
/// An attempt counts for the month in which it ended, and a run for the pool that it was in last.
#[utoipa::path(operation_id = "report_goodput", tag = "users", params(UsageQuery), responses(
    (status = 200, description = "The goodput of each pool and team.", body = GoodputReport),
))]
#[get("/api/v1/goodput")]
pub(crate) async fn report(app: web::Data<App>, query: web::Query<UsageQuery>) -> ApiResult {
    let query = query.into_inner();
    check_month(query.month.as_deref())?;
    let scope = GoodputScope { workspace: query.workspace, user: query.user, month: query.month };
    Ok(HttpResponse::Ok().json(goodput::measure_groups(&app, scope).await?))
}
