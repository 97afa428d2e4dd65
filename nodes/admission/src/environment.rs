//! The environments of submitted jobs: a reference to one of the workspace is replaced by its definition, so that the run keeps
//! what it was submitted with.

use crate::admission::{Admission, blocking};
use crate::error::AdmissionError;
use crate::image_digest::{ImageDigests, keep_digest};
use crate::provided::{self, PoolPreparation};
use crate::submissions::SubmitPurpose;
use serde_json::{Value, json};
use tidegate_api::SubmitRequest;
use tidegate_scheduler::asset::{AssetKey, AssetKind, LATEST};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::{Refusal, State};
use tidegate_spec::{CommandJob, EnvironmentRef, compute_name};

/// What the state says about the environment of a submission.
struct KnownEnvironment {
    /// The definition that the job's reference means, if the workspace has an environment of this name.
    defined: Option<Result<Value, Refusal>>,
    /// The run that has the job's name already.
    submitted: Option<RunId>,
    pool: Result<PoolPreparation, tidegate_provider::InvalidSettings>,
}

/// Replaces the reference of a job by its definition. If nodes will make the environment, checks that they can, and adds the digest
/// of its image. Returns a warning, if there is one.
pub(crate) async fn complete_environment(
    admission: &Admission,
    request: &mut SubmitRequest,
    images: &ImageDigests,
    purpose: SubmitPurpose,
    default_name: impl FnOnce() -> String,
) -> Result<Option<String>, AdmissionError> {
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
    let KnownEnvironment { defined, submitted, pool } = admission
        .controller
        .read(move |core| KnownEnvironment {
            defined: named.and_then(|(name, version)| find(core.state(), &of, &name, &version)),
            submitted: core.state().find_run(&of, &run).map(|(run, _)| run),
            pool: PoolPreparation::of(core.state(), &of, pool.as_deref()),
        })
        .await?;
    let pool = pool.map_err(AdmissionError::internal)?;
    let settings = admission.controller.settings();
    let table = settings.environments();
    let is_in_table =
        |environment: &EnvironmentRef| environment.lookup_keys().iter().any(|key| table.contains_key(key));
    match defined {
        None => {}
        Some(Err(_)) if written.as_ref().is_some_and(is_in_table) => {}
        Some(Err(refusal)) => return Err(AdmissionError::new(refusal, "job.environment")),
        Some(Ok(definition)) => {
            let earlier = Box::pin(submitted_environment(admission, submitted.filter(|_| is_latest))).await?;
            request.job["environment"] =
                if earlier["name"] == definition["name"] { earlier } else { definition };
        }
    }
    let of_pool = pool.conda == Some(true) || pool.containers == Some(true);
    if !(settings.conda() || settings.containers() || of_pool) {
        return Ok(None);
    }
    // An invalid job is refused later.
    let Ok(job) = CommandJob::from_json(&request.job) else { return Ok(None) };
    // The pools that are made for such runs have no settings of their own.
    let pool = if job.serverless().is_some() { PoolPreparation::default() } else { pool };
    let containers = pool.containers.unwrap_or(settings.containers());
    if is_in_table(&job.environment) || !(containers || pool.conda.unwrap_or(settings.conda())) {
        return Ok(None);
    }
    let environment = &mut request.job["environment"];
    if submitted.is_some() {
        keep_digest(environment, Box::pin(submitted_environment(admission, submitted)).await?);
        return Ok(None);
    }
    provided::check(&job.environment, &workspace, containers, purpose)?;
    if containers { Box::pin(images.pin(admission, workspace, environment)).await } else { Ok(None) }
}

impl Admission {
    /// The image of an admitted job, if nodes will use it and its digest is not known.
    pub async fn unpinned_image(
        &self,
        workspace: &str,
        job: &CommandJob,
    ) -> Result<Option<String>, AdmissionError> {
        let EnvironmentRef::Inline(inline) = &job.environment else { return Ok(None) };
        let Some(image) = inline.image.clone().filter(|image| !image.contains('@')) else { return Ok(None) };
        let (workspace, pool) = (workspace.to_owned(), job.pool().map(str::to_owned));
        let pool =
            self.controller.read(move |core| PoolPreparation::of(core.state(), &workspace, pool.as_deref()));
        let of_pool =
            pool.await?.map_err(AdmissionError::internal)?.containers.filter(|_| job.serverless().is_none());
        Ok(of_pool.unwrap_or(self.controller.settings().containers()).then_some(image))
    }
}

/// The definition with name and version; `None` if the workspace has no environment of this name.
fn find(state: &State, workspace: &str, name: &str, version: &str) -> Option<Result<Value, Refusal>> {
    let key = AssetKey::new(workspace, AssetKind::ENVIRONMENT, name);
    let Some(found) = state.assets().find(&key)?.version(version) else {
        return Some(Err(Refusal::unknown_asset(&key, Some(version))));
    };
    let mut definition = json!({"name": name, "version": found.version});
    if let (Some(all), Ok(Value::Object(stored))) =
        (definition.as_object_mut(), serde_json::from_slice(&found.definition))
    {
        all.extend(stored);
    }
    Some(Ok(definition))
}

/// The environment of a run that was submitted before with the same name. A request that is sent again means the version and the
/// image that were the latest ones then.
async fn submitted_environment(admission: &Admission, run: Option<RunId>) -> Result<Value, AdmissionError> {
    let Some(run) = run else { return Ok(Value::Null) };
    let history = admission.controller.complete_history().await?;
    let body = blocking(move || Ok(history.body(run)?)).await?;
    let mut job: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    Ok(job.get_mut("environment").map(Value::take).unwrap_or_default())
}
