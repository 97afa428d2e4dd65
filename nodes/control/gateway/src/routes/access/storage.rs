//! Shows and limits what workspaces store.

use super::workspaces;
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::ApiResult;
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, put, web};
use tidegate_api::{Page, StorageItemView, StorageLimitPut, StorageView, WorkspaceView};
use tidegate_history::{MeasuredItem, WorkspaceStorage};
use tidegate_reconcile::storage;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::state::workspaces::Workspace;

/// Measures the storage that each workspace uses, and lists its largest items.
#[utoipa::path(operation_id = "list_storage", tag = "workspaces", params(WorkspaceQuery), responses(
    (status = 200, description = "The storage usage of each workspace.", body = Page<StorageView>),
))]
#[get("/api/v1/usage/storage")]
pub(crate) async fn list(app: web::Data<App>, scope: web::Query<WorkspaceQuery>) -> ApiResult {
    let mut wanted = app.read(|core| core.state().workspaces().cloned().collect::<Vec<_>>()).await?;
    wanted.retain(|workspace| scope.workspace.as_deref().is_none_or(|named| *named == *workspace.name));
    let mut views = Vec::new();
    for workspace in wanted {
        views.push(view(&workspace, storage::measure(&app, &workspace.name).await?));
    }
    Ok(HttpResponse::Ok().json(Page::whole(views)))
}

/// Limits the bytes that a workspace stores. Creates the workspace if it does not exist.
///
/// At the limit, new runs and uploads are refused. Nothing is deleted, and runs that were accepted store all their results.
#[utoipa::path(operation_id = "put_storage_limit", tag = "workspaces", params(("name" = String, Path, description = "The name of the workspace.")),
    request_body = StorageLimitPut, responses(
    (status = 200, description = "The workspace after the change.", body = WorkspaceView),
))]
#[put("/api/v1/workspaces/{name}/storage-limit")]
pub(crate) async fn set_limit(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    wanted: JsonBody<StorageLimitPut>,
) -> ApiResult {
    let workspace = name.into_inner();
    app.execute(
        &caller,
        key,
        ClientCommand::LimitStorage { workspace: workspace.clone(), max_bytes: wanted.max_bytes },
    )
    .await?;
    storage::update(&app, &workspace).await?;
    workspaces::respond_with_workspace(&app, workspace).await
}

fn view(workspace: &Workspace, WorkspaceStorage { kinds, largest }: WorkspaceStorage) -> StorageView {
    let view_item =
        |MeasuredItem { bytes, kind, name }| StorageItemView { kind: kind.to_owned(), name, bytes };
    StorageView {
        workspace: workspace.name.to_string(),
        bytes: kinds.values().sum(),
        max_bytes: workspace.storage.map(|limit| limit.max_bytes),
        kinds: kinds.into_iter().map(|(kind, bytes)| (kind.to_owned(), bytes)).collect(),
        largest: largest.into_iter().map(view_item).collect(),
    }
}
