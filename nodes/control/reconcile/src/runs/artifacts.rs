//! Finds the files that runs have logged with MLflow.
//!
//! A path `.../ID/artifacts/FILE` is a file of the run or logged model with this id, whatever comes before. So a run keeps its
//! files when it moves to another experiment. All other paths are loose files of the workspace.

use crate::error::{ReconcileError, ReconcileFault, ReconcileResult};
use crate::runs::tracking::is_id;
use crate::runs::{history, outputs};
use crate::services::Services;
use crate::trees::sweep::resolve::find_results;
use std::collections::BTreeSet;
use tidegate_history::tracking::{DEFAULT_EXPERIMENT, ItemKind, StoredFile, TrackedItem, ValueKind};
use tidegate_scheduler::asset::{AssetKind, KeptBlob};
use tidegate_store::{Digest, FolderTree, TreeEntry, TreeKind};

/// The folder that contains the files of registered models. These files never change.
pub const VERSIONS: &str = "model-versions";

/// MLflow artifacts that are stored as a folder in the blob store, with their origin.
pub struct ArtifactFolder {
    pub tree: Digest,
    /// Whether the URI names the folder's only file.
    pub is_file: bool,
    pub run_id: Option<String>,
    pub model_id: Option<String>,
    /// The name of the job that produced the artifacts.
    pub job: Option<String>,
}

