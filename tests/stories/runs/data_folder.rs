//! A server depends only on its data folder.

use std::{fs, process::Command};

use anyhow::{Context, Result};
use tidegate_tests::{TestCluster, wait};

use crate::runs::{POOL, job};

#[test]
fn a_server_starts_without_a_config_folder() -> Result<()> {
    // The path is below a file, so the folder for settings cannot be created.
    let cluster = TestCluster::options().variable("XDG_CONFIG_HOME", "/dev/null/config").up()?;
    let log = cluster.log();
    assert!(log.contains("TIDEGATE_SERVER=") && log.contains("TIDEGATE_TOKEN"), "{log}");
    let token = fs::read_to_string(cluster.data().join("token"))?;
    let mut command = cluster.command();
    command.env("XDG_CONFIG_HOME", "/dev/null/config").env("TIDEGATE_TOKEN", token.trim()).arg("status");
    let status = command.output()?;
    assert!(status.status.success(), "{status:?}");
    Ok(())
}

#[test]
fn a_server_on_a_copied_data_folder_does_not_touch_the_originals_nodes() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let gate = cluster.home().path().join("gate");
    let file = cluster.job(&job(&format!("while [ ! -e {} ]; do sleep 0.05; done", gate.display()), ""))?;
    cluster.tidegate(["submit", &file, "--name", "long"])?.succeeded()?;
    cluster.wait_for_state("long", "Running")?;
    let agents = cluster.agents()?;
    let runs = cluster.run_processes()?;

    // The log can only be copied consistently while no server writes to it. The agent keeps running.
    cluster.kill_controller()?;
    let copy = cluster.home().path().join("copy");
    let copied =
        Command::new("cp").arg("-a").arg(cluster.data()).arg(&copy).output().context("cannot start cp")?;
    assert!(copied.status.success(), "{copied:?}");
    cluster.restart()?;
    let other = TestCluster::options().data(&copy).up()?;
    wait::until_value("the copy to be noticed", || Ok(other.log()), |log| log.contains("is a copy"))?;
    assert_ne!(other.state("long")?, "Completed");
    drop(other);

    assert_eq!(cluster.agents()?, agents);
    assert!(runs[0].is_alive(), "the run must not be affected");
    fs::write(gate, "")?;
    assert_eq!(cluster.wait_for_end_of("long")?, "Completed");
    let run = cluster.run("long")?;
    assert_eq!(run["attempts"].as_array().map(Vec::len), Some(1), "{run}");
    Ok(())
}
