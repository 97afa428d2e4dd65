//! MLflow's routes for artifacts. Their content streams through the blob store, and history has their names.
//!
//! A path `.../ID/artifacts/FILE` is a file of the run or logged model with this id, whatever comes before. So a run keeps its
//! files when it moves to another experiment. All other paths are loose files of the workspace.

use super::call::{MlflowCall, answer};
use super::error::{coded, denied, invalid, missing};
use super::runs::{self, is_id};
use super::{Route, check, route};
use crate::app::App;
use crate::body_stream::{blob_body, store_body};
use crate::history_view;
use crate::problem::{ApiResult, internal};
use actix_web::http::{Method, header};
use actix_web::{HttpResponse, web};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::access::AccessRole::{Contributor, Reader};
use tidegate_scheduler::access::SERVER_USER;
use tidegate_store::tracking::{
    DEFAULT_EXPERIMENT, ItemKind, StoredFile, TrackedItem, TrackingChange, ValueKind,
};
use tidegate_store::{Digest, FolderTree, TreeEntry, TreeKind};

const FILES: &str = "/api/2.0/mlflow-artifacts/artifacts/{path}";

/// The files of registered models are below this folder. They never change.
pub(super) const VERSIONS: &str = "model-versions";

pub(super) fn routes() -> Vec<Route> {
    let no_parts = || async {
        let text = "Multipart upload is not supported for the current artifact repository";
        ApiResult::<HttpResponse>::Err(coded(501, "NOT_IMPLEMENTED", text))
    };
    vec![
        route(Method::GET, "/api/2.0/mlflow-artifacts/artifacts", Reader, list),
        route(Method::GET, FILES, Reader, download),
        route(Method::PUT, FILES, Contributor, upload),
        route(Method::DELETE, FILES, Contributor, delete),
        route(Method::POST, "/api/2.0/mlflow-artifacts/mpu/{step}/{path}", Contributor, no_parts),
        route(Method::GET, "artifacts/list", Reader, |call| list_of_item(call, "path")),
        route(Method::GET, "/get-artifact", Reader, |call| download_of_item(call, "path")),
        route(Method::POST, "upload-artifact", Contributor, upload_to_run),
        route(Method::GET, "logged-models/{model_id}/artifacts/directories", Reader, |call| {
            list_of_item(call, "artifact_directory_path")
        }),
        route(Method::GET, "logged-models/{model_id}/artifacts/files", Reader, |call| {
            download_of_item(call, "artifact_file_path")
        }),
    ]
}

/// The item that has the files of a checked path, and the path within it.
fn owner(path: &str) -> (ItemKind, String, String) {
    let parts: Vec<&str> = path.split('/').collect();
    let named =
        parts.windows(2).position(|pair| pair[1] == "artifacts" && is_id(pair[0].trim_start_matches("m-")));
    match named {
        Some(at) if parts[at].starts_with("m-") => {
            (ItemKind::Model, parts[at].to_owned(), parts[at + 2..].join("/"))
        }
        Some(at) => (ItemKind::Run, parts[at].to_owned(), parts[at + 2..].join("/")),
        None => (ItemKind::Experiment, DEFAULT_EXPERIMENT.to_owned(), path.to_owned()),
    }
}

/// The files below a checked path, with paths relative to it. If it is a file, that one with an empty path.
pub(super) async fn files_below(app: &App, workspace: &str, path: &str) -> ApiResult<Vec<StoredFile>> {
    if let Some((VERSIONS, rest)) = path.split_once('/') {
        return super::registry::files::below(app, workspace, rest).await;
    }
    let ((kind, key, path), workspace) = (owner(path), workspace.to_owned());
    history_view::query(app, move |history| {
        let Some(item) = history.tracked(&workspace, kind, &key)? else { return Ok(Vec::new()) };
        let relative = |file: StoredFile| StoredFile {
            path: file.path[path.len()..].trim_start_matches('/').to_owned(),
            ..file
        };
        Ok(history.tracked_files(&item, &path)?.into_iter().map(relative).collect())
    })
    .await
}

/// What is directly in a folder. Each path begins with `prefix`.
fn entries(files: &[StoredFile], prefix: &str) -> Value {
    let names =
        files.iter().filter(|file| !file.path.is_empty()).map(|file| match file.path.split_once('/') {
            Some((folder, _)) => (folder, None),
            None => (file.path.as_str(), Some(file.size)),
        });
    let entry = |(name, size): (&str, Option<u64>)| json!({"path": joined(prefix, name), "is_dir": size.is_none(), "file_size": size});
    names.collect::<BTreeMap<_, _>>().into_iter().map(entry).collect()
}

fn joined(folder: &str, path: &str) -> String {
    format!("{folder}/{path}").trim_matches('/').to_owned()
}

/// The path of a URI in this server's store.
fn served_path(uri: &str) -> ApiResult<String> {
    let Some(rest) = uri.strip_prefix("mlflow-artifacts:") else {
        return Err(invalid(format!(
            "The artifacts at '{uri}' are not stored on this server; a client reads them itself."
        )));
    };
    let path =
        rest.strip_prefix("//").map_or(rest, |with_host| with_host.split_once('/').unwrap_or_default().1);
    check::path(path.trim_start_matches('/'))
}

