//! What people who know other schedulers type first: options, short names, scripts, and a folder under git.

mod code_upload;
mod continued_pipelines;
mod editable_packages;
mod existing_project;
mod failures;
mod included_data;
mod inline_commands;
mod inspecting_runs;
mod listing_files;
mod plain_disk;
mod project_defaults;
mod refusals;
mod restart_arguments;
mod round_trips;
mod run_files;
mod run_results;
mod sbatch;
mod scripts;
mod submit_options;
mod workdir;

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use tidegate_tests::{CommandResult, TestCluster, tidegate_binary};

/// A shell in the folder `project`, in which `tidegate` uses the cluster, and git has none of the user's settings.
fn shell(cluster: &TestCluster, program: &str) -> Result<Command> {
    let binary = tidegate_binary()?;
    let folder = cluster.home().path().join("project");
    std::fs::create_dir_all(&folder)?;
    let path = format!("{}:{}", binary.parent().context("a directory")?.display(), std::env::var("PATH")?);
    let mut command = cluster.home().command(program.as_ref());
    command.current_dir(folder).env("PATH", path).env("HOME", cluster.home().path()).stdin(Stdio::null());
    Ok(command)
}

/// Executes lines as a script does.
pub(crate) fn sh(cluster: &TestCluster, lines: &str) -> Result<CommandResult> {
    CommandResult::run(shell(cluster, "bash")?.args(["-ec", lines]))
}

/// What the lines print on standard output; they must succeed.
fn run_stdout(cluster: &TestCluster, lines: &str) -> Result<String> {
    Ok(sh(cluster, lines)?.succeeded()?.stdout)
}

/// What a terminal gets from a line, if the user types `response`.
fn at_terminal(cluster: &TestCluster, line: &str, response: &str) -> Result<String> {
    let mut python = shell(cluster, "python3")?;
    python.args(["-c", "import pty, sys; pty.spawn(['bash', '-c', sys.argv[1]])", line]);
    let mut python = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut keys = python.stdin.take().context("standard input is piped")?;
    keys.write_all(response.as_bytes())?;
    Ok(String::from_utf8(python.wait_with_output()?.stdout)?.replace("\r\n", "\n"))
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
    assert!(missing.is_empty(), "missing {missing:?} in:\n{text}");
}
