//! Refuses commands that would publish a credential, or read a variable that nothing sets.

use crate::error::CliError;
use serde_json::Value;
use std::collections::BTreeSet;
use tidegate_os::env_vars::{self, PREFIX, SLURM_ARRAY_TASK_ID, TIDEGATE_ARRAY_INDEX};
use tidegate_spec::{CommandJob, looks_secret, nearest};

pub fn check_job(job: &CommandJob, is_array: bool) -> Result<(), CliError> {
    check_credentials(&job.command)?;

    let is_for_slurm = job.tidegate.slurm.is_some() || job.command.contains("sbatch");
    for name in list_variables(&job.command) {
        let advice = if name == SLURM_ARRAY_TASK_ID && is_array && !is_for_slurm {
            format!("use {TIDEGATE_ARRAY_INDEX}")
        } else if let Some(own) = name.strip_prefix(PREFIX).filter(|_| !env_vars::ALL.contains(&name)) {
            match nearest(own, env_vars::ALL.iter().filter_map(|known| known.strip_prefix(PREFIX))) {
                Some(known) => format!("did you mean {PREFIX}{known}?"),
                None => "check its name".to_owned(),
            }
        } else {
            continue;
        };
        if !is_set_or_optional(job, name) {
            return Err(CliError::Usage(format!(
                "the run has no variable {name}; {advice}\n  If it may be empty, or is set elsewhere, write `${{{name}:-}}`"
            )));
        }
    }
    Ok(())
}

/// Checks the command of each step, trial or server in `keys` for credentials.
pub fn check_commands(keys: &Value) -> Result<(), CliError> {
    for (key, value) in keys.as_object().into_iter().flatten() {
        match value {
            Value::String(command) if key == "command" => check_credentials(command)?,
            _ => check_commands(value)?,
        }
    }
    Ok(())
}

/// Refuses a `command` into which this shell has put a credential, because a command cannot be encrypted.
fn check_credentials(command: &str) -> Result<(), CliError> {
    for (name, value) in std::env::vars_os() {
        if let (Some(name), Some(value)) = (name.to_str(), value.to_str())
            && looks_secret(name, value)
            && command.contains(value)
        {
            return Err(CliError::Usage(format!(
                "the command has the value of ${name}, which all readers of the workspace would see; add `--env {name}`, and \
                 put the whole command in single quotes\n  If that value is no secret, submit with `env -u {name} tidegate ...`"
            )));
        }
    }
    Ok(())
}

/// Returns the names that follow a `$` in `command`.
pub fn list_variables(command: &str) -> BTreeSet<&str> {
    let rests = command.split('$').skip(1).map(|rest| rest.trim_start_matches(['{', '(']));
    rests.filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()).collect()
}

pub fn is_set_or_optional(job: &CommandJob, name: &str) -> bool {
    job.environment_variables.contains_key(name)
        || ["=", ":-", "-}"].iter().any(|after| job.command.contains(&format!("{name}{after}")))
}
