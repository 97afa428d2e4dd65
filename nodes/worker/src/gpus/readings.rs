//! Reads the load and memory of the machine's GPUs, and the processes on them. NVIDIA's driver is queried by
//! `nvidia-smi`, and AMD's driver has files for the load and the memory.

use std::{fs, path::Path, time::Instant};

use tidegate_wire::usage::{GpuReading, MAX_GPUS};

use super::{
    NodeGpus,
    foreign::{FOREIGN_MIB, GpuOccupancy},
    probe::GpuProbeError,
    smi_output::{SmiLoad, parse_loads, parse_processes},
};
use crate::machine::ListedGpu;

const LOADS: &str = "--query-gpu=index,uuid,utilization.gpu,memory.used,memory.total";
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
}

impl QueriedGpu {
    fn new(load: SmiLoad) -> Self {
        let SmiLoad { index, uuid, load_percent, used_mib, total_mib } = load;
        let reading = GpuReading {
            index,
            load_percent,
            memory_mib: used_mib,
            total_memory_mib: total_mib,
            device: None,
        };
        Self { reading, is_foreign: false, uuid, processes: Vec::new() }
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
            self.read_nvidia_gpus(has_commands)?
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
            let occupancy = gpu.reading.memory_mib.map(attribute);
            let mut inventory = self.lock_inventory();
            let Some(state) = inventory.devices.get_mut(device) else { continue };
            state.record.memory_mib = gpu.reading.total_memory_mib.unwrap_or(state.record.memory_mib);
            if let Some(occupancy) = occupancy {
                state.foreign.observe(&occupancy, started);
            }
            gpu.is_foreign = state.foreign.process().is_some();
        }
        Ok(gpus)
    }

    fn read_nvidia_gpus(&self, has_commands: bool) -> Result<Vec<QueriedGpu>, GpuProbeError> {
        let output = self.probe.run(&[LOADS, CSV])?;
        let loads = parse_loads(&output.text);
        if loads.is_empty() {
            return Err(output.into_error());
        }
        // Listing the processes takes a second `nvidia-smi` call, so skip it on an idle machine.
        let is_used = has_commands || loads.iter().any(|load| load.used_mib >= Some(FOREIGN_MIB));
        let processes = if is_used { self.probe.run_optional(&[PROCESSES, CSV]) } else { String::new() };
        let mut gpus: Vec<QueriedGpu> = loads.into_iter().take(MAX_GPUS).map(QueriedGpu::new).collect();
        for (uuid, pid, mib) in parse_processes(&processes) {
            if let Some(gpu) = gpus.iter_mut().find(|gpu| gpu.uuid == uuid) {
                gpu.processes.push((pid, mib));
            }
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
    Some(QueriedGpu::new(SmiLoad {
        index: gpu.name.parse().ok()?,
        uuid: gpu.name.clone(),
        load_percent: read("gpu_busy_percent"),
        used_mib: read("mem_info_vram_used").map(|bytes| bytes >> 20),
        total_mib: read("mem_info_vram_total").map(|bytes| bytes >> 20),
    }))
}
