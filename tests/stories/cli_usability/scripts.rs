//! What scripts rely on: waits for several runs and with a timeout.

use anyhow::Result;
use rustix::process::Signal;
use serde_json::Value;
use tidegate_tests::TestCluster;

use super::{assert_contains, sh};

const RUNS: &str = "tidegate submit --name good -- true; tidegate submit --name bad -- false
    tidegate submit --name held --hold -- true; tidegate submit --name gone --hold -- true; tidegate cancel gone";

fn list_states(output: &Value) -> Vec<&str> {
    output["items"].as_array().into_iter().flatten().filter_map(|run| run["state"].as_str()).collect()
}

#[test]
fn a_wait_for_several_runs_exits_with_the_worst_result() -> Result<()> {
    let cluster = TestCluster::up()?;
    sh(&cluster, RUNS)?.succeeded()?;

    let all = sh(&cluster, "tidegate wait gone bad good -o json")?.ended_with(1)?;
    assert_eq!(list_states(&all.json()?), ["Canceled", "Failed", "Completed"]);
    assert_contains(&all.stderr, &["run gone Canceled", "run bad Failed", "run good Completed"]);
    sh(&cluster, "tidegate wait bad gone")?.ended_with(1)?;
    sh(&cluster, "tidegate wait gone good")?.ended_with(5)?;
    sh(&cluster, "tidegate wait good good --timeout 1h")?.succeeded()?;
    assert_eq!(sh(&cluster, "tidegate wait good -o json")?.json::<Value>()?["state"], "Completed");

    // The held run never ends, so this returns only if the second name is checked first.
    assert_contains(&sh(&cluster, "tidegate wait held missing")?.ended_with(3)?.stderr, &["missing"]);
    Ok(())
}

#[test]
fn a_timeout_has_its_own_exit_code_and_leaves_the_run_alone() -> Result<()> {
    let cluster = TestCluster::up()?;
    sh(&cluster, RUNS)?.succeeded()?;
    cluster.wait_for_end_of("bad")?;

    let late = sh(&cluster, "tidegate wait held bad --timeout 1s -o json")?.ended_with(124)?;
    assert_eq!(list_states(&late.json()?), ["Queued", "Failed"]);
    assert_contains(&late.stderr, &["run bad Failed", "held is Queued", "`tidegate wait held`"]);
    assert_eq!(cluster.state("held")?, "Queued");
    sh(&cluster, "tidegate wait bad --timeout 0")?.ended_with(1)?;

    cluster.signal(Signal::STOP)?;
    let unanswered = sh(&cluster, "tidegate wait held --timeout 0");
    cluster.signal(Signal::CONT)?;
    assert_contains(&unanswered?.ended_with(124)?.stderr, &["the server has not answered"]);
    Ok(())
}
