//! Applies `--set KEY=VALUE`, `--env NAME=VALUE` and `--require LABEL=VALUE` to a job.

use crate::error::CliError;
use crate::invalid_argument::InvalidArgument;
use serde_json::{Number, Value};
use tidegate_spec::{CommandJob, Literal};

pub(super) fn with_changes(job: &CommandJob, changes: &[String]) -> Result<CommandJob, CliError> {
    changed(job, changes, scalar).or_else(|refusal| {
        // If the types do not fit, try all values as text, and then as numbers in any spelling.
        let others: [fn(&str) -> Value; 2] = [text, json];
        others.into_iter().find_map(|read| changed(job, changes, read).ok()).ok_or(refusal)
    })
}

/// Adds environment variables. Unlike `--set`, names may contain dots, and values are always text. A name alone
/// gets the value that it has in this process.
pub(super) fn with_variables(mut job: CommandJob, variables: &[String]) -> Result<CommandJob, CliError> {
    if variables.is_empty() {
        return Ok(job);
    }
    for typed in variables {
        let (name, value) = variable(typed)?;
        job.environment_variables.insert(name.to_owned(), Literal::Text(value));
    }
    // Reading the job again checks the names and the references to secrets.
    let value = serde_json::to_value(&job).map_err(anyhow::Error::from)?;
    CommandJob::from_json(&value).map_err(|error| CliError::Usage(format!("--env: {error}")))
}

/// The name and value of `--env NAME[=VALUE]`.
pub(in crate::commands) fn variable(typed: &str) -> Result<(&str, String), CliError> {
    match typed.split_once('=') {
        Some((name, value)) => Ok((name, value.to_owned())),
        None => std::env::var(typed).map(|value| (typed, value)).map_err(|error| {
            CliError::Usage(format!("--env {typed}: {error}; export it, or give NAME=VALUE"))
        }),
    }
}

/// Adds labels that the run's machine must have.
pub(super) fn with_labels(mut job: CommandJob, labels: &[String]) -> Result<CommandJob, CliError> {
    for label in labels {
        let parts = label.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
        let (name, value) = parts.ok_or_else(|| {
            CliError::Usage(format!("--require {label}: give LABEL=VALUE, such as `--require gpu=A100`"))
        })?;
        job.tidegate.require.insert(name.to_owned(), value.to_owned());
    }
    Ok(job)
}

fn changed(job: &CommandJob, changes: &[String], read: fn(&str) -> Value) -> Result<CommandJob, CliError> {
    let mut value = serde_json::to_value(job).map_err(anyhow::Error::from)?;
    set_all(&mut value, changes, read)?;
    let changed =
        CommandJob::from_json(&value).map_err(|error| CliError::Usage(format!("--set: {error}")))?;
    let inputs = unused("input", job.inputs.keys(), changed.inputs.keys(), &changed.command);
    match inputs.or_else(|| unused("output", job.outputs.keys(), changed.outputs.keys(), &changed.command)) {
        Some(what) => Err(CliError::Usage(what)),
        None => Ok(changed),
    }
}

/// Applies each `--set KEY=VALUE`. `read` converts the values.
pub(in crate::commands) fn set_all(
    value: &mut Value,
    changes: &[String],
    read: fn(&str) -> Value,
) -> Result<(), CliError> {
    changes.iter().try_for_each(|change| {
        let pair = change.split_once('=').ok_or(InvalidArgument::Expected("KEY=VALUE"));
        pair.and_then(|(key, new)| set(value, key, read(new)))
            .map_err(|what| CliError::Usage(format!("--set {change}: {what}")))
    })
}

/// Finds an input or output that the changes have added although the command does not use it: its name
/// is probably misspelt.
fn unused<'a>(
    kind: &str,
    before: impl Iterator<Item = &'a String>,
    mut after: impl Iterator<Item = &'a String>,
    command: &str,
) -> Option<String> {
    let before: Vec<&str> = before.map(String::as_str).collect();
    let added = after.find(|name| !before.contains(&name.as_str()) && !mentions(command, kind, name))?;
    let existing = if before.is_empty() { "none".to_owned() } else { before.join(", ") };
    Some(format!(
        "--set {kind}s.{added}: the job has no {kind} `{added}`, and its command uses none; existing {kind}s: {existing}"
    ))
}

