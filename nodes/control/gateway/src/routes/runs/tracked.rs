//! Routes for what runs measured, in Tidegate's own terms. Programs log by [MLflow's API](crate::routes::mlflow).

pub(crate) mod curves;
pub(crate) mod experiments;

use crate::app::App;
use crate::caller::Caller;
use crate::history_view;
use crate::named_fields::JsonBody;
use crate::problem::{self, ApiError, ApiResult};
use crate::routes::mlflow::check;
use crate::routes::mlflow::history::downsample;
use crate::routes::mlflow::runs::PAGE_BYTES;
use crate::routes::parameters::{self, WorkspaceQuery};
use actix_web::{HttpResponse, delete, get, post, web};
use serde::Deserialize;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{
    MetricHistories, MetricPoint, MetricSummary, MetricValue, MoveTrackedRun, Page, Timestamp, TrackedRun,
};
use tidegate_history::RunHistory;
use tidegate_history::tracking::{ItemKind, ItemValues, RunScope, TrackedItem, TrackingChange, ValueKind};
use tidegate_reconcile::runs::live::LiveRun;
use tidegate_reconcile::runs::tracking::{self, run_key};
use tidegate_reconcile::trees::sweep::resolve;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::time::WallMicros;
use tidegate_spec::ArrayIndices;
use tidegate_store::tracking::{FilterError, RUN_SCHEMA, SearchFilter, SearchOrder};
use utoipa::IntoParams;

/// The maximum number of runs in a page.
const MAX_RUNS: usize = 1000;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct TrackedRunsQuery {
    /// Name of the workspace; `default` if absent.
    workspace: Option<String>,
    /// Only runs of the experiment with this name.
    experiment: Option<String>,
    /// Only the tracked runs of this job: its own, those of its elements, and those that it has started.
    job: Option<String>,
    /// Only runs whose name, or whose job's name, contains this text; case does not matter.
    text: Option<String>,
    /// Only runs that match this expression, such as `params.lr < 0.1 AND min(metrics.loss) < 0.3`.
    filter: Option<String>,
    /// Sorts by these keys, such as `metrics.loss DESC, params.lr`. Runs without the value come last.
    order_by: Option<String>,
    /// The exact runs to return, in this order, as job names or IDs separated by commas. Cannot be combined with
    /// another condition.
    runs: Option<String>,
    /// Largest number of runs per page: 1 to 1000, 100 if absent.
    limit: Option<usize>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
    /// If `true` and `job` is a sweep that has started trials, the trials' runs are listed instead of the sweep's own.
    #[serde(default)]
    trials: bool,
}

/// Lists runs with their parameters, tags and latest metrics: jobs, and runs that were logged from elsewhere.
#[utoipa::path(operation_id = "list_tracked_runs", tag = "tracking", params(TrackedRunsQuery), responses(
    (status = 200, description = "One page of runs, newest first unless `order_by` is given.", body = Page<TrackedRun>),
))]
#[get("/api/v1/tracked-runs")]
pub(crate) async fn list(app: web::Data<App>, query: web::Query<TrackedRunsQuery>) -> ApiResult {
    let workspace = WorkspaceQuery { workspace: query.workspace.clone() }.name();
    let (runs, mut next_cursor) = match &query.runs {
        Some(names) => (find_by_names(&app, &workspace, names, &query).await?, None),
        None => search_runs(&app, workspace, &query).await?,
    };
    let jobs: BTreeSet<RunId> = runs.iter().filter_map(|run| run.job.as_ref().map(|job| job.run)).collect();
    let jobs = app.read(|core| {
        // The elements of an array share one job, so each job is read only once.
        let live = |id| Some((id, LiveRun::of(core, id, core.state().run(id)?)));
        jobs.into_iter().filter_map(live).collect::<BTreeMap<_, _>>()
    });
    let jobs = jobs.await?;
    let found = runs.len();
    let items = history_view::query(&app, move |history| build_page_views(history, runs, &jobs)).await?;
    if items.len() < found {
        if query.runs.is_some() {
            let detail =
                format!("these runs have more than {PAGE_BYTES} bytes of values; name fewer at once");
            return Err(problem::too_large(detail).at("runs"));
        }
        let skipped = parameters::parse_cursor(query.cursor.as_deref())?.unwrap_or(0) as usize;
        next_cursor = Some((skipped + items.len()).to_string());
    }
    Ok(HttpResponse::Ok().json(Page::<TrackedRun> { items, next_cursor }))
}

