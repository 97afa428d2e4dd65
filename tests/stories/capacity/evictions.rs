//! Evictions of low-priority nodes: runs resume from their last checkpoint on another node.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use serde_json::Value;
use tidegate_tests::{TestCluster, wait};

pub(super) const POOL: &str =
    "{name: cheap, type: amlcompute, size: Standard_D2s_v3, tier: low_priority, max_instances: 2}";

/// The training program from the examples. Attempts before the last one pause after each epoch, so that there is time
/// to evict their node.
const TRAINING: &str = "
command: python3 train.py --epochs 60 --pause $((TIDEGATE_ATTEMPT < ATTEMPTS))
compute: cheap
code: CODE
";

fn write_training_job(cluster: &TestCluster, attempts: u32) -> Result<String> {
    let code = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/checkpoint").canonicalize()?;
    let job = TRAINING.replace("ATTEMPTS", &attempts.to_string());
    cluster.job(&job.replace("CODE", &code.display().to_string()))
}

/// The folder of a node, below that of its pool.
pub(super) fn node_folder(cluster: &TestCluster, node: &str) -> Result<PathBuf> {
    let number = node.trim_start_matches(|c: char| !c.is_ascii_digit());
    let pools = fs::read_dir(cluster.data().join("nodes"))?;
    let mut folders = pools.flatten().map(|pool| pool.path().join(number));
    folders
        .find(|folder| folder.join("worker.toml").exists())
        .with_context(|| format!("node {node} has no directory"))
}

/// Waits until an attempt has saved a checkpoint, and returns the folder of its node.
fn wait_for_checkpoint_of(cluster: &TestCluster, run: &str, attempt: usize) -> Result<PathBuf> {
    wait::until(&format!("a checkpoint of attempt {attempt}"), || {
        let found = cluster.run(run)?;
        let Some(node) = found["attempts"].get(attempt - 1).and_then(|attempt| attempt["node"].as_str())
        else {
            return Ok(None);
        };
        let Ok(folder) = node_folder(cluster, node) else { return Ok(None) };
        let log = fs::read_to_string(folder.join("worker.log")).unwrap_or_default();
        Ok(log.contains("a checkpoint is kept").then_some(folder))
    })
}

fn model(cluster: &TestCluster, run: &str) -> Result<Vec<u8>> {
    let target = cluster.home().path().join(run);
    let path = target.display().to_string();
    cluster.tidegate(["run", "download", run, "--path", &path])?.succeeded()?;
    let mut folders = vec![target];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)?.flatten() {
            match entry.file_name().to_str() {
                Some("model.json") => return Ok(fs::read(entry.path())?),
                _ if entry.path().is_dir() => folders.push(entry.path()),
                _ => {}
            }
        }
    }
    anyhow::bail!("the outputs of {run} contain no model")
}

#[test]
fn training_that_is_evicted_twice_ends_with_the_same_model() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    cluster
        .tidegate(["submit", &write_training_job(&cluster, 0)?, "--name", "calm", "--wait"])?
        .succeeded()?;
    cluster.tidegate(["submit", &write_training_job(&cluster, 3)?, "--name", "lasting"])?.succeeded()?;

    // An eviction with notice: the attempt finishes its epoch and saves another checkpoint.
    fs::write(wait_for_checkpoint_of(&cluster, "lasting", 1)?.join("evict"), "20")?;
    // An eviction without notice: only the last checkpoint remains.
    fs::write(wait_for_checkpoint_of(&cluster, "lasting", 2)?.join("evict"), "0")?;

    assert_eq!(cluster.wait_for_end_of("lasting")?, "Completed");
    assert_eq!(model(&cluster, "lasting")?, model(&cluster, "calm")?);
    let run = cluster.run("lasting")?;
    let attempts: Vec<&Value> = run["attempts"].as_array().into_iter().flatten().collect();
    assert_eq!(attempts.len(), 3, "{run}");
    let log = cluster.tidegate(["run", "logs", "lasting"])?.succeeded()?;
    assert!(log.stdout.starts_with("resuming after epoch "), "{log}");
    Ok(())
}

#[test]
fn runs_resume_after_the_eviction_of_a_whole_pool() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let file = write_training_job(&cluster, 2)?;
    for run in ["one", "two"] {
        // Each run gets a whole node.
        cluster.tidegate(["submit", &file, "--name", run])?.succeeded()?;
    }
    let first = wait_for_checkpoint_of(&cluster, "one", 1)?;
    let second = wait_for_checkpoint_of(&cluster, "two", 1)?;
    assert_ne!(first, second);
    fs::write(first.join("evict"), "0 all")?;
    for run in ["one", "two"] {
        assert_eq!(cluster.wait_for_end_of(run)?, "Completed");
        let found = cluster.run(run)?;
        assert_eq!(found["attempts"].as_array().map(Vec::len), Some(2), "{found}");
    }
    assert_eq!(model(&cluster, "one")?, model(&cluster, "two")?);
    assert!(!first.exists() && !second.exists(), "evicted nodes must not be created again");
    Ok(())
}
