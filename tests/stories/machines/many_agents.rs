//! A hundred agents on one controller.

use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::{
    TestCluster,
    light_agents::{JoinedMachines, LightAgents},
    wait,
};

/// A busy machine of two cores still opens these links in time; `make bench` connects 5,000.
const AGENTS: usize = 100;

/// Waits until all nodes of the pool are in this state.
fn wait_for_nodes(cluster: &TestCluster, state: &str) -> Result<()> {
    let caller = cluster.caller()?;
    let nodes = || Ok(caller.get("/pools/lab")?.json::<Value>()?["nodes"].clone());
    wait::until_value(&format!("all nodes to be {state}"), nodes, |nodes| nodes[state] == AGENTS).map(drop)
}

#[test]
fn all_100_agents_reconnect_after_the_controller_is_killed() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    let agents = LightAgents::start(JoinedMachines::join(&cluster, "lab", AGENTS)?)?;
    wait_for_nodes(&cluster, "idle")?;
    let job = json!({
        "command": "train", "compute": "azureml:lab", "resources": {"cpus": 1},
    });
    let submitted = cluster.caller()?.post("/runs", &json!({"name": "all", "job": job, "count": AGENTS}))?;
    assert_eq!(submitted.status, 201, "{submitted:?}");
    wait_for_nodes(&cluster, "running")?;
    // The controller counts a run as running before the agent has received the order to start it, so the test also
    // waits for the agents.
    wait::until_value("all agents to start a run", || Ok(agents.attempts()), |runs| *runs == AGENTS)?;

    cluster.kill_controller()?;
    cluster.restart()?;
    wait::until_value("all agents to connect again", || Ok(agents.links()), |links| *links >= 2 * AGENTS)?;
    wait_for_nodes(&cluster, "running")?;
    assert_eq!(agents.attempts(), AGENTS, "no run was started a second time");
    let run: Value = cluster.caller()?.get("/runs/all")?.json()?;
    assert_eq!(run["elements"]["running"], AGENTS, "{run}");
    Ok(())
}
