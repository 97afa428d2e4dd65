//! Refuses the jobs that would give a wrong result, lose files or leak a password.

use super::{JobProvenance, Submissions};
use crate::error::{AdmissionError, AdmissionFault};
use tidegate_spec::{CommandJob, DataKind, EnvironmentRef, RemoteData, SpecError};

impl Submissions<'_> {
    /// Refuses a new job for its `fault` at `key`. What an earlier release has stored goes on running, so there the
    /// fault is returned as a warning.
    pub(crate) fn refuse_if_new(
        &self,
        key: &str,
        fault: Option<String>,
    ) -> Result<Option<String>, AdmissionError> {
        match fault {
            Some(why) if self.provenance != JobProvenance::Stored => {
                Err(AdmissionError::new(AdmissionFault::Definition(why), key))
            }
            fault => Ok(fault),
        }
    }

    /// Refuses a new pipeline or sweep if one of the compiler's `warnings` is about a request that cannot be honoured.
    pub(crate) fn check_compiled(&self, warnings: &[SpecError]) -> Result<(), AdmissionError> {
        if self.provenance == JobProvenance::Stored {
            return Ok(());
        }
        SpecError::refuse_unhonoured(warnings).map_err(AdmissionError::in_job)
    }

    /// Checks that a run would get all that its `environment` defines. Returns warnings.
    pub(super) fn check_environment(
        &self,
        environment: &EnvironmentRef,
    ) -> Result<Vec<String>, AdmissionError> {
        let Some(definition) = environment.definition() else { return Ok(Vec::new()) };
        let mut warnings = Vec::new();
        if definition.os_type.as_deref() == Some("windows") {
            let why = "nodes run Linux, and not Windows; remove `os_type` if the job works there";
            warnings.extend(self.refuse_if_new("job.environment.os_type", Some(why.to_owned()))?);
        }

        if definition.has_packages() && self.admission.find_mapping(environment).is_some() {
            let table = self.admission.controller.settings().environments();
            if !definition.list_own_keys().iter().any(|key| table.contains_key(key)) {
                let why = "`environments` maps its image to packages on the nodes, so its own packages would not be \
                           installed; remove the `image` to have them built, or map the environment's `name` too";
                warnings.extend(self.refuse_if_new("job.environment", Some(why.to_owned()))?);
            }
        }
        Ok(warnings)
    }

    /// Checks that the outputs of the pinned `job` of the run `run` replace no results. Returns warnings.
    pub(crate) fn check_overwrites(
        &self,
        job: &CommandJob,
        run: &str,
        is_array: bool,
    ) -> Result<Vec<String>, AdmissionError> {
        let mut warnings = Vec::new();
        for (name, output) in job.outputs.iter().filter(|(name, _)| is_remote(job, name)) {
            let key = format!("job.outputs.{name}.path");
            warnings.extend(self.refuse_if_new(&key, RemoteData::overwrite_warning(job, name))?);
            if is_array && output.kind() == DataKind::UriFile {
                let why = "all elements would write this one file; use `uri_folder`, with a file for each";
                warnings.extend(self.refuse_if_new(&key, Some(why.to_owned()))?);
            }
            if output.name.is_some() {
                self.check_registered_output(job, name, run).map_err(|error| error.at(key))?;
            }
        }
        Ok(warnings)
    }

    /// Refuses a new schedule whose runs would all register `output` at one path of a datastore. Its first run is
    /// harmless, but the later ones count as stored, and would each overwrite the version before.
    pub(crate) fn check_registered_output(
        &self,
        job: &CommandJob,
        output: &str,
        run: &str,
    ) -> Result<(), AdmissionError> {
        let path = job.outputs.get(output).and_then(|output| output.path.as_deref()).unwrap_or_default();
        let is_own = path.contains("${{name}}") || path.contains(run);
        if self.provenance != JobProvenance::Schedule || !is_remote(job, output) || is_own {
            return Ok(());
        }
        let why = format!(
            "each run would overwrite the version that the one before has registered from the output `{output}`; put \
             `${{{{name}}}}` into its `path`"
        );
        Err(AdmissionError::new(AdmissionFault::Definition(why), "job.outputs"))
    }
}

fn is_remote(job: &CommandJob, output: &str) -> bool {
    job.tidegate.data.as_ref().is_some_and(|data| data.outputs.contains_key(output))
}
