//! MLflow's own clients against a server: releases 2.17 and 3.

mod import;
mod registry;

use std::process::Command;

use anyhow::Result;
use tidegate_tests::{CommandResult, TestCluster, tool_in};

/// The environments that `make test-clients` installs, one for each client.
pub(crate) const CLIENTS: [&str; 2] = ["mlflow2", "mlflow3"];

/// Runs a script with one of the [`CLIENTS`], as a notebook of this workspace would. Without the client the test is skipped.
pub(crate) fn run_script(
    test: &str,
    client: &str,
    cluster: &TestCluster,
    workspace: &str,
    script: &str,
) -> Result<()> {
    let Some(python) = tool_in(client, test, "python")? else { return Ok(()) };
    let work = tempfile::tempdir()?;
    let mut command = Command::new(python);
    command.current_dir(work.path()).args(["-c", script]).envs([
        ("MLFLOW_TRACKING_URI", format!("{}/mlflow/{workspace}", cluster.url())),
        ("MLFLOW_TRACKING_TOKEN", cluster.token()?),
        ("MLFLOW_DISABLE_TELEMETRY", "true".to_owned()),
    ]);
    CommandResult::run(&mut command)?.succeeded().map(drop)
}

#[test]
fn both_mlflow_clients_log_search_and_load_from_a_notebook() -> Result<()> {
    let test = "both_mlflow_clients_log_search_and_load_from_a_notebook";
    let cluster = TestCluster::up()?;
    // Each client has a workspace of its own, and must not see the other's runs.
    CLIENTS
        .iter()
        .try_for_each(|client| run_script(test, client, &cluster, client, include_str!("mlflow/notebook.py")))
}
