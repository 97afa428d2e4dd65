//! Submits a single run.

use crate::app::App;
use crate::caller::Caller;
use crate::guard::run_token;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::ApiResult;
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, post, web};
use tidegate_admission::{AdmittedJob, Submissions, SubmitPurpose};
use tidegate_api::{SubmitAnswer, SubmitRequest};
use tidegate_reconcile::admit_request;
use tidegate_reconcile::trees::reusable::{ReusableWork, count_reusable};
use tidegate_scheduler::Outcome;
use tidegate_scheduler::access::principal;
use tidegate_scheduler::command::ClientCommand;

/// Submits a run. When the response arrives, the run is durable.
///
/// The run's name is its idempotency key: the same run sent again gives 200, and a different run with that
/// name gives 409. A workspace in the body overrides the one in the query.
#[utoipa::path(tag = "runs", params(WorkspaceQuery), request_body = SubmitRequest, responses(
    (status = 201, description = "The run was queued.", body = SubmitAnswer),
    (status = 200, description = "The same run was already submitted.", body = SubmitAnswer),
))]
#[post("/api/v1/runs")]
pub(crate) async fn submit_run(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    scope: web::Query<WorkspaceQuery>,
    request: JsonBody<SubmitRequest>,
) -> ApiResult {
    submit(&app, &caller, key, scope.apply_to(request.into_inner().0), Vec::new()).await
}

/// Admits and queues a run. `warnings` are added to those of admission.
pub(super) async fn submit(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    request: SubmitRequest,
    warnings: Vec<String>,
) -> ApiResult {
    let mut admitted = admit(app, caller, key, request).await?;
    admitted.warnings.extend(warnings);
    let reusable = find_reusable(app, caller, &admitted).await;
    let mut answer = queue_run(app, caller, key, admitted).await?;
    if !answer.known {
        answer.reusable_steps = Some(reusable.steps).filter(|steps| *steps > 0);
        answer.reusable_trials = Some(reusable.trials).filter(|trials| *trials > 0);
    }
    Ok(build_response(answer))
}

/// Counts what reuse would skip. That is only a hint, so an error does not refuse the run.
async fn find_reusable(app: &App, caller: &Caller, admitted: &AdmittedJob) -> ReusableWork {
    let Some(plan) = &admitted.plan else { return ReusableWork::default() };
    Box::pin(count_reusable(app, caller.user(), &admitted.job, plan)).await.unwrap_or_else(|error| {
        tracing::warn!(run = admitted.job.name, %error, "the reusable steps cannot be counted");
        ReusableWork::default()
    })
}

pub(super) async fn admit(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    request: SubmitRequest,
) -> ApiResult<AdmittedJob> {
    let workspace = request.workspace.as_deref().unwrap_or_default();
    run_token::check_submission(app, caller, workspace, &request.job).await?;
    let submissions = Submissions::new(&app.admission, caller.user(), SubmitPurpose::Run);
    let admitted = admit_request(app, caller, &submissions, request, &|| key.run_name(0)).await?;
    Ok(admitted)
}

pub(super) fn build_response(answer: SubmitAnswer) -> HttpResponse {
    let mut response = if answer.known { HttpResponse::Ok() } else { HttpResponse::Created() };
    response.insert_header(("Location", answer.url.clone())).json(answer)
}

pub(crate) async fn queue_run(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    AdmittedJob { job, mut warnings, .. }: AdmittedJob,
) -> ApiResult<SubmitAnswer> {
    let name = job.name.clone();
    let workspace = job.workspace.clone();
    let outcome = app.execute(caller, key, ClientCommand::Submit(job)).await?;
    let known = matches!(outcome, Outcome::Submitted { known: true, .. });
    tracing::debug!(run = %name, %workspace, known, "submission accepted");
    if let Outcome::Submitted { run, known: true } = outcome {
        // Only warn, because released clients may repeat a submission with another user's token.
        let owner = app.read(move |core| core.state().owner(run).to_owned()).await?;
        if !principal::covers(caller.user(), &owner) {
            warnings
                .push(format!("run {name} belongs to {owner}; for a run of your own, choose another name"));
        }
    }
    Ok(SubmitAnswer { known, ..describe_new_run(name, workspace, warnings) })
}

pub(super) fn describe_new_run(name: String, workspace: String, warnings: Vec<String>) -> SubmitAnswer {
    let url = format!("/api/v1/runs/{name}?workspace={workspace}");
    SubmitAnswer { name, workspace, known: false, url, warnings, reusable_steps: None, reusable_trials: None }
}
