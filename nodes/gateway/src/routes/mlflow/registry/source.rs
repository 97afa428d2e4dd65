//! Checks the source of a new version, and copies its files if this server has them.
//!
//! As in MLflow, the source need not exist. The server never opens a source as a path or a URL.

use crate::problem::ApiResult;
use crate::routes::assets::models::source::{from_artifacts, lineage_of_job};
use crate::routes::mlflow::call::Call;
use crate::routes::mlflow::check;
use crate::routes::mlflow::error::{denied, invalid, missing};
use crate::routes::mlflow::runs::{is_id, run_key};
use tidegate_admission::model;
use tidegate_api::{ModelDefinition, ModelLineage};
use tidegate_spec::ModelReference;
use tidegate_store::tracking::{ItemKind, TrackedItem};

pub(super) async fn definition(call: &Call, is_prompt: bool) -> ApiResult<ModelDefinition> {
    let mut source = call.required("source")?.to_owned();
    check::length("source", &source, 4096)?;
    let given = |field| call.filled(field).map(|text| text.map(str::to_owned));
    let (run_id, model_id, run_link) = (given("run_id")?, given("model_id")?, given("run_link")?);
    let mut named = Vec::new();
    for id in run_id.iter().chain(&model_id) {
        named.extend(item(call, id).await?);
    }
    let mut definition = ModelDefinition::default();
    if !is_prompt {
        check_form(&source, &named)?;
    }
    if let Some(wanted) = ModelReference::parse(&source).filter(|_| source.starts_with("models:/"))
        && !is_item_id(&wanted.name)
    {
        let assets = call.assets().await?;
        let found = model::choose(call.model(&assets, &wanted.name)?, &wanted.choice);
        let found = found.ok_or_else(|| missing(format!("Model Version ({source}) not found")))?;
        definition = model::stored(found)?;
        // Without files, only the first source can be loaded.
        source = match definition.path {
            Some(_) => format!("models:/{}/{}", wanted.name, found.version),
            None => super::files::source(&definition),
        };
    } else if ["runs:/", "models:/", "mlflow-artifacts:/"].iter().any(|scheme| source.starts_with(scheme)) {
        if let Some(id) = source.split('/').find(|part| is_item_id(part)) {
            named.extend(item(call, id).await?);
        }
        // The run may keep its artifacts elsewhere.
        let is_served = named.last().is_none_or(|item| item.location.starts_with("mlflow-artifacts:"));
        if is_served || source.starts_with("mlflow-artifacts:") {
            match from_artifacts(&call.app, &call.caller, &call.workspace, &source, &mut definition).await {
                Err(problem) if problem.status == 404 => {}
                done => done?,
            }
        }
    }
    let job = named.into_iter().find_map(|item| Some(item.job?.name));
    let known = match definition.lineage.take() {
        Some(known) => known,
        None => lineage_of_job(&call.app, &call.workspace, job).await?,
    };
    let (run_id, model_id) = (run_id.or(known.run_id.clone()), model_id.or(known.model_id.clone()));
    Ok(ModelDefinition {
        lineage: Some(ModelLineage { source, run_id, model_id, run_link, ..known }),
        ..definition
    })
}

fn is_item_id(text: &str) -> bool {
    is_id(text.strip_prefix("m-").unwrap_or(text))
}

/// The run or logged model with this id. One of another workspace is refused.
async fn item(call: &Call, id: &str) -> ApiResult<Option<TrackedItem>> {
    let kind = if id.starts_with("m-") && is_item_id(id) { ItemKind::Model } else { ItemKind::Run };
    let key = run_key(&call.app, &call.workspace, id).await?;
    let all = call
        .app
        .read(|core| core.state().workspaces().map(|it| it.name.to_string()).collect::<Vec<_>>())
        .await?;
    call.query(move |history, own| {
        let found = history.tracked(own, kind, &key)?;
        for other in all.iter().filter(|_| found.is_none() && is_item_id(&key)) {
            if history.tracked(other, kind, &key)?.is_some() {
                return Err(denied(format!(
                    "Invalid model version source: '{key}' is not in the workspace {own}."
                )));
            }
        }
        Ok(found)
    })
    .await
}

/// Refuses what would make a client that loads the version read other files than those of a model.
fn check_form(source: &str, named: &[TrackedItem]) -> ApiResult<()> {
    let wrong = |why: &str| Err(invalid(format!("Invalid model version source: '{source}'. {why}")));
    let mut plain = source.to_lowercase();
    while plain.contains("%25") {
        plain = plain.replace("%25", "%");
    }
    let plain = plain.replace("%2e", ".").replace("%2f", "/").replace("%00", "\0");
    let is_relative = plain.contains('\0') || plain.split('/').any(|part| [".", ".."].contains(&part));
    let scheme = plain.split_once(':').filter(|(scheme, _)| !scheme.contains('/'));
    match scheme {
        Some((scheme, rest)) if scheme != "file" => {
            if is_relative || !rest.starts_with('/') {
                return wrong(
                    "If supplying a source as an http, https, local file path, ftp, objectstore, or mlflow-artifacts uri, an \
                     absolute path must be provided without relative path references present. Please provide an absolute path.",
                );
            }
        }
        Some((_, rest))
            if rest.starts_with("//") && !rest.starts_with("///") && !rest.starts_with("//localhost/") =>
        {
            return wrong("It is not a valid remote uri.");
        }
        _ => {
            let path = |uri: &str| std::path::PathBuf::from(uri.trim_start_matches("file:"));
            let contains = |item: &TrackedItem| {
                path(&item.location).is_absolute() && path(source).starts_with(path(&item.location))
            };
            if is_relative || !named.iter().any(contains) {
                return wrong(
                    "To use a local path as a model version source, the run_id request parameter has to be specified and the \
                     local path has to be contained within the artifact directory of the run specified by the run_id.",
                );
            }
        }
    }
    Ok(())
}
