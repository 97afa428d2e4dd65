//! Runs find the images and packages that their jobs name.

mod accelerators;
mod admission;
mod clients;
mod gpu_health;
mod gpus;
mod joined_machines;
mod messages;
mod registered;
mod without_uv;

use anyhow::Result;
use tidegate_tests::{CommandResult, TestCluster};

fn job(image: &str, command: &str, more: &str) -> String {
    let lines: String = command.lines().map(|line| format!("  {line}\n")).collect();
    format!("command: |\n{lines}environment: {{image: '{image}'}}\n{more}")
}

/// Runs a job to its end, and returns what the command line prints.
fn run(cluster: &TestCluster, name: &str, job: &str) -> Result<CommandResult> {
    let file = cluster.job(job)?;
    cluster.tidegate(["submit", &file, "--name", name, "--stream"])
}

fn show(cluster: &TestCluster, name: &str) -> Result<String> {
    Ok(cluster.tidegate(["run", "show", name])?.succeeded()?.stdout)
}
