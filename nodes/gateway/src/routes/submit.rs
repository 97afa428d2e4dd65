//! Submits a single run.

use super::parameters::WorkspaceQuery;
use super::secrets;
use crate::app::{App, blocking};
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult};
use crate::submission::{self, ContentReference, ImageDigests, ParsedSubmission, local_inputs};
use actix_web::{HttpResponse, post, web};
use tidegate_api::{SubmitAnswer, SubmitRequest};
use tidegate_controller::ReplicatedBlobs;
use tidegate_scheduler::Outcome;
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::job::Job;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_store::{Digest, FolderTree, StoreError};

/// Submits a run. When the response arrives, the run is durable.
///
/// The run's name is its idempotency key: the same run sent again gives 200, and a different run with that
/// name gives 409. A workspace in the body overrides the one in the query.
#[utoipa::path(tag = "runs", params(WorkspaceQuery), request_body = SubmitRequest, responses(
    (status = 201, description = "The run is queued", body = SubmitAnswer),
    (status = 200, description = "The same run was already submitted", body = SubmitAnswer),
    (status = "4XX", description = "The request was refused; `detail` says why", body = tidegate_api::Problem, content_type = "application/problem+json"),
))]
#[post("/api/v1/runs")]
pub(crate) async fn submit_run(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    scope: web::Query<WorkspaceQuery>,
    request: JsonBody<SubmitRequest>,
) -> ApiResult {
    let request = scope.of_run(request.into_inner().0);
    let checked = check_run(&app, &caller, key, 0, request, &ImageDigests::default()).await?;
    let answer = queue_run(&app, &caller, key, checked).await?;
    let mut response = if answer.known { HttpResponse::Ok() } else { HttpResponse::Created() };
    Ok(response.insert_header(("Location", answer.url.clone())).json(answer))
}

/// A run that only the core can still refuse.
pub(crate) struct CheckedRun {
    job: Box<Job>,
    name: String,
    workspace: String,
    warning: Option<String>,
}

/// Checks one run, and completes its job. `position` is its index in the request.
pub(crate) async fn check_run(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    position: usize,
    mut request: SubmitRequest,
    images: &ImageDigests,
) -> Result<CheckedRun, ApiError> {
    check_role(app, caller, &request)?;
    // Rare steps are in boxes, since their size would count for each run of a batch.
    if !app.config.outside.mirrors.is_empty() {
        Box::pin(local_inputs::fill(app, &mut request.job)).await?;
    }
    let warning =
        submission::complete_environment(app, &mut request, images, || key.run_name(position)).await?;
    let choices = |job: &_, tier, need: &_| submission::choices(&app.controller, job, tier, need);
    let ParsedSubmission { mut submit, mut settings, references, secrets } =
        submission::read(request, || key.run_name(position), choices)?;
    secrets::check(app, &submit.workspace, secrets).await?;
    submission::choose_this_machine(app, &mut submit).await?;
    check_contents(app, &references).await?;
    let (name, workspace) = (submit.name.clone(), submit.workspace.clone());
    settings.owner = Some(caller.user().to_owned());
    Ok(CheckedRun { job: Box::new(Job::new(submit, settings)), name, workspace, warning })
}

/// Comes before all else: a refusal must not tell what the workspace has.
pub(crate) fn check_role(app: &App, caller: &Caller, request: &SubmitRequest) -> Result<(), ApiError> {
    app.require(caller, AccessRole::Contributor, request.workspace.as_deref().unwrap_or(DEFAULT_WORKSPACE))
}

pub(crate) async fn queue_run(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    run: CheckedRun,
) -> Result<SubmitAnswer, ApiError> {
    let CheckedRun { job, name, workspace, warning } = run;
    let outcome = app.ask(caller, key, ClientCommand::SubmitJob(job)).await?;
    let known = matches!(outcome, Outcome::Submitted { known: true, .. });
    let url = format!("/api/v1/runs/{name}?workspace={workspace}");
    Ok(SubmitAnswer { name, workspace, known, url, warnings: warning.into_iter().collect() })
}

/// Checks that content is stored completely, and protects it until the change that refers to it is made.
pub(crate) async fn check_contents(app: &App, references: &[ContentReference]) -> Result<(), ApiError> {
    for reference in references {
        Box::pin(check(app.controller.blobs(), reference))
            .await
            .map_err(|problem| problem.at(&reference.key))?;
    }
    Ok(())
}

async fn check(blobs: &ReplicatedBlobs, reference: &ContentReference) -> Result<(), ApiError> {
    let digest = reference.digest;
    if !reference.tree {
        return hold(blobs, vec![digest]).await;
    }
    let bytes = blobs.get(digest).await?.ok_or_else(|| missing_blob(&digest))?;
    let tree = FolderTree::decode(&bytes).map_err(|error| {
        ApiError::new(422, "not-a-tree", "The content is no folder", format!("blob {digest}: {error}"))
    })?;
    let mut digests = tree.contents();
    digests.push(digest);
    hold(blobs, digests).await
}

/// Protects blobs from removal until the run is queued, and makes sure that a majority of the controllers has them. An
/// upload that failed may have reached only one controller. Blobs that this controller lacks are looked for on the
/// others. If none has one, the client must upload it.
async fn hold(blobs: &ReplicatedBlobs, digests: Vec<Digest>) -> Result<(), ApiError> {
    let local = blobs.local().clone();
    let asked = digests.clone();
    let missing = blocking::<_, StoreError>(move || local.hold(&asked)).await?;
    for digest in missing {
        if !blobs.hold(vec![digest]).await?.is_empty() {
            return Err(missing_blob(&digest));
        }
    }
    blobs.spread(&digests).await?;
    Ok(())
}

fn missing_blob(digest: &Digest) -> ApiError {
    let detail = format!("blob {digest} is not stored; upload it first with `PUT /api/v1/blobs/{digest}`");
    ApiError::new(400, "missing-blob", "Content that the run needs is not stored", detail)
}
