//! Finds out which GPUs of the machine this node and its runs may use.
//!
//! The scheduler counts the GPUs of each node from 0. If several nodes are on one machine, all of them would use its
//! first GPU. So a node claims as many GPUs as it offers, in a register that all nodes of one user share, and gives their
//! numbers to its runs. A claim ends when the node's folder is deleted.

mod call_gate;
#[cfg(test)]
mod capture_tests;
mod check;
mod cuda;
mod details;
#[cfg(test)]
mod fault_tests;
mod foreign;
mod identities;
mod inventory;
mod isolation;
#[cfg(test)]
mod mock_tests;
mod probe;
mod readings;
pub(crate) mod smi_output;
mod verdict;

use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use rustix::{
    fs::{FlockOperation, flock},
    process::geteuid,
};
use tidegate_os::env_vars;
use tidegate_spec::Accelerator;
use tidegate_types::gpus::Devices;
use tidegate_types::sorting::CompactSort;

use crate::{
    config::{MachineGpus, WorkerConfig},
    machine::{GpuList, LIMITING, gpu_devices, nvidia_listing},
};
pub(crate) use check::{GpuCheck, GpuCheckScope};
pub use cuda::{CudaStart, CudaTest};
use inventory::NodeGpuInventory;
pub(crate) use probe::{GpuProbe, GpuProbeError};
pub(crate) use readings::QueriedGpu;

/// The maximum number of bytes that are read from a register file.
const REGISTER_MAX_BYTES: u64 = 1 << 20;

/// The GPUs that a node offers.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeGpus {
    offered: usize,
    /// Number of GPUs in the machine.
    present: usize,
    /// The machine's numbers for the node's GPUs.
    numbers: Vec<usize>,
    limits: GpuLimits,
    /// The node's folder.
    folder: Option<PathBuf>,
    probe: GpuProbe,
    /// The inventory of the node's GPUs, shared by all clones of this value.
    inventory: Arc<Mutex<NodeGpuInventory>>,
}

/// How a run's variables name its GPUs.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct GpuNaming<'a> {
    /// Whether the run can open no other GPUs.
    pub(crate) is_isolated: bool,
    /// The setting `gpu_variable` of the job or its pool.
    pub(crate) only_variable: Option<&'a str>,
}

/// The settings that restrict a node to some of the machine's devices.
#[derive(Debug, Clone, Default)]
pub(crate) struct GpuLimits {
    /// Variables such as `CUDA_VISIBLE_DEVICES`, with their values.
    variables: Vec<(&'static str, String)>,
    accelerator: Option<Accelerator>,
    devices: Vec<String>,
}

impl GpuLimits {
    /// Reads the limits from `config`. Each limiting variable has the value that the node passes on, or else its value
    /// in this process.
    pub(crate) fn from_config(config: &WorkerConfig) -> Self {
        let passed = config.resolve_passed_variables();
        let passed =
            |name: &str| passed.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.clone());
        let value = |name: &'static str| Some((name, passed(name).or_else(|| std::env::var(name).ok())?));
        Self {
            variables: LIMITING.into_iter().filter_map(value).collect(),
            accelerator: config.accelerator.clone(),
            devices: config.devices.clone(),
        }
    }

    /// Lists the devices within these limits. `listing` is the output of `nvidia-smi -L`, if that program works.
    fn list(&self, listing: Option<&str>, root: &Path) -> GpuList {
        let all = GpuList::detect_kind(self.accelerator.as_ref(), listing, root);
        let all = all.filter_visible(|name| {
            self.variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone())
        });
        if self.devices.is_empty() { all } else { all.pin_to(&self.devices) }
    }
}

impl WorkerConfig {
    /// Records in `devices` which devices of the pool's accelerator the machine has now. This function blocks.
    pub fn pin_devices(&mut self) {
        self.devices.clear();
        if self.accelerator.is_some() {
            let listing = nvidia_listing(&GpuProbe::default(), self.accelerator.as_ref());
            self.devices = GpuLimits::from_config(self).list(listing.as_deref(), Path::new("/")).identities();
        }
    }
}

