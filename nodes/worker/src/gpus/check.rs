//! Checks the node's GPUs. The fault of one GPU goes into its record, and only a fault of the driver stops the whole node.

use std::{
    fs::OpenOptions,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use rustix::fs::{Access, access};
use tidegate_spec::Accelerator;
use tidegate_types::gpu_record::{GpuHealth, GpuRecord};
use tidegate_wire::gpu_faults::describe_gpu_fault;

use super::{
    NodeGpus,
    cuda::CudaStart,
    probe::GpuProbeError,
    readings::read_amd_attribute,
    smi_output::{SmiDetails, SmiFault, clean_text, parse_details, parse_links},
};
use crate::{
    machine::{GpuList, ListedGpu, gpu_files},
    threads::run_detached,
};

/// The advice that is appended to messages about a failing driver. After an update, the driver's files differ from the
/// loaded driver until the machine is rebooted.
pub(super) const ADVICE: &str = "start the machine anew if its driver was updated";
const NO_FABRIC: &str = "Fabric Manager has not registered it; check `systemctl status nvidia-fabricmanager`";
/// How long a new VM waits for Fabric Manager, which may start after the agent. A VM that fails its first check is replaced.
const FABRIC_WAIT: Duration = Duration::from_secs(180);
const FABRIC_POLL: Duration = Duration::from_secs(5);

/// The kind of node that is checked, which determines whether a GPU fault stops it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GpuCheckScope {
    /// A local node only reports its records, because its size may name GPUs that its machine does not have.
    LocalNode,
    /// A machine also stops if its driver fails.
    Machine,
    /// A rented VM stops for any fault, so that it is replaced.
    RentedVm,
}

#[derive(Debug, Clone)]
pub(crate) struct GpuCheck {
    pub(crate) gpus: NodeGpus,
    pub(crate) scope: GpuCheckScope,
    /// The program that has the subcommand `check-cuda`.
    pub(crate) program: PathBuf,
}

impl GpuCheck {
    /// Returns `true` if a run with GPUs has failed since the last check.
    pub(crate) fn is_suspect(&self) -> bool {
        self.gpus.lock_inventory().is_suspect
    }

    /// Checks the GPUs, and updates the node's records. Returns the reason why no run at all can start on this node, or
    /// `None` if runs can start.
    pub(crate) async fn check(self) -> Option<String> {
        if self.gpus.offered == 0 {
            return None;
        }
        let can_stop_node = self.scope != GpuCheckScope::LocalNode;
        let checked = run_detached(move || self.find_problem()).await;
        let problem = checked.unwrap_or_else(|error| Some(format!("its GPUs cannot be checked: {error}")));
        problem.filter(|_| can_stop_node)
    }

    pub(super) fn find_problem(&self) -> Option<String> {
        let NodeGpus { limits, probe, .. } = &self.gpus;
        let is_suspect = std::mem::take(&mut self.gpus.lock_inventory().is_suspect);
        let mut files = limits.accelerator.iter().flat_map(|accelerator| &accelerator.files);
        if let Some(file) = files.find(|file| !Path::new(file).exists()) {
            return Some(format!("it lacks {file}, which is among the `files` of the pool's accelerator"));
        }
        let listing =
            match limits.accelerator.as_ref().is_none_or(Accelerator::is_nvidia).then(|| probe.list()) {
                Some(Ok(listing)) => Some(listing),
                Some(Err(error)) if limits.list(None, &probe.root).is_nvidia() => {
                    return match error {
                        GpuProbeError::NotInstalled => self.try_files(),
                        error => Some(format!("{error}; {ADVICE}")),
                    };
                }
                Some(Err(_)) | None => None,
            };
        let list = self.gpus.update_list(listing.as_deref());
        let is_new_vm = self.scope == GpuCheckScope::RentedVm && !self.gpus.lock_inventory().is_inspected;
        if list.count() > 0 {
            self.inspect(&list, is_suspect);
        }
        if is_new_vm {
            self.await_fabric(&list);
        }
        let shared_file = || list.is_amd().then(|| check_access(&probe.root.join("dev/kfd")))?;
        let single_fault = || match self.scope {
            GpuCheckScope::RentedVm => describe_gpu_fault(&self.gpus.collect_records()?),
            GpuCheckScope::LocalNode | GpuCheckScope::Machine => None,
        };
        self.describe_shortfall(list.count()).or_else(shared_file).or_else(single_fault)
    }

