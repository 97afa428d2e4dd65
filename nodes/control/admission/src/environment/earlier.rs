//! Finds what a stored job ran in under 0.6.0, whose nodes went on without an environment that they did not build.

use crate::admission::Admission;
use crate::environment::find_registered;
use crate::error::AdmissionError;
use crate::pool_preparation::{PoolOrigin, PoolPreparation};
use crate::target_pool::target_pool;
use serde_json::json;
use tidegate_scheduler::State;
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_spec::{CommandJob, EnvironmentRef};

/// The tag with which 0.6.0 let a node without uv install packages.
const VENV_TAG: &str = "tidegate_allow_venv";

impl Admission {
    /// Returns the environment that 0.6.0 gave a job in place of `named`: the host's programs, or its packages without their
    /// image. Returns `None` if the job got what it names, or did not start. `pool` is `None` for the default pool.
    pub fn find_earlier_environment(
        &self,
        state: &State,
        workspace: &str,
        pool: Option<&str>,
        named: &EnvironmentRef,
    ) -> Result<Option<EnvironmentRef>, AdmissionError> {
        if named.is_preinstalled() || self.find_mapping(named).is_some() {
            return Ok(None);
        }
        let environment = match named
            .in_workspace()
            .and_then(|(name, version)| find_registered(state, workspace, name, version))
        {
            Some(Ok(definition)) => {
                let job = CommandJob::from_json(&json!({"command": "true", "environment": definition}));
                job.map_err(AdmissionError::in_job)?.environment
            }
            Some(Err(_)) => return Ok(None),
            None => named.clone(),
        };
        let pool = match target_pool(state, workspace, pool) {
            Some((id, _)) => PoolPreparation::of(state, id).map_err(AdmissionError::internal)?,
            None if self.controller.accounts().is_empty() => PoolPreparation::serverless(PoolOrigin::Local),
            None => PoolPreparation::serverless(PoolOrigin::Rented),
        };

        // Both settings were off by default.
        let (conda, containers) = self.controller.settings().stated_preparation();
        if pool.containers.or(containers) == Some(true) || self.find_mapping(&environment).is_some() {
            return Ok(None);
        }
        Ok(match pool.conda.or(conda) {
            Some(true) => remove_image(environment),
            None if self.was_built_by_default(&environment, pool.origin) => None,
            None | Some(false) => Some(EnvironmentRef::named_host()),
        })
    }

    /// Local nodes and rented VMs installed Python packages without any setting.
    fn was_built_by_default(&self, environment: &EnvironmentRef, origin: PoolOrigin) -> bool {
        let Some(definition) = environment.definition() else { return false };
        let has_installer = match origin {
            PoolOrigin::Local => {
                definition.tags.contains_key(VENV_TAG) || (self.config.local_tools)().overlaps(BuildTools::UV)
            }
            PoolOrigin::Rented => true,
            PoolOrigin::Joined => false,
        };
        has_installer && !definition.has_image() && definition.choose_installer() != BuildTools::CONDA
    }
}

/// Returns the packages of an environment that also has an image.
fn remove_image(environment: EnvironmentRef) -> Option<EnvironmentRef> {
    let EnvironmentRef::Inline(mut definition) = environment else { return None };
    if !definition.has_image() || definition.choose_installer().is_empty() {
        return None;
    }
    definition.image = None;
    definition.build = None;
    Some(EnvironmentRef::Inline(definition))
}
