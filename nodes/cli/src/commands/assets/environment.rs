//! What the command `environment` has beyond those of other kinds.

use crate::commands::submit::EnvironmentBuildArgs;
use clap::{Args, Command};

pub(super) fn explain(apply: Command) -> Command {
    let files =
        "Environment file of Azure ML, conda file, `requirements.txt`, `pyproject.toml` or Dockerfile";
    apply.mut_arg("file", |arg| arg.help(files))
}

pub(super) fn build_command() -> Command {
    EnvironmentBuildArgs::augment_args(Command::new("build"))
        .about("Build an environment now, so that later runs start faster")
}
