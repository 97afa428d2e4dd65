//! The GPUs of each node: what its agent has reported, which ones are out of service, and which ones suit a run.

use super::State;
use crate::command::Observation;
use crate::gpu_model;
use crate::gpu_record::{GpuHealth, GpuOutage, GpuPolicy, GpuRecord};
use crate::gpus::Devices;
use crate::ids::{NodeId, PoolId, RunId};
use crate::machine::GPU_LABEL;
use crate::mutants::{self, Mutant};
use crate::state::migration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The information that the state has about the individual GPUs of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct GpuInventory {
    /// The records by device number. There are none if the agent is of release 0.3.0 or earlier.
    pub(super) records: Arc<Vec<GpuRecord>>,
    /// The GPUs that an operator has drained, each with the reason.
    pub(super) drains: BTreeMap<u8, String>,
}

/// A view of the model and the memory of each GPU of a node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GpuNames<'a> {
    /// The machine's `gpu` label. It describes all its GPUs, and an operator may have chosen it freely.
    label: Option<&'a str>,
    records: &'a [GpuRecord],
    /// Whether the machine version precedes [`migration::GPU_VARIANTS`].
    is_literal: bool,
}

impl<'a> GpuNames<'a> {
    /// Returns the model of a device, or `None` if neither a record nor a label names it.
    pub(crate) fn find_model(&self, device: usize) -> Option<&'a str> {
        let reported = self.records.get(device).map(|record| record.model.as_str());
        reported.filter(|model| !model.is_empty()).or(self.label)
    }

    /// Returns whether the GPUs differ in model or memory.
    pub(crate) fn is_mixed(&self) -> bool {
        self.records.windows(2).any(|pair| !is_same_kind(&pair[0], &pair[1]))
    }

    /// Returns a value that is equal for nodes with the same GPUs, provided that they are not [mixed](Self::is_mixed).
    pub(crate) fn to_kind(self) -> (Option<&'a str>, Option<(&'a str, u64)>) {
        (self.label, self.records.first().map(|record| (record.model.as_str(), record.memory_mib)))
    }

    /// Returns whether `name`, which is the model in `record` or the machine's label, matches the model `wanted`.
    fn matches(&self, name: &str, record: &GpuRecord, wanted: &str) -> bool {
        match gpu_model::split_slice(&record.model) {
            _ if self.is_literal => gpu_model::matches_literally(name, record.memory_mib, wanted),
            // The label describes the whole GPU, of which this device is only a slice.
            Some((_, profile)) if name != record.model && !name.contains(profile) => {
                gpu_model::matches(&gpu_model::name_slice(name, profile), record.memory_mib, wanted)
            }
            _ => gpu_model::matches(name, record.memory_mib, wanted),
        }
    }

    /// Returns the devices that match the model `wanted` and have at least `min_memory_mib` of memory. If all devices
    /// do, the result is [`Devices::ALL`].
    pub(crate) fn select(&self, wanted: Option<&str>, min_memory_mib: u64) -> Devices {
        let is_match = |record: &GpuRecord| {
            let reported = Some(record.model.as_str()).filter(|model| !model.is_empty());
            let other_label = self.label.filter(|label| Some(*label) != reported);
            let mut names = reported.into_iter().chain(other_label);
            let name = reported.or(self.label).unwrap_or_default();
            wanted.is_none_or(|wanted| names.any(|name| self.matches(name, record, wanted)))
                && gpu_model::has_memory(name, record.memory_mib, min_memory_mib)
        };

        if self.is_mixed() {
            return (0..self.records.len()).filter(|device| is_match(&self.records[*device])).collect();
        }
        if is_match(self.records.first().unwrap_or(&GpuRecord::default())) {
            Devices::ALL
        } else {
            Devices::NONE
        }
    }
}

fn is_same_kind(one: &GpuRecord, other: &GpuRecord) -> bool {
    one.model == other.model && one.memory_mib == other.memory_mib
}

