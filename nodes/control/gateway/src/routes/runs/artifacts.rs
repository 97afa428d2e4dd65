//! The artifacts and logged models of a tracked run as folders, which clients download as they do outputs.

use super::outputs::serve_file_or_entries;
use super::tracked::find_results;
use crate::app::App;
use crate::history_view;
use crate::problem::{ApiResult, not_found};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use std::collections::BTreeSet;
use tidegate_api::{OutputView, Page};
use tidegate_history::RunHistory;
use tidegate_history::tracking::{ItemKind, StoredFile, TrackedItem, ValueKind};
use tidegate_reconcile::runs::artifacts::build_tree;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_store::Digest;
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ArtifactsQuery {
    /// Name of the workspace; `default` if absent.
    workspace: Option<String>,
    /// If `true`, each `tree` and its files are made available through `GET /blobs/{digest}`.
    #[serde(default)]
    download: bool,
}

/// Lists the folders of a tracked run that have files: `artifacts`, and `models/NAME` for each model that it has logged.
///
/// The newest model comes first. A completed sweep has the folders of its best trial.
#[utoipa::path(operation_id = "list_artifacts_of_run", tag = "tracking", params(
    ("name" = String, Path, description = "The name of a job, `NAME[3]` for an array element, or the ID of a tracked run."), ArtifactsQuery,
), responses(
    (status = 200, description = "The run's directories that contain files.", body = Page<OutputView>),
))]
#[get("/api/v1/tracked-runs/{name}/artifacts")]
pub(crate) async fn list(
    app: web::Data<App>,
    name: web::Path<String>,
    query: web::Query<ArtifactsQuery>,
) -> ApiResult {
    let workspace = WorkspaceQuery { workspace: query.workspace.clone() }.name();
    let run = find_results(&app, &workspace, &name).await?;
    let place = workspace.clone();
    let mut items = Vec::new();
    for (name, files) in history_view::query(&app, move |history| list_folders(history, &place, run)).await? {
        let count = files.len() as u64;
        let bytes = files.iter().map(|file| file.size).sum();
        let tree = build_tree(files)?;
        let digest = if query.download {
            app.admission.store_tree(&workspace, &tree).await?
        } else {
            Digest::of(&tree.encode())
        };
        items.push(OutputView { name, tree: digest.to_string(), files: count, bytes });
    }
    Ok(HttpResponse::Ok().json(Page::whole(items)))
}

/// Returns a file that a run has logged. If the path names only the folder, lists its content, as for outputs.
#[utoipa::path(operation_id = "get_artifact_of_run", tag = "tracking", params(
    ("name" = String, Path, description = "The name of a job, `NAME[3]` for an array element, or the ID of a tracked run."),
    ("path" = String, Path, description = "`artifacts` or `models/NAME`, followed by the path of a file in that directory."), WorkspaceQuery,
), responses(
    (status = 200, description = "The file's content, or the list of files and directories.", content(
        (crate::routes::parameters::Bytes = "application/octet-stream"), (crate::routes::parameters::Text = "application/json"))),
))]
#[get("/api/v1/tracked-runs/{name}/artifacts/{path:.*}")]
pub(crate) async fn show_file(
    app: web::Data<App>,
    at: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (name, path) = at.into_inner();
    let workspace = scope.name();
    let run = find_results(&app, &workspace, &name).await?;
    for (folder, files) in
        history_view::query(&app, move |history| list_folders(history, &workspace, run)).await?
    {
        if let Some(inner) = format!("{path}/").strip_prefix(&format!("{folder}/")) {
            return serve_file_or_entries(
                &app,
                &build_tree(files)?,
                inner,
                &format!("`{folder}` of run {name}"),
            )
            .await;
        }
    }
    Err(not_found(format!("run {name} has logged nothing at `{path}`")))
}

fn list_folders(
    history: &RunHistory,
    workspace: &str,
    run: TrackedItem,
) -> ApiResult<Vec<(String, Vec<StoredFile>)>> {
    let mut folders = vec![("artifacts".to_owned(), history.list_tracked_files(&run, "")?)];
    let mut models = Vec::new();
    for (_, values) in history.with_values(vec![run])? {
        // The key of a model output consists of the step and the model ID, separated by a space.
        let outputs = values.texts(ValueKind::ModelOutput).iter();
        for id in outputs.filter_map(|(key, _)| Some(key.split_once(' ')?.1)).collect::<BTreeSet<_>>() {
            models.extend(
                history.find_tracked(workspace, ItemKind::Model, id)?.filter(|model| !model.is_deleted),
            );
        }
    }
    models.compact_sort_by_key(|model| std::cmp::Reverse(model.started));
    for model in &models {
        let is_shared = models.iter().any(|other| other.name == model.name && other.key != model.key);
        let name = if is_shared { format!("{}-{}", model.name, model.key) } else { model.name.clone() };
        folders.push((format!("models/{name}"), history.list_tracked_files(model, "")?));
    }
    folders.retain(|(_, files)| !files.is_empty());
    Ok(folders)
}
