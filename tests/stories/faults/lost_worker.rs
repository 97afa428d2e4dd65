//! A node is cut off for longer than its lease and `set_lost_after`: it is released, and its runs are
//! queued again elsewhere.

use anyhow::{Context, Result};
use tidegate_tests::{
    NodeProcessRole, Replicas,
    faults::{ClientModel, ExpectedExecutions},
    wait,
};

use crate::faults::{CONTROLLERS, NODES, controllers, demand_all, nodes, start};

/// As many runs as the nodes have slots.
const RUNS: usize = 2 * NODES;
/// Seconds after which the runs of a silent node are queued again. Long enough for a leader election in between.
const LOST_AFTER: u64 = 15;

/// A command that runs until the tally's release.
const LASTS: &str = "while [ ! -e $TALLY/release ]; do sleep 0.1; done";

/// Names of the runs whose commands were started `times` times.
fn find_started(model: &ClientModel, times: usize) -> Result<Vec<String>> {
    let names = model.submissions().into_iter().map(|one| one.name);
    let mut found = Vec::new();
    for name in names {
        if model.tally().of(&name, 0)?.started.len() == times {
            found.push(name);
        }
    }
    Ok(found)
}

#[test]
fn runs_of_a_lost_node_are_repeated_and_have_one_result() -> Result<()> {
    let Some(mut replicas) = controllers("runs_of_a_lost_node_are_repeated_and_have_one_result")? else {
        return Ok(());
    };
    replicas.set_lost_after(LOST_AFTER)?;
    let model = start(&mut replicas)?.body(LASTS);
    model.submit(RUNS, 2)?;
    wait::until_value("all commands to start", || find_started(&model, 1), |runs| runs.len() == RUNS)?;

    let worker = CONTROLLERS + NODES - 1;
    let hosts = replicas.hosts().context("the controllers do not run in hosts")?;
    hosts.cut_off(worker)?;
    wait::until_value("the node to be silent", || nodes(&replicas, "silent"), |silent| *silent == 1)?;
    // The leader is killed while the node is silent. The next leader grants every node a full lease again.
    let leader = replicas.leader()?;
    replicas.kill(leader.at)?;
    replicas.wait_for_lead_after(leader.term)?;
    replicas.start(leader.at)?;
    replicas.wait_for_all()?;
    wait::until_value(
        "the node's two runs to be started again",
        || find_started(&model, 2),
        |runs| runs.len() == 2,
    )?;
    // The provider can still reach the node and removes it with all its processes.
    wait::until_value("the first attempts to end", || count_commands(&replicas), |count| *count == RUNS)?;
    replicas.hosts().context("the controllers do not run in hosts")?.heal()?;
    model.tally().release()?;
    demand_all(&replicas, &model, ExpectedExecutions::OneResult)?;
    for name in find_started(&model, 2)? {
        let ended = model.tally().of(&name, 0)?.ended;
        assert_eq!(ended, [2], "{name}: only the second attempt may end");
    }
    replicas.finish()
}

/// Number of running commands. It counts only their shells, not child processes.
fn count_commands(replicas: &Replicas) -> Result<usize> {
    let processes = replicas.processes(NodeProcessRole::Run)?;
    let shells = processes.iter().filter(|process| {
        let line = std::fs::read_to_string(format!("/proc/{}/cmdline", process.pid)).unwrap_or_default();
        line.contains("release")
    });
    Ok(shells.count())
}
