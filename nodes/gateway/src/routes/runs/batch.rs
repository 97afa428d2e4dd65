//! Submits many runs in one request.

use super::submit;
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::NamedFields;
use crate::problem::{self, ApiError, ApiResult, bad_json};
use crate::request_memory::receive;
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpRequest, HttpResponse, post, web};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use serde::Deserialize;
use serde::de::{Deserializer, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;
use tidegate_api::{BatchAnswer, BatchItem, BatchSubmit, SubmitRequest};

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
    mut body: web::Payload,
) -> ApiResult {
    let limit = app.config.limits.batch;
    let too_long =
        || problem::too_large(format!("a batch has at most {limit} bytes; send several smaller ones"));
    let (bytes, _memory) =
        receive(&app.memory.batches, request.headers(), &mut body, limit, too_long).await?;
    let runs = split(&app, &bytes, &request).await?;
    let (app, caller, scope, shared) = (&app, &caller, &scope, &submit::SharedChecks::default());
    // Runs take their memory one after another, so that none waits for memory that a later one holds.
    let runs = stream::iter(runs).then(async |run| (run, app.memory.parse(run.get().len()).await));
    let checks = runs.enumerate().map(|(position, (run, memory))| async move {
        let check = async {
            let run = scope.of_run(parse(run, position, app.config.limits.json)?);
            submit::check_run(app, caller, key, position, run, shared).await
        };
        (check.await, memory)
    });
    // Some checks take longer than others, but the core gets the runs in the order of the request.
    let submissions = checks.buffered(CONCURRENT_RUNS).map(|(checked, memory)| async move {
        let queued = async { submit::queue_run(app, caller, key, checked?).await }.await;
        drop(memory);
        match queued {
            Ok(answer) => Ok(BatchItem::Accepted(answer)),
            // The whole batch goes to the next leader, which recognises the runs that were already accepted.
            Err(problem) if problem::needs_next_leader(&problem) => Err(problem),
            Err(problem) => Ok(BatchItem::Refused { problem: problem.0 }),
        }
    });
    let runs = submissions.buffered(CONCURRENT_RUNS).try_collect().await?;
    Ok(HttpResponse::Ok().json(BatchAnswer { runs }))
}

/// The text of each run. All are read once here, so that a malformed batch submits nothing.
async fn split<'a>(app: &App, body: &'a [u8], request: &HttpRequest) -> Result<Vec<&'a RawValue>, ApiError> {
    let NamedFields(RawBatch { runs: RawRuns { first, count } }) = serde_json::from_slice(body)
        .map_err(|error| bad_json(actix_web::error::JsonPayloadError::Deserialize(error), request))?;
    if count > MAX_RUNS {
        let detail = format!(
            "the batch has {count} runs, but the limit is {MAX_RUNS}; send several batches, or one array run"
        );
        return Err(problem::too_large(detail).at("runs"));
    }
    let limit = app.config.limits.json;
    // A run that is too long is refused by itself, later.
    for (position, run) in first.iter().enumerate().filter(|(_, run)| run.get().len() <= limit) {
        let _memory = app.memory.parse(run.get().len()).await;
        parse(run, position, limit)?;
    }
    Ok(first)
}

fn parse(run: &RawValue, position: usize, limit: usize) -> Result<SubmitRequest, ApiError> {
    if run.get().len() > limit {
        return Err(problem::too_large(format!("a run has at most {limit} bytes")).at("job"));
    }
    let read = serde_json::from_str::<NamedFields<SubmitRequest>>(run.get());
    read.map(|run| run.0).map_err(|error| {
        problem::bad_request(format!("run {position} of the batch is not valid: {error}"))
            .at(format!("runs.{position}"))
    })
}

/// A [`BatchSubmit`] whose runs are not parsed yet: parsed JSON can take a hundred times the memory of its text.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the key `runs`")]
struct RawBatch<'a> {
    #[serde(borrow)]
    runs: RawRuns<'a>,
}

/// Runs beyond the limit are only counted.
#[derive(Default)]
struct RawRuns<'a> {
    first: Vec<&'a RawValue>,
    count: usize,
}

impl<'de: 'a, 'a> Deserialize<'de> for RawRuns<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawRuns<'a>, D::Error> {
        deserializer.deserialize_seq(RawRuns::default())
    }
}

impl<'de: 'a, 'a> Visitor<'de> for RawRuns<'a> {
    type Value = RawRuns<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of runs")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut runs: A) -> Result<RawRuns<'a>, A::Error> {
        while let Some(run) = runs.next_element::<&RawValue>()? {
            self.count += 1;
            self.first.extend((self.count <= MAX_RUNS).then_some(run));
        }
        Ok(self)
    }
}
