//! Tells commands that should advance by themselves from those that wait for people or requests.

use serde::{Deserialize, Serialize};
use tidegate_spec::{CommandJob, ServiceKind};

/// How the command of a deployment's instance begins.
const ENDPOINT: &str = "exec tidegate inside serve ";
/// How the command of a worker of the Python client's executor begins.
const EXECUTOR: &str = "exec sh \"$AZURE_ML_INPUT_start\" serve ";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CommandPurpose {
    Batch,
    /// A notebook or a similar session. It never stalls, but its GPUs may idle.
    Interactive,
    /// An instance of a deployment, which is not watched at all.
    Endpoint,
}

impl CommandPurpose {
    pub(crate) fn of(job: &CommandJob) -> Self {
        let mut services = job.services.iter().flatten().filter_map(|(_, service)| service.kind);
        if job.command.starts_with(ENDPOINT) {
            Self::Endpoint
        } else if job.tidegate.on_stall.is_some() {
            // A training may declare services for debugging, so a job with its own rule is always watched.
            Self::Batch
        } else if services.any(|kind| kind != ServiceKind::TensorBoard) || waits_for_people(&job.command) {
            Self::Interactive
        } else {
            Self::Batch
        }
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
