//! Copies the job of a run, and submits it again with changes.

use super::dry_run::predict;
use super::stored_job::load_for_resubmission;
use super::submit::submit;
use crate::app::{App, run_blocking};
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiResult, bad_change};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, post, web};
use serde_json::{Value, json};
use tidegate_api::{JobCopy, Preview, ResubmitRequest, SubmitAnswer, SubmitRequest};
use tidegate_reconcile::stored_job::PasswordPolicy;
use tidegate_spec::changes::{JobChangeError, set_all};
use tidegate_spec::{CommandJob, PipelineDocument};

/// Returns the job of a run, in the form in which it can be submitted again.
#[utoipa::path(operation_id = "get_job_of_run", tag = "runs", params(("name" = String, Path, description = "The name of the run."), WorkspaceQuery), responses(
    (status = 200, description = "The run's job, in a form that can be submitted again.", body = JobCopy),
))]
#[get("/api/v1/runs/{name}/job")]
pub(crate) async fn show_job(
    app: web::Data<App>,
    caller: Caller,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    Ok(HttpResponse::Ok().json(copy_job(&app, &caller, &scope, &name).await?))
}

/// Submits the job of a run again, as a new run of the caller.
#[utoipa::path(operation_id = "resubmit_run", tag = "runs", params(("name" = String, Path, description = "The name of the run to copy."), WorkspaceQuery),
    request_body = ResubmitRequest, responses(
    (status = 201, description = "The new run was queued.", body = SubmitAnswer),
    (status = 200, description = "The same run was already submitted.", body = SubmitAnswer),
))]
#[post("/api/v1/runs/{name}/resubmit")]
pub(crate) async fn resubmit(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<ResubmitRequest>,
) -> ApiResult {
    let mut copy = copy_job(&app, &caller, &scope, &name).await?;
    copy.forget_saves();
    let warnings = copy.warnings.clone();
    let request = apply_changes(copy, wanted.into_inner().0).await?;
    submit(&app, &caller, key, scope.apply_to(request), warnings).await
}

/// Predicts what would happen if the job of a run were submitted again. Nothing is queued.
#[utoipa::path(operation_id = "dry_run_resubmission", tag = "runs", params(("name" = String, Path, description = "The name of the run to copy."), WorkspaceQuery),
    request_body = ResubmitRequest, responses(
    (status = 200, description = "The new run would be accepted.", body = Preview),
))]
#[post("/api/v1/runs/{name}/resubmit/dry-run")]
pub(crate) async fn dry_run(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<ResubmitRequest>,
) -> ApiResult {
    let mut copy = copy_job(&app, &caller, &scope, &name).await?;
    copy.forget_saves();
    let warnings = copy.warnings.clone();
    let request = apply_changes(copy, wanted.into_inner().0).await?;
    predict(&app, &caller, key, scope.apply_to(request), warnings).await
}

async fn apply_changes(copy: JobCopy, wanted: ResubmitRequest) -> ApiResult<SubmitRequest> {
    let ResubmitRequest { name, changes } = wanted;
    let JobCopy { job, count, .. } = copy;
    let job =
        run_blocking(move || with_changes(job, &changes).map_err(|error| bad_change("job.", error))).await?;
    let count = count.filter(|_| job["tidegate"]["array"].is_null());
    Ok(SubmitRequest { name, job, count, experiment: None, workspace: None })
}

fn with_changes(mut job: Value, changes: &[String]) -> Result<Value, JobChangeError> {
    if PipelineDocument::is_pipeline(&job) {
        set_all(&mut job, changes)?;
        return Ok(job);
    }
    let changed = CommandJob::from_json(&job).map_err(JobChangeError::Job)?.with_changes(changes)?;
    Ok(json!(changed))
}

async fn copy_job(app: &App, caller: &Caller, scope: &WorkspaceQuery, name: &str) -> ApiResult<JobCopy> {
    let job = load_for_resubmission(app, scope.name(), name).await?;
    Ok(job.copy_for(caller.user(), PasswordPolicy::Hide))
}
