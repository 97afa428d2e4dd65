//! Asks `nvidia-smi` for the load and memory of the machine's GPUs, and for the processes on them. AMD's driver has files for the
//! first two.

use std::{fs, io, path::Path, process::Command, time::Duration};

use tidegate_os::command::{CommandResponseBody, run_with_timeout};
use tidegate_wire::usage::{GpuReading, MAX_GPUS};

use crate::gpus::NodeGpus;

/// Time limit for `nvidia-smi`. Without a persistent driver it initialises every GPU first, which takes seconds.
const LIMIT: Duration = Duration::from_secs(15);
const GPUS: &str = "--query-gpu=index,uuid,utilization.gpu,memory.used,memory.total";
const PROCESSES: &str = "--query-compute-apps=gpu_uuid,pid,used_memory";

#[derive(Debug)]
pub(crate) struct QueriedGpu {
    pub(super) reading: GpuReading,
    /// The node's number for it, if the node offers it.
    pub(super) number: Option<usize>,
    uuid: String,
    /// Process ids, each with its MiB.
    processes: Vec<(i32, u64)>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum GpuQueryError {
    #[error("GPUs are not measured: `nvidia-smi` failed: {0}")]
    Io(#[from] io::Error),
    #[error("GPUs are not measured: `nvidia-smi {0}` answers: {1}")]
    UnexpectedOutput(&'static str, String),
}

impl QueriedGpu {
    /// The MiB of these processes; `None` if none of them is on this GPU.
    pub(super) fn sum_memory(&self, pids: &[i32]) -> Option<u64> {
        let own = self.processes.iter().filter(|(pid, _)| pids.contains(pid));
        own.map(|(_, mib)| *mib).reduce(u64::saturating_add)
    }
}

/// All GPUs of the machine. Their processes take a second call, so they are listed only on request. Blocks.
pub(crate) fn query_gpus(
    node: &NodeGpus,
    offered: usize,
    with_processes: bool,
) -> Result<Vec<QueriedGpu>, GpuQueryError> {
    let (mut gpus, with_processes) = match node.list_non_nvidia() {
        None => (query_nvidia_gpus()?, with_processes),
        Some(list) if list.is_amd() => (list.files().filter_map(amd_gpu).take(MAX_GPUS).collect(), false),
        Some(_) => return Ok(Vec::new()),
    };
    for number in 0..offered {
        let name = node.name(number);
        if let Some(gpu) =
            gpus.iter_mut().find(|gpu| name == gpu.uuid || name.parse() == Ok(gpu.reading.index))
        {
            gpu.number = Some(number);
        }
    }
    // Some drivers do not list processes. The memory of a run on a shared GPU is then shown as unknown.
    let processes = with_processes.then(|| query(PROCESSES).ok()).flatten().unwrap_or_default();
    for line in processes.lines() {
        if let [uuid, pid, mib] = cells(line)[..]
            && let (Ok(pid), Ok(mib)) = (pid.parse(), mib.parse())
            && let Some(gpu) = gpus.iter_mut().find(|gpu| gpu.uuid == uuid)
        {
            gpu.processes.push((pid, mib));
        }
    }
    Ok(gpus)
}

fn query_nvidia_gpus() -> Result<Vec<QueriedGpu>, GpuQueryError> {
    let text = query(GPUS)?;
    let gpus: Vec<QueriedGpu> = text.lines().filter_map(gpu).take(MAX_GPUS).collect();
    if gpus.is_empty() { Err(unexpected(GPUS, &text)) } else { Ok(gpus) }
}

fn amd_gpu((name, file): (&str, &Path)) -> Option<QueriedGpu> {
    let folder = Path::new("/sys/class/drm").join(file.file_name()?).join("device");
    let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap_or_default();
    let mib = |name: &str| read(name).trim().parse::<u64>().ok().map(|bytes| bytes >> 20);
    let reading = GpuReading {
        index: name.parse().ok()?,
        load_percent: read("gpu_busy_percent").trim().parse().ok(),
        memory_mib: mib("mem_info_vram_used"),
        total_memory_mib: mib("mem_info_vram_total"),
    };
    Some(QueriedGpu { reading, number: None, uuid: name.to_owned(), processes: Vec::new() })
}

fn query(what: &'static str) -> Result<String, GpuQueryError> {
    let mut command = Command::new("nvidia-smi");
    let CommandResponseBody { succeeded, text } =
        run_with_timeout(command.args([what, "--format=csv,noheader,nounits"]), LIMIT)?;
    let text = text.unwrap_or_default();
    if succeeded { Ok(text) } else { Err(unexpected(what, &text)) }
}

fn unexpected(what: &'static str, text: &str) -> GpuQueryError {
    GpuQueryError::UnexpectedOutput(
        what,
        text.lines().next().unwrap_or("nothing").chars().take(200).collect(),
    )
}

/// A value that a GPU does not report is `[N/A]` or `[Not Supported]`.
fn gpu(line: &str) -> Option<QueriedGpu> {
    let [index, uuid, load, used, total] = cells(line)[..] else { return None };
    let reading = GpuReading {
        index: index.parse().ok()?,
        load_percent: load.parse().ok(),
        memory_mib: used.parse().ok(),
        total_memory_mib: total.parse().ok(),
    };
    Some(QueriedGpu { reading, number: None, uuid: uuid.to_owned(), processes: Vec::new() })
}

fn cells(line: &str) -> Vec<&str> {
    line.split(',').map(str::trim).collect()
}