/// Builds the views of the first `runs`, up to and including the one with which the page reaches `PAGE_BYTES`.
fn build_page_views(
    history: &RunHistory,
    runs: Vec<TrackedItem>,
    jobs: &BTreeMap<RunId, LiveRun>,
) -> ApiResult<Vec<TrackedRun>> {
    let mut views = Vec::new();
    let mut bytes = 0;
    let mut arrays = BTreeMap::new();
    for run in runs {
        let array_index = load_array_index(history, &run, &mut arrays)?;
        let job = run.job.as_ref().and_then(|job| jobs.get(&job.run));
        for (run, values) in history.with_values(vec![run])? {
            let job_tags = history.load_silent_job_tags(&run)?;
            let shown = view(run, &values, job, job_tags, array_index);
            bytes += serde_json::to_vec(&shown).map_err(problem::internal)?.len();
            views.push(shown);
        }
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(views)
}

/// Loads the index of `run`, if it belongs to an element. `arrays` keeps the indices of the jobs that were read.
fn load_array_index(
    history: &RunHistory,
    run: &TrackedItem,
    arrays: &mut BTreeMap<RunId, ArrayIndices>,
) -> ApiResult<Option<u32>> {
    let Some(job) = &run.job else { return Ok(None) };
    let Some(element) = job.element else { return Ok(None) };
    let indices = match arrays.entry(job.run) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(new) => new.insert(history_view::load_indices(history, job.run)?),
    };
    Ok(Some(indices.index(element)))
}

async fn find_by_names(
    app: &App,
    workspace: &str,
    names: &str,
    query: &TrackedRunsQuery,
) -> ApiResult<Vec<TrackedItem>> {
    let others = [&query.experiment, &query.job, &query.text, &query.filter, &query.order_by, &query.cursor];
    if others.iter().any(|other| other.is_some()) || names.split(',').count() > MAX_RUNS {
        return Err(
            problem::bad_request(format!("name at most {MAX_RUNS} runs, and no other condition")).at("runs")
        );
    }
    let mut runs = Vec::new();
    for name in names.split(',') {
        runs.push(find(app, workspace, name).await?);
    }
    Ok(runs)
}

async fn search_runs(
    app: &App,
    workspace: String,
    query: &TrackedRunsQuery,
) -> ApiResult<(Vec<TrackedItem>, Option<String>)> {
    let skipped = parameters::parse_cursor(query.cursor.as_deref())?.unwrap_or(0) as usize;
    let limit = query.limit.unwrap_or(100).clamp(1, MAX_RUNS);
    let jobs = match query.job.clone() {
        Some(name) => Some(find_jobs(app, workspace.clone(), name, query.trials).await?),
        None => None,
    };
    let scope = RunScope { jobs, ..list_scope(workspace, query.experiment.clone(), query.text.clone()) };
    let filter = parse_filter(query.filter.as_deref())?;
    let order = SearchOrder::parse(query.order_by.as_deref().as_slice(), &RUN_SCHEMA)
        .map_err(|error| problem::bad_request(with_advice(&error)).at("order_by"))?;
    history_view::query(app, move |history| {
        let (runs, next) = history.search_runs(&scope, &filter, &order, (skipped, limit))?;
        Ok((runs, next.map(|next| next.to_string())))
    })
    .await
}

/// Returns the id of the job `name`. With `with_trials`, returns the ids of its trials instead if it has any.
async fn find_jobs(app: &App, workspace: String, name: String, with_trials: bool) -> ApiResult<Vec<RunId>> {
    let find = app.read(move |core| {
        let (id, _) =
            core.state().find_run(&workspace, &name).ok_or_else(|| Refusal::UnknownRun(name.clone()))?;
        let trials = if with_trials { resolve::list_trials(core.state(), id) } else { Vec::new() };
        Ok::<_, Refusal>(if trials.is_empty() { vec![id] } else { trials })
    });
    Ok(find.await??)
}

