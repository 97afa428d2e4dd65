//! Reads the load and memory of the machine's GPUs, and the processes on them. NVIDIA's driver is queried by
//! `nvidia-smi`, and AMD's driver has files for the load and the memory.

use std::{fs, path::Path, time::Instant};

use tidegate_types::gpu_model;
use tidegate_wire::gpu_sensors::{GpuSensors, ThrottleReasons};
use tidegate_wire::usage::{GpuReading, MAX_GPUS};

use super::{
    NodeGpus,
    foreign::{FOREIGN_MIB, GpuOccupancy},
    probe::GpuProbeError,
    smi_output::{LOADS, NO_HANDLE, SmiLoad, parse_loads, parse_processes},
};
use crate::machine::{GpuList, ListedGpu};

/// The chips whose memory is a NUMA node of the machine. Its pages stay allocated after a process has ended, and also
/// serve as file cache.
const COHERENT_CHIPS: &str = "GH200,GB200,GB300";
const PROCESSES: &str = "--query-compute-apps=gpu_uuid,pid,used_memory";
const CSV: &str = "--format=csv,noheader,nounits";
/// The files with the reference counts of the GPU drivers. They change whenever a CUDA or ROCm program starts or ends,
/// and reading them costs next to nothing.
const DRIVER_USERS: [&str; 2] = ["sys/module/nvidia_uvm/refcnt", "sys/module/amdgpu/refcnt"];

/// One reading of a GPU of the machine.
#[derive(Debug)]
pub(crate) struct QueriedGpu {
    pub(crate) reading: GpuReading,
    /// Whether a process outside Tidegate uses the GPU. This is known only for the node's own GPUs.
    pub(crate) is_foreign: bool,
    uuid: String,
    /// The id of each process on the GPU, with the MiB of GPU memory that it uses.
    processes: Vec<(i32, u64)>,
    /// The total MiB of `processes`, or `None` if they could not be listed.
    listed_mib: Option<u64>,
}

impl QueriedGpu {
    fn new(load: SmiLoad) -> Self {
        let SmiLoad {
            index,
            uuid,
            load_percent,
            used_mib,
            total_mib,
            temperature_celsius,
            power_watts,
            throttling,
        } = load;
        let reading = GpuReading {
            index,
            load_percent,
            memory_mib: used_mib,
            total_memory_mib: total_mib,
            device: None,
            sensors: Some(GpuSensors {
                temperature_celsius,
                power_watts,
                throttling: throttling.map(ThrottleReasons),
            }),
        };
        Self { reading, is_foreign: false, uuid, processes: Vec::new(), listed_mib: None }
    }

    /// Returns the GPU memory that the processes `pids` use, in MiB, or `None` if none of them is on this GPU.
    pub(crate) fn sum_memory(&self, pids: &[i32]) -> Option<u64> {
        let own = self.processes.iter().filter(|(pid, _)| pids.contains(pid));
        own.map(|(_, mib)| *mib).reduce(u64::saturating_add)
    }
}

impl NodeGpus {
    /// Reads all GPUs of the machine, and updates the memory and the foreign use in the node's records. Blocks.
    pub(crate) fn read_usage(&self, has_commands: bool) -> Result<Vec<QueriedGpu>, GpuProbeError> {
        let started = Instant::now();
        let list = self.list();
        let mut gpus: Vec<QueriedGpu> = if list.is_nvidia() {
            self.read_nvidia_gpus(&list, has_commands)?
        } else if list.is_amd() {
            list.iter().filter_map(read_amd_gpu).take(MAX_GPUS).collect()
        } else {
            Vec::new()
        };
        for (device, own) in self.select_own(&list).iter().enumerate() {
            let is_own =
                |gpu: &&mut QueriedGpu| own.name == gpu.uuid || own.name.parse() == Ok(gpu.reading.index);
            let Some(gpu) = gpus.iter_mut().find(is_own) else { continue };
            gpu.reading.device = u8::try_from(device).ok();
            let attribute = |used| GpuOccupancy::attribute(used, &gpu.processes, self.folder.as_deref());
            let is_coherent = gpu_model::matches(&own.model, 0, COHERENT_CHIPS);
            let occupancy =
                if is_coherent { gpu.listed_mib } else { gpu.reading.memory_mib.or(gpu.listed_mib) }
                    .map(attribute);
            gpu.reading.memory_mib = gpu.reading.memory_mib.or(gpu.listed_mib.filter(|mib| *mib > 0));
            let mut inventory = self.lock_inventory();
            let Some(state) = inventory.devices.get_mut(device) else { continue };
            state.record.memory_mib = gpu.reading.total_memory_mib.unwrap_or(state.record.memory_mib);
            if let Some(occupancy) = occupancy {
                let measured = Some(state.record.memory_mib).filter(|mib| *mib > 0);
                let total_mib = measured.or_else(|| gpu_model::find_memory_mib(&own.model));
                state.foreign.observe(&occupancy, total_mib, started);
            }
            gpu.is_foreign = state.foreign.process().is_some();
        }
        Ok(gpus)
    }

