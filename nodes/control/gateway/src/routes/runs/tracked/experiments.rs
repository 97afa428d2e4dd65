//! Lists experiments, and the keys that their runs have logged.

use super::{MAX_RUNS, list_scope, parse_filter, time};
use crate::app::App;
use crate::history_view;
use crate::problem::ApiResult;
use crate::routes::parameters::{self, WorkspaceQuery};
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use std::collections::BTreeMap;
use tidegate_api::{ExperimentView, LoggedKey, Page, TrackedRunKeys};
use tidegate_history::tracking::KeyUse;
use tidegate_store::tracking::SearchOrder;
use utoipa::IntoParams;

const MAX_EXPERIMENTS: usize = 1000;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ExperimentsQuery {
    /// Only the experiment with this id in MLflow's API.
    id: Option<String>,
    /// Only experiments whose name contains this text; case does not matter.
    text: Option<String>,
    /// Largest number of experiments per page: 1 to 1000, 100 if absent.
    limit: Option<usize>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// Lists the experiments of jobs and of tracked runs.
#[utoipa::path(operation_id = "list_experiments", tag = "tracking", params(ExperimentsQuery, WorkspaceQuery), responses(
    (status = 200, description = "One page of experiments, starting with the one that has the newest run.", body = Page<ExperimentView>),
))]
#[get("/api/v1/experiments")]
pub(crate) async fn list(
    app: web::Data<App>,
    query: web::Query<ExperimentsQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let skipped = parameters::parse_cursor(query.cursor.as_deref())?.unwrap_or(0) as usize;
    let limit = query.limit.unwrap_or(100).clamp(1, MAX_EXPERIMENTS);
    let text = query.text.as_deref().unwrap_or_default().to_lowercase();
    let workspace = scope.name();
    let mut rows =
        history_view::query(&app, move |history| Ok(history.list_experiments(&workspace)?)).await?;
    rows.retain(|row| (query.id.is_none() || row.id == query.id) && row.name.to_lowercase().contains(&text));
    let next_cursor = (rows.len().saturating_sub(skipped) > limit).then(|| (skipped + limit).to_string());
    let views = rows.into_iter().skip(skipped).take(limit).map(|row| ExperimentView {
        name: row.name,
        id: row.id,
        runs: row.runs,
        last_run_at: row.newest.and_then(time),
    });
    Ok(HttpResponse::Ok().json(Page { items: views.collect(), next_cursor }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct LoggedKeysQuery {
    /// Only runs of the experiment with this name.
    experiment: Option<String>,
    /// Only runs whose name, or whose job's name, contains this text; case does not matter.
    text: Option<String>,
    /// Only runs that match this expression, such as `params.lr < 0.1 AND min(metrics.loss) < 0.3`.
    filter: Option<String>,
}

/// Counts tracked runs, and lists the names of their metrics, parameters and tags.
#[utoipa::path(operation_id = "list_keys_of_tracked_runs", tag = "tracking", params(LoggedKeysQuery, WorkspaceQuery), responses(
    (status = 200, description = "The number of matching runs, and the names of their metrics, parameters and tags.", body = TrackedRunKeys),
))]
#[get("/api/v1/tracked-runs:keys")]
pub(crate) async fn list_keys(
    app: web::Data<App>,
    query: web::Query<LoggedKeysQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let scope = list_scope(scope.name(), query.experiment.clone(), query.text.clone());
    let filter = parse_filter(query.filter.as_deref())?;
    let response = history_view::query(&app, move |history| {
        let (newest, total) =
            history.search_and_count_runs(&scope, &filter, &SearchOrder::default(), (0, MAX_RUNS))?;
        let logged = history.list_logged_keys(&newest)?;
        Ok(TrackedRunKeys {
            total: total as u64,
            inspected: newest.len() as u64,
            metrics: key_views(logged.metrics),
            params: key_views(logged.params),
            tags: key_views(logged.tags),
        })
    });
    Ok(HttpResponse::Ok().json(response.await?))
}

fn key_views(uses: BTreeMap<String, KeyUse>) -> Vec<LoggedKey> {
    uses.into_iter()
        .map(|(key, used)| LoggedKey { key, runs: used.runs, differs: used.common_value.is_none() })
        .collect()
}