/// Returns the scope for lists of tracked runs, which includes jobs that have logged nothing and excludes deleted runs.
fn list_scope(workspace: String, experiment_name: Option<String>, text: Option<String>) -> RunScope {
    RunScope {
        workspace,
        experiment_name,
        text,
        is_deleted: Some(false),
        with_silent_jobs: true,
        ..RunScope::default()
    }
}

/// Formats `error`, with advice if it is about an unknown key. Such a key is usually a parameter or a metric without
/// its prefix.
fn with_advice(error: &FilterError) -> String {
    match error {
        FilterError::Attribute(name, _) => {
            format!("{error}. For a logged value, write params.{name}, metrics.{name} or tags.{name}")
        }
        _ => error.to_string(),
    }
}

fn parse_filter(text: Option<&str>) -> ApiResult<SearchFilter> {
    SearchFilter::parse(text.unwrap_or_default(), &RUN_SCHEMA)
        .map_err(|error| problem::bad_request(with_advice(&error)).at("filter"))
}

async fn find(app: &App, workspace: &str, name: &str) -> ApiResult<TrackedItem> {
    tracking::find(app, workspace, name).await.map_err(|problem| convert_mlflow_error(problem.into(), name))
}

/// Looks up the tracked run that has the metrics and artifacts for `name`. For a completed sweep, that is its best
/// trial.
pub(super) async fn find_results(app: &App, workspace: &str, name: &str) -> ApiResult<TrackedItem> {
    let found = resolve::find_results(app, workspace, name).await;
    found.map_err(|problem| convert_mlflow_error(problem.into(), name))
}

/// Converts an error of MLflow's API to the problem type that other routes use for it.
fn convert_mlflow_error(problem: ApiError, name: &str) -> ApiError {
    match problem.status {
        400 => problem::bad_request(problem.detail.clone()),
        403 => ApiError::new(403, "not-yours", "The run belongs to another user", problem.detail.clone()),
        404 => Refusal::UnknownRun(name.chars().take(300).collect()).into(),
        _ => problem,
    }
}

fn time(millis: i64) -> Option<Timestamp> {
    Timestamp::of(WallMicros(u64::try_from(millis).ok()?.saturating_mul(1000)))
}

