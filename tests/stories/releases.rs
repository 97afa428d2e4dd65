//! Opens the data of the releases with formats 5 to 7. `make test-releases` opens that of all later ones.

mod digests;

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidegate_tests::{TestCluster, TestHome};

/// Starts a server on `format-N.tar.gz`: a data folder as the release with that format has written it.
fn open_format(format: u32, home: &TestHome) -> Result<TestCluster> {
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("stories/releases/format-{format}.tar.gz"));
    let unpacked = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(home.path()).status()?;
    ensure!(unpacked.success(), "tar cannot unpack {}", archive.display());
    TestCluster::options().data(home.path().join("data")).up()
}

/// A new run works on an old pool. It and the `old` run are still there after a restart with the format of this build.
fn check_upgrade(mut cluster: TestCluster, pool: &str, old: &str) -> Result<()> {
    let job = cluster.job(&format!("command: echo new\ncompute: azureml:{pool}\n"))?;
    cluster.tidegate(["submit", &job, "--name", "new", "--stream"])?.succeeded()?;
    cluster.stop()?;
    assert_eq!(fs::read_to_string(cluster.data().join("format"))?, "tidegate 12\n");
    cluster.restart()?;
    assert_eq!(cluster.run("new")?["owner"], "admin");
    assert_eq!(cluster.state(old)?, "Completed");
    Ok(())
}

#[test]
fn a_data_folder_of_release_0037fe1_can_be_used() -> Result<()> {
    let home = TestHome::new()?;
    let cluster = open_format(5, &home)?;
    for (run, state) in [("trained", "Completed"), ("array", "Completed"), ("failed", "Failed")] {
        assert_eq!(fetch_listed_state(&cluster, run)?, state);
    }
    let log = cluster.tidegate(["run", "logs", "trained"])?.succeeded()?;
    assert_eq!(log.stdout, "trained\n");
    let run = cluster.run("trained")?;
    assert_eq!((&run["priority"], &run["team"], &run["retries"]), (&70.into(), &"nlp".into(), &2.into()));
    let to = home.path().join("fetched").display().to_string();
    cluster.tidegate(["run", "download", "trained", "--path", &to])?.succeeded()?;
    let quota = cluster.tidegate(["quota", "list"])?.succeeded()?.stdout;
    assert!(quota.contains("nlp") && quota.contains("64"), "{quota}");
    check_upgrade(cluster, "small", "trained")
}

#[test]
fn a_data_folder_of_release_83587b1_can_be_used() -> Result<()> {
    let home = TestHome::new()?;
    let cluster = open_format(6, &home)?;
    for (run, state) in [("flowers", "Completed"), ("broken", "Failed"), ("held", "Queued")] {
        assert_eq!(fetch_listed_state(&cluster, run)?, state);
    }
    let to = home.path().join("fetched").display().to_string();
    cluster.tidegate(["run", "download", "flowers", "--path", &to])?.succeeded()?;
    for (command, expected) in [
        (&["run", "logs", "retries"][..], "succeeded"),
        (&["user", "list"], "contributor, operator in vision"),
        (&["secret", "list"], "service"),
        (&["environment", "show", "train:1"], "rich==14.0.0"),
        (&["audit", "--user", "ann"], "run.submit"),
    ] {
        let shown = cluster.tidegate(command.iter().copied())?.succeeded()?.stdout;
        assert!(shown.contains(expected), "{command:?}: {shown}");
    }
    check_upgrade(cluster, "default", "flowers")
}

#[test]
fn a_data_folder_of_release_7a92da3_can_be_used() -> Result<()> {
    let home = TestHome::new()?;
    let cluster = open_format(7, &home)?;
    // This run fails unless it finds the checkpoint of its first attempt.
    cluster.tidegate(["run", "retry", "interrupted"])?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("interrupted")?, "Completed");
    for (command, expected) in [
        (&["run", "logs", "interrupted"][..], "step 7"),
        (&["run", "show", "trained"], "0.25"),
        (&["pool", "list"], "Standard_"),
        (&["data", "show", "table"], "ann"),
        (&["model", "list"], "net"),
    ] {
        let shown = cluster.tidegate(command.iter().copied())?.succeeded()?.stdout;
        assert!(shown.contains(expected), "{command:?}: {shown}");
    }
    check_upgrade(cluster, "this-machine", "trained")
}

fn fetch_listed_state(cluster: &TestCluster, name: &str) -> Result<Value> {
    let runs = cluster.json(["run", "list"])?;
    let run = runs["items"].as_array().into_iter().flatten().find(|run| run["name"] == name);
    Ok(run.with_context(|| format!("{name} is not listed: {runs}"))?["state"].clone())
}
