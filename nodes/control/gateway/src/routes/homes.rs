//! Shows, fetches and deletes the homes of sessions, and makes code from their files.

pub(crate) mod archive;

use crate::app::App;
use crate::caller::Caller;
use crate::named_fields::JsonBody;
use crate::problem::ApiResult;
use crate::routes::parameters::WorkspaceQuery;
use crate::routes::runs::outputs::serve_file_or_entries;
use actix_web::{HttpResponse, delete, get, post, web};
use serde::Deserialize;
use tidegate_api::{HomeCheckout, HomeView, OutputView, Page, SessionCode, SessionCodeCreate};
use tidegate_reconcile::homes;
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct HomeQuery {
    /// The owner of the home; the caller if absent. Only operators of the workspace reach the homes of others.
    owner: Option<String>,
}

impl HomeQuery {
    fn resolve_owner<'a>(&'a self, caller: &'a Caller) -> &'a str {
        self.owner.as_deref().unwrap_or(caller.user())
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct HomePathQuery {
    /// The path of a file or directory in the home.
    path: String,
}

/// Lists the caller's homes in a workspace, or all of them for an operator. Sizes are those at the last start or end of a session.
#[utoipa::path(operation_id = "list_homes", tag = "homes", params(WorkspaceQuery), responses(
    (status = 200, description = "The homes.", body = Page<HomeView>),
))]
#[get("/api/v1/homes")]
pub(crate) async fn list(
    app: web::Data<App>,
    caller: Caller,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    Ok(HttpResponse::Ok().json(Page::whole(homes::list(&app, caller.user(), &scope.name()).await?)))
}

/// Shows a home, with what its running sessions have stored. A home that no session has used yet is shown as it would begin.
#[utoipa::path(operation_id = "get_home", tag = "homes", params(HomeQuery, WorkspaceQuery), responses(
    (status = 200, description = "The home.", body = HomeView),
))]
#[get("/api/v1/home")]
pub(crate) async fn show(
    app: web::Data<App>,
    caller: Caller,
    query: web::Query<HomeQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let home = homes::show(&app, caller.user(), &scope.name(), query.resolve_owner(&caller)).await?;
    Ok(HttpResponse::Ok().json(home))
}

/// Deletes a home with all its files.
#[utoipa::path(operation_id = "delete_home", tag = "homes", params(HomeQuery, WorkspaceQuery), responses(
    (status = 204, description = "The home was deleted."),
))]
#[delete("/api/v1/home")]
pub(crate) async fn delete(
    app: web::Data<App>,
    caller: Caller,
    query: web::Query<HomeQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    homes::delete(&app, &caller, &scope.name(), query.resolve_owner(&caller)).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Returns the tree of a home's files, in the form that the list of a run's outputs has for its checkpoint.
#[utoipa::path(operation_id = "get_home_files", tag = "homes", params(HomeQuery, WorkspaceQuery), responses(
    (status = 200, description = "The files of the home.", body = OutputView),
))]
#[get("/api/v1/home/files")]
pub(crate) async fn get_files(
    app: web::Data<App>,
    caller: Caller,
    query: web::Query<HomeQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let files = homes::export(&app, caller.user(), &scope.name(), query.resolve_owner(&caller)).await?;
    Ok(HttpResponse::Ok().json(files))
}

/// Returns a file of a home. Without a path, lists the path, kind, size and digest of everything in the home.
#[utoipa::path(operation_id = "get_home_file", tag = "homes",
    params(("path" = String, Path, description = "The path of a file in the home."), HomeQuery, WorkspaceQuery), responses(
    (status = 200, description = "The file's content, or the list of files and directories.", content(
        (crate::routes::parameters::Bytes = "application/octet-stream"), (crate::routes::parameters::Text = "application/json"))),
))]
#[get("/api/v1/home/files/{path:.*}")]
pub(crate) async fn get_file(
    app: web::Data<App>,
    caller: Caller,
    path: web::Path<String>,
    query: web::Query<HomeQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let owner = query.resolve_owner(&caller);
    let (tree, _) = homes::load_files(&app, caller.user(), &scope.name(), owner).await?;
    serve_file_or_entries(&app, &tree, &path, &format!("the home of {owner}")).await
}

/// Removes a file or directory from a home. A running session keeps its own copy.
#[utoipa::path(operation_id = "remove_home_files", tag = "homes", params(HomePathQuery, HomeQuery, WorkspaceQuery), responses(
    (status = 204, description = "The file or directory was removed."),
))]
#[delete("/api/v1/home/files")]
pub(crate) async fn remove_files(
    app: web::Data<App>,
    caller: Caller,
    at: web::Query<HomePathQuery>,
    query: web::Query<HomeQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    homes::remove_path(&app, &caller, &scope.name(), query.resolve_owner(&caller), &at.path).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Gives an attempt of a session its owner's home. Nodes call this with the attempt's token before the command starts.
#[utoipa::path(operation_id = "check_out_home", tag = "homes", params(WorkspaceQuery), responses(
    (status = 200, description = "What the attempt starts with.", body = HomeCheckout),
))]
#[post("/api/v1/home:checkout")]
pub(crate) async fn check_out(app: web::Data<App>, caller: Caller) -> ApiResult {
    Ok(HttpResponse::Ok().json(homes::check_out(&app, &caller).await?))
}

/// Makes the `code` of a job from the caller's home, or from the files of a session.
///
/// Credentials, caches, virtual environments and what the directory's `.amlignore` or `.gitignore` lists are left out.
#[utoipa::path(operation_id = "create_session_code", tag = "homes", params(WorkspaceQuery), request_body = SessionCodeCreate, responses(
    (status = 200, description = "The address of the code.", body = SessionCode),
))]
#[post("/api/v1/session-code")]
pub(crate) async fn create_code(
    app: web::Data<App>,
    caller: Caller,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<SessionCodeCreate>,
) -> ApiResult {
    Ok(HttpResponse::Ok()
        .json(homes::create_code(&app, &caller, &scope.name(), wanted.into_inner().0).await?))
}
