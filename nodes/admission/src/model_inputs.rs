//! Pins the inputs that are registered models: the job gets the address of the version's files, and a property that names it.

use crate::admission::{Admission, blocking};
use crate::assets::model;
use crate::error::{AdmissionError, AdmissionFault};
use serde_json::{Map, Value};
use tidegate_api::{MODEL_PROPERTY, SubmitRequest};
use tidegate_scheduler::Refusal;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::state::assets::Asset;
use tidegate_spec::{CommandJob, DataKind, ModelChoice, ModelReference};

/// Whether [`pin`] has anything to do. It is cheap, since every job is asked.
pub(crate) fn may_have_models(job: &Value) -> bool {
    let entries = |key| job[key].as_object().into_iter().flat_map(Map::iter);
    entries("inputs").any(|(_, input)| input["path"].as_str().and_then(ModelReference::parse).is_some())
        || entries("properties").any(|(key, _)| key.starts_with(MODEL_PROPERTY))
}

pub(crate) async fn pin(
    admission: &Admission,
    request: &mut SubmitRequest,
    default_name: impl FnOnce() -> String,
) -> Result<(), AdmissionError> {
    // An invalid job is refused later.
    let Ok(job) = CommandJob::from_json(&request.job) else { return Ok(()) };
    let workspace = request.workspace.clone().unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned());
    // Models can be used without history.
    if admission.controller.check_history().is_ok() {
        admission.await_published(&workspace).await?;
    }
    let (of, run) = (workspace.clone(), request.name.clone().or(job.name).unwrap_or_else(default_name));
    let read = admission.controller.read(move |core| {
        (core.state().assets().clone(), core.state().find_run(&of, &run).map(|(run, _)| run))
    });
    let (assets, submitted) = read.await?;
    let key = |name: &str| AssetKey::new(&workspace, AssetKind::MODEL, name);
    let mut earlier = Value::Null;
    if let Some(run) = submitted {
        let history = admission.controller.complete_history().await?;
        let body = blocking(move || Ok(history.body(run)?)).await?;
        earlier = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    }
    // The copy of a run has its properties, but may have other inputs.
    let is_outdated = |input: &str, pinned: &Value| {
        let version = pinned.as_str().and_then(|pinned| pinned.split_once(':'));
        let version = version.and_then(|(name, version)| assets.find(&key(name))?.version(version));
        let path = version.and_then(|version| model::stored(version).ok()?.path);
        path.is_some_and(|path| {
            job.inputs.get(input).and_then(|it| it.data()).is_none_or(|it| it.path.as_str() != path)
        })
    };
    if let Some(properties) = request.job.get_mut("properties").and_then(Value::as_object_mut) {
        properties.retain(|key, pinned| {
            !key.strip_prefix(MODEL_PROPERTY).is_some_and(|it| is_outdated(it, pinned))
        });
    }
    for (name, data) in job.inputs.iter().filter_map(|(name, input)| Some((name, input.data()?))) {
        let Some(wanted) = data.model() else { continue };
        let (property, known) = (format!("{MODEL_PROPERTY}{name}"), assets.find(&key(&wanted.name)));
        let was = earlier["properties"][&property].as_str().and_then(|pinned| pinned.split_once(':'));
        let is_same = |(model, version): &(&str, &str)| {
            *model == wanted.name
                && !matches!(&wanted.choice, ModelChoice::Version(other) if other != version)
        };
        let input = &mut request.job["inputs"][name];
        // A request that is sent again means the version that it meant then.
        let version = if let Some((_, version)) = was.filter(is_same) {
            *input = earlier["inputs"][name].clone();
            version.to_owned()
        } else if known.is_some() || data.is_registered_model() {
            let filled = fill(input, &key(&wanted.name), known, &wanted.choice);
            filled.map_err(|error| error.at(format!("job.inputs.{name}.path")))?
        } else {
            continue;
        };
        request.job["properties"][&property] = format!("{}:{version}", wanted.name).into();
    }
    Ok(())
}

/// Gives an input the files of the chosen version, and returns its number.
fn fill(
    input: &mut Value,
    key: &AssetKey,
    known: Option<&Asset>,
    choice: &ModelChoice,
) -> Result<String, AdmissionError> {
    let Some(version) = known.and_then(|known| model::choose(known, choice)) else {
        let which = match choice {
            ModelChoice::Latest => String::new(),
            ModelChoice::Version(version) => format!(":{version}"),
            ModelChoice::Alias(alias) => format!("@{alias}"),
            ModelChoice::Stage(stage) => format!(" with the stage {stage}"),
        };
        let key = AssetKey { name: format!("{}{which}", key.name), ..key.clone() };
        return Err(Refusal::unknown_asset(&key, None).into());
    };
    let definition = model::stored(version)?;
    let Some(path) = definition.path else {
        let source = definition.lineage.unwrap_or_default().source;
        let why = format!(
            "model {}:{} has no files here: the server had none at `{source}` when it was registered; register them with `tidegate model register`",
            key.name, version.version
        );
        return Err(AdmissionFault::Definition(why).into());
    };
    input["path"] = path.into();
    // Nodes give the path of a folder's only file for this type alone.
    if definition.is_file {
        input["type"] = DataKind::UriFile.name().into();
    }
    Ok(version.version.clone())
}
