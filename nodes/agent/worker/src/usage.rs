//! Measures what the node and its attempts use, and keeps the peak and mean of each attempt.

mod lone_training;
mod machine_load;
mod memory_suspects;

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use tidegate_keeper::counters::{MachineProcesses, RunCounters};
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_types::stored;
use tidegate_wire::usage::{AttemptUsage, GpuUsage, MAX_ATTEMPTS, MAX_GPUS, NodeSample};

use crate::gpus::{GpuProbeError, QueriedGpu};
use machine_load::MachineLoad;
use memory_suspects::MemorySuspects;

/// The maximum time, in milliseconds, that one reading counts for in a mean, since the usage while no agent ran is
/// unknown.
const LONGEST_READING_MS: u64 = 60_000;

/// A command that is measured.
#[derive(Debug, Clone)]
pub(crate) struct MeasuredCommand {
    pub(crate) fence: u64,
    pub(crate) pid: i32,
    pub(crate) keeper: i32,
    /// The memory that the command has requested, or 0 if it has no limit.
    pub(crate) memory_mib: u64,
    /// The GPUs that are reserved for the command, by the node's numbers.
    pub(crate) gpus: Vec<usize>,
    /// Whether no other run has a share of the GPUs in `gpus`.
    pub(crate) has_whole_gpus: bool,
    /// Whether the command is one of several members of a gang.
    pub(crate) has_peers: bool,
}

#[derive(Debug)]
struct AttemptMeter {
    command: MeasuredCommand,
    counters: RunCounters,
    pids: Vec<i32>,
    /// The milliseconds since the attempt's GPUs were last read.
    gpu_millis: u64,
    /// Whether `pids` changed at the last reading. A new process may not have started its program by then.
    had_new_pids: bool,
}

/// All that is measured on a node.
#[derive(Debug)]
pub(crate) struct NodeMeter {
    pub(crate) sample: NodeSample,
    attempts: BTreeMap<u64, AttemptMeter>,
    machine: MachineLoad,
    suspects: MemorySuspects,
    file: PathBuf,
}

