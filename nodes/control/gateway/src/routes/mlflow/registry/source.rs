//! Checks the source of a new version, and copies its files if this server has them.
//!
//! As in MLflow 2, the source need not exist, and needs no id of a run. As in MLflow 3, an id must not contradict it. The server
//! never opens a source as a path or a URL.

use super::{files, is_prompt};
use crate::problem::{ApiError, ApiResult};
use crate::routes::mlflow::call::MlflowCall;
use crate::routes::mlflow::check;
use crate::routes::mlflow::error::{coded, denied, invalid};
use std::path::Path;
use tidegate_admission::model;
use tidegate_api::{ModelDefinition, ModelLineage};
use tidegate_history::tracking::{ItemKind, TrackedItem, TrackingRefusal, ValueKind};
use tidegate_reconcile::assets::models::source::{from_artifacts, load_job_lineage};
use tidegate_reconcile::runs::artifacts::unescape;
use tidegate_reconcile::runs::tracking::{is_id, run_key};
use tidegate_spec::ModelReference;

/// A run or logged model that a request names.
struct NamedItem {
    item: TrackedItem,
    /// The item's own id if it is a run, and otherwise the id of the run that logged it.
    run: Option<String>,
}

pub(super) async fn build_definition(call: &MlflowCall, is_prompt: bool) -> ApiResult<ModelDefinition> {
    let source = call.required("source")?.to_owned();
    check::validate_length("source", &source, 4096)?;
    let text = |field| call.non_empty(field).map(|text| text.map(str::to_owned));
    let run_id = text("run_id")?;
    let model_id = text("model_id")?;
    let run_link = text("run_link")?;
    let given = ModelLineage { source, run_id, model_id, run_link, ..ModelLineage::default() };
    let source = &given.source;
    if is_prompt {
        if !["dummy-source", "prompt-template"].contains(&source.as_str()) {
            let text =
                format!("Invalid prompt source: '{source}'. Prompt sources must use an MLflow placeholder.");
            return Err(invalid(text));
        }
        return Ok(ModelDefinition { lineage: Some(given), ..ModelDefinition::default() });
    }
    if source.starts_with("models://") && !source.starts_with("models:///") {
        return Err(wrong(source, "Registered model sources must use the active model registry."));
    }
    let is_version = |reference: &ModelReference| {
        source.starts_with("models:/") && !reference.name.strip_prefix("m-").is_some_and(is_id)
    };
    match ModelReference::parse(source).filter(is_version) {
        Some(wanted) => copy(call, given, &wanted).await,
        None => resolve_logged(call, given).await,
    }
}

/// Builds the definition of a new version whose source is the existing version `wanted`.
async fn copy(call: &MlflowCall, given: ModelLineage, wanted: &ModelReference) -> ApiResult<ModelDefinition> {
    let assets = call.assets().await?;
    let model = call.model(&assets, &wanted.name)?;
    if is_prompt(model.labels()) {
        return Err(wrong(&given.source, "Prompt versions cannot be used as model version sources."));
    }
    let found = super::choose_version(&wanted.name, model, &wanted.choice)?;
    let definition = model::parse_definition(found)?;
    let known = definition.lineage.clone().unwrap_or_default();
    let differs = |given: &Option<String>, known| given.is_some() && given != known;
    if differs(&given.run_id, &known.run_id) || differs(&given.model_id, &known.model_id) {
        let why = "The run_id and model_id request parameters must match the referenced model version.";
        return Err(wrong(&given.source, why));
    }
    let source = format!("models:/{}/{}", wanted.name, found.version);
    let location = definition.path.is_none().then(|| files::location(&definition));
    let lineage = ModelLineage { source, location, run_link: given.run_link, ..known };
    Ok(ModelDefinition { lineage: Some(lineage), ..definition })
}

/// Builds the definition of a new version whose source was logged by a run, or is stored elsewhere.
async fn resolve_logged(call: &MlflowCall, given: ModelLineage) -> ApiResult<ModelDefinition> {
    let source = given.source.as_str();
    let run = find_item(call, ItemKind::Run, given.run_id.as_deref()).await?;
    let model = find_item(call, ItemKind::Model, given.model_id.as_deref()).await?;
    match given.model_id {
        Some(_) => check_form(source, "model_id", model.as_ref())?,
        None => check_form(source, "run_id", run.as_ref())?,
    }
    let (scheme, path) = source.split_once(":/").unwrap_or_default();
    let id = match scheme {
        "runs" | "models" => path.split('/').next(),
        _ => path.split('/').find(|part| scheme == "mlflow-artifacts" && is_item_id(part)),
    };
    let is_model = scheme != "runs" && id.is_some_and(|id| id.starts_with("m-"));
    let holder = find_item(call, if is_model { ItemKind::Model } else { ItemKind::Run }, id).await?;
    if scheme == "models" && (!is_model || holder.is_none())
        || is_model && given.model_id.is_some() && given.model_id.as_deref() != id
    {
        return Err(not_contained(source, "model_id"));
    }
    if let (Some(id), None) = (&given.model_id, &model) {
        return Err(TrackingRefusal::Unknown(ItemKind::Model, id.clone()).into());
    }
    let all = || [&holder, &model, &run].into_iter().flatten();
    let run_id = all().find_map(|named| named.run.clone());
    if all().any(|named| named.run.is_some() && named.run != run_id) {
        return Err(not_contained(source, "run_id"));
    }
    // A run may store its artifacts in a custom location.
    let place =
        holder.as_ref().map(|holder| holder.item.location.as_str()).filter(|_| scheme != "mlflow-artifacts");
    let mut definition = ModelDefinition::default();
    if place.unwrap_or(source).starts_with("mlflow-artifacts:") {
        match from_artifacts(&call.app, &call.caller, &call.workspace, source, &mut definition).await {
            Err(problem) if problem.is_missing() => {}
            done => done?,
        }
    }
    let job = all().find_map(|named| Some(named.item.job.as_ref()?.name.clone()));
    let known = match definition.lineage.take() {
        Some(known) => known,
        None => load_job_lineage(&call.app, &call.workspace, job).await?,
    };
    let lineage = ModelLineage {
        location: place.filter(|_| is_model && definition.path.is_none()).map(str::to_owned),
        run_id: run_id.or(given.run_id),
        model_id: given.model_id.or(known.model_id),
        source: given.source,
        run_link: given.run_link,
        ..known
    };
    Ok(ModelDefinition { lineage: Some(lineage), ..definition })
}

