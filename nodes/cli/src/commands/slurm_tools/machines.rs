//! The cluster that Slurm's commands ask, and its machines, which Slurm calls nodes.

use crate::commands::run::list::all_pages;
use crate::commands::run::names::in_one_workspace;
use crate::error::CliError;
use crate::global_options::GlobalOptions;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use tidegate_api::{NodeState, NodeView};
use tidegate_client::{Client, ClientError, NodeSelection};

/// One workspace of a cluster.
pub(super) struct SlurmCluster {
    pub(super) client: Client,
    nodes: OnceCell<BTreeMap<String, NodeView>>,
}

/// Returns the value of a cell, and fetches it on first use.
pub(super) fn fetch_once<T>(
    cell: &OnceCell<T>,
    fetch: impl FnOnce() -> Result<T, ClientError>,
) -> Result<&T, ClientError> {
    if let Some(value) = cell.get() {
        return Ok(value);
    }
    let value = fetch()?;
    Ok(cell.get_or_init(|| value))
}

impl SlurmCluster {
    pub(super) fn connect(global: &GlobalOptions) -> Result<Rc<SlurmCluster>, CliError> {
        let client = in_one_workspace(&global.for_slurm_command().client()?);
        Ok(Rc::new(SlurmCluster { client, nodes: OnceCell::new() }))
    }

    /// Returns the nodes by their names, such as `n7`.
    pub(super) fn fetch_nodes(&self) -> Result<&BTreeMap<String, NodeView>, ClientError> {
        fetch_once(&self.nodes, || {
            let page = |cursor| {
                self.client.nodes(NodeSelection { limit: Some(1000), cursor, ..NodeSelection::default() })
            };
            Ok(all_pages(&page)?.into_iter().map(|node| (node.name.clone(), node)).collect())
        })
    }

    /// Returns the machines, sorted so that `n2` comes before `n10`.
    pub(super) fn list_machines(&self) -> Result<Vec<SlurmMachine>, ClientError> {
        let mut machines: BTreeMap<_, Vec<NodeView>> = BTreeMap::new();
        for node in self.fetch_nodes()?.values() {
            let name = name_machine(node);
            let key = (name.trim_end_matches(|c: char| c.is_ascii_digit()), name.len(), name);
            machines.entry(key).or_default().push(node.clone());
        }
        Ok(machines
            .into_iter()
            .map(|((.., name), nodes)| SlurmMachine { name: name.to_owned(), nodes })
            .collect())
    }
}

/// Only machines that have joined have names of their own.
pub(super) fn name_machine(node: &NodeView) -> &str {
    node.machine.as_ref().unwrap_or(&node.name)
}

#[derive(Clone)]
pub(super) struct SlurmMachine {
    pub(super) name: String,
    /// There is at least one.
    pub(super) nodes: Vec<NodeView>,
}

impl SlurmMachine {
    pub(super) fn first(&self) -> &NodeView {
        &self.nodes[0]
    }

    pub(super) fn sum(&self, amount: fn(&NodeView) -> u64) -> u64 {
        self.nodes.iter().map(amount).sum()
    }

    pub(super) fn count_cpus(&self) -> u64 {
        self.sum(|node| node.vcpu.into())
    }

    pub(super) fn count_allocated_cpus(&self) -> u64 {
        self.sum(|node| node.vcpu.saturating_sub(node.free_vcpu).into())
    }

    pub(super) fn count_allocated_memory(&self) -> u64 {
        self.sum(|node| node.memory_mib.saturating_sub(node.free_memory_mib))
    }

    /// Returns the long and the short name of Slurm's state.
    pub(super) fn find_state(&self) -> [&'static str; 2] {
        let is_used = self.nodes.iter().any(|node| !node.runs.is_empty());
        match self.first().state {
            NodeState::Requested | NodeState::Booting => ["idle#"; 2],
            NodeState::Leaving => ["idle%"; 2],
            NodeState::Silent => ["down*"; 2],
            NodeState::Unusable => ["down"; 2],
            NodeState::Draining | NodeState::Drained if is_used => ["draining", "drng"],
            NodeState::Draining | NodeState::Drained => ["drained", "drain"],
            NodeState::Idle | NodeState::Running if !is_used => ["idle"; 2],
            NodeState::Idle | NodeState::Running if self.count_allocated_cpus() < self.count_cpus() => {
                ["mixed", "mix"]
            }
            NodeState::Idle | NodeState::Running => ["allocated", "alloc"],
        }
    }

    /// Whether new runs can start here.
    pub(super) fn is_up(&self) -> bool {
        matches!(self.first().state, NodeState::Idle | NodeState::Running)
    }

    pub(super) fn format_address(&self) -> String {
        self.first().address.clone().unwrap_or_else(|| self.name.clone())
    }

    /// Formats all GPUs, or those in use, as in `gpu:a100:4`.
    pub(super) fn format_gpus(&self, is_only_used: bool) -> String {
        let count = |amount: fn(&NodeView) -> f64| self.nodes.iter().map(amount).sum::<f64>().ceil();
        let all = count(|node| node.gpus);
        let model = self.first().labels.get("gpu").map(|model| format!("{}:", format_gpu_model(model)));
        let shown = if is_only_used { count(|node| node.reserved_gpus) } else { all };
        if all > 0.0 { format!("gpu:{}{shown}", model.unwrap_or_default()) } else { "(null)".to_owned() }
    }

    /// Formats the GPU model and the other labels.
    pub(super) fn format_features(&self) -> String {
        let format = |(name, value): (&String, &String)| {
            if name == "gpu" { format_gpu_model(value) } else { format!("{name}={value}") }
        };
        let features: Vec<String> = self.first().labels.iter().map(format).collect();
        if features.is_empty() { "(null)".to_owned() } else { features.join(",") }
    }
}

/// Slurm's GPU types are single words in lower case.
pub(super) fn format_gpu_model(model: &str) -> String {
    model.to_lowercase().replace(' ', "_")
}
