//! Lets machines join a pool that have many small nodes each.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tidegate_api::{CreatedToken, JoinAnswer, JoinTokenText, write_secret};
use tidegate_transport::tls::{CaCert, MachineKey};

use super::LightNode;
use crate::{TestCaller, TestCluster};

/// The scheduler allows a few more.
const NODES_PER_MACHINE: usize = 50;
/// MiB of memory of each node.
const MEMORY: usize = 1024;

/// Nodes of machines that joined and have no agents yet.
#[derive(Debug)]
pub struct JoinedMachines {
    pub(super) authority: CaCert,
    pub(super) controller: SocketAddr,
    pub(super) nodes: Vec<LightNode>,
}

impl JoinedMachines {
    /// Makes `count` nodes with one vCPU each in a new pool.
    pub fn join(cluster: &TestCluster, pool: &str, count: usize) -> Result<JoinedMachines> {
        let caller = cluster.caller()?;
        let machines = count.div_ceil(NODES_PER_MACHINE);
        let token = json!({
            "for": "worker", "pool": pool, "node": {"vcpu": 1, "memory_mib": MEMORY}, "uses": machines,
            "servers": [cluster.url()],
        });
        let token: CreatedToken = post(&caller, "/tokens", &token)?;
        let token = JoinTokenText::decode(&token.token)?;
        let mut joined: Option<JoinedMachines> = None;
        for machine in 0..machines {
            let nodes = NODES_PER_MACHINE.min(count - machine * NODES_PER_MACHINE);
            let name = format!("light-{machine}");
            let key = MachineKey::generate()?;
            let request = json!({
                "secret": write_secret(&token.secret),
                "machine": {
                    "name": name, "request": key.request(&name)?,
                    "has": {"vcpu": nodes, "memory_mib": nodes * MEMORY},
                },
            });
            let response: JoinAnswer = post(&caller, "/join", &request)?;
            let member = response.machine.context("the answer is not for a machine")?;
            ensure!(member.nodes.len() == nodes, "{name} is {} nodes instead of {nodes}", member.nodes.len());
            let joined = match &mut joined {
                Some(joined) => joined,
                None => {
                    let address = member.controllers.first().context("the answer names no controller")?;
                    joined.insert(JoinedMachines {
                        authority: CaCert::from_pem(&member.authority)?,
                        controller: address.parse().with_context(|| format!("not an address: {address}"))?,
                        nodes: Vec::new(),
                    })
                }
            };
            for node in member.nodes {
                let identity = key.to_identity(&node.certificate)?;
                joined.nodes.push(LightNode { number: node.node, identity });
            }
        }
        joined.context("no machine was to join")
    }

    /// Only the first `count` nodes will get agents.
    pub fn first(mut self, count: usize) -> JoinedMachines {
        self.nodes.truncate(count);
        self
    }
}

/// Posts a request that must succeed.
fn post<T: DeserializeOwned>(caller: &TestCaller, path: &str, body: &Value) -> Result<T> {
    let response = caller.post(path, body)?;
    ensure!(matches!(response.status, 200 | 201), "POST {path}: {response:?}");
    response.json()
}
