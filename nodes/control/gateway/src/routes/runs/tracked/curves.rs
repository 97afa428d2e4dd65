//! Returns one metric of several runs, reduced for a chart.

use super::find_results;
use crate::app::App;
use crate::history_view;
use crate::problem::{ApiResult, bad_request};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use tidegate_api::{AttemptMark, CurveBucket, MetricCurve, MetricValue, Page};
use tidegate_history::tracking::{BucketedCurve, CurveWindow};
use utoipa::IntoParams;

const MAX_RUNS: usize = 100;
const MAX_BUCKETS: usize = 2000;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct CurvesQuery {
    /// Up to 100 job names or IDs of tracked runs, separated by commas.
    runs: String,
    /// The name under which the metric was logged, such as `val/loss`.
    key: String,
    /// If `true`, `x` is the time since the run's first point in milliseconds, instead of the step.
    #[serde(default)]
    by_time: bool,
    /// The lowest `x` to return. If absent, there is no lower bound.
    from: Option<i64>,
    /// The highest `x` to return. If absent, there is no upper bound.
    to: Option<i64>,
    /// The maximum number of buckets between `from` and `to`: 2 to 2000, 500 if absent.
    buckets: Option<usize>,
}

/// Returns one metric of several runs, with the mean, minimum and maximum of neighbouring points.
#[utoipa::path(operation_id = "get_curves", tag = "tracking", params(CurvesQuery, WorkspaceQuery), responses(
    (status = 200, description = "A curve for each run, in the order of the request.", body = Page<MetricCurve>),
))]
#[get("/api/v1/tracked-runs:curves")]
pub(crate) async fn list(
    app: web::Data<App>,
    query: web::Query<CurvesQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let CurvesQuery { runs: names, key, by_time, from, to, buckets } = query.into_inner();
    if names.split(',').count() > MAX_RUNS {
        return Err(bad_request(format!("name at most {MAX_RUNS} runs")).at("runs"));
    }
    let range = from.unwrap_or(i64::MIN)..=to.unwrap_or(i64::MAX);
    if range.is_empty() {
        return Err(bad_request("`from` must not be greater than `to`").at("from"));
    }
    let window = CurveWindow { by_time, range, buckets: buckets.unwrap_or(500).min(MAX_BUCKETS) };
    let mut runs = Vec::new();
    for name in names.split(',') {
        runs.push((name.to_owned(), find_results(&app, &scope.name(), name).await?));
    }
    let curves = history_view::query(&app, move |history| {
        let mut curves = Vec::new();
        for (name, run) in runs {
            curves.push(view(name, &history.load_curve(&run, &key, &window)?));
        }
        Ok(curves)
    });
    Ok(HttpResponse::Ok().json(Page::whole(curves.await?)))
}

fn view(run: String, curve: &BucketedCurve) -> MetricCurve {
    let buckets = curve.buckets.iter().map(|bucket| {
        let has_spread = bucket.min < bucket.max;
        CurveBucket {
            x: bucket.first_x.midpoint(bucket.last_x),
            mean: MetricValue(bucket.mean()),
            min: has_spread.then_some(bucket.min),
            max: has_spread.then_some(bucket.max),
        }
    });
    MetricCurve {
        run,
        buckets: buckets.collect(),
        attempts: curve
            .attempts
            .iter()
            .map(|onset| AttemptMark { attempt: onset.attempt, x: onset.x })
            .collect(),
        non_finite: curve.buckets.iter().map(|bucket| bucket.non_finite).sum(),
        numbered: curve.is_numbered,
    }
}
