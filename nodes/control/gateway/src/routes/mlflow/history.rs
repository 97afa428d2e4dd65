//! MLflow's routes for the points of a metric, and the downsampling of points for charts.

use super::call::{MlflowCall, json_response};
use super::error::invalid;
use super::fields::SEE_DOCS;
use super::{Route, route};
use crate::problem::{ApiResult, internal};
use actix_web::http::Method;
use serde::Serialize;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use tidegate_api::MetricValue;
use tidegate_history::RunHistory;
use tidegate_history::tracking::{ItemKind, LoggedPoint};
use tidegate_reconcile::runs::tracking::run_key;
use tidegate_scheduler::access::AccessRole::Reader;

/// The maximum number of runs in one request.
const MAX_RUNS: usize = 100;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "metrics/get-history", Reader, get_history),
        route(Method::GET, "metrics/get-history-bulk", Reader, get_bulk_history),
        route(Method::GET, "metrics/get-history-bulk-interval", Reader, get_sampled_history),
    ]
}

#[derive(Serialize)]
struct PointOfRun<'a> {
    key: &'a str,
    value: MetricValue,
    timestamp: i64,
    step: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    run_id: Option<&'a str>,
}

#[derive(Serialize)]
struct PointList<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    metrics: Vec<PointOfRun<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_page_token: Option<String>,
}