    /// Fills in the record of each of the node's GPUs.
    fn inspect(&self, list: &GpuList, is_suspect: bool) {
        let gpus = &self.gpus;
        let is_first = !gpus.lock_inventory().is_inspected;
        let own = gpus.select_own(list);
        let details = if list.is_nvidia() { gpus.query_details(list) } else { Vec::new() };
        let find_details =
            |gpu: &ListedGpu| details.iter().find(|found| gpu.uuids.first() == Some(&found.uuid));
        if list.is_nvidia() {
            let has_failed =
                gpus.lock_inventory().devices.iter().any(|gpu| matches!(gpu.cuda, CudaStart::Failed(_)));
            // Initialising CUDA takes seconds, so test it only on the first check or when a fault is suspected.
            if is_first || is_suspect || has_failed || details.iter().any(|found| found.awaits_fabric) {
                self.try_cuda(&own, &|gpu| find_details(gpu).is_none_or(|found| found.fault.is_none()));
            }
            if is_first && own.count() > 1 {
                self.update_links(&own);
            }
        }
        // Read the usage at once, because the first report must already say which GPUs other programs use.
        if is_first && let Err(error) = gpus.read_usage(false) {
            tracing::debug!(%error, "the memory and the foreign use of the GPUs are not known yet");
        }
        for (device, gpu) in own.iter().enumerate() {
            let Some(cuda) = gpus.lock_inventory().devices.get(device).map(|state| state.cuda.clone()) else {
                break;
            };
            let is_gone = gpu.is_missing || (list.count()..gpus.present).contains(&gpus.on_machine(device));
            let health = match &gpu.file {
                _ if is_gone && list.is_nvidia() => {
                    GpuHealth::Unhealthy(SmiFault::Lost.describe().to_owned())
                }
                _ if is_gone => GpuHealth::Unhealthy(format!(
                    "its device {} is gone; if that is to stay, stop its agents and join again",
                    gpu.name
                )),
                Some(file) => check_access(file).map_or(GpuHealth::Healthy, GpuHealth::Unhealthy),
                None => judge_nvidia_gpu(find_details(gpu), cuda),
            };
            let mut record = gpus.lock_inventory().devices[device].record.clone();
            if let GpuHealth::Unhealthy(reason) = &health
                && record.health != health
            {
                tracing::warn!("GPU {device} gets no new runs: {reason}");
            }
            record.health = health;
            fill_identity(&mut record, gpu, list.is_amd());
            gpus.lock_inventory().devices[device].record = record;
        }
        gpus.lock_inventory().is_inspected = true;
    }

    fn await_fabric(&self, list: &GpuList) {
        let deadline = Instant::now() + FABRIC_WAIT;
        let waiting = GpuHealth::Unhealthy(NO_FABRIC.to_owned());
        let is_waiting =
            || self.gpus.lock_inventory().devices.iter().any(|state| state.record.health == waiting);
        while is_waiting() && Instant::now() < deadline {
            thread::sleep(FABRIC_POLL);
            self.inspect(list, false);
        }
    }

    /// Tries to start CUDA with all GPUs that have no other fault. If that fails, tries each GPU alone to find the
    /// broken ones.
    fn try_cuda(&self, own: &GpuList, is_sound: &dyn Fn(&ListedGpu) -> bool) {
        let is_candidate = |gpu: &ListedGpu| !gpu.is_missing && is_sound(gpu);
        let candidates = own.iter().enumerate().filter(|(_, gpu)| is_candidate(gpu));
        let (devices, uuids): (Vec<usize>, Vec<&str>) =
            candidates.filter_map(|(device, gpu)| Some((device, gpu.uuids.last()?.as_str()))).unzip();
        let try_with = |visible: &str| CudaStart::try_in_child(&self.program, visible);
        let results = match (!uuids.is_empty()).then(|| try_with(&uuids.join(","))) {
            Some(CudaStart::Failed(_)) if uuids.len() > 1 => thread::scope(|scope| {
                let tries: Vec<_> = uuids.iter().map(|uuid| scope.spawn(move || try_with(uuid))).collect();
                tries.into_iter().map(|thread| thread.join().unwrap_or_default()).collect()
            }),
            together => vec![together.unwrap_or_default(); uuids.len()],
        };
        for (device, state) in self.gpus.lock_inventory().devices.iter_mut().enumerate() {
            let position = devices.iter().position(|tried| *tried == device);
            state.cuda = position.map(|position| results[position].clone()).unwrap_or_default();
        }
    }

    fn update_links(&self, own: &GpuList) {
        let links = parse_links(&self.gpus.probe.run_optional(&["topo", "-m"]));
        for (state, gpu) in self.gpus.lock_inventory().devices.iter_mut().zip(own.iter()) {
            let is_linked =
                |other: &ListedGpu| gpu.index.zip(other.index).is_some_and(|pair| links.contains(&pair));
            let linked = own.iter().enumerate().filter(|(_, other)| is_linked(other));
            state.record.links = linked.map(|(device, _)| device).collect();
        }
    }

