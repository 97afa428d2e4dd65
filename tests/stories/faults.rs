//! Three controllers and five nodes in separate hosts, with all kinds of faults in and between them. Clients submit all
//! the time, and the responses that they got are compared with what was executed.

mod clocks;
mod full_disk;
mod lost_worker;
mod partitions;
mod soak;

use std::{collections::BTreeSet, fs, time::Duration};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{
    ExecutionTally, NodeProcessRole, Replicas,
    faults::{ClientModel, ExpectedExecutions, NetworkHosts},
    wait,
};

pub(crate) const CONTROLLERS: usize = 3;
pub(crate) const NODES: usize = 5;
/// The clients' timeout, after which they ask another controller.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Number of concurrent clients.
pub(crate) const CLIENTS: usize = 3;

/// Creates controllers in hosts without starting them. Returns `None` and reports the test as skipped if hosts
/// cannot be created.
fn controllers(test: &str) -> Result<Option<Replicas>> {
    let Some(hosts) = NetworkHosts::new(test, CONTROLLERS + NODES)? else { return Ok(None) };
    Replicas::in_hosts(hosts, CONTROLLERS).map(Some)
}

/// Starts the controllers, waits for the nodes, and creates one client beside each controller.
fn start(replicas: &mut Replicas) -> Result<ClientModel> {
    replicas.start_all()?;
    let pool = json!({
        "type": "amlcompute", "size": "Standard_D2s_v3", "min_instances": NODES, "max_instances": NODES,
    });
    let caller = replicas.caller(0);
    caller.apply_pool("busy", &pool)?;
    let nodes = || {
        let pool: Value = caller.get("/pools/busy")?.json()?;
        let count = |state: &str| pool["nodes"][state].as_u64().unwrap_or(0);
        Ok(count("idle") + count("running"))
    };
    wait::until_value("all nodes to be ready", nodes, |nodes| *nodes == NODES as u64)?;
    check_separate_networks(replicas)?;
    let tally = ExecutionTally::new(&replicas.home().path().join("tally"))?;
    let callers = replicas.callers().into_iter().map(|caller| caller.timeout(TIMEOUT));
    Ok(ClientModel::new(callers.collect(), tally, "it").body("sleep 0.1").pause(Duration::from_millis(50)))
}

/// Checks that all processes are in different networks; otherwise a cut between hosts would have no effect.
fn check_separate_networks(replicas: &Replicas) -> Result<()> {
    let mut processes: Vec<i32> =
        replicas.processes(NodeProcessRole::Agent)?.into_iter().map(|agent| agent.pid).collect();
    ensure!(processes.len() == NODES, "found {} agents instead of {NODES}", processes.len());
    processes.extend((0..CONTROLLERS).map(|at| replicas.pid(at)).collect::<Result<Vec<_>>>()?);
    processes.push(std::process::id().cast_signed());
    let networks = processes.iter().map(|pid| fs::read_link(format!("/proc/{pid}/ns/net")));
    let networks: BTreeSet<_> = networks.collect::<Result<_, _>>()?;
    ensure!(
        networks.len() == processes.len(),
        "{} networks are used by {} processes",
        networks.len(),
        processes.len()
    );
    Ok(())
}

/// Number of nodes in a state.
fn nodes(replicas: &Replicas, state: &str) -> Result<usize> {
    let nodes = replicas.caller(replicas.leader()?.at).list("/nodes")?;
    Ok(nodes.iter().filter(|node| node["state"] == state).count())
}

/// Checks the results after all faults are healed and all runs have ended.
fn demand_all(replicas: &Replicas, model: &ClientModel, demand: ExpectedExecutions) -> Result<()> {
    let caller = replicas.caller(replicas.leader()?.at);
    model.wait_for_all(&caller, wait::DEADLINE)?;
    let verdict = model.verdict(&caller, demand)?;
    verdict.holds(wait::DEADLINE)?;
    println!(
        "{} acknowledged submissions, {} executed commands, {} terms; the slowest submission took {:.3?}, and the \
         longest time without an acknowledgement was {:.3?}",
        verdict.acknowledged,
        verdict.executions,
        replicas.leads()?.len(),
        verdict.longest_wait,
        verdict.longest_silence
    );
    Ok(())
}