/// Stores the files at `uri` as a folder on a majority of the controllers. Later changes of the artifacts do not change
/// the folder.
pub async fn store_folder(app: &Services, workspace: &str, uri: &str) -> ReconcileResult<ArtifactFolder> {
    let path = resolve(app, workspace, uri).await?;
    let mut files = list_files_below(app, workspace, &path).await?;
    let first = files.first_mut();
    let first = first.ok_or_else(|| {
        ReconcileFault::NoArtifacts(format!(
            "There are no artifacts at '{uri}' in the workspace {workspace}."
        ))
    })?;
    let is_file = first.path.is_empty();
    if is_file {
        first.path = path.rsplit('/').next().unwrap_or_default().to_owned();
    }
    let digest = app.admission.store_tree(workspace, &build_tree(files)?).await?;
    let (kind, key, _) = owner(&path);
    let workspace = workspace.to_owned();
    history::query(app, move |history| {
        let (item, values) = history
            .with_values(history.find_tracked(&workspace, kind, &key)?.into_iter().collect())?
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

pub fn build_tree(files: Vec<StoredFile>) -> ReconcileResult<FolderTree> {
    let mut folders = BTreeSet::new();
    let mut entries = Vec::new();
    for StoredFile { path, digest, size } in files {
        folders.extend(path.match_indices('/').map(|(at, _)| path[..at].to_owned()));
        entries.push(TreeEntry { path, kind: TreeKind::File { digest, size, executable: false } });
    }
    entries.extend(folders.into_iter().map(|path| TreeEntry { path, kind: TreeKind::Dir }));
    FolderTree::new(entries).map_err(|error| bad_artifact(error.to_string()))
}

/// Resolves `runs:/ID/PATH`, `models:/m-ID/PATH` or `mlflow-artifacts:/PATH` to a path in this server's artifact store.
async fn resolve(app: &Services, workspace: &str, uri: &str) -> ReconcileResult<String> {
    let Some((scheme @ ("runs" | "models"), rest)) = uri.split_once(':') else {
        return parse_served_path(uri);
    };
    let rest = normalize_path(rest.trim_start_matches('/'))?;
    let (id, path) = rest.split_once('/').unwrap_or((&rest, ""));
    let (name, path) = match scheme {
        "models" => (id.to_owned(), path),
        _ => {
            let run = find_results(app, workspace, id).await?;
            let artifact_path = joined(&parse_served_path(&run.location)?, path);
            // Since MLflow 3 the path may also begin with the name of a model that the run has logged.
            let (name, inner) = path.split_once('/').unwrap_or((path, ""));
            match find_model(app, workspace, run, name.to_owned()).await? {
                Some(model) if list_files_below(app, workspace, &artifact_path).await?.is_empty() => {
                    (model, inner)
                }
                _ => return Ok(artifact_path),
            }
        }
    };
    Ok(joined(&format!("{name}/artifacts"), path))
}

/// Returns the id of the newest model called `name` that `run` has logged, if any.
async fn find_model(
    app: &Services,
    workspace: &str,
    run: TrackedItem,
    name: String,
) -> ReconcileResult<Option<String>> {
    let workspace = workspace.to_owned();
    history::query(app, move |history| {
        let mut models = history.list_tracked(&workspace, ItemKind::Model, Some(&run.experiment))?;
        models.retain(|model| model.name == name && !model.is_deleted);
        let mut models = history.with_values(models)?.into_iter();
        let found =
            models.find(|(_, values)| values.text(ValueKind::Attribute, "source_run_id") == Some(&run.key));
        Ok(found.map(|(model, _)| model.key))
    })
    .await
}

/// Returns the kind and key of the tracked item that owns the files at `path`, and the path within that item. `path`
/// must already be validated.
pub fn owner(path: &str) -> (ItemKind, String, String) {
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

/// Lists the files below the validated `path`, with paths relative to it. If `path` is a file, returns that file with
/// an empty path.
pub async fn list_files_below(
    app: &Services,
    workspace: &str,
    path: &str,
) -> ReconcileResult<Vec<StoredFile>> {
    if let Some((VERSIONS, rest)) = path.split_once('/') {
        return list_version_files(app, workspace, rest).await;
    }
    let (kind, key, path) = owner(path);
    let workspace = workspace.to_owned();
    history::query(app, move |history| {
        let Some(item) = history.find_tracked(&workspace, kind, &key)? else { return Ok(Vec::new()) };
        let relative = |file: StoredFile| StoredFile {
            path: file.path[path.len()..].trim_start_matches('/').to_owned(),
            ..file
        };
        Ok(history.list_tracked_files(&item, &path)?.into_iter().map(relative).collect())
    })
    .await
}

pub fn joined(folder: &str, path: &str) -> String {
    format!("{folder}/{path}").trim_matches('/').to_owned()
}

/// Returns the path in this server's artifact store that an `mlflow-artifacts:` URI names. Fails for any other URI.
pub fn parse_served_path(uri: &str) -> ReconcileResult<String> {
    let Some(rest) = uri.strip_prefix("mlflow-artifacts:") else {
        return Err(bad_artifact(format!(
            "The artifacts at '{uri}' are not stored on this server; a client reads them itself."
        )));
    };
    let path =
        rest.strip_prefix("//").map_or(rest, |with_host| with_host.split_once('/').unwrap_or_default().1);
    normalize_path(path.trim_start_matches('/'))
}

/// Lists the files below `path`, which has the form `DIGEST/PATH`, with relative paths. The list is empty unless a
/// model version in the workspace has that folder.
async fn list_version_files(app: &Services, workspace: &str, path: &str) -> ReconcileResult<Vec<StoredFile>> {
    let (digest, path) = path.split_once('/').unwrap_or((path, ""));
    let Ok(digest) = digest.parse::<Digest>() else { return Ok(Vec::new()) };
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let folder = KeptBlob::Folder(digest.into());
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

/// Validates the relative path of an artifact, and returns it without empty and `.` components. The result is empty for
/// the top folder.
pub fn normalize_path(path: &str) -> ReconcileResult<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
    let is_wrong = |part: &&str| part.len() > 255 || part.contains(['\\', '\0', '#']);
    // A client on any operating system may percent-decode the path and write the file to disk, so guard against path
    // traversal.
    let leaves = || {
        let plain = unescape(path);
        plain.starts_with('/')
            || plain.starts_with("file:/")
            || plain.get(1..3) == Some(":/")
            || plain.split('/').any(|part| part == "..")
    };
    if path.len() > 4096 || parts.len() > 256 || parts.iter().any(is_wrong) || leaves() {
        return Err(bad_artifact("Invalid path"));
    }
    Ok(parts.join("/"))
}

/// Returns `text` in lower case, with the dots and slashes decoded that are percent-encoded once or several times.
pub fn unescape(text: &str) -> String {
    let parts = text.split('%').zip(0..).map(|(part, at)| match (at, part.trim_start_matches("25")) {
        (0, _) => part.to_owned(),
        (_, rest) => format!("%{rest}"),
    });
    parts.collect::<String>().to_lowercase().replace("%2e", ".").replace("%2f", "/")
}

fn bad_artifact(why: impl Into<String>) -> ReconcileError {
    ReconcileFault::BadArtifact(why.into()).into()
}
