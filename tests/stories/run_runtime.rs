//! A training does on a node what it does at home: its files, their times, its signals and its temporary folders.

mod checkpoints;
mod continuing;
mod files;
mod processes;

use anyhow::Result;
use tidegate_tests::{CommandResult, TestCluster};

/// Runs `tidegate submit` in the folder `project`.
fn submit_in_project(cluster: &TestCluster, arguments: &[&str]) -> Result<CommandResult> {
    let project = cluster.home().path().join("project");
    CommandResult::run(cluster.command().current_dir(project).arg("submit").args(arguments))
}