impl NodeMeter {
    /// Creates the meter, restoring the usage that an earlier agent has saved in `file`.
    pub(crate) fn open(file: PathBuf) -> NodeMeter {
        let attempts = load(&file).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, file = %file.display(), "peak and mean of running attempts start anew");
            }
            BTreeMap::new()
        });
        let sample = NodeSample { attempts, ..NodeSample::default() };
        NodeMeter {
            sample,
            attempts: BTreeMap::new(),
            machine: MachineLoad::new(),
            suspects: MemorySuspects::default(),
            file,
        }
    }

    /// Writes what a later agent needs to continue. Blocks.
    pub(crate) fn save(&self) -> io::Result<()> {
        atomic_file::write(&self.file, stored::write(&self.sample.attempts), PRIVATE, Durability::Unsynced)
    }

    /// Measures the machine and `commands`, and forgets all other commands. This function blocks.
    pub(crate) fn read(&mut self, commands: Vec<MeasuredCommand>) {
        self.sample.machine = self.machine.read();
        let mut known = std::mem::take(&mut self.attempts);
        let table = MachineProcesses::default();
        let mut suspects = Vec::new();
        for command in commands.into_iter().take(MAX_ATTEMPTS) {
            let fence = command.fence;
            let mut meter = known.remove(&fence).unwrap_or_else(|| AttemptMeter {
                counters: RunCounters::new(fence, command.pid, command.keeper),
                pids: Vec::new(),
                gpu_millis: 0,
                had_new_pids: false,
                command,
            });
            if let Some(reading) = meter.counters.read(&table) {
                let usage = self.sample.attempts.entry(fence).or_default();
                let millis = reading.millis.min(LONGEST_READING_MS);
                usage.cpu_milli.add(Some(reading.cpu_milli), millis);
                usage.memory_mib.add(Some(reading.memory_bytes.div_ceil(1 << 20)), millis);

                // A command that has requested no memory has no limit to exceed.
                let requested_mib = meter.command.memory_mib;
                let used_mib = reading.memory_bytes >> 20;
                if requested_mib > 0 && used_mib > requested_mib {
                    suspects.push(fence);
                }

                let has_new_pids = meter.pids != reading.pids;
                if (std::mem::replace(&mut meter.had_new_pids, has_new_pids) || has_new_pids)
                    && meter.command.has_peers
                    && reading.pids.iter().any(|pid| lone_training::trains_alone(*pid))
                {
                    self.sample.lone_trainers.insert(fence);
                }
                meter.pids = reading.pids;
                meter.gpu_millis += millis;
            }
            self.attempts.insert(fence, meter);
        }
        self.suspects.update(suspects);
        self.sample.attempts.retain(|fence, _| self.attempts.contains_key(fence));
        self.sample.lone_trainers.retain(|fence| self.attempts.contains_key(fence));
        self.sample.idle_gpus.retain(|fence, _| self.attempts.contains_key(fence));
    }

    /// Returns the usage and the process ids of the attempt `fence` as of the last reading, or `None` if it is not
    /// measured.
    pub(crate) fn attempt(&mut self, fence: u64) -> Option<(&mut AttemptUsage, &[i32])> {
        Some((self.sample.attempts.get_mut(&fence)?, &self.attempts.get(&fence)?.pids))
    }

    /// Adds a result of `nvidia-smi` to the attempts `fences`, which were running when it was called.
    pub(crate) fn add_gpus(&mut self, result: Result<Vec<QueriedGpu>, GpuProbeError>, fences: &[u64]) {
        let problem = result.as_ref().err().map(|error| format!("GPUs are not measured: {error}"));
        if let Some(problem) = problem.as_ref().filter(|_| problem != self.sample.gpu_problem) {
            tracing::info!("{problem}");
        }
        self.sample.gpu_problem = problem;
        let gpus = result.unwrap_or_default();
        let offered = gpus.iter().filter(|gpu| gpu.reading.device.is_some());
        self.sample.gpus = offered.map(|gpu| gpu.reading.clone()).collect();
        for fence in fences {
            if let (Some(meter), Some(usage)) =
                (self.attempts.get_mut(fence), self.sample.attempts.get_mut(fence))
            {
                let millis = std::mem::take(&mut meter.gpu_millis).min(LONGEST_READING_MS);
                meter.add_gpus(&gpus, &mut usage.gpus, millis);
                self.sample.count_idle_time(*fence, millis);
            }
        }
    }
}

impl AttemptMeter {
    /// Adds the GPUs that the attempt holds, and those on which its processes have been.
    fn add_gpus(&self, gpus: &[QueriedGpu], all: &mut Vec<GpuUsage>, millis: u64) {
        for usage in all.iter_mut() {
            usage.load_percent.latest = None;
            usage.memory_mib.latest = None;
        }
        for gpu in gpus {
            let index = gpu.reading.index;
            let is_held = gpu.reading.device.is_some_and(|device| self.command.gpus.contains(&device.into()));
            let own_mib = gpu.sum_memory(&self.pids);
            if !is_held && own_mib.is_none() {
                continue;
            }
            let is_shared = gpu.is_foreign || !(is_held && self.command.has_whole_gpus);
            if all.len() < MAX_GPUS && all.iter().all(|usage| usage.index != index) {
                let total_memory_mib = gpu.reading.total_memory_mib;
                all.push(GpuUsage { index, is_held, is_shared, total_memory_mib, ..GpuUsage::default() });
            }
            let Some(usage) = all.iter_mut().find(|usage| usage.index == index) else { continue };
            usage.is_shared |= is_shared;
            if let Some(reasons) = gpu.reading.sensors.and_then(|sensors| sensors.throttling?.find_abnormal())
            {
                let throttled = usage.throttled.get_or_insert_default();
                throttled.millis += millis;
                throttled.reasons.0 |= reasons.0;
            }
            // Ignore the load of a GPU that other programs also use, because the driver does not report load per
            // process.
            usage.load_percent.add(gpu.reading.load_percent.filter(|_| !gpu.is_foreign), millis);
            usage.memory_mib.add(if is_shared { own_mib } else { gpu.reading.memory_mib }, millis);
        }
    }
}

fn load(file: &Path) -> io::Result<BTreeMap<u64, AttemptUsage>> {
    stored::read(&fs::read(file)?).map_err(io::Error::other)
}
