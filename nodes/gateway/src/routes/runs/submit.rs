//! Submits a single run.

use crate::app::{App, blocking};
use crate::caller::Caller;
use crate::content_access;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult};
use crate::routes::access::secrets;
use crate::routes::parameters::WorkspaceQuery;
use crate::stored_tree;
use crate::submission::{self, ContentReference, ImageDigests, ParsedSubmission, local_inputs};
use actix_web::{HttpResponse, post, web};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use tidegate_api::{SubmitAnswer, SubmitRequest};
use tidegate_controller::ReplicatedBlobs;
use tidegate_scheduler::Outcome;
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::job::Job;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_store::{Digest, HeldContent, StoreError};
use tokio::sync::OnceCell;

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
    let checked = check_run(&app, &caller, key, 0, request, &SharedChecks::default()).await?;
    let answer = queue_run(&app, &caller, key, checked).await?;
    let mut response = if answer.known { HttpResponse::Ok() } else { HttpResponse::Created() };
    Ok(response.insert_header(("Location", answer.url.clone())).json(answer))
}

/// What is checked once for all runs of a request.
#[derive(Default)]
pub(crate) struct SharedChecks {
    images: ImageDigests,
    contents: CheckedContents,
}

/// A run that only the core can still refuse.
pub(crate) struct CheckedRun {
    job: Box<Job>,
    name: String,
    workspace: String,
    warnings: Vec<String>,
}

/// Checks one run, and completes its job. `position` is its index in the request.
pub(crate) async fn check_run(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    position: usize,
    mut request: SubmitRequest,
    SharedChecks { images, contents }: &SharedChecks,
) -> Result<CheckedRun, ApiError> {
    check_role(app, caller, &request)?;
    // Rare steps are in boxes, since their size would count for each run of a batch.
    if !app.config.outside.mirrors.is_empty() {
        Box::pin(local_inputs::fill(app, caller, &mut request.job)).await?;
    }
    let password = password_warning(&request.job);
    let warning =
        submission::complete_environment(app, &mut request, images, || key.run_name(position)).await?;
    let choices = |job: &_, tier, need: &_| submission::choices(&app.controller, job, tier, need);
    let ParsedSubmission { mut submit, mut settings, references, secrets } =
        submission::read(request, || key.run_name(position), choices)?;
    secrets::check(app, &submit.workspace, secrets).await?;
    submission::choose_this_machine(app, &mut submit).await?;
    contents.check(app, caller, &references).await?;
    let (name, workspace) = (submit.name.clone(), submit.workspace.clone());
    settings.owner = Some(caller.user().to_owned());
    Ok(CheckedRun {
        job: Box::new(Job::new(submit, settings)),
        name,
        workspace,
        warnings: warning.into_iter().chain(password).collect(),
    })
}

/// Answers hide such a password, so its user would take it for safe.
fn password_warning(job: &Value) -> Option<String> {
    let environment = job.get("code").and(job.get("environment"))?;
    let mut hidden = environment.clone();
    tidegate_spec::hide_passwords_in(&mut hidden);
    (hidden != *environment).then(|| {
        "a URL of the environment has a password. If its file is in `code`, every reader of the workspace can download it; \
         write `${{secrets.NAME}}` in its place"
            .to_owned()
    })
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
    let CheckedRun { job, name, workspace, warnings } = run;
    let outcome = app.ask(caller, key, ClientCommand::SubmitJob(job)).await?;
    let known = matches!(outcome, Outcome::Submitted { known: true, .. });
    let url = format!("/api/v1/runs/{name}?workspace={workspace}");
    Ok(SubmitAnswer { name, workspace, known, url, warnings })
}

/// The content that was checked during one request.
#[derive(Default)]
pub(crate) struct CheckedContents(Mutex<HashMap<HeldContent, Arc<OnceCell<()>>>>);

impl CheckedContents {
    /// Checks that content is stored completely and that the user may read it, and protects it until the change that refers to
    /// it is made.
    pub(crate) async fn check(
        &self,
        app: &App,
        caller: &Caller,
        references: &[ContentReference],
    ) -> Result<(), ApiError> {
        for reference in references {
            let once = self
                .0
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .entry(reference.content())
                .or_default()
                .clone();
            let checked = once.get_or_try_init(|| Box::pin(check(app, caller, reference))).await;
            checked.map_err(|problem| problem.at(&reference.key))?;
        }
        Ok(())
    }
}

async fn check_readable(app: &App, caller: &Caller, digests: &[Digest]) -> Result<(), ApiError> {
    let foreign = content_access::foreign(app, caller, digests).await?;
    foreign.iter().min().map_or(Ok(()), |digest| Err(missing_blob(digest)))
}

async fn check(app: &App, caller: &Caller, reference: &ContentReference) -> Result<(), ApiError> {
    let (blobs, digest) = (app.controller.blobs(), reference.digest);
    check_readable(app, caller, &[digest]).await?;
    if !reference.tree {
        return hold(blobs, vec![digest]).await;
    }
    let (tree, _memory) = stored_tree::read(app, digest).await?.ok_or_else(|| missing_blob(&digest))?;
    let mut digests = tree.contents();
    // Anybody can upload a tree that lists the files of others.
    check_readable(app, caller, &digests).await?;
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_password_that_may_be_in_the_code_too_gets_a_warning() {
        let job = |password| json!({"code": "c", "environment": {"conda_file": format!("https://ann:{password}@index/")}});
        assert!(password_warning(&job("plain")).is_some());
        assert_eq!(password_warning(&job("${{secrets.index}}")), None);
    }
}
