//! Submits many runs in one request.

use super::submit;
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::NamedFields;
use crate::problem::{self, ApiError, ApiResult, bad_json};
use crate::request_memory::{PARSED_BYTES, take_received_body};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpRequest, HttpResponse, post, web};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use serde::Deserialize;
use serde::de::{Deserializer, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;
use tidegate_admission::shares::budgets;
use tidegate_admission::{Submissions, SubmitPurpose};
use tidegate_api::{BatchAnswer, BatchItem, BatchSubmit, SubmitRequest};
use tidegate_reconcile::admit_request;

pub(crate) const PATH: &str = "/api/v1/runs:batch";
/// Largest number of runs in a batch.
const MAX_RUNS: usize = 10_000;
/// The number of runs that are submitted to the core at once. They share log entries, and so a single disk sync.
const CONCURRENT_RUNS: usize = 1024;
/// The number of runs that are checked at once. It is small so that their data fits in the CPU cache.
const CONCURRENT_CHECKS: usize = 64;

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
    let bytes = take_received_body(body).await?;
    let runs = split(&bytes, app.config.limits.json, &request)?;
    let submissions = &Submissions::new(&app.admission, caller.user(), SubmitPurpose::Run);
    let app = &app;
    let caller = &caller;
    let scope = &scope;
    // Runs take their memory one after another, so that none waits for memory that a later one holds.
    let runs = stream::iter(runs).then(async |run| {
        let bytes = run.as_ref().map_or(0, |run| run.job.get().len());
        (run, budgets::PARSED.take_in_turn(bytes * PARSED_BYTES).await)
    });
    let checks = runs.enumerate().map(|(position, (run, memory))| async move {
        let check = async {
            let run = scope.apply_to(run?.parse(position)?);
            Ok::<_, ApiError>(admit_request(app, caller, submissions, run, &|| key.run_name(position)).await?)
        };
        (check.await, memory)
    });
    // Some checks take longer than others, but the core gets the runs in the order of the request.
    let results = checks.buffered(CONCURRENT_CHECKS).map(|(checked, memory)| async move {
        let queued = async { submit::queue_run(app, caller, key, checked?).await }.await;
        drop(memory);
        match queued {
            Ok(response) => Ok(BatchItem::Accepted(response)),
            // The whole batch goes to the next leader, which recognises the runs that were already accepted.
            Err(problem) if problem::needs_next_leader(&problem) => Err(problem),
            Err(problem) => Ok(BatchItem::Refused { problem: *problem.0 }),
        }
    });
    let runs = results.buffered(CONCURRENT_RUNS).try_collect().await?;
    Ok(HttpResponse::Ok().json(BatchAnswer { runs }))
}

/// Splits the `body` of a batch into its runs, leaving each job unparsed. A malformed batch fails as a whole, so
/// nothing is submitted. A run of more than `limit` bytes fails individually.
fn split<'a>(body: &'a [u8], limit: usize, request: &HttpRequest) -> ApiResult<Vec<ApiResult<RawRun<'a>>>> {
    let NamedFields(RawBatch { runs: RawRuns { first, count } }) = serde_json::from_slice(body)
        .map_err(|error| bad_json(actix_web::error::JsonPayloadError::Deserialize(error), request))?;
    if count > MAX_RUNS {
        let detail = format!(
            "the batch has {count} runs, but the limit is {MAX_RUNS}; send several batches, or one array run"
        );
        return Err(problem::too_large(detail).at("runs"));
    }
    let read = |(position, run): (usize, &'a RawValue)| {
        if run.get().len() > limit {
            return Ok(Err(problem::too_large(format!("a run has at most {limit} bytes")).at("job")));
        }
        let NamedFields(run) = serde_json::from_str(run.get()).map_err(|error| invalid(position, &error))?;
        Ok(Ok(run))
    };
    first.into_iter().enumerate().map(read).collect()
}

fn invalid(position: usize, error: &serde_json::Error) -> ApiError {
    problem::bad_request(format!("run {position} of the batch is not valid: {error}"))
        .at(format!("runs.{position}"))
}

/// A [`SubmitRequest`] whose job is not parsed yet.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "struct SubmitRequest")]
struct RawRun<'a> {
    name: Option<String>,
    #[serde(borrow)]
    job: &'a RawValue,
    count: Option<u32>,
    experiment: Option<String>,
    workspace: Option<String>,
}

impl RawRun<'_> {
    fn parse(self, position: usize) -> ApiResult<SubmitRequest> {
        let RawRun { name, job, count, experiment, workspace } = self;
        let job = serde_json::from_str(job.get()).map_err(|error| invalid(position, &error))?;
        Ok(SubmitRequest { name, job, count, experiment, workspace })
    }
}

/// A [`BatchSubmit`] whose runs are not parsed yet: parsed JSON can take a hundred times the memory of its text.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the key `runs`")]
struct RawBatch<'a> {
    #[serde(borrow)]
    runs: RawRuns<'a>,
}

/// The unparsed runs of a batch, and their number. Runs beyond the limit are only counted.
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
            if self.count <= MAX_RUNS {
                self.first.push(run);
            }
        }
        Ok(self)
    }
}
