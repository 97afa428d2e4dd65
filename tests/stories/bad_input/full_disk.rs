//! The disk with the server's data, nodes and logs fills up.

use anyhow::{Context, Result};
use tidegate_tests::{TestCluster, faults::SmallDisk, wait};

use crate::bad_input::{POOL, assert_contains};

fn job(cluster: &TestCluster, command: &str) -> Result<String> {
    cluster.job(&format!("command: {command}\nenvironment: host\ncompute: small\n"))
}

#[test]
fn a_run_that_fills_the_disk_fails_and_the_server_keeps_working() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(disk) = SmallDisk::mount(
        "a_run_that_fills_the_disk_fails_and_the_server_keeps_working",
        &folder.path().join("disk"),
        224,
    )?
    else {
        return Ok(());
    };
    let cluster = TestCluster::options().data(disk.path().join("data")).up()?;
    cluster.apply(POOL)?;
    cluster
        .tidegate(["submit", &job(&cluster, "echo before")?, "--name", "before", "--wait"])?
        .succeeded()?;
    let flood = job(&cluster, "yes 'some line' | head -c 600000000")?;
    cluster.tidegate(["submit", &flood, "--name", "flood"])?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("flood")?, "Failed");
    let run = cluster.run("flood")?;
    assert_contains(&run["notes"].to_string(), &["disk", "full", "may be incomplete"]);
    let log = cluster.tidegate(["run", "logs", "flood"])?.succeeded()?;
    assert!(log.stdout.starts_with("some line\n"), "{}", log.stdout.len());

    // Afterwards new runs work, and earlier results still exist.
    complete_next_run(&cluster)?;
    assert_eq!(cluster.tidegate(["run", "logs", "before"])?.stdout, "before\n");
    drop(cluster);
    Ok(())
}

fn complete_next_run(cluster: &TestCluster) -> Result<()> {
    let after = job(cluster, "echo after")?;
    wait::until("a submission to be accepted again", || {
        let ended = cluster.tidegate(["submit", &after, "--name", "after"])?;
        Ok((ended.code == Some(0)).then_some(()))
    })?;
    assert_eq!(cluster.wait_for_end_of("after")?, "Completed");
    Ok(())
}

#[test]
fn files_that_fill_the_only_disk_can_be_fetched_and_discarded() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let test = "files_that_fill_the_only_disk_can_be_fetched_and_discarded";
    let Some(disk) = SmallDisk::mount(test, &folder.path().join("disk"), 224)? else { return Ok(()) };
    let cluster = TestCluster::options().data(disk.path().join("data")).up()?;
    cluster.apply(POOL)?;
    let fills = job(&cluster, "seq 100000 > outputs/rows; cat /dev/zero > $TIDEGATE_CHECKPOINT_DIR/model")?;
    cluster.tidegate(["submit", &fills, "--name", "fills"])?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("fills")?, "Failed");
    assert_contains(&cluster.run("fills")?.to_string(), &["disk was full", "unstored-checkpoint"]);

    let fetched = folder.path().join("fetched");
    cluster.tidegate(["run", "download", "fills", "--out", &fetched.to_string_lossy()])?.succeeded()?;
    assert!(std::fs::read_to_string(fetched.join("outputs/rows"))?.ends_with("\n100000\n"));
    let model_bytes = fetched.join("outputs/unstored-checkpoint/model").metadata()?.len();

    cluster.tidegate(["run", "delete", "fills", "--yes"])?.succeeded()?;
    let free = || Ok(rustix::fs::statvfs(disk.path()).map(|found| found.f_bavail * found.f_frsize)?);
    // The space that is reserved for results takes up part of the freed space again.
    wait::until_value("the space to be free again", free, |free| *free > model_bytes - (8 << 20))?;
    complete_next_run(&cluster)?;
    drop(cluster);
    Ok(())
}

#[test]
fn a_server_on_a_full_disk_refuses_runs_until_there_is_space() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(disk) = SmallDisk::mount(
        "a_server_on_a_full_disk_refuses_runs_until_there_is_space",
        &folder.path().join("disk"),
        224,
    )?
    else {
        return Ok(());
    };
    let mut cluster = TestCluster::options().data(disk.path().join("data")).up()?;
    cluster.apply(POOL)?;
    cluster
        .tidegate(["submit", &job(&cluster, "echo before")?, "--name", "before", "--wait"])?
        .succeeded()?;
    disk.fill()?;
    // Accepted runs are written to the reserved space until that is used up.
    let mut number = 0;
    let refused = wait::until("a submission to be refused", || {
        number += 1;
        let large = job(&cluster, &format!("echo {number} {} > /dev/null", "x".repeat(50_000)))?;
        let ended = cluster.tidegate(["submit", &large, "--name", &format!("large-{number}")])?;
        Ok((ended.code == Some(3)).then_some(ended))
    })?;
    let next = job(&cluster, "echo next")?;
    assert_contains(
        &refused.stderr,
        &["no new work is accepted", "no space left in", "must stay free", "free some space"],
    );
    let status = cluster.json(["status"])?;
    assert_contains(&status["refusing"].to_string(), &["no space left in", "free some space"]);
    // The server can be restarted on the full disk and still answers.
    cluster.kill_controller()?;
    cluster.restart()?;
    assert_eq!(cluster.state("before")?, "Completed");
    disk.empty()?;
    wait::until("a submission to be accepted again", || {
        let ended = cluster.tidegate(["submit", &next, "--name", "next"])?;
        Ok((ended.code == Some(0)).then_some(()))
    })
    .context("after disk space was freed")?;
    assert_eq!(cluster.wait_for_end_of("next")?, "Completed");
    drop(cluster);
    Ok(())
}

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
    assert_contains(&notes, &["no space left in", "free some space"]);
    assert_contains(&cluster.log(), &["results or uploads cannot be stored"]);
    assert_eq!(cluster.state("waits")?, "Finalizing");
    assert!(
        !cluster.log().contains("the results of a run could not be stored"),
        "the node's link was closed"
    );
    disk.empty()?;
    assert_eq!(cluster.wait_for_end_of("waits")?, "Completed");
    assert_eq!(cluster.tidegate(["run", "logs", "waits"])?.stdout, "result\n");
    drop(cluster);
    Ok(())
}

#[test]
fn an_upload_that_waits_shows_its_progress() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(disk) =
        SmallDisk::mount("an_upload_that_waits_shows_its_progress", &folder.path().join("disk"), 224)?
    else {
        return Ok(());
    };
    let cluster = TestCluster::options().data(disk.path().join("data")).up()?;
    cluster.apply(POOL)?;
    let go = folder.path().join("go");
    let command = format!(
        "head -c 2097152 /dev/urandom >outputs/model; echo ready; until [ -e {} ]; do sleep 0.1; done",
        go.display()
    );
    cluster.tidegate(["submit", &job(&cluster, &command)?, "--name", "waits"])?.succeeded()?;
    let read_log = || Ok(cluster.tidegate(["run", "logs", "waits"])?.stdout);
    wait::until_value("the model", read_log, |log| log.contains("ready"))?;
    disk.fill()?;
    disk.resize(224 + 16)?;
    std::fs::write(&go, "")?;
    let notes = || Ok(cluster.run("waits")?["notes"].to_string());
    wait::until_value("the step", notes, |notes| {
        notes.contains("uploads its results: ") && notes.contains(" of 2.0 MiB")
    })?;
    disk.empty()?;
    assert_eq!(cluster.wait_for_end_of("waits")?, "Completed");
    assert!(!notes()?.contains("uploads its results"));
    drop(cluster);
    Ok(())
}
