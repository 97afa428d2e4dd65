//! What the agent knows about each GPU of its node. The health check and the sampler fill it in.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::Path,
    sync::MutexGuard,
    time::Instant,
};

use serde::{Serialize, de::DeserializeOwned};
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_types::{
    gpu_record::GpuRecord,
    gpus::Devices,
    message::{Assignment, End},
};
use tidegate_wire::{
    note::{Note, NoteKind},
    usage::AttemptUsage,
};

use super::{
    NodeGpus,
    cuda::{CudaStart, CudaTest},
    foreign::ForeignUse,
    smi_output::{NO_HANDLE, SmiDetails},
};
use crate::machine::{GpuList, KnownGpu, nvidia_listing};

/// The file in the node's folder with the last complete list of the machine's GPUs.
const KNOWN_GPUS: &str = "gpus.json";

#[derive(Debug, Default)]
pub(super) struct NodeGpuInventory {
    /// The machine's devices, in the order of the machine's GPU numbers. `None` until they have been listed.
    pub(super) list: Option<GpuList>,
    /// Why the driver could not list the devices, which counts as a fault of each.
    pub(super) driver_fault: Option<String>,
    /// Whether MIG slices that the machine once had are gone, although none of its GPUs is lost.
    pub(super) lacks_slices: bool,
    /// The node's GPUs by device number.
    pub(super) devices: Vec<GpuDeviceState>,
    /// The latest answer about each NVIDIA GPU, by UUID.
    pub(super) details: BTreeMap<String, SmiDetails>,
    /// The faults that the driver has reported and no later answer has cleared, by UUID.
    pub(super) faults: BTreeMap<String, String>,
    /// The UUIDs of the GPUs that have not answered since a query timed out.
    pub(super) silent: BTreeSet<String>,
    /// Whether a health check has filled in the records.
    pub(super) is_inspected: bool,
    /// Whether a failed run or reading has cast doubt on the GPUs since the last health check.
    pub(super) is_suspect: bool,
}

#[derive(Debug, Default)]
pub(super) struct GpuDeviceState {
    /// The record without its foreign use.
    pub(super) record: GpuRecord,
    pub(super) foreign: ForeignUse,
    pub(super) cuda: CudaStart,
    /// The test that CUDA has failed, which only the same test can clear.
    pub(super) failed_test: Option<CudaTest>,
    /// The time before which another failed run does not wait for a test of CUDA.
    pub(super) cuda_trusted_until: Option<Instant>,
}

impl NodeGpuInventory {
    pub(super) fn new(count: usize) -> Self {
        Self { devices: (0..count).map(|_| GpuDeviceState::default()).collect(), ..Self::default() }
    }
}

