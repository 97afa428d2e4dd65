//! The environments of submitted jobs: a reference to one of the workspace is replaced by its definition, so that the run keeps
//! what it was submitted with.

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
use tidegate_spec::{CommandJob, CondaFile, DataPath, EnvironmentRef, InlineEnvironment};

/// A checked definition of an environment.
pub(crate) struct EnvironmentDefinition {
    /// JSON text without name and version.
    pub(crate) text: Vec<u8>,
    pub(crate) references: Vec<ContentReference>,
}

/// Checks the definition of a new environment. It must be complete, because nodes have no files of the machine that sent it.
pub(crate) fn read_definition(definition: &Value) -> Result<EnvironmentDefinition, ApiError> {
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

/// The stored content that the environment of a job refers to, with its keys. Clients of earlier releases send the local path of a
/// build, which is no error: nodes that build no images do not need it.
pub(super) fn contents(job: &CommandJob, prefix: &str) -> Vec<(String, DataPath)> {
    let EnvironmentRef::Inline(environment) = &job.environment else { return Vec::new() };
    let build = job.build_path().filter(|path| matches!(path, DataPath::Blob(_))).cloned();
    let lock = environment.project.as_ref().and_then(|project| project.lock_address());
    let build = build.map(|path| (format!("{prefix}.build.path"), path));
    build.into_iter().chain(lock.map(|path| (format!("{prefix}.project.lock"), path))).collect()
}

/// Replaces the reference of a job by the definition, if the workspace has an environment of this name.
pub(crate) async fn define_environment(app: &App, request: &mut SubmitRequest) -> Result<(), ApiError> {
    let Some(written) = request.job.get("environment").and_then(Value::as_str) else { return Ok(()) };
    let written = EnvironmentRef::Reference(written.to_owned());
    let Some((name, version)) = written.in_workspace() else { return Ok(()) };
    let is_in_table = written.lookup_keys().iter().any(|key| app.config.environments.contains(key));
    let workspace = request.workspace.clone().unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned());
    let run = request.name.as_deref().or_else(|| request.job.get("name")?.as_str()).map(str::to_owned);
    let (name, version) = (name.to_owned(), version.to_owned());
    let wanted = name.clone();
    let find = move |state: &State| {
        let known = state.environments().get(&workspace, &name)?;
        let submitted = run.filter(|_| version == LATEST).and_then(|run| state.find_run(&workspace, &run));
        let defined = define(known, &name, &version).map_err(|_missing| Refusal::UnknownEnvironment {
            workspace: workspace.clone(),
            name: format!("{name}:{version}"),
        });
        Some((defined, submitted.map(|(run, _)| run)))
    };
    match app.read(move |core| find(core.state())).await? {
        None => {}
        // The server's table may have an entry for it.
        Some((Err(_), _)) if is_in_table => {}
        Some((Err(refusal), _)) => return Err(ApiError::from(refusal).at("job.environment")),
        Some((Ok(definition), submitted)) => {
            let earlier = match submitted {
                Some(run) => submitted_environment(app, run).await?.filter(|known| known["name"] == wanted),
                None => None,
            };
            request.job["environment"] = earlier.unwrap_or(definition);
        }
    }
    Ok(())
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
pub(super) async fn submitted_environment(app: &App, run: RunId) -> Result<Option<Value>, ApiError> {
    let Some(body) = history_view::query(app, move |history| Ok(history.body(run)?)).await? else {
        return Ok(None);
    };
    let mut job: Value = serde_json::from_slice(&body).unwrap_or_default();
    Ok(job.get_mut("environment").map(Value::take))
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
