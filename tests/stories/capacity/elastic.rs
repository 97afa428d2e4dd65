//! An elastic run changes its size, and keeps the files of all its instances.

use std::fs;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidegate_tests::{TestCluster, wait};

use super::evictions::node_folder;
use crate::usage::prints;

/// Each instance prints the files that it finds, and adds one. The first then saves every second, until it is alone. It then
/// removes the temporary file, which a stop may have left.
const TRAINING: &str = r#"cd "$TIDEGATE_CHECKPOINT_DIR"; echo "$RANK of $WORLD_SIZE found" $(cat part-* 2>/dev/null)
echo $TIDEGATE_ATTEMPT.$RANK > part-$TIDEGATE_ATTEMPT-$RANK
while [ $WORLD_SIZE != 1 ]; do sleep 1; [ $RANK != 0 ] || { date > .clock && mv .clock clock; }; done
rm -f .clock"#;

fn limit_pool(cluster: &TestCluster, nodes: u32) -> Result<()> {
    let pool = json!({"type": "amlcompute", "name": "cheap", "size": "Standard_D2s_v3", "tier": "low_priority",
        "max_instances": nodes});
    cluster.apply(&pool.to_string())
}

/// Waits until the stored checkpoint has so many files of instances.
fn wait_for_parts(cluster: &TestCluster, parts: u64) -> Result<()> {
    let count_files =
        || Ok(cluster.caller()?.get("/runs/train/outputs")?.json::<Value>()?["checkpoint"]["files"].as_u64());
    wait::until_value("the files of all instances", count_files, |files| *files == Some(parts + 1)).map(drop)
}

fn list_sizes(attempts: &Value) -> Vec<u64> {
    attempts.as_array().into_iter().flatten().filter_map(|attempt| attempt["instances"].as_u64()).collect()
}

#[test]
fn an_elastic_run_survives_a_lost_node_grows_and_shrinks() -> Result<()> {
    let cluster = TestCluster::up()?;
    limit_pool(&cluster, 3)?;
    let job = cluster.job(&json!({"command": TRAINING, "compute": "cheap"}).to_string())?;
    cluster.tidegate(["submit", &job, "--name", "train", "--nodes", "1-8"])?.succeeded()?;
    wait_for_parts(&cluster, 3)?;

    // Limits the pool to two nodes, so that the evicted node is not replaced.
    limit_pool(&cluster, 2)?;
    let run = cluster.run("train")?;
    let first_node = run["attempts"][0]["node"].as_str().context("rank 0 has a node")?;
    fs::write(node_folder(&cluster, first_node)?.join("evict"), "0")?;
    wait_for_parts(&cluster, 5)?;
    prints(
        &cluster,
        &["run", "explain", "train"],
        &["it has 2 of up to 8 instances; it grows just after a checkpoint"],
    )?;

    limit_pool(&cluster, 3)?;
    wait_for_parts(&cluster, 8)?;
    cluster
        .tidegate(["submit", "--pool", "cheap", "--name", "other", "--nodes", "2", "--", "sleep 1000"])?
        .succeeded()?;
    assert_eq!(cluster.wait_for_end_of("train")?, "Completed");
    wait_for_parts(&cluster, 9)?;

    assert_eq!(list_sizes(&cluster.run("train")?["attempts"]), [3, 2, 3, 1]);
    assert_eq!(list_sizes(&cluster.json(["run", "show", "train"])?["goodput"]["attempts"]), [3, 2, 3, 1]);
    prints(&cluster, &["run", "logs", "train"], &["0 of 1 found 1.0 1.1 1.2 2.0 2.1 3.0 3.1 3.2\n"])?;
    let departed = ["2 of 3 found 1.0 1.1 1.2 2.0 2.1\n", "was last part of attempt 3"];
    prints(&cluster, &["run", "logs", "train", "--rank", "2"], &departed)?;
    let shown =
        ["1 (elastic: 1 to 8)", "restarts with more instances", "gave borrowed instances back for run other"];
    prints(&cluster, &["run", "show", "train"], &shown)
}

#[test]
fn run_show_warns_that_a_protected_elastic_run_can_shrink() -> Result<()> {
    let cluster = TestCluster::up()?;
    limit_pool(&cluster, 2)?;
    let job = json!({"command": "sleep 1000", "compute": "cheap", "tidegate": {"preemptible": false}});
    let job = cluster.job(&job.to_string())?;
    cluster.tidegate(["submit", &job, "--name", "train", "--nodes", "1-2"])?.succeeded()?;
    wait::until_value("both instances", || cluster.run("train"), |run| run["count"] == 2)?;
    prints(
        &cluster,
        &["run", "show", "train"],
        &["may shrink to its minimum of 1", "shrinks at once and loses its work"],
    )
}
