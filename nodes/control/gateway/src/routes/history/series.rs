//! Returns the samples of pools and attempts, for charts.

use crate::app::{App, run_blocking};
use crate::problem::{ApiResult, not_found};
use crate::routes::parameters::{self, WorkspaceQuery, WorkspacesQuery};
use crate::routes::pools::resolve_pool_name;
use crate::{history_view, live_view};
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use tidegate_api::SeriesView;
use tidegate_history::{SampleValues, Thinning};
use tidegate_reconcile::sampler::{
    ATTEMPT_PAUSE, OF_ATTEMPTS, OF_POOLS, POOL_PAUSE, attempt_series, pool_series,
};
use utoipa::IntoParams;

const POINTS: u64 = 300;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct PoolSeriesQuery {
    /// Only this pool. With this parameter, `workspace` defaults to `default`.
    pool: Option<String>,
    /// The start of the period: a time such as `2027-03-31`, or a duration before now; `24h` if absent. Samples are
    /// kept for 30 days.
    since: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct RunSeriesQuery {
    /// Index of the element; 0 if absent.
    element: Option<u32>,
    /// Number of the attempt, from 1; the latest one if absent.
    attempt: Option<u32>,
}

/// Returns time series of the numbers of `queued` and `running` elements, of `nodes` and of their `vcpu`.
///
/// There are at most about 300 points, each the maximum of its interval. The responding controller took the samples, so
/// there are gaps where it was not running.
#[utoipa::path(operation_id = "pool_series", tag = "cluster", params(PoolSeriesQuery, WorkspacesQuery), responses(
    (status = 200, description = "The time series of queued and running elements, nodes and vCPUs.", body = SeriesView),
))]
#[get("/api/v1/series")]
pub(crate) async fn get_pool_series(
    app: web::Data<App>,
    query: web::Query<PoolSeriesQuery>,
    scope: web::Query<WorkspacesQuery>,
) -> ApiResult {
    let since = parameters::parse_time("since", query.since.as_deref().unwrap_or("24h"))?.0 / 1_000_000;
    let workspace =
        scope.0.workspace.or_else(|| query.pool.as_ref().map(|_| WorkspaceQuery::default().name()));
    let pool = resolve_pool_name(&app, query.pool.clone()).await?;
    let store = app.series.clone();
    let series = pool_series(workspace.as_deref(), pool.as_deref());
    let (samples, step) =
        run_blocking(move || store.read(&series, since, (POINTS, Thinning::Highest))).await?;
    Ok(HttpResponse::Ok().json(columns(OF_POOLS, samples, step + POOL_PAUSE)))
}

/// Returns time series of an attempt's resource usage: `vcpu`, `memory_mib`, `gpu_percent` (the mean of its GPUs) and
/// `gpu_memory_mib`.
///
/// There are at most about 300 points, each the mean of its interval. The responding controller took the samples, and
/// keeps them for 30 days.
#[utoipa::path(operation_id = "run_series", tag = "runs", params(("name" = String, Path, description = "The name of the run."), RunSeriesQuery, WorkspaceQuery), responses(
    (status = 200, description = "The time series of the attempt's resource usage. An attempt that lasted only a few seconds has no samples.", body = SeriesView),
))]
#[get("/api/v1/runs/{name}/series")]
pub(crate) async fn get_run_series(
    app: web::Data<App>,
    name: web::Path<String>,
    query: web::Query<RunSeriesQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let run = live_view::run(&app, scope.name(), name.into_inner()).await?;
    let slot = live_view::check_element(&run, query.element)?;
    let attempts = history_view::query(&app, move |history| Ok(history.list_attempts(slot)?)).await?;
    let chosen = attempts.iter().rfind(|row| query.attempt.is_none_or(|number| number == row.attempt));
    let (samples, step) = match (chosen, query.attempt) {
        (None, Some(number)) => return Err(not_found(format!("there is no attempt {number}"))),
        (None, None) => (Vec::new(), 0),
        (Some(row), _) => {
            // A restored cluster reuses fencing numbers, so older samples may belong to another attempt.
            let store = app.series.clone();
            let series = attempt_series(row.fence);
            let since = row.placed.0 / 1_000_000;
            run_blocking(move || store.read(&series, since.saturating_sub(60), (POINTS, Thinning::Mean)))
                .await?
        }
    };
    Ok(HttpResponse::Ok().json(columns(OF_ATTEMPTS, samples, step + ATTEMPT_PAUSE)))
}

/// Converts `samples` to one column for each of `names`. Where samples are missing, inserts a point without values, so
/// that a chart draws no line across the gap.
fn columns(names: [&str; 4], samples: Vec<(u64, SampleValues)>, typical_pause: u64) -> SeriesView {
    let mut points: Vec<(u64, SampleValues)> = Vec::new();
    for (at, values) in samples {
        let gap = points.last().map(|(last, _)| *last).filter(|last| at - last > 2 * typical_pause);
        points.extend(gap.map(|last| (last + 1, [None; 4])));
        points.push((at, values));
    }
    let column =
        |(at, name): (usize, &str)| (name.to_owned(), points.iter().map(|(_, values)| values[at]).collect());
    let values = names.into_iter().enumerate().map(column).collect();
    SeriesView { times: points.iter().map(|(at, _)| *at).collect(), values }
}