impl State {
    /// Returns the records of a node's GPUs by device number. There are none if its agent does not report them.
    pub fn gpu_records(&self, node: NodeId) -> &[GpuRecord] {
        self.gpus.get(&node).map_or(&[], |inventory| inventory.records.as_slice())
    }

    /// Returns the report that a new VM is expected to make, for simulations: it has the GPU models of its pool's other VMs.
    /// A gang that needs one model could otherwise never use old and new VMs together.
    pub(crate) fn predict_gpu_report(&self, node: NodeId) -> Option<Observation> {
        if !self.gpu_records(node).is_empty() {
            return None;
        }
        let pool = self.node(node)?.pool;
        let (_, sibling) = self.gpus.iter().find(|(other, inventory)| {
            !inventory.records.is_empty() && self.node(*other).is_some_and(|other| other.pool == pool)
        })?;

        let to_new = |old: &GpuRecord| {
            let mut record = GpuRecord::default();
            record.model.clone_from(&old.model);
            record.memory_mib = old.memory_mib;
            record
        };
        Some(Observation::GpusReported { node, records: sibling.records.iter().map(to_new).collect() })
    }

    /// Returns the reason for which an operator has drained a GPU, which may be empty, or `None` if it is not drained.
    pub fn gpu_drain(&self, node: NodeId, device: usize) -> Option<&str> {
        self.gpus.get(&node)?.drains.get(&u8::try_from(device).ok()?).map(String::as_str)
    }

    /// Returns the GPU policy for an attempt in `pool` that has `devices`.
    pub(super) fn build_gpu_policy(&self, pool: PoolId, devices: Devices) -> GpuPolicy {
        let mut policy = self.pool_options.get(&pool).map(|options| options.gpus.clone()).unwrap_or_default();
        policy.excludes_foreign = !devices.is_empty() && self.excludes_foreign_gpus(pool);
        policy
    }

    fn excludes_foreign_gpus(&self, pool: PoolId) -> bool {
        self.has_reached(migration::HELD_GPUS)
            || self.pool_options.get(&pool).is_some_and(|options| options.gpus.excludes_foreign)
    }

    /// Returns whether the run `id` [takes a GPU without having asked for one](crate::job::JobSettings::has_optional_gpu).
    pub fn has_optional_gpu(&self, id: RunId) -> bool {
        self.settings(id).is_some_and(|settings| settings.has_optional_gpu)
    }

    /// Returns whether the pool `id` gives out GPUs that were not requested. Only the server's own machine does, and not
    /// if such a GPU would use up a quota, be rented in a fallback, or end its run by idling.
    pub fn gives_optional_gpus(&self, id: PoolId) -> bool {
        let Some(pool) = self.pool(id) else { return false };
        self.has_reached(migration::HELD_GPUS)
            && pool.is_this_machine()
            && pool.capacity().gpu_milli > 0
            && pool.settings.policy.fallbacks.is_empty()
            && pool.stall_rules.idle_gpus.is_none()
            && !self.run_quota.list_meters(&pool.settings).any(|meter| meter.scope().unit.is_gpus())
    }

    /// Returns the reason why no new run is placed on a GPU, or `None` if the GPU is in service.
    pub fn find_gpu_outage(&self, node: NodeId, device: usize) -> Option<GpuOutage<'_>> {
        let record = self.gpu_records(node).get(device);
        if let Some(GpuHealth::Unhealthy(reason)) = record.map(|record| &record.health)
            && !mutants::is(Mutant::UseSickGpu)
        {
            return Some(GpuOutage::Unhealthy(reason));
        }
        if let Some(reason) = self.gpu_drain(node, device) {
            return Some(GpuOutage::Drained(reason));
        }