impl NodeGpus {
    /// Claims GPUs for the node with this folder, or finds those that an earlier agent has claimed.
    pub(crate) fn claim(
        folder: &Path,
        offered: usize,
        machine: Option<&MachineGpus>,
        limits: GpuLimits,
    ) -> io::Result<NodeGpus> {
        let present = machine.map_or_else(|| gpu_devices(Path::new("/")) as usize, |machine| machine.count);
        let kind = limits.accelerator.as_ref().map_or("gpus", |accelerator| &accelerator.kind);
        let register = PathBuf::from(format!("/var/tmp/tidegate-{}-{kind}", geteuid().as_raw()));
        let numbers = choose_numbers(&register, folder, offered.min(present), present)?;
        let gpus = NodeGpus {
            offered,
            present,
            numbers,
            limits,
            folder: Some(folder.to_owned()),
            probe: GpuProbe::default(),
            inventory: Arc::new(Mutex::new(NodeGpuInventory::new(offered))),
        };
        gpus.load_faults();
        if let Some(warning) = gpus.warning() {
            tracing::warn!("{warning}");
        }
        Ok(gpus)
    }

    /// Returns the environment variables that show a run `devices`, and no other GPU. `of_job` looks up the job's own
    /// variables, whose device numbers select among those. This function may block.
    pub(crate) fn variables(
        &self,
        devices: Devices,
        naming: GpuNaming<'_>,
        of_job: impl Fn(&str) -> Option<String>,
    ) -> Vec<(&str, String)> {
        let has_limits = !self.limits.variables.is_empty() || self.limits.accelerator.is_some();
        if devices.is_empty() && self.offered == 0 && self.present == 0 && !has_limits {
            return Vec::new();
        }
        let own = self.select_devices(&self.list(), devices);
        let seen = if naming.is_isolated { own.with_isolated_names() } else { own }.filter_visible(&of_job);
        // By default CUDA numbers GPUs fastest first, but `nvidia-smi` numbers them by PCI bus id, so make CUDA match.
        let order = (env_vars::CUDA_DEVICE_ORDER, "PCI_BUS_ID".to_owned());
        let mut all: Vec<(&str, String)> =
            seen.variables(naming.only_variable).into_iter().chain([order]).collect();
        let of_pool = self.limits.accelerator.iter().flat_map(|accelerator| &accelerator.variables);
        all.extend(of_pool.map(|(name, text)| (name.as_str(), seen.format_each(text))));
        all
    }

    /// Returns the machine's number for the node's GPU `number`.
    fn on_machine(&self, number: usize) -> usize {
        self.numbers.get(number).copied().unwrap_or(number)
    }

    /// Returns a warning if the machine has fewer GPUs than the node offers.
    pub(crate) fn warning(&self) -> Option<String> {
        let NodeGpus { offered, present, .. } = self;
        (offered > present).then(|| {
            format!("the node offers {offered} GPUs according to its VM size, but its machine has {present}")
        })
    }
}

/// Returns the machine's numbers for `wanted` of its GPUs. Only a node that takes none or all can do without the register.
fn choose_numbers(register: &Path, folder: &Path, wanted: usize, present: usize) -> io::Result<Vec<usize>> {
    if wanted == 0 {
        return Ok(Vec::new());
    }
    match claim_in(register, folder, wanted, present) {
        Ok(numbers) => Ok(numbers),
        Err(_) if wanted == present => Ok((0..present).collect()),
        Err(error) => {
            let text =
                format!("{}: {error}; delete that file, or let this user write there", register.display());
            Err(io::Error::new(error.kind(), text))
        }
    }
}

/// Claims the GPUs that the fewest other nodes have claimed.
fn claim_in(register: &Path, folder: &Path, wanted: usize, present: usize) -> io::Result<Vec<usize>> {
    update(register, |entries| {
        entries.retain(|(number, _)| *number < present);
        let own = entries.extract_if(.., |(_, of)| of == folder);
        let mut numbers: Vec<usize> = own.map(|(number, _)| number).collect();
        if numbers.len() != wanted {
            numbers = (0..present).collect();
            numbers.compact_sort_by_key(|number| {
                entries.iter().filter(|(claimed, _)| claimed == number).count()
            });
            numbers.truncate(wanted);
            numbers.sort_unstable();
        }
        entries.extend(numbers.iter().map(|number| (*number, folder.to_owned())));
        numbers
    })
}

