//! Copies the job of a run, and submits it again with changes.

use super::dry_run::predict;
use super::submit::submit;
use crate::app::{App, run_blocking};
use crate::caller::Caller;
use crate::history_view;
use crate::idempotency_key::IdempotencyKey;
use crate::live_view::{self, LiveRun};
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, bad_request, bad_spec, internal};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, post, web};
use serde_json::{Value, json};
use tidegate_api::{JobCopy, Preview, ResubmitRequest, RunSettings, SubmitAnswer, SubmitRequest};
use tidegate_os::env_vars::TIDEGATE_SHELL;
use tidegate_spec::changes::{JobChangeError, set_all};
use tidegate_spec::{CommandJob, PipelineDocument, hide_passwords_in};
use tidegate_store::Digest;

/// Returns the job of a run, in the form in which it can be submitted again.
#[utoipa::path(operation_id = "get_job_of_run", tag = "runs", params(("name" = String, Path, description = "The run"), WorkspaceQuery), responses(
    (status = 200, description = "The job", body = JobCopy),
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
#[utoipa::path(operation_id = "resubmit_run", tag = "runs", params(("name" = String, Path, description = "The run to copy"), WorkspaceQuery),
    request_body = ResubmitRequest, responses(
    (status = 201, description = "The new run is queued", body = SubmitAnswer),
    (status = 200, description = "The same run was already submitted", body = SubmitAnswer),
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
    let copy = copy_job(&app, &caller, &scope, &name).await?;
    let warnings = copy.warnings.clone();
    let request = apply_changes(copy, wanted.into_inner().0).await?;
    submit(&app, &caller, key, scope.apply_to(request), warnings).await
}

/// Predicts what would happen if the job of a run were submitted again. Nothing is queued.
#[utoipa::path(operation_id = "dry_run_resubmission", tag = "runs", params(("name" = String, Path, description = "The run to copy"), WorkspaceQuery),
    request_body = ResubmitRequest, responses(
    (status = 200, description = "The new run would be accepted", body = Preview),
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
    let copy = copy_job(&app, &caller, &scope, &name).await?;
    let warnings = copy.warnings.clone();
    let request = apply_changes(copy, wanted.into_inner().0).await?;
    predict(&app, &caller, key, scope.apply_to(request), warnings).await
}

async fn apply_changes(copy: JobCopy, wanted: ResubmitRequest) -> ApiResult<SubmitRequest> {
    let ResubmitRequest { name, changes } = wanted;
    let JobCopy { job, count, .. } = copy;
    let job = run_blocking(move || with_changes(job, &changes).map_err(wrong_change)).await?;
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

fn wrong_change(error: JobChangeError) -> ApiError {
    match error {
        JobChangeError::Job(error) => bad_spec("job.", &[error]),
        JobChangeError::Key { .. } | JobChangeError::Unused { .. } => {
            bad_request(error.to_string()).at("changes")
        }
    }
}

async fn copy_job(app: &App, caller: &Caller, scope: &WorkspaceQuery, name: &str) -> ApiResult<JobCopy> {
    let run = live_view::run(app, scope.name(), name.to_owned()).await?;
    let (_, body) = history_view::run(app, run.id).await?;
    let mut copy = if run.settings.tree.has_steps {
        copy_pipeline(app, &run, &body).await?
    } else {
        copy_command(&run, &body)?
    };
    // Hide passwords even in a copy that never leaves the server, because a changed command could print them.
    hide_passwords_in(&mut copy.job);
    if caller.user() != run.owner && remove_shell(&mut copy.job) {
        copy.warnings.push(format!("the run does not get the shell variables of {}", run.owner));
    }
    Ok(copy)
}

/// Removes the address of stored shell variables from a job and its steps, and returns whether there was one.
///
/// They are decrypted for the owner of a run, so a job that passes to another user would either fail, or hand that
/// user's variables to a command that someone else has written.
pub(crate) fn remove_shell(job: &mut Value) -> bool {
    let Value::Object(keys) = job else { return false };
    let variables = keys.get_mut("environment_variables").and_then(Value::as_object_mut);
    let mut was_named = variables.is_some_and(|variables| variables.shift_remove(TIDEGATE_SHELL).is_some());
    for nested in keys.values_mut() {
        was_named |= remove_shell(nested);
    }
    was_named
}

/// The stored job, with the settings that only the core keeps.
pub(crate) fn copy_command(run: &LiveRun, body: &[u8]) -> ApiResult<JobCopy> {
    let mut job = CommandJob::from_json_bytes(body).map_err(internal)?;
    let settings = RunSettings::from(&run.settings);
    job.tidegate.code_times =
        run.settings.attempts.code_times.map(|blob| format!("blob:{}", Digest::from(blob)));
    job.tidegate.keep_files = settings.keep_files.and_then(|bytes| format!("{bytes}B").parse().ok());
    if let Some(timeout) = settings.timeout {
        job.limits.get_or_insert_default().timeout = Some(timeout);
    }
    if run.settings.survives_silence {
        job.tidegate.on_disconnect = Some(tidegate_spec::OnDisconnect::Continue);
    }
    let count = (run.count > 1 && run.gang.is_none()).then_some(run.count);
    Ok(JobCopy { job: json!(job), count, warnings: Vec::new() })
}

/// The document as it was submitted. Like the copy of a command job, it has no name and no parent, and is not held.
async fn copy_pipeline(app: &App, run: &LiveRun, body: &[u8]) -> ApiResult<JobCopy> {
    let shown: Value = serde_json::from_slice(body).map_err(internal)?;
    let Some(Value::Object(mut keys)) = load_document(app, &shown).await? else {
        let name = &run.name;
        return Err(bad_request(match &run.parent {
            Some(parent) => {
                format!("run {name} is a step without a job of its own; submit its pipeline {parent} again")
            }
            None => {
                format!("an earlier release has stored run {name} without its file; submit that file again")
            }
        }));
    };
    keys.retain(|key, _| key != "name" && key != "parent_job_name");
    if let Some(Value::Object(settings)) = keys.get_mut("tidegate") {
        settings.retain(|key, _| key != "hold");
    }
    // The request may have named another experiment than the document.
    if let Some(experiment) = shown.get("experiment_name") {
        keys.insert("experiment_name".to_owned(), experiment.clone());
    }
    Ok(JobCopy { job: keys.into(), count: None, warnings: Vec::new() })
}

/// The document that the body of a pipeline or sweep refers to. `None` for any other body.
pub(crate) async fn load_document(app: &App, body: &Value) -> ApiResult<Option<Value>> {
    let Some(address) = body["document"].as_str() else { return Ok(None) };
    let stored = app.controller.blobs().get(address.parse().map_err(internal)?).await?;
    let stored = stored.ok_or_else(|| internal(format!("the pipeline {address} is not stored")))?;
    run_blocking(move || serde_json::from_slice::<Value>(&stored).map(Some).map_err(internal)).await
}
