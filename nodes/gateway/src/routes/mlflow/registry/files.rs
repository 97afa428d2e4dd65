//! Serves the files of versions as artifacts. Their path has the digest of the version's folder, so it outlasts a rename.

use crate::app::App;
use crate::problem::ApiResult;
use crate::routes::mlflow::artifacts::{VERSIONS, send};
use crate::routes::mlflow::call::{MlflowCall, answer};
use crate::routes::mlflow::check;
use crate::routes::mlflow::error::missing;
use crate::routes::runs::outputs;
use serde_json::json;
use tidegate_admission::model;
use tidegate_api::ModelDefinition;
use tidegate_scheduler::asset::{AssetKind, KeptBlob};
use tidegate_store::Digest;
use tidegate_store::tracking::StoredFile;

fn folder(definition: &ModelDefinition) -> Option<String> {
    Some(format!("{VERSIONS}/{}", definition.path.as_ref()?.strip_prefix("tree:")?))
}

fn own_uri(definition: &ModelDefinition) -> Option<String> {
    folder(definition).map(|folder| format!("mlflow-artifacts:/{folder}"))
}

/// The source as MLflow's clients can read it. They know no path of Azure ML's, and none of an upload.
pub(super) fn source(definition: &ModelDefinition) -> String {
    let given = definition.lineage.as_ref().map(|lineage| lineage.source.clone());
    let is_known = |source: &String| definition.path.is_none() || !source.starts_with("azureml:");
    given.filter(is_known).or_else(|| own_uri(definition)).unwrap_or_default()
}

/// Where MLflow's clients load a version from.
pub(super) fn location(definition: &ModelDefinition) -> String {
    let elsewhere = || definition.lineage.as_ref()?.location.clone();
    own_uri(definition).or_else(elsewhere).unwrap_or_else(|| source(definition))
}

async fn definition(call: &MlflowCall) -> ApiResult<ModelDefinition> {
    Ok(model::stored(&call.read_version(call.model_name("name")?, &call.model_version()?).await?)?)
}

pub(super) async fn download_uri(call: MlflowCall) -> ApiResult {
    answer(json!({"artifact_uri": location(&definition(&call).await?)}))
}

pub(super) async fn download(call: MlflowCall) -> ApiResult {
    let path = check::path(call.required("path")?)?;
    let folder = folder(&definition(&call).await?)
        .ok_or_else(|| missing("The version has no files on this server."))?;
    send(&call, &format!("{folder}/{path}")).await
}

/// The files below `DIGEST/PATH`, with relative paths. There are none unless a version in the workspace has this folder.
pub(crate) async fn below(app: &App, workspace: &str, path: &str) -> ApiResult<Vec<StoredFile>> {
    let (digest, path) = path.split_once('/').unwrap_or((path, ""));
    let Ok(digest) = digest.parse::<Digest>() else { return Ok(Vec::new()) };
    let (assets, folder) =
        (app.read(|core| core.state().assets().clone()).await?, KeptBlob::Folder(digest.into()));
    let mut versions = assets.of_kind(workspace, AssetKind::MODEL).flat_map(|(_, model)| model.versions());
    if !versions.any(|version| version.blobs.contains(&folder)) {
        return Ok(Vec::new());
    }
    let (tree, _memory) = outputs::tree(app, digest).await?;
    let relative = |(file, digest, size): (&str, Digest, u64)| {
        let rest = file.strip_prefix(path)?;
        let rest = if path.is_empty() || rest.is_empty() { rest } else { rest.strip_prefix('/')? };
        Some(StoredFile { path: rest.to_owned(), digest, size })
    };
    Ok(tree.files().filter_map(relative).collect())
}