impl<'a> PointList<'a> {
    fn serialize_points(
        key: &'a str,
        points: impl Iterator<Item = (Option<&'a str>, LoggedPoint)>,
        next_page_token: Option<String>,
    ) -> ApiResult<String> {
        let metrics = points.map(|(run_id, LoggedPoint { step, time, value })| PointOfRun {
            key,
            value: MetricValue(value),
            timestamp: time,
            step,
            run_id,
        });
        serde_json::to_string(&PointList { metrics: metrics.collect(), next_page_token }).map_err(internal)
    }
}

/// Returns `points` in MLflow's order: by time, then by step.
fn by_time(points: Vec<(LoggedPoint, u32)>) -> Vec<LoggedPoint> {
    let mut points: Vec<LoggedPoint> = points.into_iter().map(|(point, _)| point).collect();
    points.sort_by_key(|point| point.time);
    points
}

async fn get_history(call: MlflowCall) -> ApiResult {
    let run = call.run().await?;
    let key = call.required("metric_key")?.to_owned();
    let page = call.parse_page(usize::MAX, usize::MAX)?;
    let json = call.query(move |history, workspace| {
        let (points, next) = page.cut(by_time(read_points(history, workspace, &run, &key)?));
        PointList::serialize_points(&key, points.into_iter().map(|point| (None, point)), next)
    });
    json.await.map(json_response)
}

/// The points of a metric, each with the number of the attempt that logged it.
type Points = Vec<(LoggedPoint, u32)>;

/// Reads the points of the metric `key` of `run`. As in MLflow, an unknown run has no points.
fn read_points(history: &RunHistory, workspace: &str, run: &str, key: &str) -> ApiResult<Points> {
    if tidegate_store::cancellation::is_cancelled() {
        return Ok(Vec::new());
    }
    let run = history.find_tracked(workspace, ItemKind::Run, run)?;
    Ok(run.map(|run| history.load_points(&run, key, false)).transpose()?.unwrap_or_default())
}

async fn load_points(call: &MlflowCall, given: &str, key: &str) -> ApiResult<Points> {
    let run = run_key(&call.app, &call.workspace, given).await?;
    let key = key.to_owned();
    call.query(move |history, workspace| read_points(history, workspace, &run, &key)).await
}

async fn get_bulk_history(call: MlflowCall) -> ApiResult {
    let wrong = |rule: &str| invalid(format!("GetMetricHistoryBulk request {rule}"));
    let mut runs = call.texts("run_id")?;
    match runs.len() {
        0 => return Err(wrong("must specify at least one run_id.")),
        1..=MAX_RUNS => runs.sort_unstable(),
        count => {
            return Err(wrong(&format!(
                "cannot specify more than {MAX_RUNS} run_ids. Received {count} run_ids."
            )));
        }
    }
    let key = call.text("metric_key")?.ok_or_else(|| wrong("must specify a metric_key."))?;
    let mut left = call.parse_page(25_000, usize::MAX)?.size.min(25_000);
    let mut found = Vec::new();
    // Load one run at a time, so that memory holds no more points than the response needs.
    for run in runs {
        let points = by_time(load_points(&call, run, key).await?).into_iter().take(left);
        left -= points.len();
        found.extend(points.map(|point| (Some(run), point)));
    }
    // This is MLflow's only route that does not use protobuf, so it returns an empty list instead of omitting the
    // field.
    if found.is_empty() {
        return Ok(json_response(r#"{"metrics":[]}"#.to_owned()));
    }
    PointList::serialize_points(key, found.into_iter(), None).map(json_response)
}

/// Responds with a sample of a metric's points for several runs. All runs get the same steps: evenly spaced ones, and
/// the first and last of each run.
pub(super) async fn get_sampled_history(call: MlflowCall) -> ApiResult {
    let runs = call.texts("run_ids")?;
    if runs.is_empty() {
        return Err(call.absent("run_ids"));
    }
    if runs.len() > MAX_RUNS {
        let rule = format!("must specify at most {MAX_RUNS} run_ids. Received {} run_ids.", runs.len());
        return Err(invalid(format!("GetMetricHistoryBulkInterval request {rule} {SEE_DOCS}")));
    }
    let key = call.required("metric_key")?;
    let max @ 1..=2500 = call.integer("max_results")?.unwrap_or(2500) as usize else {
        return Err(invalid(format!("max_results must be between 1 and 2500. {SEE_DOCS}")));
    };
    let range = match (call.integer("start_step")?, call.integer("end_step")?) {
        (None, None) => i64::MIN..=i64::MAX,
        (Some(start), Some(end)) if start <= end => start..=end,
        (Some(start), Some(end)) => {
            let found = format!("Found start_step={start} and end_step={end}.");
            return Err(invalid(format!("end_step must be greater than start_step. {found}")));
        }
        _ => return Err(invalid("If either start step or end step are specified, both must be specified.")),
    };
    let mut named = Vec::new();
    for run in runs {
        named.push((run.to_owned(), run_key(&call.app, &call.workspace, run).await?));
    }
    let key = key.to_owned();
    // Read each run twice, so that only one run's points are in memory at a time.
    let json = call.query(move |history, workspace| {
        let points_of = |run: &str| read_points(history, workspace, run, &key);
        let kept = sample_steps(named.iter().map(|(_, run)| points_of(run)), &range, max)?;
        let mut found = Vec::new();
        for (name, run) in &named {
            let mut points = points_of(run)?;
            points.retain(|(point, _)| kept.contains(&point.step));
            found.extend(
                downsample(points, 25_000).into_iter().map(|(point, _)| (Some(name.as_str()), point)),
            );
        }
        PointList::serialize_points(&key, found.into_iter(), None)
    });
    json.await.map(json_response)
}

/// Selects `max` evenly spaced steps of `runs` within `range`, plus the first and the last step of each run.
fn sample_steps(
    runs: impl Iterator<Item = ApiResult<Points>>,
    range: &RangeInclusive<i64>,
    max: usize,
) -> ApiResult<BTreeSet<i64>> {
    let in_range = |(point, _): &(LoggedPoint, u32)| Some(point.step).filter(|step| range.contains(step));
    let mut steps = BTreeSet::<i64>::new();
    let mut kept = BTreeSet::<i64>::new();
    for points in runs {
        let points = points?;
        steps.extend(points.iter().filter_map(in_range));
        kept.extend([points.first(), points.last()].into_iter().flatten().filter_map(in_range));
    }
    let steps: Vec<i64> = steps.into_iter().collect();
    kept.extend((0..max).filter_map(|part| steps.get(part * steps.len() / max)));
    kept.extend(steps.last());
    Ok(kept)
}

/// Reduces `points` to at most `max`, which is raised to 4 if it is less. Keeps the first and the last point, and the
/// lowest and highest of each interval between them.
pub(crate) fn downsample(points: Vec<(LoggedPoint, u32)>, max: usize) -> Vec<(LoggedPoint, u32)> {
    let max = max.max(4);
    if points.len() <= max {
        return points;
    }
    let last = points.len() - 1;
    let stretches = (max - 2) / 2;
    let mut kept = BTreeSet::from([0, last]);
    for stretch in 0..stretches {
        let places = stretch * last / stretches..(stretch + 1) * last / stretches;
        let numbers = places.filter(|place| !points[*place].0.value.is_nan());
        let by_value = |a: &usize, b: &usize| points[*a].0.value.total_cmp(&points[*b].0.value);
        kept.extend(numbers.clone().min_by(by_value).into_iter().chain(numbers.max_by(by_value)));
    }
    kept.into_iter().map(|place| points[place]).collect()
}
