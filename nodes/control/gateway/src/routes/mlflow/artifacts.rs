//! MLflow's routes for artifacts. Their content streams through the blob store, and history has their names.

use super::call::{MlflowCall, respond};
use super::error::{coded, denied, invalid, missing};
use super::{Route, route};
use crate::body_stream::{store_body, stream_blob};
use crate::problem::ApiResult;
use actix_web::http::{Method, header};
use actix_web::{HttpResponse, web};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidegate_history::tracking::{ItemKind, StoredFile, TrackedItem, TrackingChange};
use tidegate_reconcile::runs::artifacts::{
    VERSIONS, joined, list_files_below, normalize_path, owner, parse_served_path,
};
use tidegate_reconcile::runs::tracking;
use tidegate_scheduler::access::AccessRole::{Contributor, Reader};

const FILES: &str = "/api/2.0/mlflow-artifacts/artifacts/{path}";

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

/// Lists the direct children of the folder that contains `files`, as MLflow's file infos. Each path starts with
/// `prefix`.
fn entries(files: &[StoredFile], prefix: &str) -> Value {
    let names =
        files.iter().filter(|file| !file.path.is_empty()).map(|file| match file.path.split_once('/') {
            Some((folder, _)) => (folder, None),
            None => (file.path.as_str(), Some(file.size)),
        });
    let entry = |(name, size): (&str, Option<u64>)| json!({"path": joined(prefix, name), "is_dir": size.is_none(), "file_size": size});
    names.collect::<BTreeMap<_, _>>().into_iter().map(entry).collect()
}

impl MlflowCall {
    fn path(&self, field: &str) -> ApiResult<String> {
        Ok(normalize_path(self.text(field)?.unwrap_or_default())?)
    }

    /// Looks up the run or logged model that the request names.
    async fn find_holder(&self) -> ApiResult<TrackedItem> {
        match self.request.match_info().get("model_id") {
            Some(id) => Ok(self.load_item(ItemKind::Model, id).await?.0),
            None => Ok(tracking::find(&self.app, &self.workspace, &self.run().await?).await?),
        }
    }
}

async fn list(call: MlflowCall) -> ApiResult {
    respond(
        json!({"files": entries(&list_files_below(&call.app, &call.workspace, &call.path("path")?).await?, "")}),
    )
}

pub(super) async fn list_of_item(call: MlflowCall, field: &str) -> ApiResult {
    let path = call.path(field)?;
    let item = call.find_holder().await?;
    let files =
        list_files_below(&call.app, &call.workspace, &joined(&parse_served_path(&item.location)?, &path))
            .await?;
    respond(json!({"root_uri": item.location, "files": entries(&files, &path)}))
}

async fn download(call: MlflowCall) -> ApiResult {
    send(&call, &call.path("path")?).await
}

async fn download_of_item(call: MlflowCall, field: &str) -> ApiResult {
    let path = normalize_path(call.required(field)?)?;
    let item = call.find_holder().await?;
    send(&call, &joined(&parse_served_path(&item.location)?, &path)).await
}

/// Responds with the artifact at `path` as an attachment, so that a browser does not run a user's page under this
/// origin.
pub(super) async fn send(call: &MlflowCall, path: &str) -> ApiResult {
    let absent = || missing(format!("No such artifact: '{path}'"));
    let file = list_files_below(&call.app, &call.workspace, path).await?.pop().ok_or_else(absent)?;
    if !file.path.is_empty() {
        return Err(invalid(format!("Artifact path refers to a directory, not a file: '{path}'")));
    }
    let (length, body) = stream_blob(&call.app, file.digest, 0).await?.ok_or_else(absent)?;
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

/// Parses `path` like [`owner`], but fails if the path is empty or its files must not be changed.
fn parse_writable_path(path: &str) -> ApiResult<(ItemKind, String, String)> {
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
    call.non_empty("run_id")?
        .or(call.non_empty("run_uuid")?)
        .ok_or_else(|| invalid("Request must specify run_uuid."))?;
    let path = normalize_path(call.non_empty("path")?.ok_or_else(|| invalid("Request must specify path."))?)?;
    if crate::request_memory::declared_length(call.request.headers()) == Some(0) {
        return Err(invalid("Request must specify data."));
    }
    store(&call, &joined(&parse_served_path(&call.find_holder().await?.location)?, &path), body).await
}

/// Stores `body` as the artifact at `path`. The file gets its name only when a majority of the controllers has all of
/// its content, so an interrupted upload is never listed.
async fn store(call: &MlflowCall, path: &str, body: web::Payload) -> ApiResult {
    let (kind, key, path) = parse_writable_path(path)?;
    if path.is_empty() {
        return Err(invalid("Invalid path"));
    }
    let app = &call.app;
    let limit = call.app.config.limits.blob;
    let put = |reader| app.controller.blobs().put_stream(reader, None, limit);
    let (digest, size) = store_body(app, &call.request, body, "an artifact", limit, put).await?;
    call.confirm(kind, &key, TrackingChange::PutFile(StoredFile { path, digest, size })).await
}

async fn delete(call: MlflowCall) -> ApiResult {
    let (kind, key, path) = parse_writable_path(&call.path("path")?)?;
    call.confirm(kind, &key, TrackingChange::DeleteFiles(path)).await
}
