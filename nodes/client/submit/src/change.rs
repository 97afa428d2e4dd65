//! Applies `--set KEY=VALUE`, `--env NAME=VALUE` and `--require LABEL=VALUE` to a job.

use serde_json::Value;
use std::collections::BTreeMap;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_spec::changes::JobChangeError;
use tidegate_spec::{CommandJob, Literal};
use tidegate_types::machine::GPU_LABEL;

pub(crate) fn with_changes(job: &CommandJob, changes: &[String]) -> Result<CommandJob, CliError> {
    job.with_changes(changes).map_err(|error| wrong_set(&error))
}

/// Applies each `--set KEY=VALUE`.
pub fn set_all(value: &mut Value, changes: &[String]) -> Result<(), CliError> {
    tidegate_spec::changes::set_all(value, changes).map_err(|error| wrong_set(&error))
}

fn wrong_set(error: &JobChangeError) -> CliError {
    let separator = if matches!(error, JobChangeError::Job(_)) { ": " } else { " " };
    CliError::Usage(format!("--set{separator}{error}"))
}

/// Adds the environment variables of `--env` to `job`. Unlike with `--set`, names may contain dots, and values are
/// always text. A name without a value gets the value that it has in this process.
pub(crate) fn with_variables(mut job: CommandJob, variables: &[String]) -> Result<CommandJob, CliError> {
    if variables.is_empty() {
        return Ok(job);
    }
    for typed in variables {
        let (name, value) = parse_variable(typed)?;
        job.environment_variables.insert(name.to_owned(), Literal::Text(value));
    }
    // Parse the job again to validate the variable names and secret references.
    let value = serde_json::to_value(&job).map_err(anyhow::Error::from)?;
    CommandJob::from_json(&value).map_err(|error| CliError::Usage(format!("--env: {error}")))
}

/// Parses the argument of `--env NAME[=VALUE]` into a name and a value. A missing value is read from this process's
/// environment.
pub fn parse_variable(typed: &str) -> Result<(&str, String), CliError> {
    match typed.split_once('=') {
        Some((name, value)) => Ok((name, value.to_owned())),
        None => std::env::var(typed).map(|value| (typed, value)).map_err(|error| {
            CliError::Usage(format!("--env {typed}: {error}; export it, or give NAME=VALUE"))
        }),
    }
}

/// Adds labels that the run's machine must have.
pub(crate) fn with_labels(mut job: CommandJob, labels: &[String]) -> Result<CommandJob, CliError> {
    for label in labels {
        let parts = label.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
        let (name, value) = parts.ok_or_else(|| {
            CliError::Usage(format!("--require {label}: give LABEL=VALUE, such as `--require gpu=A100`"))
        })?;
        job.tidegate.require.insert(name.to_owned(), value.to_owned());
    }
    Ok(job)
}

/// Warns about each `--require` that overrides the value of an earlier `--require`, or the GPU model of `--gpus`.
pub(crate) fn warn_about_replaced_labels(gpu_model: Option<&str>, labels: &[String]) {
    let mut given = BTreeMap::from_iter(gpu_model.map(|model| (GPU_LABEL, model)));
    for (name, value) in labels.iter().filter_map(|label| label.split_once('=')) {
        let Some(earlier) = given.insert(name, value).filter(|earlier| *earlier != value) else { continue };
        let advice = if name == GPU_LABEL {
            format!("; to accept either, write {name}={earlier},{value}")
        } else {
            String::new()
        };
        note(format_args!("warning: --require {name}={value} replaces {name}={earlier}{advice}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tidegate_spec::changes::{scalar, set};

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
    fn require_flag_and_set_flag_add_the_same_label_requirement() {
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
    fn set_flag_changes_and_adds_job_keys() {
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
        assert!(set(&mut job, &["a"; 100].join("."), Value::Null).is_err());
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
    fn set_flag_preserves_the_text_of_number_like_values() {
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
