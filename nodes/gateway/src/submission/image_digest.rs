//! Adds the digest to the tag of a job's image, so that all nodes and attempts of the run have the same image.

use super::environment::submitted_environment;
use super::registry::{TagAnswer, TagQuestion};
use crate::app::{App, blocking};
use crate::caller::Caller;
use crate::problem::ApiError;
use std::collections::BTreeMap;
use tidegate_api::SubmitRequest;
use tidegate_scheduler::State;
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_spec::{CommandJob, ImageName};
use tokio::sync::Mutex;

const KEY: &str = "job.environment.image";

/// What registries have answered during one request, by workspace and image. All runs of a batch share one question.
#[derive(Default)]
pub(crate) struct ImageDigests {
    answers: Mutex<BTreeMap<(String, ImageName), (TagAnswer, bool)>>,
}

impl ImageDigests {
    /// Adds the digest, if the run will be executed in its image. Returns a warning if the registry does not name the digest; the
    /// nodes may get the image all the same.
    pub(crate) async fn pin(
        &self,
        app: &App,
        caller: &Caller,
        request: &mut SubmitRequest,
        default_name: impl FnOnce() -> String,
    ) -> Result<Option<String>, ApiError> {
        let Some(written) = request.job["environment"]["image"].as_str().map(str::to_owned) else {
            return Ok(None);
        };
        // An invalid job is refused later.
        let Ok(job) = CommandJob::from_json(&request.job) else { return Ok(None) };
        if job.environment.lookup_keys().iter().any(|key| app.config.environments.contains(key)) {
            return Ok(None);
        }
        let workspace = request.workspace.clone().unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned());
        let (of, pool) = (workspace.clone(), job.pool().map(str::to_owned));
        let run = request.name.clone().or(job.name).unwrap_or_else(default_name);
        let (of_pool, submitted) = app
            .read(move |core| {
                let submitted = core.state().find_run(&of, &run).map(|(run, _)| run);
                (pool.and_then(|pool| runs_containers(core.state(), &of, &pool)), submitted)
            })
            .await?;
        if !of_pool.unwrap_or(app.config.containers) {
            return Ok(None);
        }
        app.require(caller, AccessRole::Contributor, &workspace)?;
        if let Some(run) = submitted {
            let earlier = submitted_environment(app, run).await?.unwrap_or_default();
            if earlier["image"].as_str().is_some_and(|image| image.starts_with(&format!("{written}@"))) {
                request.job["environment"]["image"] = earlier["image"].clone();
            }
            return Ok(None);
        }
        let image =
            ImageName::resolve(&written, &app.config.outside).map_err(|error| no_image(error.to_string()))?;
        if image.digest.is_some() || image.has_no_registry() {
            return Ok(None);
        }
        let (registry, secret) = (&image.registry, image.login_secret());
        let why = match self.ask(app, workspace, &image).await? {
            (TagAnswer::Digest(digest), _) => {
                request.job["environment"]["image"] = format!("{written}@{digest}").into();
                return Ok(None);
            }
            (TagAnswer::Absent, _) => {
                return Err(no_image(format!(
                    "the registry {registry} has no image {image}: check its name and tag"
                )));
            }
            (TagAnswer::Refused, true) => {
                return Err(no_image(format!(
                    "the registry {registry} refuses to give the image {image}. Either it does not exist, or the login in the secret \
                     {secret} is wrong: `tidegate secret set {secret}` replaces it with another USER:PASSWORD"
                )));
            }
            (TagAnswer::Refused, false) => {
                format!("the image does not exist, or needs USER:PASSWORD in `tidegate secret set {secret}`")
            }
            (TagAnswer::Unknown(why), _) => why,
        };
        Ok(Some(format!(
            "the registry {registry} does not name the digest of {image} ({why}), so each node uses what it finds under this tag"
        )))
    }

    /// The registry's answer, and whether the workspace has a login for it.
    async fn ask(
        &self,
        app: &App,
        workspace: String,
        image: &ImageName,
    ) -> Result<(TagAnswer, bool), ApiError> {
        let mut answers = self.answers.lock().await;
        let key = (workspace, image.clone());
        if let Some(known) = answers.get(&key) {
            return Ok(known.clone());
        }
        let login = app.controller.secret(&key.0, &image.login_secret()).await?;
        let has_login = login.is_some();
        let question =
            TagQuestion { image: image.clone(), login, may_ask_outside: app.config.outside.allowed };
        let answer = blocking(move || Ok::<_, ApiError>(question.ask())).await?;
        Ok(answers.entry(key).or_insert((answer, has_login)).clone())
    }
}

/// What a pool's file says about containers. All providers store it under the same key.
fn runs_containers(state: &State, workspace: &str, pool: &str) -> Option<bool> {
    let (_, pool) = state.find_pool(state.workspace(workspace)?, pool)?;
    serde_json::from_slice::<serde_json::Value>(&pool.settings.provider).ok()?["containers"].as_bool()
}

fn no_image(detail: String) -> ApiError {
    ApiError::new(422, "no-image", "The image cannot be used", detail).at(KEY)
}
