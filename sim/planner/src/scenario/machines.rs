//! The machines of a pool whose nodes differ in size or in GPUs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tidegate_scheduler::gpu_record::GpuRecord;
use tidegate_scheduler::resources::Resources;

use super::{PlannedPool, PricedSize, Scenario};

/// One machine that always exists in its pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PlannedMachine {
    /// The name by which a booking refers to the machine, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The name of one of the scenario's sizes. Required.
    pub size: String,
    /// The machine's GPUs, by device number. If empty, all GPUs are of the model of the machine's size.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gpus: Vec<PlannedGpu>,
}

/// One GPU of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PlannedGpu {
    /// The model, or an empty string if it is unknown.
    pub model: String,
    /// The GPU's memory in MiB, or 0 if it is known only from the model.
    pub memory_mib: u64,
    /// Whether the GPU admits only one process, and so holds one run at a time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_exclusive: bool,
}

impl PlannedMachine {
    /// Creates a machine without a name, whose GPUs are given by `size`.
    pub fn of_size(size: impl Into<String>) -> PlannedMachine {
        PlannedMachine { size: size.into(), ..PlannedMachine::default() }
    }

    /// Returns the machine's GPUs. `size` must be the size that the machine names.
    pub fn list_gpus(&self, size: &PricedSize) -> Vec<PlannedGpu> {
        if !self.gpus.is_empty() {
            return self.gpus.clone();
        }
        let gpu = PlannedGpu::of_model(size.gpu_model.clone().unwrap_or_default());
        vec![gpu; (size.capacity.gpu_milli / 1000) as usize]
    }
}

impl PlannedGpu {
    /// Creates a GPU that runs can share, and whose memory is given by its model.
    pub fn of_model(model: impl Into<String>) -> PlannedGpu {
        PlannedGpu { model: model.into(), ..PlannedGpu::default() }
    }

    /// Returns what an agent would report about the GPU.
    pub(crate) fn to_record(&self) -> GpuRecord {
        let mut record = GpuRecord::default();
        record.model.clone_from(&self.model);
        record.memory_mib = self.memory_mib;
        record.is_exclusive = self.is_exclusive;
        record
    }
}

impl PlannedPool {
    /// Returns whether the pool lists its machines individually, instead of having identical nodes.
    pub fn has_machines(&self) -> bool {
        !self.machines.is_empty()
    }

    /// Counts the nodes of each size that the pool can have, in the order of its machines.
    pub fn count_sizes(&self) -> Vec<(&str, u32)> {
        let listed = self.machines.iter().take(self.max_nodes as usize).map(|machine| (&*machine.size, 1));
        let further = self.max_nodes.saturating_sub(self.machines.len() as u32);
        let mut counts: Vec<(&str, u32)> = Vec::new();
        // A pool still has a size even if its quota allows no nodes.
        let further = (further > 0 || !self.has_machines()).then_some((&*self.size, further));
        for (size, count) in listed.chain(further) {
            match counts.iter_mut().find(|(known, _)| *known == size) {
                Some((_, known)) => *known += count,
                None => counts.push((size, count)),
            }
        }
        counts
    }
}

impl Scenario {
    /// Lists the `max_nodes` nodes of a pool as machines, each with its size.
    pub fn list_machines(&self, pool: &PlannedPool) -> Vec<(PlannedMachine, &PricedSize)> {
        let further = std::iter::repeat_with(|| PlannedMachine::of_size(&pool.size));
        let machines = pool.machines.iter().cloned().chain(further).take(pool.max_nodes as usize);
        machines.filter_map(|machine| self.size(&machine.size).map(|size| (machine, size))).collect()
    }

    /// Returns the sizes of `pool`'s nodes, each with the maximum number of nodes of that size.
    pub fn list_sizes(&self, pool: &PlannedPool) -> Vec<(&PricedSize, u32)> {
        let counts = pool.count_sizes().into_iter();
        counts.filter_map(|(size, count)| Some((self.size(size)?, count))).collect()
    }

    /// Lists the different GPUs that the nodes of a pool have.
    pub fn list_gpu_kinds(&self, pool: &PlannedPool) -> BTreeSet<PlannedGpu> {
        let further =
            (pool.max_nodes as usize > pool.machines.len()).then(|| PlannedMachine::of_size(&pool.size));
        let machines = pool.machines.iter().take(pool.max_nodes as usize).chain(&further);
        machines.filter_map(|machine| Some(machine.list_gpus(self.size(&machine.size)?))).flatten().collect()
    }

    /// Adds `size` unless the scenario already has it, and returns its name. If the name is taken by a size with a
    /// different capacity, the vCPUs and the memory are appended to the name.
    pub fn add_size(&mut self, mut size: PricedSize) -> String {
        if self.size(&size.name).is_some_and(|known| known.capacity != size.capacity) {
            size.name = format!("{}:{}:{}Mi", size.name, size.capacity.vcpu, size.capacity.memory_mib);
        }
        let name = size.name.clone();
        if self.size(&name).is_none() {
            self.sizes.push(size);
        }
        name
    }

    /// Makes pool `number` consist of exactly `machines`. The machines' sizes must be in the scenario.
    pub fn set_machines(&mut self, number: usize, machines: Vec<PlannedMachine>) {
        let rank = |size: &&PricedSize| {
            let Resources { vcpu, memory_mib, gpu_milli } = size.capacity;
            (gpu_milli, vcpu, memory_mib)
        };
        let largest = machines.iter().filter_map(|machine| self.size(&machine.size)).max_by_key(rank);
        let Some(size) = largest.map(|size| size.name.clone()) else { return };
        let (pool, count) = (&mut self.pools[number], machines.len() as u32);
        *pool =
            PlannedPool { size, machines, min_nodes: count, max_nodes: count, is_paid: true, ..pool.clone() };
    }
}
