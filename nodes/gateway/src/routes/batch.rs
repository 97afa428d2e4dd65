//! Submits many runs in one request.

use super::parameters::WorkspaceQuery;
use super::submit;
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::NamedFields;
use crate::problem::{self, ApiResult, bad_json};
use actix_web::{HttpRequest, HttpResponse, post, web};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use tidegate_api::{BatchAnswer, BatchItem, BatchSubmit};

/// Largest number of runs in a batch.
const MAX_RUNS: usize = 10_000;
/// Runs that are submitted to the core at once. They share log entries, and so a single disk sync.
const CONCURRENT_RUNS: usize = 1024;

/// Submits many runs. Each one is accepted or refused separately.
///
/// When the response arrives, every accepted run is durable. Sending the batch again does not add accepted runs twice.
#[utoipa::path(tag = "runs", params(WorkspaceQuery), request_body = BatchSubmit, responses(
    (status = 200, description = "One result per run, in the order of the request", body = BatchAnswer),
    (status = "4XX", description = "The whole request was refused", body = tidegate_api::Problem,
     content_type = "application/problem+json"),
))]
#[post("/api/v1/runs:batch")]
pub(crate) async fn submit_batch(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    scope: web::Query<WorkspaceQuery>,
    request: HttpRequest,
    body: web::Payload,
) -> ApiResult {
    let limit = app.config.limits.batch;
    let Ok(read) = body.to_bytes_limited(limit).await else {
        return Err(problem::too_large(format!(
            "a batch has at most {limit} bytes; send several smaller ones"
        )));
    };
    let bytes = read.map_err(|error| problem::bad_request(format!("the body cannot be read: {error}")))?;
    let NamedFields(batch) = serde_json::from_slice::<NamedFields<BatchSubmit>>(&bytes)
        .map_err(|error| bad_json(actix_web::error::JsonPayloadError::Deserialize(error), &request))?;
    if batch.runs.len() > MAX_RUNS {
        let detail = format!(
            "the batch has {} runs, but the limit is {MAX_RUNS}; send several batches, or one array run",
            batch.runs.len()
        );
        return Err(problem::too_large(detail).at("runs"));
    }
    let (app, caller, scope, shared) = (&app, &caller, &scope, &submit::SharedChecks::default());
    let checks = batch.runs.into_iter().enumerate();
    let checks = checks
        .map(|(position, run)| submit::check_run(app, caller, key, position, scope.of_run(run), shared));
    // Some checks take longer than others, but the core gets the runs in the order of the request.
    let submissions = stream::iter(checks).buffered(CONCURRENT_RUNS).map(|checked| async move {
        match async { submit::queue_run(app, caller, key, checked?).await }.await {
            Ok(answer) => Ok(BatchItem::Accepted(answer)),
            // The whole batch goes to the next leader, which recognises the runs that were already accepted.
            Err(problem) if problem::needs_next_leader(&problem) => Err(problem),
            Err(problem) => Ok(BatchItem::Refused { problem: problem.0 }),
        }
    });
    let runs = submissions.buffered(CONCURRENT_RUNS).try_collect().await?;
    Ok(HttpResponse::Ok().json(BatchAnswer { runs }))
}