/// Applies `change` to the entries of a register file, under an exclusive lock. Each line has the number of a GPU and
/// the folder that holds it, and counts for as long as the folder exists.
fn update<T>(register: &Path, change: impl FnOnce(&mut Vec<(usize, PathBuf)>) -> T) -> io::Result<T> {
    let mut file = open_register(register)?;
    flock(&file, FlockOperation::LockExclusive)?;
    let mut text = String::new();
    Read::by_ref(&mut file).take(REGISTER_MAX_BYTES).read_to_string(&mut text)?;
    let entries = text.lines().filter_map(|line| {
        let (number, folder) = line.split_once(' ')?;
        Some((number.parse().ok()?, PathBuf::from(folder)))
    });
    let mut entries: Vec<(usize, PathBuf)> = entries.filter(|(_, folder)| folder.is_dir()).collect();
    let result = change(&mut entries);
    let lines: String = entries.iter().map(|(number, of)| format!("{number} {}\n", of.display())).collect();
    if lines != text {
        file.set_len(0)?;
        file.seek(SeekFrom::Start(0))?;
        file.write_all(lines.as_bytes())?;
    }
    Ok(result)
}

/// Opens a file that the nodes of one user on this machine share. A file that another user has made is refused.
pub(crate) fn open_register(register: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600).custom_flags(libc::O_NOFOLLOW);
    let file = options.open(register)?;
    if file.metadata()?.uid() == geteuid().as_raw() {
        return Ok(file);
    }
    Err(io::Error::new(io::ErrorKind::PermissionDenied, "it belongs to another user"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn nodes_on_one_machine_share_its_gpus() {
        let temp = tempfile::tempdir().unwrap();
        let register = temp.path().join("register");
        let node = |name: &str| {
            let folder = temp.path().join(name);
            fs::create_dir_all(&folder).unwrap();
            folder
        };
        let claim = |name: &str, wanted| claim_in(&register, &node(name), wanted, 4).unwrap();
        assert_eq!((claim("a", 1), claim("b 1", 2)), (vec![0], vec![1, 2]));
        // A restarted agent gets the same GPUs.
        assert_eq!((claim("a", 1), claim("b 1", 2)), (vec![0], vec![1, 2]));
        assert_eq!((claim("c", 1), claim("d", 1)), (vec![3], vec![0]));
        fs::remove_dir(node("b 1")).unwrap();
        assert_eq!(claim("e", 2), [1, 2]);
    }

    #[test]
    fn a_node_takes_no_part_of_a_machines_gpus_without_the_register() {
        let temp = tempfile::tempdir().unwrap();
        let choose = |wanted| choose_numbers(&temp.path().join("missing/register"), temp.path(), wanted, 2);
        assert!(choose(1).unwrap_err().to_string().contains("missing/register"));
        assert_eq!((choose(0).unwrap(), choose(2).unwrap()), (vec![], vec![0, 1]));
    }

    #[test]
    fn a_node_that_offers_more_gpus_than_its_machine_has_warns() {
        let gpus = NodeGpus { offered: 4, present: 1, numbers: vec![0], ..NodeGpus::default() };
        assert!(
            gpus.warning().unwrap().contains("offers 4 GPUs according to its VM size, but its machine has 1")
        );
        assert_eq!((gpus.on_machine(0), gpus.on_machine(2)), (0, 2));
        assert_eq!(NodeGpus { present: 4, ..gpus }.warning(), None);
    }

    #[test]
    fn a_run_without_gpus_sees_none_even_if_its_node_offers_none() {
        for offered in [0, 2] {
            let gpus = NodeGpus { offered, present: 2, ..NodeGpus::default() };
            gpus.update_list(Some("GPU 0: A100 (UUID: GPU-a)\nGPU 1: A100 (UUID: GPU-b)\n"));
            let variables = gpus.variables(Devices::NONE, GpuNaming::default(), |_| None);
            assert_eq!(variables[0], ("CUDA_VISIBLE_DEVICES", String::new()));
        }
    }
}
