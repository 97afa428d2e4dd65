//! Each example of a pool file executes a run.

use std::fs;

use anyhow::{Context, Result};
use tidegate_tests::TestCluster;

use super::folder;

#[test]
fn every_example_pool_can_execute_runs() -> Result<()> {
    let cluster = TestCluster::up()?;
    for entry in fs::read_dir(folder().join("pools"))? {
        let file = entry?.path();
        let pool = cluster.json(["pool", "apply", &file.display().to_string()])?;
        if fs::read_to_string(&file)?.contains("provider: static") {
            // A static pool has no nodes until machines join it, and no machine joins in this test.
            continue;
        }
        let name = pool["name"].as_str().context("the pool has no name")?;
        let job = format!("command: echo on {name}\ncompute: azureml:{name}\n");
        let ended = cluster.tidegate(["submit", &cluster.job(&job)?, "--stream"])?.succeeded()?;
        // A run that lost its node prints the line again.
        let line = format!("on {name}");
        assert!(
            !ended.stdout.is_empty() && ended.stdout.lines().all(|printed| printed == line),
            "{}",
            ended.stdout
        );
    }
    Ok(())
}