fn view(
    run: TrackedItem,
    values: &ItemValues,
    job: Option<&LiveRun>,
    job_tags: BTreeMap<String, String>,
    array_index: Option<u32>,
) -> TrackedRun {
    let is_job = run.job.as_ref().is_some_and(|job| job.fence.is_none());
    let element = run.job.as_ref().and_then(|job| job.element);
    let whole_job = job.filter(|_| is_job && element.is_none());
    let summaries = values.metrics.iter().map(|(key, all)| {
        let [last, min, max] = [all.last.value, all.min, all.max].map(MetricValue);
        (key.clone(), MetricSummary { last, min, max, step: all.last.step, count: all.count })
    });
    TrackedRun {
        id: run.key,
        name: run.name,
        experiment: run.experiment_name,
        element,
        array_index,
        job: run.job.map(|job| job.name),
        parent: values.text(ValueKind::Tag, "mlflow.parentRunId").map(str::to_owned),
        is_job,
        sweep: whole_job.filter(|job| job.is_trial).and_then(|job| job.parent.clone()),
        user: job.map_or(run.owner, |job| job.owner.clone()),
        state: whole_job.map(|job| job.state),
        held: whole_job.is_some_and(|job| job.held),
        stopped_early: whole_job.is_some_and(|job| job.stopped_early),
        status: run.status,
        started: time(run.started),
        // A pipeline has no attempt of its own, and starts with its first step.
        never_started: run.is_start_missing && whole_job.is_none_or(|job| job.started.is_none()),
        ended: run.ended.and_then(time),
        params: values.texts(ValueKind::Param).iter().cloned().collect(),
        input_params: values.input_params.clone(),
        tags: values.texts(ValueKind::Tag).iter().cloned().collect(),
        job_tags,
        metrics: summaries.collect(),
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct PointsQuery {
    /// Name of the workspace; `default` if absent.
    workspace: Option<String>,
    /// Only this metric.
    key: Option<String>,
    /// Only this metric and those whose keys sort after it, by their bytes. With `last_key`, it reads a large run in parts.
    first_key: Option<String>,
    /// Only this metric and those whose keys sort before it.
    last_key: Option<String>,
    /// The number of points to which each metric is downsampled, at least 4. The first and last point, and the minima
    /// and maxima, are kept.
    max_points: Option<usize>,
    /// Whether to include the points that a later attempt has replaced.
    #[serde(default)]
    replaced: bool,
}

/// Returns the points of a run's metrics. For a completed sweep, returns those of its best trial.
#[utoipa::path(operation_id = "get_metrics_of_run", tag = "tracking", params(
    ("name" = String, Path, description = "The name of a job, `NAME[3]` for an array element, or the ID of a tracked run."), PointsQuery,
), responses(
    (status = 200, description = "The points of each metric.", body = MetricHistories),
))]
#[get("/api/v1/tracked-runs/{name}/metrics")]
pub(crate) async fn get_metrics(
    app: web::Data<App>,
    name: web::Path<String>,
    query: web::Query<PointsQuery>,
) -> ApiResult {
    let PointsQuery { workspace, key, first_key, last_key, max_points, replaced } = query.into_inner();
    if key.is_some() && (first_key.is_some() || last_key.is_some()) {
        return Err(problem::bad_request("give either `key`, or `first_key` and `last_key`").at("key"));
    }
    let run = find_results(&app, &WorkspaceQuery { workspace }.name(), &name).await?;
    let histories = history_view::query(&app, move |history| {
        let mut all = MetricHistories::default();
        let keys = (first_key.as_deref().or(key.as_deref()), last_key.as_deref().or(key.as_deref()));
        history.visit_metrics(&run, keys, replaced, |key, points| {
            let points = downsample(points, max_points.unwrap_or(usize::MAX)).into_iter();
            let points = points.map(|(point, attempt)| MetricPoint {
                step: point.step,
                time_ms: point.time,
                value: MetricValue(point.value),
                attempt,
            });
            all.metrics.insert(key, points.collect());
        })?;
        serde_json::to_vec(&all).map_err(problem::internal)
    });
    Ok(HttpResponse::Ok().content_type("application/json").body(histories.await?))
}

/// Moves a tracked run to another experiment. In the list of jobs, its job stays in the original experiment.
#[utoipa::path(operation_id = "move_tracked_run", tag = "tracking", params(
    ("name" = String, Path, description = "The name of a job, `NAME[3]` for an array element, or the ID of a tracked run."), WorkspaceQuery,
), request_body = MoveTrackedRun, responses(
    (status = 204, description = "The run was moved to the experiment."),
))]
#[post("/api/v1/tracked-runs/{name}/move")]
pub(crate) async fn move_run(
    app: web::Data<App>,
    caller: Caller,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<MoveTrackedRun>,
) -> ApiResult {
    check::validate_experiment_name(&wanted.experiment)
        .map_err(|problem| convert_mlflow_error(problem, &name).at("experiment"))?;
    change(&app, &caller, &scope.name(), &name, TrackingChange::Move(wanted.experiment.clone())).await
}

/// Permanently deletes a tracked run, with its metrics, artifacts and logged models. Its job is kept, with its logs and
/// outputs.
#[utoipa::path(operation_id = "delete_tracked_run", tag = "tracking", params(
    ("name" = String, Path, description = "The name of a job, `NAME[3]` for an array element, or the ID of a tracked run."), WorkspaceQuery,
), responses(
    (status = 204, description = "The tracked run was deleted."),
))]
#[delete("/api/v1/tracked-runs/{name}")]
pub(crate) async fn delete(
    app: web::Data<App>,
    caller: Caller,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    change(&app, &caller, &scope.name(), &name, TrackingChange::Purge).await
}

async fn change(
    app: &App,
    caller: &Caller,
    workspace: &str,
    name: &str,
    change: TrackingChange,
) -> ApiResult {
    let key = run_key(app, workspace, name).await?;
    let changed = tracking::track(app, caller, workspace, (ItemKind::Run, key), change).await;
    changed
        .map(|_| HttpResponse::NoContent().finish())
        .map_err(|problem| convert_mlflow_error(problem.into(), name))
}
