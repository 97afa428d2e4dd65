//! Lists the saves of a run, and returns the files of one.

use crate::app::App;
use crate::live_view;
use crate::problem::{self, ApiResult};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use tidegate_api::{OutputView, SaveList};
use tidegate_reconcile::runs::checkpoints::RunCheckpoints;
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct SavesQuery {
    /// Index of the element or instance; 0 if absent.
    element: Option<u32>,
}

/// Lists the kept saves of a run, with their times, sizes and steps.
#[utoipa::path(tag = "runs", params(("name" = String, Path, description = "The name of the run."), SavesQuery, WorkspaceQuery), responses(
    (status = 200, description = "The saves, the newest first.", body = SaveList),
))]
#[get("/api/v1/runs/{name}/saves")]
pub(crate) async fn list_saves(
    app: web::Data<App>,
    name: web::Path<String>,
    query: web::Query<SavesQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let run = live_view::run(&app, scope.name(), name.into_inner()).await?;
    let element = live_view::check_element(&run, query.element)?.element;
    let saves: SaveList = RunCheckpoints::of(&app, &run, element).await?.list(&app, &run, element).await?;
    Ok(HttpResponse::Ok().json(saves))
}

/// Returns the tree of one save, in the form that the list of outputs has for the latest checkpoint.
#[utoipa::path(tag = "runs", params(("name" = String, Path, description = "The name of the run."),
    ("number" = u32, Path, description = "The number of the save."), SavesQuery, WorkspaceQuery), responses(
    (status = 200, description = "The checkpoint directory at that save.", body = OutputView),
))]
#[get("/api/v1/runs/{name}/saves/{number}")]
pub(crate) async fn get_save(
    app: web::Data<App>,
    at: web::Path<(String, String)>,
    query: web::Query<SavesQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (name, number) = at.into_inner();
    let run = live_view::run(&app, scope.name(), name).await?;
    let number = number.parse().map_err(|_| problem::bad_request("a save is named by its number"))?;
    let element = live_view::check_element(&run, query.element)?.element;
    let chosen = RunCheckpoints::of(&app, &run, element).await?.select(&run.name, number)?;
    let is_empty = || problem::not_found(format!("the checkpoint directory was empty at save {number}"));
    let files: OutputView = chosen.store_latest(&app, &run.workspace).await?.ok_or_else(is_empty)?;
    Ok(HttpResponse::Ok().json(files))
}
