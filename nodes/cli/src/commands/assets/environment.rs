//! What the command `environment` has beyond those of other kinds.

use crate::commands::submit::EnvironmentBuildArgs;
use clap::{Args, Command};

const EXAMPLES: &str = "\
Examples:
  tidegate environment apply torch.yml                       an environment file of Azure ML
  tidegate environment apply requirements.txt --name train   packages; also a conda file or pyproject.toml
  tidegate environment list
  tidegate submit --environment train -- python3 train.py    or `environment: azureml:train` in a job file

A version never changes. Without a version the next number is used, unless the latest version has the same
content. A run keeps the content that the environment had when it was submitted.";

pub(super) fn explain(apply: Command) -> Command {
    let files =
        "Environment file of Azure ML, conda file, `requirements.txt`, `pyproject.toml` or Dockerfile";
    apply.after_help(EXAMPLES).mut_arg("file", |arg| arg.help(files))
}

pub(super) fn build_command() -> Command {
    EnvironmentBuildArgs::augment_args(Command::new("build"))
        .about("Make an environment on nodes now, and print the log, so that later runs start at once")
}