/// Whether a command uses an `input` or `output`, by an expression or by its variable.
pub(super) fn mentions(command: &str, kind: &str, name: &str) -> bool {
    let has = |name: String| {
        let mut ends = command.match_indices(&name).map(|(at, _)| &command[at + name.len()..]);
        ends.any(|rest| !rest.starts_with(|next: char| next.is_alphanumeric() || next == '_'))
    };
    has(format!("{kind}s.{name}")) || has(format!("AZURE_ML_{}_{name}", kind.to_uppercase()))
}

/// Converts a value of `--set`: JSON if it is valid, otherwise text. A number stays text if it would be written
/// differently: `6063e25` may be a commit, and `3.10` a version.
pub(in crate::commands) fn scalar(typed: &str) -> Value {
    match json(typed) {
        Value::Number(number) if !reads_as_typed(&number, typed) => Value::from(typed),
        value => value,
    }
}

fn reads_as_typed(number: &Number, typed: &str) -> bool {
    let literal = match (number.as_i64(), number.as_f64()) {
        (Some(whole), _) => Literal::Int(whole),
        (None, Some(fraction)) if number.is_f64() => Literal::Float(fraction),
        _ => return false,
    };
    literal.to_text() == typed
}

fn json(typed: &str) -> Value {
    serde_json::from_str(typed).unwrap_or_else(|_| Value::from(typed))
}

fn text(typed: &str) -> Value {
    match json(typed) {
        Value::Number(_) | Value::Bool(_) => Value::from(typed),
        value => value,
    }
}

/// Adds an entry to the map at the dotted key `map`. The entry's name may contain dots, as that of a label does.
pub(super) fn set_entry(value: &mut Value, map: &str, name: &str, new: Value) -> Result<(), InvalidArgument> {
    let mut entries = match value.pointer(&format!("/{}", map.replace('.', "/"))) {
        Some(Value::Object(entries)) => entries.clone(),
        None | Some(Value::Null) => serde_json::Map::new(),
        Some(_) => return Err(InvalidArgument::NoMap(name.to_owned())),
    };
    entries.insert(name.to_owned(), new);
    set(value, map, Value::Object(entries))
}