impl NodeGpus {
    /// Locks the inventory. No external program may be called while this lock is held, because the agent's main thread
    /// takes it too.
    pub(super) fn lock_inventory(&self) -> MutexGuard<'_, NodeGpuInventory> {
        tidegate_os::locked(&self.inventory)
    }

    /// Returns the machine's devices, in the order of the machine's GPU numbers. This function may block.
    pub(super) fn list(&self) -> GpuList {
        let known = self.lock_inventory().list.clone();
        known.unwrap_or_else(|| {
            self.update_list(nvidia_listing(&self.probe, self.limits.accelerator.as_ref()).as_deref())
        })
    }

    /// Lists the devices anew. `listing` is what `nvidia-smi -L` prints, if that works. A device that has vanished keeps its
    /// number, because otherwise two runs could get the same GPU.
    pub(super) fn update_list(&self, listing: Option<&str>) -> GpuList {
        let found = self.limits.list(listing, &self.probe.root);
        let file = self.folder.as_ref().map(|folder| folder.join(KNOWN_GPUS));
        let known: Vec<KnownGpu> = file.as_deref().map(load_json).unwrap_or_default();
        let is_complete = found.first_missing().is_none() && found.count() >= self.present;
        let lacks_slices = !is_complete
            && known.iter().any(KnownGpu::is_slice)
            && listing.is_some_and(|listing| !listing.contains(NO_HANDLE));
        // CUDA skips a lost GPU, which shifts its indices, so identify the GPUs by UUID instead.
        let list = if is_complete { found } else { found.align_with(&known).with_uuids() };
        if let Some((file, now)) = file.zip(list.to_known()).filter(|(_, now)| is_complete && *now != known) {
            save_json(&file, &now);
        }
        let mut inventory = self.lock_inventory();
        inventory.list = Some(list.clone());
        inventory.lacks_slices = lacks_slices;
        list
    }

    /// Selects the node's GPUs among those of the machine, in the order of their device numbers.
    pub(super) fn select_own(&self, list: &GpuList) -> GpuList {
        self.select_devices(list, Devices::first(self.offered))
    }

    /// Selects some of the node's GPUs among those of the machine.
    pub(super) fn select_devices(&self, list: &GpuList, devices: Devices) -> GpuList {
        list.at(&devices.iter().map(|device| self.on_machine(device)).collect::<Vec<_>>())
    }

    /// Returns the records for the leader, or `None` if no check has found a GPU yet.
    pub(crate) fn collect_records(&self) -> Option<Vec<GpuRecord>> {
        let inventory = self.lock_inventory();
        let complete = |state: &GpuDeviceState| {
            let mut record = state.record.clone();
            record.foreign_use = state.foreign.process().map(str::to_owned);
            record.is_foreign_use_small = record.foreign_use.is_some() && !state.foreign.is_large();
            record
        };
        inventory.is_inspected.then(|| inventory.devices.iter().map(complete).collect())
    }

    /// Records that attempts hold `devices` now, so that their memory is not attributed to a process outside Tidegate.
    pub(crate) fn mark_held(&self, devices: Devices) {
        for device in devices.iter() {
            if let Some(state) = self.lock_inventory().devices.get_mut(device) {
                state.foreign.mark_held(Instant::now());
            }
        }
    }

    /// Returns whether a change in foreign use is waiting for another reading to confirm it.
    pub(crate) fn is_use_changing(&self) -> bool {
        self.lock_inventory().devices.iter().any(|state| state.foreign.is_changing())
    }

    /// Requests an early and thorough health check.
    pub(crate) fn mark_suspect(&self) {
        self.lock_inventory().is_suspect = true;
    }

    /// Hands an attempt back if a process outside Tidegate has filled one of its GPUs since the leader last heard of them.
    /// A leader that does not exclude such GPUs would only send it again.
    pub(crate) fn check_foreign_use(&self, assignment: &Assignment) -> Result<(), End> {
        let inventory = self.lock_inventory();
        let describe = |device: usize| {
            let foreign = &inventory.devices.get(device)?.foreign;
            let process = foreign.process().filter(|_| foreign.is_large())?;
            Some(format!("GPU {device} of its node is filled by {process}, outside Tidegate"))
        };
        match assignment.devices.iter().find_map(describe) {
            Some(reason) if assignment.gpu_policy.excludes_foreign => Err(End::GivenBack { reason }),
            _ => Ok(()),
        }
    }

    /// Returns a note if `devices` are several, and include a MIG slice.
    pub(crate) fn describe_slices(&self, devices: Devices) -> Option<Note> {
        let list = self.lock_inventory().list.as_ref().filter(|_| devices.count() > 1)?.clone();
        let has_slice = self.select_devices(&list, devices).iter().any(|gpu| gpu.profile.is_some());
        let text = "the run's GPUs include MIG slices, and most programs can use only one slice";
        has_slice.then(|| Note::new(NoteKind::Misconfigured, text))
    }

    /// Returns a note if an attempt's processes were seen on GPUs that it was not given.
    pub(crate) fn describe_trespass(&self, assignment: &Assignment, usage: &AttemptUsage) -> Option<Note> {
        let others: Vec<String> =
            usage.gpus.iter().filter(|gpu| !gpu.is_held).map(|gpu| gpu.index.to_string()).collect();
        if others.is_empty() {
            return None;
        }
        // Skip runs on MIG slices: their processes are listed under the parent GPU, which no run holds.
        let list = self.lock_inventory().list.clone()?;
        if self.select_devices(&list, assignment.devices).iter().any(|gpu| gpu.profile.is_some()) {
            return None;
        }
        let text = format!(
            "the run used GPU {} of its machine, which it was not given; its program must keep to CUDA_VISIBLE_DEVICES, \
             and a pool with `isolate_gpus: true` enforces that",
            others.join(" and ")
        );
        Some(Note::new(NoteKind::GpuConflict, text))
    }
}

pub(super) fn load_json<T: DeserializeOwned + Default>(file: &Path) -> T {
    let loaded = fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    loaded.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, file = %file.display(), "cannot read what was known about the GPUs");
        }
        T::default()
    })
}

pub(super) fn save_json(file: &Path, value: &impl Serialize) {
    let bytes = serde_json::to_vec(value).map_err(io::Error::from);
    if let Err(error) = bytes.and_then(|bytes| atomic_file::write(file, bytes, PRIVATE, Durability::Synced)) {
        tracing::warn!(%error, file = %file.display(), "cannot save what is known about the GPUs");
    }
}