    fn read_nvidia_gpus(&self, list: &GpuList, has_commands: bool) -> Result<Vec<QueriedGpu>, GpuProbeError> {
        let silent = self.lock_inventory().silent.clone();
        let is_reachable =
            |gpu: &&ListedGpu| !gpu.is_missing && gpu.uuids.iter().all(|uuid| !silent.contains(uuid));
        let mut indices: Vec<String> =
            list.iter().filter(is_reachable).filter_map(|gpu| Some(gpu.index?.to_string())).collect();
        let mut is_selective = !indices.is_empty() && indices.len() < list.count();
        indices.dedup();
        let indices = indices.join(",");
        let query = |fields: &str, is_selective: bool| {
            self.probe.run(&[fields, CSV, "-i", &indices][..if is_selective { 4 } else { 2 }])
        };
        let mut output = query(LOADS, is_selective)?;
        // A query that includes a lost GPU prints only an error. That GPU may be one that the node does not offer.
        if output.text.contains(NO_HANDLE) && !is_selective && !indices.is_empty() {
            is_selective = true;
            output = query(LOADS, is_selective)?;
        }
        if output.text.contains(NO_HANDLE) {
            self.mark_suspect();
        }
        let mut loads = parse_loads(&output.text);
        if loads.is_empty() {
            return Err(output.into_error());
        }
        for load in &mut loads {
            load.throttling =
                load.throttling.or_else(|| self.lock_inventory().details.get(&load.uuid)?.throttling);
        }
        // Listing the processes takes a second `nvidia-smi` call, so skip it on an idle machine. A GB10 reports the memory
        // of each process, but no total.
        let is_used =
            has_commands || loads.iter().any(|load| load.used_mib.is_none_or(|mib| mib >= FOREIGN_MIB));
        let listing = if is_used {
            query(PROCESSES, is_selective).map(|output| output.text)
        } else {
            Ok(String::new())
        };
        let listing = listing
            .inspect_err(|error| tracing::debug!(%error, "cannot list the processes on the GPUs"))
            .ok();
        let mut gpus: Vec<QueriedGpu> = loads.into_iter().take(MAX_GPUS).map(QueriedGpu::new).collect();
        let Some(processes) = listing.as_deref().map(parse_processes) else { return Ok(gpus) };
        for gpu in &mut gpus {
            let own = processes.iter().filter(|(uuid, ..)| *uuid == gpu.uuid);
            gpu.processes = own.map(|(_, pid, mib)| (*pid, *mib)).collect();
            gpu.listed_mib = Some(gpu.processes.iter().map(|(_, mib)| *mib).fold(0, u64::saturating_add));
        }
        Ok(gpus)
    }

    /// Returns a number that changes when a program starts or stops using the machine's GPUs, or 0 if no driver
    /// provides one.
    pub(crate) fn count_driver_users(&self) -> u64 {
        let read = |file| fs::read_to_string(self.probe.root.join(file)).ok()?.trim().parse::<u64>().ok();
        DRIVER_USERS.into_iter().filter_map(read).sum()
    }
}

/// Reads one of the files in which AMD's driver describes the GPU with this device file.
pub(super) fn read_amd_attribute(file: &Path, name: &str) -> Option<String> {
    let path = Path::new("/sys/class/drm").join(file.file_name()?).join("device").join(name);
    Some(fs::read_to_string(path).ok()?.trim().to_owned())
}

fn read_amd_gpu(gpu: &ListedGpu) -> Option<QueriedGpu> {
    let file = gpu.file.as_deref()?;
    let read = |name: &str| read_amd_attribute(file, name)?.parse::<u64>().ok();
    let monitors = fs::read_dir(Path::new("/sys/class/drm").join(file.file_name()?).join("device/hwmon"));
    let monitor = monitors.ok().and_then(|mut entries| entries.next()?.ok()?.file_name().into_string().ok());
    let read_sensor = |name: &str| read(&format!("hwmon/{}/{name}", monitor.as_ref()?));
    Some(QueriedGpu::new(SmiLoad {
        index: gpu.name.parse().ok()?,
        uuid: gpu.name.clone(),
        load_percent: read("gpu_busy_percent"),
        used_mib: read("mem_info_vram_used").map(|bytes| bytes >> 20),
        total_mib: read("mem_info_vram_total").map(|bytes| bytes >> 20),
        // Instinct cards have no sensor at the edge of the chip, and report the current power instead of a mean.
        temperature_celsius: read_sensor("temp1_input")
            .or_else(|| read_sensor("temp2_input"))
            .map(|milli| milli / 1000),
        power_watts: read_sensor("power1_average")
            .or_else(|| read_sensor("power1_input"))
            .map(|micro| micro / 1_000_000),
        throttling: None,
    }))
}
