//! The cluster that Slurm's commands ask, and its machines, which Slurm calls nodes.

use super::policy::FetchedPolicy;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use tidegate_api::{GpuView, NodeState, NodeView, PoolView};
use tidegate_client::{Client, ClientError, NodeSelection};
use tidegate_console::error::CliError;
use tidegate_console::global_options::{GlobalOptions, find_calling_run};
use tidegate_console::paging::all_pages;
use tidegate_console::run_names::in_one_workspace;

/// One workspace of a cluster.
pub struct SlurmCluster {
    pub client: Client,
    pub pools: Vec<PoolView>,
    pub policy: FetchedPolicy,
    gpus: OnceCell<Vec<GpuView>>,
    nodes: OnceCell<BTreeMap<String, NodeView>>,
}

/// Returns the value of a cell, and fetches it on first use.
pub(crate) fn fetch_once<T>(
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
    pub(crate) fn connect(global: &GlobalOptions) -> Result<Rc<SlurmCluster>, CliError> {
        SlurmCluster::open(&global.for_slurm_command().client()?)
    }

    pub fn open(client: &Client) -> Result<Rc<SlurmCluster>, CliError> {
        let client = in_one_workspace(client);
        let pools = match client.pools() {
            // The token of a run that is no batch script can still follow and submit its children.
            Err(ClientError::Refused(problem))
                if problem.status == 401 && find_calling_run(&client).is_some() =>
            {
                Vec::new()
            }
            page => page?.items,
        };
        Ok(Rc::new(SlurmCluster {
            client,
            pools,
            policy: FetchedPolicy::default(),
            gpus: OnceCell::new(),
            nodes: OnceCell::new(),
        }))
    }

    /// Counts the GPUs that `is_wanted` selects, and lists their indexes, as in `3(IDX:0-2)`.
    pub(crate) fn format_gpu_indexes(
        &self,
        is_wanted: &dyn Fn(&GpuView) -> bool,
    ) -> Result<String, ClientError> {
        let all =
            fetch_once(&self.gpus, || all_pages(&|cursor| self.client.list_gpus(None, None, None, cursor)))?;
        let indexes: Vec<u32> =
            all.iter().filter(|gpu| is_wanted(gpu)).map(|gpu| gpu.index.unwrap_or(gpu.device)).collect();
        let format = |range: &[u32]| match range {
            [first, .., last] => format!("{first}-{last}"),
            _ => range[0].to_string(),
        };
        let ranges =
            indexes.chunk_by(|a, b| a + 1 == *b).map(format).reduce(|all, next| format!("{all},{next}"));
        Ok(format!("{}(IDX:{})", indexes.len(), ranges.as_deref().unwrap_or("N/A")))
    }

    /// Returns the nodes by their names, such as `n7`.
    pub(crate) fn fetch_nodes(&self) -> Result<&BTreeMap<String, NodeView>, ClientError> {
        fetch_once(&self.nodes, || {
            let page = |cursor| {
                self.client.nodes(NodeSelection { limit: Some(1000), cursor, ..NodeSelection::default() })
            };
            Ok(all_pages(&page)?.into_iter().map(|node| (node.name.clone(), node)).collect())
        })
    }

    /// Returns the machines, sorted so that `n2` comes before `n10`.
    pub(crate) fn list_machines(&self) -> Result<Vec<SlurmMachine>, ClientError> {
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
pub(crate) fn name_machine(node: &NodeView) -> &str {
    node.machine.as_ref().unwrap_or(&node.name)
}

#[derive(Clone)]
pub(crate) struct SlurmMachine {
    pub(crate) name: String,
    /// There is at least one.
    pub(crate) nodes: Vec<NodeView>,
}

impl SlurmMachine {
    pub(crate) fn first(&self) -> &NodeView {
        &self.nodes[0]
    }

    pub(crate) fn sum(&self, amount: fn(&NodeView) -> u64) -> u64 {
        self.nodes.iter().map(amount).sum()
    }

    pub(crate) fn count_cpus(&self) -> u64 {
        self.sum(|node| node.vcpu.into())
    }

    pub(crate) fn count_allocated_cpus(&self) -> u64 {
        self.sum(|node| node.vcpu.saturating_sub(node.free_vcpu).into())
    }

    pub(crate) fn count_allocated_memory(&self) -> u64 {
        self.sum(|node| node.memory_mib.saturating_sub(node.free_memory_mib))
    }

    /// Returns the long and the short name of Slurm's state.
    pub(crate) fn find_state(&self) -> [&'static str; 2] {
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
    pub(crate) fn is_up(&self) -> bool {
        matches!(self.first().state, NodeState::Idle | NodeState::Running)
    }

    pub(crate) fn format_address(&self) -> String {
        self.first().address.clone().unwrap_or_else(|| self.name.clone())
    }

    /// Formats all GPUs, or those in use, as in `gpu:a100:4`.
    pub(crate) fn format_gpus(&self, is_only_used: bool) -> String {
        let count = |amount: fn(&NodeView) -> f64| self.nodes.iter().map(amount).sum::<f64>().ceil();
        let all = count(|node| node.gpus);
        let shown = if is_only_used { count(|node| node.reserved_gpus) } else { all };
        if all > 0.0 { format!("{}{shown}", format_gres_prefix(self.first())) } else { "(null)".to_owned() }
    }

    /// Formats the GPU model and the other labels.
    pub(crate) fn format_features(&self) -> String {
        let format = |(name, value): (&String, &String)| {
            if name == "gpu" {
                format_gpu_model(value)
            } else if value == "true" {
                name.clone()
            } else if name.strip_prefix("feature.") == Some(value.as_str()) {
                value.clone()
            } else {
                format!("{name}={value}")
            }
        };
        let features: Vec<String> = self.first().labels.iter().map(format).collect();
        if features.is_empty() { "(null)".to_owned() } else { features.join(",") }
    }
}

/// Slurm's GPU types are single words in lower case.
pub(crate) fn format_gpu_model(model: &str) -> String {
    model.to_lowercase().replace(' ', "_")
}

/// Returns the type of a node's GPUs. The label `gres` has the name that they had in Slurm.
pub(crate) fn find_gpu_type(node: &NodeView) -> Option<String> {
    node.labels.get("gres").or(node.labels.get("gpu")).map(|model| format_gpu_model(model))
}

/// Formats what precedes a number of the node's GPUs, such as `gpu:a100:`.
pub(crate) fn format_gres_prefix(node: &NodeView) -> String {
    find_gpu_type(node).map_or("gpu:".to_owned(), |model| format!("gpu:{model}:"))
}
