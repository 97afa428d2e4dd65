//! The results of a run wait while the server's disk is full.

use anyhow::Result;
use tidegate_tests::{TestCluster, faults::SmallDisk, wait};

use super::job;
use crate::bad_input::{POOL, says};

#[test]
fn results_wait_until_there_is_disk_space() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(disk) =
        SmallDisk::mount("results_wait_until_there_is_disk_space", &folder.path().join("disk"), 224)?
    else {
        return Ok(());
    };
    let cluster = TestCluster::options().data(disk.path().join("data")).up()?;
    cluster.apply(POOL)?;
    let go = folder.path().join("go");
    let waits = job(&cluster, &format!("echo result; until [ -e {} ]; do sleep 0.1; done", go.display()))?;
    cluster.tidegate(["submit", &waits, "--name", "waits"])?.succeeded()?;
    wait::until_value("the command to run", || cluster.state("waits"), |state| state == "Running")?;
    // Some space becomes free: enough for the node's own files, but less than the store must leave free.
    disk.fill()?;
    disk.resize(224 + 16)?;
    std::fs::write(&go, "")?;
    let notes = || Ok(cluster.run("waits")?["notes"].to_string());
    let notes = wait::until_value("a note that the run waits for disk space", notes, |notes| {
        notes.contains("once there is enough disk space")
    })?;
    says(&notes, &["no space left in", "free some space"]);
    says(&cluster.log(), &["results or uploads cannot be stored"]);
    disk.empty()?;
    assert_eq!(cluster.wait_for_end_of("waits")?, "Completed");
    assert_eq!(cluster.tidegate(["run", "logs", "waits"])?.stdout, "result\n");
    drop(cluster);
    Ok(())
}
