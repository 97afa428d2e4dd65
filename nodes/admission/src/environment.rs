//! The environments of submitted jobs: a reference to one of the workspace is replaced by its definition, so that the run keeps
//! what it was submitted with.

use super::image_digest::{ImageDigests, keep_digest};
use super::provided::{self, PoolPreparation};
use super::{ContentReference, reference};
use crate::app::App;
use crate::history_view;
use crate::problem::{self, ApiError};
use serde_json::{Value, json};
use tidegate_api::SubmitRequest;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::state::environments::{Environment, LATEST};
use tidegate_scheduler::{Refusal, State};
use tidegate_spec::{CommandJob, CondaFile, DataPath, EnvironmentRef, InlineEnvironment, compute_name};
use tidegate_store::HeldContent;

/// A checked definition of an environment.
pub(crate) struct EnvironmentDefinition {
    /// JSON text without name and version.
    pub(crate) text: Vec<u8>,
    pub(crate) references: Vec<ContentReference>,
}

/// Checks the definition of a new environment. It must be complete, because nodes have no files of the machine that sent it.
pub(crate) fn read_definition(definition: &Value) -> Result<EnvironmentDefinition, ApiError> {
    super::check_passwords(definition, "definition")?;
    let job = CommandJob::from_json(&json!({"command": "true", "environment": definition}))
        .map_err(|error| problem::bad_spec("", &[error]).at("definition"))?;
    let EnvironmentRef::Inline(environment) = &job.environment else {
        let detail = "a definition is an object with `image`, `build`, `conda_file` or `project`";
        return Err(problem::bad_request(detail).at("definition"));
    };
    if let Some(CondaFile::Path(path)) = &environment.conda_file {
        let detail = format!("`{}` is a path; send the content of the file as an object", path.as_str());
        return Err(ApiError::new(422, "local-path", "The path is local to another machine", detail)
            .at("definition.conda_file"));
    }
    if let Some(path @ DataPath::Local(_)) = job.build_path() {
        reference("definition.build.path".to_owned(), path)?;
    }
    let references = contents(&job, "definition");
    let references =
        references.iter().map(|(key, path)| reference(key.clone(), path)).collect::<Result<_, _>>()?;
    let nameless = InlineEnvironment { name: None, version: None, ..environment.as_ref().clone() };
    Ok(EnvironmentDefinition { text: serde_json::to_vec(&nameless).map_err(problem::internal)?, references })
}

/// The content that a stored definition names.
pub(crate) fn content_of_definition(text: &[u8]) -> Vec<HeldContent> {
    let definition =
        serde_json::from_slice(text).ok().and_then(|definition| read_definition(&definition).ok());
    definition.iter().flat_map(|definition| &definition.references).map(ContentReference::content).collect()
}

/// The stored content that the environment of a job refers to, with its keys. Clients of earlier releases send the local path of a
/// build, which is no error: nodes that build no images do not need it.
pub(super) fn contents(job: &CommandJob, prefix: &str) -> Vec<(String, DataPath)> {
    let EnvironmentRef::Inline(environment) = &job.environment else { return Vec::new() };
    let build = job.build_path().filter(|path| matches!(path, DataPath::Blob(_))).cloned();
    let lock = environment.project.as_ref().and_then(|project| project.lock_address());
    let build = build.map(|path| (format!("{prefix}.build.path"), path));
    build.into_iter().chain(lock.map(|path| (format!("{prefix}.project.lock"), path))).collect()
}

/// What the state says about the environment of a submission.
struct KnownEnvironment {
    /// The definition that the job's reference means, if the workspace has an environment of this name.
    defined: Option<Result<Value, Refusal>>,
    /// The run that has the job's name already.
    submitted: Option<RunId>,
    pool: PoolPreparation,
}

