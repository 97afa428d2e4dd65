//! Has the server encrypt the values that a job takes from this shell, so that other users cannot read them.

use serde_json::Value;
use tidegate_api::PrivateValues;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_os::env_vars::{CUDA_VISIBLE_DEVICES, PATH, PREFIX};
use tidegate_spec::{CommandJob, Literal, is_sealed, looks_secret};

/// The variables of a job that may have been copied from this shell.
#[derive(Clone, Copy)]
pub enum GivenVariables<'a> {
    /// Those of these `--env` options.
    Options(&'a [String]),
    /// All, as those of a batch script's `--export`, or of the steps of a pipeline that Python has written.
    All,
}

impl GivenVariables<'_> {
    fn is_private(self, name: &str, value: &str) -> bool {
        if value.is_empty() || is_sealed(value) {
            return false;
        }
        // An expression is filled in on the node, which takes a sealed value as it is.
        if value.contains("${{") {
            return false;
        }
        // A credential may have been copied under another name, or by a program that has written the job.
        if looks_secret(name, value) {
            return std::env::vars_os().any(|(_, own)| own == value);
        }
        // The server reads these to place the run.
        if [PATH, CUDA_VISIBLE_DEVICES].contains(&name)
            || name.starts_with(PREFIX)
            || name.starts_with("SLURM_")
        {
            return false;
        }
        let is_given = match self {
            GivenVariables::Options(typed) => typed.iter().any(|typed| typed.split('=').next() == Some(name)),
            GivenVariables::All => true,
        };
        is_given && std::env::var_os(name).is_some_and(|own| own == value)
    }

    pub(crate) fn seal_job(self, client: &Client, job: &mut CommandJob) -> Result<(), CliError> {
        let mut private = Vec::new();
        for (name, value) in &mut job.environment_variables {
            if let Literal::Text(text) = value
                && self.is_private(name, text)
            {
                private.push(text);
            }
        }
        seal(private, &|| Ok(client.clone()))
    }

    /// Seals the variables at any depth of a pipeline, a sweep or a deployment. Connects only if there are any.
    pub fn seal_document(
        self,
        connect: &dyn Fn() -> Result<Client, CliError>,
        document: &mut Value,
    ) -> Result<(), CliError> {
        let mut private = Vec::new();
        self.collect(document, &mut private);
        seal(private, connect)
    }

    fn collect<'a>(self, document: &'a mut Value, private: &mut Vec<&'a mut String>) {
        for (key, nested) in document.as_object_mut().into_iter().flatten() {
            if key != "environment_variables" {
                self.collect(nested, private);
                continue;
            }
            for (name, value) in nested.as_object_mut().into_iter().flatten() {
                if let Value::String(text) = value
                    && self.is_private(name, text)
                {
                    private.push(text);
                }
            }
        }
    }
}

fn seal(private: Vec<&mut String>, connect: &dyn Fn() -> Result<Client, CliError>) -> Result<(), CliError> {
    if private.is_empty() {
        return Ok(());
    }
    let values = private.iter().map(|value| (**value).clone()).collect();
    let sealed = connect()?.seal_values(&PrivateValues { values })?.values;
    if sealed.len() != private.len() {
        return Err(anyhow::anyhow!("the server has not encrypted all variables from this shell").into());
    }
    for (value, sealed) in private.into_iter().zip(sealed) {
        *value = sealed;
    }
    Ok(())
}