impl MlflowCall {
    fn path(&self, field: &str) -> ApiResult<String> {
        check::path(self.text(field)?.unwrap_or_default())
    }

    /// The run or logged model that the request names.
    async fn holder(&self) -> ApiResult<TrackedItem> {
        match self.request.match_info().get("model_id") {
            Some(id) => Ok(self.item(ItemKind::Model, id).await?.0),
            None => runs::find(&self.app, &self.workspace, &self.run().await?).await,
        }
    }
}

async fn list(call: MlflowCall) -> ApiResult {
    answer(
        json!({"files": entries(&files_below(&call.app, &call.workspace, &call.path("path")?).await?, "")}),
    )
}

pub(super) async fn list_of_item(call: MlflowCall, field: &str) -> ApiResult {
    let (path, item) = (call.path(field)?, call.holder().await?);
    let files =
        files_below(&call.app, &call.workspace, &joined(&served_path(&item.location)?, &path)).await?;
    answer(json!({"root_uri": item.location, "files": entries(&files, &path)}))
}

async fn download(call: MlflowCall) -> ApiResult {
    send(&call, &call.path("path")?).await
}

async fn download_of_item(call: MlflowCall, field: &str) -> ApiResult {
    let (path, item) = (check::path(call.required(field)?)?, call.holder().await?);
    send(&call, &joined(&served_path(&item.location)?, &path)).await
}

/// Sends a file as an attachment: a browser must not run a user's page under this origin.
pub(super) async fn send(call: &MlflowCall, path: &str) -> ApiResult {
    let absent = || missing(format!("No such artifact: '{path}'"));
    let file = files_below(&call.app, &call.workspace, path).await?.pop().ok_or_else(absent)?;
    if !file.path.is_empty() {
        return Err(invalid(format!("Artifact path refers to a directory, not a file: '{path}'")));
    }
    let (length, body) = blob_body(&call.app, file.digest, 0).await?.ok_or_else(absent)?;
    let name = path.rsplit('/').next().unwrap_or_default();
    let plain = name.replace(|c: char| !c.is_ascii() || c.is_control() || c == '"', "_");
    let quote =
        if plain.chars().all(|c| c.is_ascii_alphanumeric() || "._-+".contains(c)) { "" } else { "\"" };
    Ok(HttpResponse::Ok()
        .insert_header((header::CONTENT_DISPOSITION, format!("attachment; filename={quote}{plain}{quote}")))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .content_type(media_type(name))
        .no_chunking(length)
        .streaming(body))
}

fn media_type(name: &str) -> &'static str {
    const TEXTS: &str = "txt log err cfg conf cnf cf ini properties prop hocon toml yaml yml xml json jsonl js py py3 csv tsv \
        md rst ipynb env mlmodel mlproject";
    match name.rsplit('.').next().unwrap_or_default().to_lowercase().as_str() {
        ending if TEXTS.split(' ').any(|text| text == ending) => "text/plain",
        "html" => "text/html",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "jpg" | "jpeg" => "image/jpeg",
        "pdf" => "application/pdf",
        _ => "application/octet-stream",
    }
}

/// As [`owner`], for a path that is to change.
fn changed(path: &str) -> ApiResult<(ItemKind, String, String)> {
    if path.is_empty() {
        return Err(invalid("Invalid path"));
    }
    if path.split('/').next() == Some(VERSIONS) {
        return Err(denied("The files of a model version cannot be changed."));
    }
    Ok(owner(path))
}

async fn upload(call: MlflowCall, body: web::Payload) -> ApiResult {
    store(&call, &call.path("path")?, body).await
}

async fn upload_to_run(call: MlflowCall, body: web::Payload) -> ApiResult {
    call.filled("run_id")?
        .or(call.filled("run_uuid")?)
        .ok_or_else(|| invalid("Request must specify run_uuid."))?;
    let path = check::path(call.filled("path")?.ok_or_else(|| invalid("Request must specify path."))?)?;
    if crate::request_memory::declared_length(call.request.headers()) == Some(0) {
        return Err(invalid("Request must specify data."));
    }
    store(&call, &joined(&served_path(&call.holder().await?.location)?, &path), body).await
}

/// The file gets its name only when a majority has all of its content, so a cut upload is never listed.
async fn store(call: &MlflowCall, path: &str, body: web::Payload) -> ApiResult {
    let (kind, key, path) = changed(path)?;
    if path.is_empty() {
        return Err(invalid("Invalid path"));
    }
    let (app, limit) = (&call.app, call.app.config.limits.blob);
    let put = |reader| app.controller.blobs().put_stream(reader, None, limit);
    let (digest, size) = store_body(app, &call.request, body, ("an artifact", limit), put).await?;
    call.confirm(kind, &key, TrackingChange::PutFile(StoredFile { path, digest, size })).await
}