pub(in crate::commands) fn set(value: &mut Value, key: &str, new: Value) -> Result<(), InvalidArgument> {
    // A Spark job has become a command job, and the keys of its `conf` have dots.
    let is_spark = value["distribution"]["type"] == "spark";
    let top = key.split('.').next().unwrap_or_default();
    if is_spark && ["entry", "args", "py_files", "jars", "files", "archives"].contains(&top) {
        return Err(InvalidArgument::Expected(
            "`inputs.NAME` or `command`, of which this key has become a part",
        ));
    }
    let moved = (is_spark && top == "conf").then_some("distribution");
    let depth = key.find("conf.spark.").map_or(usize::MAX, |at| key[..at].matches('.').count() + 2);
    let mut place = value;
    let mut parts = moved.into_iter().chain(key.splitn(depth, '.')).peekable();
    while let Some(part) = parts.next() {
        if part.is_empty() {
            return Err(InvalidArgument::EmptyKeyPart(key.to_owned()));
        }
        // Optional keys without a value are null here.
        if place.is_null() {
            *place = Value::Object(serde_json::Map::new());
        }
        let Some(map) = place.as_object_mut() else {
            return Err(InvalidArgument::NoMap(part.to_owned()));
        };
        if parts.peek().is_none() {
            // Null removes the key.
            if new.is_null() {
                map.remove(part);
            } else {
                map.insert(part.to_owned(), new);
            }
            return Ok(());
        }
        place = map.entry(part).or_insert(Value::Null);
    }
    Err(InvalidArgument::EmptyKeyPart(key.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// `run explain` suggests this for a run without a pool.
    #[test]
    fn a_serverless_job_can_be_moved_to_a_pool() {
        let job = json!({"command": "x", "environment": "azureml:python@latest", "resources":
            {"instance_type": "Standard_D2s_v3"}, "queue_settings": {"job_tier": "Spot"}});
        let job = CommandJob::from_json(&job).unwrap();
        let changes = ["compute=main", "resources.instance_type=null", "queue_settings.job_tier=null"];
        let job = with_changes(&job, &changes.map(str::to_owned)).unwrap();
        let size = job.resources.and_then(|resources| resources.instance_type);
        assert_eq!((job.compute.as_deref(), size), (Some("main"), None));
    }

    #[test]
    fn labels_are_required_by_either_option() {
        let job = CommandJob::from_json(&json!({"command": "x"})).unwrap();
        let set = with_changes(&job, &["tidegate.require.gpu=A100".to_owned()]).unwrap();
        assert_eq!(set.tidegate.require["gpu"], "A100");
        assert_eq!(with_labels(job.clone(), &["gpu=A100".to_owned()]).unwrap(), set);
        for wrong in ["gpu", "gpu=", "=A100"] {
            let refused = with_labels(job.clone(), &[wrong.to_owned()]).unwrap_err().to_string();
            assert!(refused.contains("such as `--require gpu=A100`"), "{refused}");
        }
    }

    #[test]
    fn keys_are_changed_and_added() {
        let mut job = json!({"inputs": {"rate": 1, "data": {"path": "a"}}, "command": "x"});
        set(&mut job, "inputs.rate", scalar("0.5")).unwrap();
        set(&mut job, "inputs.data.path", scalar("./b")).unwrap();
        set(&mut job, "limits.timeout", scalar("60")).unwrap();
        set(&mut job, "tags.a", scalar("\"1\"")).unwrap();
        let wanted = json!({"inputs": {"rate": 0.5, "data": {"path": "./b"}}, "command": "x",
            "limits": {"timeout": 60}, "tags": {"a": "1"}});
        assert_eq!(job, wanted);
        set(&mut job, "limits.timeout", scalar("null")).unwrap();
        assert_eq!(job["limits"], json!({}));
        assert!(set(&mut job, "command.x", Value::Null).is_err());
        assert!(set(&mut job, "a..b", Value::Null).is_err());
    }

    #[test]
    fn a_new_input_must_be_used_by_the_command() {
        let job = json!({"command": "echo ${{inputs.rate}}", "inputs": {"rate": 1, "seed": 2}});
        let job = CommandJob::from_json(&job).unwrap();
        let set = |changes: &[&str]| {
            let changes: Vec<String> = changes.iter().map(|change| (*change).to_owned()).collect();
            with_changes(&job, &changes).map_err(|error| error.to_string())
        };
        let refused = set(&["inputs.rat=2"]).unwrap_err();
        assert!(
            refused.contains("inputs.rat:") && refused.ends_with("existing inputs: rate, seed"),
            "{refused}"
        );
        assert!(set(&["outputs.model.mode=upload"]).unwrap_err().ends_with("existing outputs: none"));
        assert!(set(&["inputs.seed=3"]).is_ok());
        assert!(set(&["inputs.n=3", "command=echo ${{inputs.n}}"]).is_ok());
        assert!(set(&["inputs.n=3", "command=echo $AZURE_ML_INPUT_n"]).is_ok());
    }

    #[test]
    fn a_value_keeps_its_spelling() {
        let job = json!({"command": "x", "environment": "azureml:python@latest"});
        let job = CommandJob::from_json(&job).unwrap();
        let versions = [
            "6063e25",
            "1234567",
            "12345678901234567890",
            "00215e6",
            "0012345",
            "3.10",
            "0.00001",
            "-0",
            "1e-7",
        ];
        for typed in versions {
            let changes = ["environment_variables.V", "tags.v"].map(|key| format!("{key}={typed}"));
            let job = with_changes(&job, &changes).unwrap();
            assert_eq!(job.environment_variables["V"].to_text(), typed);
            assert_eq!(job.tags["v"].as_deref(), Some(typed));
        }
        let job = with_changes(&job, &["tags.on=true".to_owned(), "resources.instance_count=2e0".to_owned()])
            .unwrap();
        assert_eq!(job.instance_count(), 2);
    }
}
