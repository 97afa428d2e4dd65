//! A server's machine prepares to shut down while a training runs on one of its local nodes.

use std::fs;

use anyhow::Result;
use tidegate_tests::{TestCluster, wait};

const POOL: &str = "type: amlcompute\nname: small\nsize: Standard_D2s_v3\nmax_instances: 1\n";

#[test]
fn a_shutdown_stores_the_checkpoints_of_local_nodes() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let script =
        "trap 'echo saved > $TIDEGATE_CHECKPOINT_DIR/step; exit 0' TERM; echo ready; sleep 300 & wait";
    cluster.tidegate(["submit", "--pool", "small", "--name", "train", "--", script])?.succeeded()?;
    let log = || Ok(cluster.tidegate(["run", "logs", "train"])?.stdout);
    wait::until_value("the training to start", log, |log| log.contains("ready"))?;

    let data = cluster.data().display().to_string();
    cluster.tidegate(["worker", "prepare-shutdown", "--data", &data])?.succeeded()?;
    assert_ne!(cluster.run("train")?["state"], "Completed");
    let target = tempfile::tempdir()?;
    let out = target.path().display().to_string();
    cluster.tidegate(["run", "download", "train", "--checkpoint", "--out", &out])?.succeeded()?;
    assert_eq!(fs::read_to_string(target.path().join("checkpoint/step"))?, "saved\n");
    Ok(())
}