async fn delete(call: MlflowCall) -> ApiResult {
    let (kind, key, path) = changed(&call.path("path")?)?;
    call.confirm(kind, &key, TrackingChange::DeleteFiles(path)).await
}

/// Artifacts as a folder of the store, with where they come from.
pub(crate) struct ArtifactFolder {
    pub(crate) tree: Digest,
    /// The URI is that of the folder's only file.
    pub(crate) is_file: bool,
    pub(crate) run_id: Option<String>,
    pub(crate) model_id: Option<String>,
    /// The name of the job that made them.
    pub(crate) job: Option<String>,
}

/// Stores the files at a URI as a folder on a majority of the controllers. Later changes of the artifacts do not change it.
pub(crate) async fn folder_of(app: &App, workspace: &str, uri: &str) -> ApiResult<ArtifactFolder> {
    let path = resolve(app, workspace, uri).await?;
    let mut files = files_below(app, workspace, &path).await?;
    let first = files.first_mut();
    let first = first
        .ok_or_else(|| missing(format!("There are no artifacts at '{uri}' in the workspace {workspace}.")))?;
    let is_file = first.path.is_empty();
    if is_file {
        first.path = path.rsplit('/').next().unwrap_or_default().to_owned();
    }
    let digest = store_tree(app, workspace, &tree_of(files)?).await?;
    let ((kind, key, _), workspace) = (owner(&path), workspace.to_owned());
    history_view::query(app, move |history| {
        let (item, values) = history
            .with_values(history.tracked(&workspace, kind, &key)?.into_iter().collect())?
            .pop()
            .unzip();
        let of_model =
            values.and_then(|values| values.text(ValueKind::Attribute, "source_run_id").map(str::to_owned));
        Ok(ArtifactFolder {
            tree: digest,
            is_file,
            run_id: if kind == ItemKind::Run { Some(key.clone()) } else { of_model },
            model_id: (kind == ItemKind::Model).then_some(key),
            job: item.and_then(|item| Some(item.job?.name)),
        })
    })
    .await
}

pub(crate) fn tree_of(files: Vec<StoredFile>) -> ApiResult<FolderTree> {
    let (mut folders, mut entries) = (BTreeSet::new(), Vec::new());
    for StoredFile { path, digest, size } in files {
        folders.extend(path.match_indices('/').map(|(at, _)| path[..at].to_owned()));
        entries.push(TreeEntry { path, kind: TreeKind::File { digest, size, executable: false } });
    }
    entries.extend(folders.into_iter().map(|path| TreeEntry { path, kind: TreeKind::Dir }));
    FolderTree::new(entries).map_err(|error| invalid(error.to_string()))
}

/// Stores the list of a folder, and lets the workspace use it and its files as it does an upload.
pub(crate) async fn store_tree(app: &App, workspace: &str, tree: &FolderTree) -> ApiResult<Digest> {
    let stored = app.controller.blobs().put_many(vec![tree.encode()]).await?;
    let digest = *stored.first().ok_or_else(|| internal("a directory was not stored"))?;
    app.admission.note_upload(SERVER_USER, Some(workspace), [stored, tree.contents()].concat()).await?;
    Ok(digest)
}

/// The path in this server's store of `runs:/ID/PATH`, `models:/m-ID/PATH` or `mlflow-artifacts:/PATH`.
async fn resolve(app: &App, workspace: &str, uri: &str) -> ApiResult<String> {
    let Some((scheme @ ("runs" | "models"), rest)) = uri.split_once(':') else { return served_path(uri) };
    let rest = check::path(rest.trim_start_matches('/'))?;
    let (id, path) = rest.split_once('/').unwrap_or((&rest, ""));
    let (name, path) = match scheme {
        "models" => (id.to_owned(), path),
        _ => {
            let run = runs::find(app, workspace, id).await?;
            let own = joined(&served_path(&run.location)?, path);
            // Since MLflow 3 the path may also begin with the name of a model that the run has logged.
            let (name, inner) = path.split_once('/').unwrap_or((path, ""));
            match model_named(app, workspace, run, name.to_owned()).await? {
                Some(model) if files_below(app, workspace, &own).await?.is_empty() => (model, inner),
                _ => return Ok(own),
            }
        }
    };
    Ok(joined(&format!("{name}/artifacts"), path))
}

/// The id of the newest model of this name that a run has logged.
async fn model_named(
    app: &App,
    workspace: &str,
    run: TrackedItem,
    name: String,
) -> ApiResult<Option<String>> {
    let workspace = workspace.to_owned();
    history_view::query(app, move |history| {
        let mut models = history.tracked_items(&workspace, ItemKind::Model, Some(&run.experiment))?;
        models.retain(|model| model.name == name && !model.is_deleted);
        let mut models = history.with_values(models)?.into_iter();
        let found =
            models.find(|(_, values)| values.text(ValueKind::Attribute, "source_run_id") == Some(&run.key));
        Ok(found.map(|(model, _)| model.key))
    })
    .await
}