    /// Opens the GPU device files as a program would, on machines without `nvidia-smi`. Returns a description of the
    /// problem, if there is one.
    fn try_files(&self) -> Option<String> {
        if self.scope == GpuCheckScope::LocalNode {
            return None;
        }
        let files = gpu_files(&self.gpus.probe.root);
        let open = |file: &Path| OpenOptions::new().read(true).write(true).open(file);
        let failed = files.iter().find_map(|file| open(file).err().map(|error| (file, error)));
        match failed {
            Some((file, error)) => Some(format!("the GPU {} cannot be opened: {error}", file.display())),
            None => self.describe_shortfall(files.len()),
        }
    }

    /// Returns a description of the problem if only `found` devices are usable and more are expected. If it is unknown
    /// which device is missing, the numbers of all are in doubt.
    fn describe_shortfall(&self, found: usize) -> Option<String> {
        let wanted = self.gpus.present.max(self.gpus.offered);
        let accelerator = self.gpus.limits.accelerator.as_ref();
        let what =
            accelerator.map_or("GPUs".to_owned(), |named| format!("devices of the kind {}", named.kind));
        (found < wanted).then(|| format!("programs can use {found} of its {wanted} {what}; {ADVICE}"))
    }
}

impl NodeGpus {
    /// Calls `nvidia-smi -q`, and remembers the numbers of the device files. Blocks.
    pub(super) fn query_details(&self, list: &GpuList) -> Vec<SmiDetails> {
        let present = list.iter().filter(|gpu| !gpu.is_missing);
        let mut uuids: Vec<&str> = present.filter_map(|gpu| Some(gpu.uuids.first()?.as_str())).collect();
        uuids.dedup();
        if uuids.is_empty() {
            return Vec::new();
        }
        // Query only the GPUs that are present, because some drivers return nothing if the query includes a lost GPU.
        let details = parse_details(&self.probe.run_optional(&["-q", "-i", &uuids.join(",")]));
        let minors = details.iter().filter_map(|found| Some((found.uuid.clone(), found.minor?)));
        self.lock_inventory().minors.extend(minors);
        details
    }
}

fn judge_nvidia_gpu(details: Option<&SmiDetails>, cuda: CudaStart) -> GpuHealth {
    match (details, cuda) {
        (Some(SmiDetails { fault: Some(fault), .. }), _) => GpuHealth::Unhealthy(fault.describe().to_owned()),
        // A GPU that is passed through to a VM may work without its NVLink fabric.
        (_, CudaStart::Works) => GpuHealth::Healthy,
        (Some(details), _) if details.awaits_fabric => GpuHealth::Unhealthy(NO_FABRIC.to_owned()),
        (_, CudaStart::Failed(reason)) => GpuHealth::Unhealthy(reason),
        (Some(_), CudaStart::Unknown) => GpuHealth::Healthy,
        (None, CudaStart::Unknown) => GpuHealth::Unknown,
    }
}

/// Sets the UUID and the model of `record` from `gpu`. A value that the driver no longer reports stays unchanged.
pub(super) fn fill_identity(record: &mut GpuRecord, gpu: &ListedGpu, is_amd: bool) {
    let read_amd =
        |name: &str| Some(clean_text(&read_amd_attribute(gpu.file.as_deref().filter(|_| is_amd)?, name)?));
    if let Some(uuid) = gpu.uuids.last().cloned().or_else(|| read_amd("unique_id")) {
        record.uuid = uuid;
    }
    if let Some(model) =
        read_amd("product_name").or(Some(gpu.model.clone())).filter(|model| !model.is_empty())
    {
        record.model = model;
    }
    // The profile name of a MIG slice, such as `1g.10gb+me`, includes its memory size.
    let slice_gib = gpu
        .profile
        .as_deref()
        .and_then(|profile| profile.split_once("gb")?.0.rsplit('.').next()?.parse::<u32>().ok());
    record.memory_mib = slice_gib.map_or(record.memory_mib, |gib| u64::from(gib) << 10);
}

/// Checks the permissions of a device file, and returns a description of the problem, if there is one. The file is not
/// opened, because some devices admit only one process, or reset when closed.
fn check_access(file: &Path) -> Option<String> {
    let error = access(file, Access::READ_OK | Access::WRITE_OK).err()?;
    let file = file.display();
    Some(format!(
        "{file} cannot be used: {error}; check its driver, and that the agent's user is in its group"
    ))
}
