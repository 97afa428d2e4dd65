//! Applies the option `--input NAME=PATH` to a job.

use serde_json::{Map, Value, json};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_spec::{CommandJob, DataAddress, DataPath};

/// Returns the `inputs` that `--input` declares and the `outputs` that `--set` declares, with placeholders instead of
/// paths.
pub(crate) fn collect_declared(inputs: &[String], changes: &[String]) -> Map<String, Value> {
    let inputs = inputs.iter().filter_map(|input| Some((input.split_once('=')?.0.to_owned(), json!(""))));
    let output = |change: &String| {
        Some((change.strip_prefix("outputs.")?.split(['.', '=']).next()?.to_owned(), json!({})))
    };
    let sides: [(&str, Map<String, Value>); 2] =
        [("inputs", inputs.collect()), ("outputs", changes.iter().filter_map(output).collect())];
    let given = sides.into_iter().filter(|(_, names)| !names.is_empty());
    given.map(|(side, names)| (side.to_owned(), names.into())).collect()
}

/// Gives `job` the inputs of `--input`. `changes` are the values of `--set`, which apply afterwards.
pub(crate) fn with_inputs(
    job: CommandJob,
    given: &[String],
    changes: &[String],
) -> Result<CommandJob, CliError> {
    if given.is_empty() {
        return Ok(job);
    }
    let mut value = json!(job);
    let keys = set_inputs(&mut value, given)?;
    let names: Vec<&str> = keys.iter().map(|key| key.trim_start_matches("inputs.")).collect();
    let kept =
        job.inputs.iter().find(|(name, input)| input.data().is_some() && !names.contains(&name.as_str()));
    for name in names.iter().filter(|name| !job.inputs.contains_key(**name)) {
        let uses = |text: &String| {
            text.contains(&format!("inputs.{name}")) || text.contains(&format!("INPUT_{name}"))
        };
        if uses(&job.command) || changes.iter().any(uses) {
            continue;
        }
        // After a slip in the name, the run would read the data that was to be replaced.
        if let Some((kept, _)) = kept {
            return Err(CliError::Usage(format!(
                "--input: the job has no input `{name}`, and its command uses none; did you mean `{kept}`?"
            )));
        }
        note(format_args!("the command finds the new input `{name}` in $AZURE_ML_INPUT_{name}"));
    }
    CommandJob::from_json(&value).map_err(|error| CliError::Usage(format!("--input: {error}")))
}

/// Sets the inputs given with `--input` in `job`, and returns the keys that were set. An input that the job file
/// already declares keeps its type and mode.
pub(crate) fn set_inputs(job: &mut Value, given: &[String]) -> Result<Vec<String>, CliError> {
    let mut keys = Vec::new();
    for input in given {
        let wrong = |why: &str| CliError::Usage(format!("--input {input}: {why}"));
        let parts =
            input.split_once('=').filter(|(name, path)| !name.contains(['/', ':']) && !path.is_empty());
        let (name, path) = parts.ok_or_else(|| wrong("give NAME=PATH, such as `data=s3://lab/images`"))?;
        // A path on the command line is relative to the current directory, not to the job file.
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
