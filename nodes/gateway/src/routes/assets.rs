//! Lists, shows, adds and deletes environments of workspaces.

use super::parameters::WorkspaceQuery;
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, internal};
use actix_web::{HttpResponse, delete, get, put, web};
use tidegate_admission::{EnvironmentDefinition, read_definition};
use tidegate_api::{EnvironmentPut, EnvironmentView, Page, Timestamp};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::state::environments::{EnvironmentVersion, LATEST};
use tidegate_scheduler::{Outcome, Refusal, State};

/// Lists the environments of a workspace with all their versions, without their definitions.
#[utoipa::path(operation_id = "list_environments", tag = "environments", params(WorkspaceQuery), responses(
    (status = 200, description = "All environments of the workspace", body = Page<EnvironmentView>),
    (status = "4XX", description = "The request was refused; `detail` says why", body = tidegate_api::Problem, content_type = "application/problem+json"),
))]
#[get("/api/v1/environments")]
pub(crate) async fn list(app: web::Data<App>, scope: web::Query<WorkspaceQuery>) -> ApiResult {
    let workspace = scope.name();
    let views = app
        .read(move |core| {
            let all = core.state().environments().of(&workspace);
            let versions = all.flat_map(|(name, known)| {
                let latest = known.version(LATEST);
                known.versions().iter().map(move |version| (name, version, latest == Some(version)))
            });
            versions
                .map(|(name, version, latest)| view(&workspace, name, version, latest))
                .collect::<Vec<_>>()
        })
        .await?;
    Ok(HttpResponse::Ok().json(Page::whole(views)))
}

/// Shows a version of an environment with its definition. The version `latest` is the one that was added last.
#[utoipa::path(operation_id = "get_environment", tag = "environments", params(("name" = String, Path, description = "The environment"),
    ("version" = String, Path, description = "The version, or `latest`"), WorkspaceQuery), responses(
    (status = 200, description = "The version", body = EnvironmentView),
    (status = "4XX", description = "The request was refused; `detail` says why", body = tidegate_api::Problem, content_type = "application/problem+json"),
))]
#[get("/api/v1/environments/{name}/versions/{version}")]
pub(crate) async fn show(
    app: web::Data<App>,
    path: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let ((name, version), workspace) = (path.into_inner(), scope.name());
    let found = app.read(move |core| find(core.state(), &workspace, &name, &version)).await??;
    Ok(HttpResponse::Ok().json(found))
}

/// Adds a version of an environment.
///
/// A version never changes: another definition for it is refused. Jobs name it as `azureml:NAME:VERSION`, or as
/// `azureml:NAME` for the version that was added last, and keep the definition that it had when they were submitted.
#[utoipa::path(operation_id = "put_environment", tag = "environments", params(("name" = String, Path, description = "The environment"), WorkspaceQuery),
    request_body = EnvironmentPut, responses(
    (status = 201, description = "The version was added", body = EnvironmentView),
    (status = 200, description = "The version existed with this definition", body = EnvironmentView),
    (status = "4XX", description = "The request was refused; `detail` says why", body = tidegate_api::Problem, content_type = "application/problem+json"),
))]
#[put("/api/v1/environments/{name}")]
pub(crate) async fn put(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<EnvironmentPut>,
) -> ApiResult {
    let (name, workspace) = (name.into_inner(), scope.name());
    let EnvironmentPut { version, definition } = wanted.into_inner().0;
    let EnvironmentDefinition { text, references } = read_definition(&definition)?;
    for reference in &references {
        app.admission.check_content(caller.user(), reference).await?;
    }
    let add = ClientCommand::AddEnvironment {
        workspace: workspace.clone(),
        name: name.clone(),
        version,
        definition: text,
    };
    let Outcome::Environment { version, known } = app.ask(&caller, key, add).await? else {
        return Err(internal("the core gave no version"));
    };
    let found = app.read(move |core| find(core.state(), &workspace, &name, &version)).await??;
    let mut response = if known { HttpResponse::Ok() } else { HttpResponse::Created() };
    Ok(response.json(found))
}

/// Deletes a version of an environment. Runs that were submitted with it keep it.
#[utoipa::path(operation_id = "delete_environment", tag = "environments", params(("name" = String, Path, description = "The environment"),
    ("version" = String, Path, description = "The version"), WorkspaceQuery), responses(
    (status = 204, description = "The version is deleted"),
    (status = "4XX", description = "The request was refused; `detail` says why", body = tidegate_api::Problem, content_type = "application/problem+json"),
))]
#[delete("/api/v1/environments/{name}/versions/{version}")]
pub(crate) async fn delete(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    path: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (name, version) = path.into_inner();
    app.ask(&caller, key, ClientCommand::DeleteEnvironment { workspace: scope.name(), name, version })
        .await?;
    Ok(HttpResponse::NoContent().finish())
}

fn find(state: &State, workspace: &str, name: &str, version: &str) -> Result<EnvironmentView, ApiError> {
    let known = state.environments().get(workspace, name);
    let Some((known, found)) = known.and_then(|known| Some((known, known.version(version)?))) else {
        let name = if version == LATEST { name.to_owned() } else { format!("{name}:{version}") };
        return Err(Refusal::UnknownEnvironment { workspace: workspace.to_owned(), name }.into());
    };
    let mut definition = serde_json::from_slice(&found.definition).map_err(internal)?;
    tidegate_spec::hide_passwords_in(&mut definition);
    let view = view(workspace, name, found, known.version(LATEST) == Some(found));
    Ok(EnvironmentView { definition: Some(definition), ..view })
}

fn view(workspace: &str, name: &str, version: &EnvironmentVersion, latest: bool) -> EnvironmentView {
    EnvironmentView {
        name: name.to_owned(),
        version: version.version.clone(),
        workspace: workspace.to_owned(),
        latest,
        added_at: Timestamp::of(version.added),
        definition: None,
    }
}
