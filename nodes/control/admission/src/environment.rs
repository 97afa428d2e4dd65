//! Resolves the environments of submitted jobs. A reference to an environment of the workspace is replaced by its
//! definition, so that the run keeps what it was submitted with.

mod earlier;
mod support;

use crate::admission::Admission;
use crate::earlier_job::EarlierJob;
use crate::error::AdmissionError;
use crate::image_digest::{ImageDigests, keep_digest};
use crate::once_cache::OnceCache;
use crate::pool_preparation::{PoolOrigin, PoolPreparation};
use crate::request::CommandRequest;
use crate::submissions::SubmitPurpose;
use serde_json::{Value, json};
use tidegate_scheduler::asset::{AssetKey, AssetKind, LATEST};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::{Core, Refusal, State};
use tidegate_spec::{CommandJob, EnvironmentRef, compute_name};

/// The information from the cluster's state about the environment of a submission.
#[derive(Clone)]
pub(crate) struct KnownEnvironment {
    /// The definition that the job's reference resolves to, or `None` if the workspace has no environment of that name.
    defined: Option<Result<Value, Refusal>>,
    /// The pools in which the run may end up.
    pools: Vec<PoolPreparation>,
}

/// A cache of [`KnownEnvironment`], keyed by workspace, pool, and the name and version of the environment.
pub(crate) type KnownEnvironments =
    OnceCache<(String, Option<String>, Option<(String, String)>), KnownEnvironment>;

impl KnownEnvironment {
    async fn of(
        admission: &Admission,
        known: &KnownEnvironments,
        request: &CommandRequest,
    ) -> Result<KnownEnvironment, AdmissionError> {
        let workspace = request.workspace.clone();
        let pool = request.job.compute.as_deref().map(|compute| compute_name(compute).to_owned());
        let named = request.job.environment.in_workspace();
        let named = named.map(|(name, version)| (name.to_owned(), version.to_owned()));
        let question = (workspace.clone(), pool.clone(), named.clone());
        let read = move |core: &Core| {
            let defined =
                named.and_then(|(name, version)| find_registered(core.state(), &workspace, &name, &version));
            PoolPreparation::list_candidates(core.state(), &workspace, pool.as_deref())
                .map(|pools| KnownEnvironment { defined, pools })
        };
        known
            .get(question, || async move {
                admission.controller.read(read).await?.map_err(AdmissionError::internal)
            })
            .await
    }
}

/// Returns the run in `workspace` that already has `name`, if any.
pub(crate) async fn find_submitted_run(
    admission: &Admission,
    workspace: &str,
    name: &str,
) -> Result<Option<RunId>, AdmissionError> {
    let workspace = workspace.to_owned();
    let name = name.to_owned();
    Ok(admission
        .controller
        .read(move |core| core.state().find_run(&workspace, &name).map(|(run, _)| run))
        .await?)
}

/// Replaces the reference of a job by its definition. If nodes will make the environment, checks its definition, and adds the digest
/// of its image. Returns a warning, if there is one.
pub(crate) async fn complete_environment(
    admission: &Admission,
    user: &str,
    request: &mut CommandRequest,
    earlier: &mut EarlierJob,
    known: &KnownEnvironments,
    images: &ImageDigests,
    purpose: SubmitPurpose,
) -> Result<Option<String>, AdmissionError> {
    if request.job.environment.is_host() {
        // Agents know only one name for it.
        request.job.environment = EnvironmentRef::host();
    }
    if request.job.environment.is_preinstalled() {
        return Ok(None);
    }
    let KnownEnvironment { defined, mut pools } = KnownEnvironment::of(admission, known, request).await?;
    let CommandRequest { job, workspace, name, .. } = request;
    let is_in_table = |environment: &EnvironmentRef| admission.find_mapping(environment).is_some();
    match defined {
        None => {}
        Some(Err(_)) if is_in_table(&job.environment) => {}
        Some(Err(refusal)) => return Err(AdmissionError::new(refusal, "job.environment")),
        Some(Ok(definition)) => {
            let is_latest = job.environment.in_workspace().is_some_and(|(_, version)| version == LATEST);
            job.set_environment(&definition).map_err(AdmissionError::in_job)?;
            if is_latest
                && let Some(earlier) =
                    earlier.of(admission, find_submitted_run(admission, workspace, name).await?).await?
                && name_of(&earlier.environment) == name_of(&job.environment)
            {
                job.environment = earlier.environment.clone();
            }
        }
    }
    if is_in_table(&job.environment) {
        return Ok(None);
    }
    let mapped =
        Vec::from_iter(admission.controller.settings().environments().into_iter().map(|(name, _)| name));
    let usable = support::check(&job.environment, workspace, &mapped, purpose);
    let has_image = job.environment.definition().is_some_and(|definition| definition.image.is_some());
    if usable.is_ok() && !has_image {
        return Ok(None);
    }
    // A repeated submission skips the check and keeps the image digest that was pinned for the first submission.
    let submitted = find_submitted_run(admission, workspace, name).await?;
    if submitted.is_some() {
        if let Some(earlier) = earlier.of(admission, submitted).await? {
            keep_digest(&mut job.environment, &earlier.environment);
        }
        return Ok(None);
    }
    usable?;

    if job.serverless().is_some() {
        let rents = admission.controller.accounts().values().any(|account| account.settings.is_serverless());
        pools = vec![PoolPreparation::serverless(if rents { PoolOrigin::Rented } else { PoolOrigin::Local })];
    }
    // Without such a pool the run is about to be refused, and no registry needs to hear of it.
    if pools.iter().any(|pool| pool.may_run_containers(admission)) {
        Box::pin(images.pin(admission, user, workspace.clone(), &mut job.environment)).await
    } else {
        Ok(None)
    }
}

fn name_of(environment: &EnvironmentRef) -> Option<&str> {
    environment.definition()?.name.as_deref()
}

impl Admission {
    /// Returns the image of an admitted job if nodes will use it and its digest is not known, and otherwise `None`.
    pub fn find_unpinned_image(&self, job: &CommandJob) -> Option<String> {
        let image = job.environment.definition()?.image.clone().filter(|image| !image.contains('@'))?;
        self.find_mapping(&job.environment).is_none().then_some(image)
    }
}

/// Returns the definition of `version` of the environment `name`, including its name and version. Returns `None` if the
/// workspace has no environment of that name, and an error if it has no such version.
pub(crate) fn find_registered(
    state: &State,
    workspace: &str,
    name: &str,
    version: &str,
) -> Option<Result<Value, Refusal>> {
    let key = AssetKey::new(workspace, AssetKind::ENVIRONMENT, name);
    let Some(found) = state.assets().find(&key)?.version(version) else {
        return Some(Err(Refusal::unknown_asset(&key, Some(version))));
    };
    let mut definition = json!({"name": name, "version": found.version});
    match (definition.as_object_mut(), serde_json::from_slice(&found.definition)) {
        (Some(all), Ok(Value::Object(stored))) => all.extend(stored),
        _ => tracing::warn!(workspace, environment = name, version, "the stored definition cannot be read"),
    }
    Some(Ok(definition))
}