        let process = record.filter(|record| !record.is_foreign_use_small)?.foreign_use.as_deref()?;
        let is_excluded = self.excludes_foreign_gpus(self.node(node)?.pool);
        (is_excluded && !mutants::is(Mutant::UseExcludedGpu)).then_some(GpuOutage::Foreign(process))
    }

    /// Returns the GPUs of a node that have an [outage](State::find_gpu_outage).
    pub fn find_blocked_gpus(&self, node: NodeId) -> Devices {
        if !self.gpus.contains(&node) {
            return Devices::NONE;
        }
        let count = self.node(node).map_or(0, |node| node.gpus.free().len());
        (0..count).filter(|device| self.find_gpu_outage(node, *device).is_some()).collect()
    }

    /// Returns the GPUs of a node that a process outside Tidegate uses.
    pub fn find_foreign_gpus(&self, node: NodeId) -> Devices {
        let records = self.gpu_records(node);
        (0..records.len()).filter(|device| records[*device].foreign_use.is_some()).collect()
    }

    /// Returns the GPUs of a node that hold only one run at a time.
    pub fn find_exclusive_gpus(&self, node: NodeId) -> Devices {
        let records = self.gpu_records(node);
        (0..records.len()).filter(|device| records[*device].is_exclusive).collect()
    }

    pub(crate) fn find_gpu_names(&self, node: NodeId) -> GpuNames<'_> {
        let label = self.machines.node(node).and_then(|machine| machine.labels.get(GPU_LABEL));
        GpuNames {
            label: label.map(String::as_str),
            records: self.gpu_records(node),
            is_literal: !self.has_reached(migration::GPU_VARIANTS),
        }
    }

    /// Returns the model of one GPU, as its record or else its machine's label names it.
    pub fn find_device_model(&self, node: NodeId, device: usize) -> Option<&str> {
        self.find_gpu_names(node).find_model(device)
    }

    /// Returns the model of a node's GPUs, or `None` if it is unknown or they have several.
    pub fn gpu_model(&self, node: NodeId) -> Option<&str> {
        let names = self.find_gpu_names(node);
        if names.label.is_some() || names.is_mixed() {
            return names.label;
        }
        names.find_model(0)
    }

    /// Returns the GPUs of `node` that match `model` and have at least `min_memory_mib` of memory, whether or not they
    /// are in service.
    pub fn select_gpus(&self, node: NodeId, model: Option<&str>, min_memory_mib: u64) -> Devices {
        let count = self.node(node).map_or(0, |node| node.gpus.free().len());
        self.find_gpu_names(node).select(model, min_memory_mib).intersection(Devices::first(count))
    }

    /// Returns the GPUs of a node that have the model and the memory that a run requires. If any will do, or all suit the
    /// run, the result is [`Devices::ALL`].
    pub fn find_matching_gpus(&self, node: NodeId, run: RunId) -> Devices {
        let Some(settings) = self.settings(run) else { return Devices::ALL };
        let wanted = settings.require.get(GPU_LABEL);
        let min_memory_mib = settings.gpus.min_memory_mib;
        if wanted.is_none() && min_memory_mib == 0 {
            return Devices::ALL;
        }

        let names = self.find_gpu_names(node);
        let found = match wanted.zip(names.label) {
            // Controllers of earlier releases apply the same log and match any substring of the label, so do the same.
            Some((wanted, label))
                if !self.has_reached(migration::GPU_RECORDS) || mutants::is(Mutant::MatchAnyPart) =>
            {
                if label.to_lowercase().contains(&wanted.to_lowercase()) {
                    Devices::ALL
                } else {
                    Devices::NONE
                }
            }
            _ => names.select(wanted.map(String::as_str), min_memory_mib),
        };

        // A cloud may name a GPU model differently from the driver, so trust the submitter's `matching_pools` for the
        // whole node.
        let is_vouched_for =
            || self.node(node).is_some_and(|node| settings.matching_pools.contains(&node.pool));
        if found.is_empty() && is_vouched_for() { Devices::ALL } else { found }
    }

    /// Returns the GPUs of a node that a run may be given: those that match its requirement and are in service.
    pub fn find_usable_gpus(&self, node: NodeId, run: RunId) -> Devices {
        self.find_matching_gpus(node, run).difference(self.find_blocked_gpus(node))
    }
}
