//! The stacks of a distributed run, read by the real py-spy.

use std::{env, os::unix::fs::symlink};

use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::{TestCluster, python_tool, wait};

use super::{fetch_stall, submit};

/// Only rank 0 prints. The others are quiet from the start, and reach their last lines later.
const TRAINING: &str = r#"python3 -c 'import os, time
rank = int(os.environ["RANK"])
for step in range(30):
    time.sleep(0.2)
    if rank == 0: print(step)
if rank == 2: time.sleep(600)
time.sleep(600)'"#;

#[test]
fn run_stacks_lists_the_outlier_rank_first_during_and_after_a_stall() -> Result<()> {
    let test = "run_stacks_lists_the_outlier_rank_first_during_and_after_a_stall";
    let Some(py_spy) = python_tool(test, "py-spy")? else { return Ok(()) };
    let programs = tempfile::tempdir()?;
    symlink(py_spy, programs.path().join("py-spy"))?;
    let cluster = TestCluster::options()
        .variable("PATH", format!("{}:{}", programs.path().display(), env::var("PATH")?))
        .up()?;
    cluster.apply("type: amlcompute\nname: two\nsize: Standard_D2s_v3\nmax_instances: 2\n")?;
    let job = json!({
        "compute": "two", "resources": {"instance_count": 2},
        "distribution": {"type": "pytorch", "process_count_per_instance": 2},
        "tidegate": {"on_stall": {"after": "3s", "action": "fail"}},
    });
    submit(&cluster, "train", TRAINING, job)?;
    let check = || -> Result<String> {
        let printed = cluster.tidegate(["run", "stacks", "train"])?.succeeded()?;
        let lines: Vec<&str> =
            printed.stdout.lines().filter_map(|line| line.trim().split(" on ").next()).collect();
        assert_eq!(
            lines,
            ["rank 2", "<module> (<string>:6)", "", "ranks 0-1, 3", "<module> (<string>:7)"],
            "{printed}"
        );
        Ok(printed.stderr)
    };
    wait::until_value("the stall", || fetch_stall(&cluster, "train"), Value::is_object)?;
    check()?;
    assert_eq!(cluster.wait_for_end_of("train")?, "Failed");
    assert!(check()?.contains("when attempt 1 stalled"));
    cluster.tidegate(["run", "stacks", "train", "--attempt", "2"])?.ended_with(3)?;
    Ok(())
}