fn is_item_id(text: &str) -> bool {
    is_id(text.strip_prefix("m-").unwrap_or(text))
}

fn wrong(source: &str, why: &str) -> ApiError {
    invalid(format!("Invalid model version source: '{source}'. {why}"))
}

fn not_contained(source: &str, field: &str) -> ApiError {
    wrong(
        source,
        &format!("The {field} request parameter must identify the resource that contains the source."),
    )
}

/// Looks up the run or logged model `id`, and returns `None` if there is none. Fails if it belongs to another
/// workspace.
async fn find_item(call: &MlflowCall, kind: ItemKind, id: Option<&str>) -> ApiResult<Option<NamedItem>> {
    let Some(id) = id else { return Ok(None) };
    let key = run_key(&call.app, &call.workspace, id).await?;
    let all = call
        .app
        .read(|core| {
            core.state().workspaces().map(|workspace| workspace.name.to_string()).collect::<Vec<_>>()
        })
        .await?;
    call.query(move |history, own| {
        let found = history.with_values(history.find_tracked(own, kind, &key)?.into_iter().collect())?.pop();
        for other in all.iter().filter(|_| found.is_none() && is_item_id(&key)) {
            if history.find_tracked(other, kind, &key)?.is_some() {
                return Err(denied(format!(
                    "Invalid model version source: '{key}' is not in the workspace {own}."
                )));
            }
        }
        Ok(found.map(|(item, values)| {
            let of_model = values.text(ValueKind::Attribute, "source_run_id").map(str::to_owned);
            NamedItem { item, run: if kind == ItemKind::Run { Some(key) } else { of_model } }
        }))
    })
    .await
}

/// Returns the path of `uri` without its host, query and fragment, or `None` if it has no scheme.
fn remote_path(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split_once(':')?;
    let is_scheme = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    let rest = rest.split(['?', '#']).next().filter(|_| is_scheme)?;
    Some(rest.strip_prefix("//").map_or(rest, |rest| rest.trim_start_matches(|c| c != '/')))
}

/// Fails if `source` would make a client that loads the version read files other than those of a model. `holder` is the
/// item that the request's `field` names.
fn check_form(source: &str, field: &str, holder: Option<&NamedItem>) -> ApiResult<()> {
    let plain = unescape(source).replace("%00", "\0");
    let leaves = plain.contains('\0') || plain.split('/').any(|part| part == "..");
    if let Some(path) = remote_path(&plain).filter(|_| !plain.starts_with("file:")) {
        let is_absolute = path.starts_with('/') && !path.trim_matches('/').is_empty();
        if leaves || !is_absolute || path.split('/').any(|part| [".", ".."].contains(&part)) {
            let why = "If supplying a source as an http, https, local file path, ftp, objectstore, or mlflow-artifacts uri, an \
                       absolute path must be provided without relative path references present. Please provide an absolute path.";
            return Err(wrong(source, why));
        }
        return Ok(());
    }
    let host = plain.strip_prefix("file://").and_then(|rest| rest.split(['/', ':']).next());
    if !["", ".", "localhost", "127.0.0.1"].contains(&host.unwrap_or_default()) {
        let text = format!(
            "{source} is not a valid remote uri. For remote access on windows, please consider using a different scheme such as \
             SMB (e.g. smb://<hostname>/<path>)."
        );
        // MLflow responds with 500 here, although this is a client error.
        return Err(coded(500, "INTERNAL_ERROR", text));
    }
    let contains = |folder: &Path| folder.is_absolute() && local_path(source).starts_with(folder);
    if leaves || !holder.is_some_and(|holder| contains(local_path(&holder.item.location))) {
        let why = format!(
            "To use a local path as a model version source, the {field} request parameter has to be specified and the local \
             path has to be contained within the artifact directory of the run specified by the {field}."
        );
        return Err(wrong(source, &why));
    }
    Ok(())
}

fn local_path(uri: &str) -> &Path {
    Path::new(remote_path(uri).filter(|_| uri.starts_with("file:")).unwrap_or(uri))
}