/// Replaces the reference of a job by its definition. If nodes will make the environment, checks that they can, and adds the digest
/// of its image. Returns a warning, if there is one.
pub(crate) async fn complete_environment(
    app: &App,
    request: &mut SubmitRequest,
    images: &ImageDigests,
    default_name: impl FnOnce() -> String,
) -> Result<Option<String>, ApiError> {
    let written = match &request.job["environment"] {
        Value::String(written) => Some(EnvironmentRef::Reference(written.clone())),
        Value::Object(_) => None,
        _ => return Ok(None),
    };
    if written.as_ref().is_some_and(EnvironmentRef::is_host) {
        return Ok(None);
    }
    let workspace = request.workspace.clone().unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned());
    let run = request
        .name
        .as_deref()
        .or_else(|| request.job["name"].as_str())
        .map_or_else(default_name, str::to_owned);
    let pool = request.job["compute"].as_str().map(|compute| compute_name(compute).to_owned());
    let named = written.as_ref().and_then(EnvironmentRef::in_workspace);
    let (of, named) = (workspace.clone(), named.map(|(name, version)| (name.to_owned(), version.to_owned())));
    let is_latest = named.as_ref().is_some_and(|(_, version)| version == LATEST);
    let KnownEnvironment { defined, submitted, pool } = app
        .read(move |core| KnownEnvironment {
            defined: named.and_then(|(name, version)| find(core.state(), &of, &name, &version)),
            submitted: core.state().find_run(&of, &run).map(|(run, _)| run),
            pool: PoolPreparation::of(core.state(), &of, pool.as_deref()),
        })
        .await?;
    let is_in_table = |environment: &EnvironmentRef| {
        environment.lookup_keys().iter().any(|key| app.config.environments.contains(key))
    };
    match defined {
        None => {}
        Some(Err(_)) if written.as_ref().is_some_and(is_in_table) => {}
        Some(Err(refusal)) => return Err(ApiError::from(refusal).at("job.environment")),
        Some(Ok(definition)) => {
            let earlier = Box::pin(submitted_environment(app, submitted.filter(|_| is_latest))).await?;
            request.job["environment"] =
                if earlier["name"] == definition["name"] { earlier } else { definition };
        }
    }
    if !(app.config.conda
        || app.config.containers
        || pool.conda == Some(true)
        || pool.containers == Some(true))
    {
        return Ok(None);
    }
    // An invalid job is refused later.
    let Ok(job) = CommandJob::from_json(&request.job) else { return Ok(None) };
    // The pools that are made for such runs have no settings of their own.
    let pool = if job.serverless().is_some() { PoolPreparation::default() } else { pool };
    let containers = pool.containers.unwrap_or(app.config.containers);
    if is_in_table(&job.environment) || !(containers || pool.conda.unwrap_or(app.config.conda)) {
        return Ok(None);
    }
    let environment = &mut request.job["environment"];
    if submitted.is_some() {
        keep_digest(environment, Box::pin(submitted_environment(app, submitted)).await?);
        return Ok(None);
    }
    provided::check(&job.environment, &workspace, containers)?;
    if containers { Box::pin(images.pin(app, workspace, environment)).await } else { Ok(None) }
}

fn find(state: &State, workspace: &str, name: &str, version: &str) -> Option<Result<Value, Refusal>> {
    let known = state.environments().get(workspace, name)?;
    let unknown = |()| Refusal::UnknownEnvironment {
        workspace: workspace.to_owned(),
        name: format!("{name}:{version}"),
    };
    Some(define(known, name, version).map_err(unknown))
}

/// The definition with name and version.
fn define(known: &Environment, name: &str, version: &str) -> Result<Value, ()> {
    let found = known.version(version).ok_or(())?;
    let mut definition = json!({"name": name, "version": found.version});
    if let (Some(all), Ok(Value::Object(stored))) =
        (definition.as_object_mut(), serde_json::from_slice(&found.definition))
    {
        all.extend(stored);
    }
    Ok(definition)
}

/// The environment of a run that was submitted before with the same name. A request that is sent again means the version and the
/// image that were the latest ones then.
async fn submitted_environment(app: &App, run: Option<RunId>) -> Result<Value, ApiError> {
    let Some(run) = run else { return Ok(Value::Null) };
    let body = history_view::query(app, move |history| Ok(history.body(run)?)).await?;
    let mut job: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    Ok(job.get_mut("environment").map(Value::take).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_is_complete_and_has_no_name() {
        let text = |definition: Value| {
            let read = read_definition(&definition);
            read.map(|definition| String::from_utf8(definition.text).unwrap())
                .map_err(|problem| (problem.word().to_owned(), problem.key.clone().unwrap_or_default()))
        };
        let named =
            json!({"version": "3", "image": "python:3.12", "name": "py", "conda_file": {"name": "x"}});
        assert_eq!(text(named).unwrap(), r#"{"image":"python:3.12","conda_file":{"name":"x"}}"#);
        for (wrong, word, key) in [
            (json!({"image": "i", "conda_file": "conda.yml"}), "local-path", "definition.conda_file"),
            (json!({"build": {"path": "image"}}), "local-path", "definition.build.path"),
            (json!({"imagee": "i"}), "bad-specification", "definition"),
            (json!("azureml:other"), "bad-request", "definition"),
        ] {
            assert_eq!(text(wrong).unwrap_err(), (word.to_owned(), key.to_owned()));
        }
    }
}
