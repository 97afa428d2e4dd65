//! Writes into a stored job the environment in which it ran under 0.6.0, where that is not the one that it names.

use crate::error::ReconcileResult;
use crate::services::Services;
use serde_json::{Value, json};
use tidegate_scheduler::State;
use tidegate_scheduler::asset::AssetKind;
use tidegate_spec::{CommandJob, compute_name};

/// The keys of a job under which there is another job or a component.
const NESTED_JOBS: [&str; 4] = ["component", "trial", "task", "body"];

pub(super) struct EnvironmentMigration<'a> {
    pub(super) app: &'a Services,
    pub(super) state: &'a State,
    pub(super) workspace: &'a str,
}

impl EnvironmentMigration<'_> {
    pub(super) fn rewrite_definition(&self, kind: AssetKind, definition: &mut Value) -> ReconcileResult<()> {
        let properties = kind.properties();
        let Some(job) = properties.job_pointer.and_then(|place| definition.pointer_mut(place)) else {
            return Ok(());
        };
        let named = job["environment"].clone();
        self.rewrite_job(job, None)?;

        // A change of scale derives the instances' job from the deployment's own keys again.
        let environment = job["environment"].clone();
        if properties.has_instances && environment != named && named["inference_config"].is_null() {
            definition["environment"] = environment;
        }
        Ok(())
    }

    /// Rewrites `job` and its steps. `inherited` is the compute of its parent.
    pub(super) fn rewrite_job(&self, job: &mut Value, inherited: Option<&str>) -> ReconcileResult<()> {
        let own = job["compute"].as_str().or(job["settings"]["default_compute"].as_str());
        let compute = own.or(inherited).map(str::to_owned);

        // An environment that cannot be read has never run.
        if let Some(written) = job.get_mut("environment")
            && let Ok(named) = CommandJob::from_json(&json!({"command": "true", "environment": written}))
        {
            let pool = compute.as_deref().map(compute_name);
            let earlier = self.app.admission.find_earlier_environment(
                self.state,
                self.workspace,
                pool,
                &named.environment,
            )?;
            if let Some(earlier) = earlier {
                *written = json!(earlier);
            }
        }

        for (key, nested) in job.as_object_mut().into_iter().flatten() {
            if NESTED_JOBS.contains(&key.as_str()) {
                self.rewrite_job(nested, compute.as_deref())?;
            }
            for step in nested
                .as_object_mut()
                .filter(|_| key == "jobs")
                .into_iter()
                .flat_map(|steps| steps.values_mut())
            {
                self.rewrite_job(step, compute.as_deref())?;
            }
        }
        Ok(())
    }
}
