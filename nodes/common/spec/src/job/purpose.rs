//! The purpose of a run, as its submitter declares it or as its job suggests.

use serde::{Deserialize, Serialize};

use super::encoding::PURPOSE;
use super::{CommandJob, JobProgram, ServiceKind};
use crate::diagnostics::error::{SpecError, SpecProblem};

/// The tag with which the controller declares that a run is an instance of an endpoint.
const ENDPOINT_TAG: &str = "tidegate.endpoint";

/// The purpose of a run, which determines whether it is expected to advance by itself. Agents store the names of the
/// variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunPurpose {
    /// A command that should advance without outside input.
    Batch,
    /// A notebook or a similar session. It never stalls, but its GPUs may idle.
    Interactive,
    /// An instance of a deployment, which is not watched at all.
    Endpoint,
}

impl RunPurpose {
    const ALL: [Self; 3] = [Self::Batch, Self::Interactive, Self::Endpoint];

    pub(super) fn from_name(name: &str) -> Option<RunPurpose> {
        RunPurpose::ALL.into_iter().find(|purpose| purpose.name() == name)
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Batch => "batch",
            Self::Interactive => "interactive",
            Self::Endpoint => "endpoint",
        }
    }
}

impl CommandJob {
    /// Returns whether the run is a session that works in its owner's home. Admission writes that default into the job,
    /// because a stored session without the key has files of its own.
    pub fn uses_home(&self) -> bool {
        self.tidegate.home == Some(true) && self.program.is_session()
    }

    /// Returns what keeps a session from working in a home, as the end of a sentence. `count` is that of the request.
    pub fn find_home_conflict(&self, count: Option<u32>) -> Option<&'static str> {
        let settings = &self.tidegate;
        if self.max_instance_count() > 1 || settings.array.is_some() || count > Some(1) {
            Some("be an array or a distributed run")
        } else if !settings.checkpoints.is_empty() || self.fork.is_some() {
            Some("start from a checkpoint")
        } else if settings.checkpoint_store.is_some() || settings.checkpoint_shared.is_some() {
            Some("have a `checkpoint_store`")
        } else {
            None
        }
    }

    /// Returns whether the run counts towards a quota of sessions. A declared purpose can make a run count, but exempts
    /// none.
    pub fn is_session(&self) -> bool {
        match self.program {
            JobProgram::ShellAllocation | JobProgram::Session { .. } => true,
            JobProgram::Executor | JobProgram::Deployment => false,
            JobProgram::Own => self.purpose == Some(RunPurpose::Interactive) || serves_people(self),
        }
    }

    /// Checks the purpose of a new job. A stored job may have any value, which is ignored.
    ///
    /// # Errors
    /// If the job declares a purpose that does not exist.
    pub fn check_purpose(&self) -> Result<(), SpecError> {
        // A known value is in the field `purpose` instead.
        let Some(name) = self.property(PURPOSE) else { return Ok(()) };
        let name: String = name.chars().take(80).collect();
        let what = format!("`{PURPOSE}` is {name:?}; write `batch`, `interactive` or `endpoint`");
        Err(self.source_map.error("properties", SpecProblem::Contradiction { what }))
    }

    /// Returns the declared purpose, or else the one that the job suggests.
    pub fn resolve_purpose(&self) -> RunPurpose {
        self.purpose.unwrap_or_else(|| infer_purpose(self))
    }
}

/// Returns whether a job has an interactive service, or a command that waits for people.
fn serves_people(job: &CommandJob) -> bool {
    let mut services = job.services.iter().flatten().filter_map(|(_, service)| service.kind);
    services.any(|kind| kind != ServiceKind::TensorBoard) || waits_for_people(&job.command)
}

fn infer_purpose(job: &CommandJob) -> RunPurpose {
    if job.tags.contains_key(ENDPOINT_TAG) || job.program == JobProgram::Deployment {
        RunPurpose::Endpoint
    } else if matches!(job.program, JobProgram::Session { .. } | JobProgram::Executor) || serves_people(job) {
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
    only_sleeps || joined_lines.split([';', '&', '|', '\n']).any(starts_notebook_server)
}

fn starts_notebook_server(simple_command: &str) -> bool {
    let names = base_names(simple_command);
    // The arguments after `pip install` or `uv add` are packages, not programs.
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

/// Splits a shell command into its tokens, without quotes and leading directories.
fn base_names(command: &str) -> Vec<&str> {
    let tokens = command.split(|c: char| c.is_whitespace() || "'\";".contains(c));
    tokens.filter_map(|token| token.rsplit('/').next()).filter(|name| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn jupyter_and_sleep_commands_count_as_interactive() {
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
    fn shells_count_as_sessions_and_executor_workers_do_not() {
        let is_session =
            |command: &str| CommandJob::from_json(&json!({"command": command})).unwrap().is_session();
        assert!(
            is_session(&format!("exec launcher {}", JobProgram::SHELL_ALLOCATION))
                && is_session("jupyter lab")
        );
        assert!(
            !is_session("exec launcher ranks slurm hold")
                && !is_session(r#"exec sh "$AZURE_ML_INPUT_start" serve 1f"#)
        );
    }

    #[test]
    fn a_declared_purpose_exempts_no_session_from_its_quota() {
        let is_session = |command: &str, purpose: &str| {
            CommandJob::from_json(&json!({"command": command, "properties": {PURPOSE: purpose}}))
                .unwrap()
                .is_session()
        };
        assert!(is_session("jupyter lab", "batch") && is_session("sleep infinity", "endpoint"));
        assert!(is_session("python train.py", "interactive") && !is_session("python train.py", "batch"));
    }

    #[test]
    fn installing_jupyter_does_not_make_a_job_interactive() {
        assert!(!waits_for_people("pip install jupyter notebook && python train.py"));
        assert!(!waits_for_people("apt-get install -y \\\n jupyter-notebook\npython train.py"));
        assert!(waits_for_people("pip install jupyter notebook && jupyter notebook"));
    }
}
