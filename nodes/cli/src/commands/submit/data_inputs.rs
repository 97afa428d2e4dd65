//! The option `--input NAME=PATH`.

use crate::error::CliError;
use serde_json::{Value, json};
use tidegate_spec::{CommandJob, DataAddress, DataPath};

pub(super) fn with_inputs(job: CommandJob, given: &[String]) -> Result<CommandJob, CliError> {
    if given.is_empty() {
        return Ok(job);
    }
    let mut value = json!(job);
    set_inputs(&mut value, given)?;
    CommandJob::from_json(&value).map_err(|error| CliError::Usage(format!("--input: {error}")))
}

/// An input of the file keeps its type and mode. Returns the keys that were set.
pub(super) fn set_inputs(job: &mut Value, given: &[String]) -> Result<Vec<String>, CliError> {
    let mut keys = Vec::new();
    for input in given {
        let wrong = |why: &str| CliError::Usage(format!("--input {input}: {why}"));
        let parts =
            input.split_once('=').filter(|(name, path)| !name.contains(['/', ':']) && !path.is_empty());
        let (name, path) = parts.ok_or_else(|| wrong("give NAME=PATH, such as `data=s3://lab/images`"))?;
        // A typed path starts at the current folder, not at the job file.
        let path = match DataPath::parse(path) {
            DataPath::Local(local) if DataAddress::parse(path).is_none() => {
                std::path::absolute(local).map_err(|error| wrong(&error.to_string()))?.display().to_string()
            }
            _ => path.to_owned(),
        };
        if !job["inputs"].is_object() {
            job["inputs"] = json!({});
        }
        if !job["inputs"][name].is_object() {
            job["inputs"][name] = json!({});
        }
        job["inputs"][name]["path"] = path.into();
        keys.push(format!("inputs.{name}"));
    }
    Ok(keys)
}
