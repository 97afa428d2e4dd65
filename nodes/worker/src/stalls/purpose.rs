//! Tells commands that should advance by themselves from those that wait for people or requests.

use tidegate_spec::{CommandJob, RunPurpose, ServiceKind};

/// The tag with which the controller declares that a run is an instance of an endpoint.
const ENDPOINT_TAG: &str = "tidegate.endpoint";
/// How the command of a deployment's instance begins, for a job without that tag.
const ENDPOINT: &str = "exec tidegate inside serve ";
/// How the command of a worker of the Python client's executor begins. Clients up to 0.3.0 declare no purpose for it.
const EXECUTOR: &str = "exec sh \"$AZURE_ML_INPUT_start\" serve ";

/// Returns the purpose by which a job's command is watched: the declared one, or else the one that the job suggests.
pub(crate) fn resolve_purpose(job: &CommandJob) -> RunPurpose {
    // Admission has already warned the submitter of an unknown purpose.
    match job.purpose().ok().flatten().unwrap_or_else(|| infer_purpose(job)) {
        // A training may declare services for debugging, so a job with its own rule is always watched.
        RunPurpose::Interactive if job.tidegate.on_stall.is_some() => RunPurpose::Batch,
        purpose => purpose,
    }
}

fn infer_purpose(job: &CommandJob) -> RunPurpose {
    let mut services = job.services.iter().flatten().filter_map(|(_, service)| service.kind);
    if job.tags.contains_key(ENDPOINT_TAG) || job.command.starts_with(ENDPOINT) {
        RunPurpose::Endpoint
    } else if services.any(|kind| kind != ServiceKind::TensorBoard) || waits_for_people(&job.command) {
        RunPurpose::Interactive
    } else {
        RunPurpose::Batch
    }
}

fn waits_for_people(command: &str) -> bool {
    let joined_lines = command.replace("\\\n", " ");
    let only_sleeps = matches!(
        base_names(&joined_lines)[..],
        ["sleep", _] | [.., "sleep", "infinity"] | [.., "tail", "-f", "null"]
    );
    only_sleeps
        || command.starts_with(EXECUTOR)
        || joined_lines.split([';', '&', '|', '\n']).any(starts_notebook_server)
}

fn starts_notebook_server(simple_command: &str) -> bool {
    let names = base_names(simple_command);
    // The words after `pip install` or `uv add` are packages, not programs.
    let packages = names.iter().position(|name| matches!(*name, "install" | "add")).unwrap_or(names.len());
    (0..packages).any(|at| {
        matches!(
            names[at..],
            ["jupyter", "lab" | "notebook" | "server", ..]
                | ["jupyter-lab" | "jupyter-notebook" | "code-server", ..]
                | ["marimo", "edit", ..]
        )
    })
}

/// The words of a shell command, without quotes and leading directories.
fn base_names(command: &str) -> Vec<&str> {
    let tokens = command.split(|c: char| c.is_whitespace() || "'\";".contains(c));
    tokens.filter_map(|token| token.rsplit('/').next()).filter(|name| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn build_job(command: &str, purpose: Option<&str>) -> CommandJob {
        let properties = purpose.map_or(json!({}), |purpose| json!({"tidegate.purpose": purpose}));
        CommandJob::from_json(&json!({"command": command, "properties": properties})).unwrap()
    }

    #[test]
    fn a_declared_purpose_overrides_the_command() {
        assert_eq!(resolve_purpose(&build_job("./serve", Some("endpoint"))), RunPurpose::Endpoint);
        assert_eq!(resolve_purpose(&build_job("./repl", Some("interactive"))), RunPurpose::Interactive);
        assert_eq!(resolve_purpose(&build_job("sleep 8h", Some("batch"))), RunPurpose::Batch);
    }

    #[test]
    fn an_instance_is_recognised_by_the_tag_of_its_endpoint() {
        let mut job = build_job("./serve", None);
        job.set_tag(ENDPOINT_TAG, "shop");
        assert_eq!(resolve_purpose(&job), RunPurpose::Endpoint);
    }

    #[test]
    fn jobs_of_earlier_releases_are_recognised_by_their_commands() {
        for (command, expected) in [
            ("exec tidegate inside serve -- ./serve", RunPurpose::Endpoint),
            (r#"exec sh "$AZURE_ML_INPUT_start" serve 1f"#, RunPurpose::Interactive),
            ("python train.py", RunPurpose::Batch),
        ] {
            assert_eq!(resolve_purpose(&build_job(command, None)), expected, "{command}");
            assert_eq!(resolve_purpose(&build_job(command, Some("unknown"))), expected, "{command}");
        }
    }

    #[test]
    fn an_interactive_job_with_its_own_stall_rule_is_watched() {
        let job = json!({"command": "./repl", "tidegate": {"on_stall": {"after": "1h"}}});
        let mut job = CommandJob::from_json(&job).unwrap();
        job.set_purpose(RunPurpose::Interactive);
        assert_eq!(resolve_purpose(&job), RunPurpose::Batch);
    }

    #[test]
    fn notebooks_and_placeholders_wait_for_people() {
        for command in [
            "sleep 8h",
            "pip install x && sleep infinity",
            "tail -f /dev/null",
            ".venv/bin/jupyter lab --port 1",
        ] {
            assert!(waits_for_people(command), "{command}");
        }
        for command in
            ["sleep 5; python train.py", "jupyter nbconvert --execute a.ipynb", "python train.py; sleep 5"]
        {
            assert!(!waits_for_people(command), "{command}");
        }
    }

    #[test]
    fn installing_a_notebook_server_does_not_make_a_training_interactive() {
        assert!(!waits_for_people("pip install jupyter notebook && python train.py"));
        assert!(!waits_for_people("apt-get install -y \\\n jupyter-notebook\npython train.py"));
        assert!(waits_for_people("pip install jupyter notebook && jupyter notebook"));
    }
}
