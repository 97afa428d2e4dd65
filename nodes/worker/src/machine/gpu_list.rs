//! Which GPUs or other accelerators a machine has, and the variables that show some of them to a program.

use std::{
    fs,
    path::{Path, PathBuf},
};

use tidegate_os::env_vars;
use tidegate_spec::Accelerator;

use super::gpu_devices;

/// The variables by which people give a program some of the GPUs.
pub(crate) const LIMITING: [&str; 3] =
    [env_vars::CUDA_VISIBLE_DEVICES, env_vars::ROCR_VISIBLE_DEVICES, env_vars::HIP_VISIBLE_DEVICES];

/// A whole GPU, a MIG slice, or another device.
#[derive(Debug, Clone, Default)]
struct ListedGpu {
    /// Its number in variables such as `CUDA_VISIBLE_DEVICES`. The MIG slices of a GPU share one.
    number: usize,
    /// The UUID of the GPU, then that of the slice.
    uuids: Vec<String>,
    /// The index or UUID that programs get in their variables.
    name: String,
    /// The profile of a MIG slice, such as `3g.20gb`.
    profile: Option<String>,
    /// Its device file. NVIDIA's driver does not tell it.
    file: Option<PathBuf>,
    /// It is gone, and only holds its position.
    is_missing: bool,
}

impl ListedGpu {
    fn identity(&self) -> String {
        self.file.as_ref().map_or_else(|| self.name.clone(), |file| file.display().to_string())
    }
}

/// Whose conventions programs follow to choose among the devices.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum DeviceVendor {
    #[default]
    Nvidia,
    Amd,
    Other,
}

/// GPUs of a machine, in the order of `nvidia-smi`.
#[derive(Debug, Clone, Default)]
pub(crate) struct GpuList {
    gpus: Vec<ListedGpu>,
    /// The first number that no GPU of the machine has.
    beyond: usize,
    vendor: DeviceVendor,
}

impl GpuList {
    /// All GPUs of NVIDIA, or else all of AMD. `listing` is what `nvidia-smi -L` prints, if that works.
    pub(crate) fn detect(listing: Option<&str>, root: &Path) -> Self {
        let nvidia = nvidia_gpus(listing, root);
        let amd = if nvidia.is_empty() { amd_gpus(root) } else { Vec::new() };
        if amd.is_empty() {
            Self::new(nvidia, DeviceVendor::Nvidia)
        } else {
            Self::new(amd, DeviceVendor::Amd)
        }
    }

    /// The devices of the kind that a pool names.
    pub(crate) fn detect_kind(accelerator: Option<&Accelerator>, listing: Option<&str>, root: &Path) -> Self {
        match accelerator {
            None => Self::detect(listing, root),
            Some(Accelerator { devices: Some(pattern), .. }) => {
                Self::new(find_device_files(pattern, root), DeviceVendor::Other)
            }
            Some(named) if named.is_nvidia() => {
                let mut all = Self::new(nvidia_gpus(listing, root), DeviceVendor::Nvidia);
                all.gpus.retain(|gpu| {
                    gpu.profile.is_some() == (named.kind == Accelerator::MIG)
                        && (named.profile.is_none() || named.profile == gpu.profile)
                });
                all
            }
            Some(_) => Self::new(amd_gpus(root), DeviceVendor::Amd),
        }
    }

    fn new(gpus: Vec<ListedGpu>, vendor: DeviceVendor) -> Self {
        Self { beyond: gpus.last().map_or(0, |last| last.number + 1), gpus, vendor }
    }

    pub(crate) fn count(&self) -> usize {
        self.gpus.len()
    }

    pub(crate) fn identities(&self) -> Vec<String> {
        self.gpus.iter().map(ListedGpu::identity).collect()
    }

    /// A list of exactly these devices, with placeholders for missing ones. Otherwise a device that appears or vanishes would
    /// shift the numbers, and two runs could get the same device.
    pub(crate) fn pin_to(&self, identities: &[String]) -> Self {
        let find = |(number, identity): (usize, &String)| match self
            .gpus
            .iter()
            .find(|gpu| gpu.identity() == *identity)
        {
            Some(found) => ListedGpu { number, ..found.clone() },
            None => ListedGpu { name: identity.clone(), is_missing: true, ..numbered(number) },
        };
        Self { gpus: identities.iter().enumerate().map(find).collect(), ..*self }
    }

    pub(crate) fn first_missing(&self) -> Option<&str> {
        self.gpus.iter().find(|gpu| gpu.is_missing).map(|gpu| gpu.name.as_str())
    }

    pub(crate) fn is_amd(&self) -> bool {
        self.vendor == DeviceVendor::Amd
    }

    pub(crate) fn is_nvidia(&self) -> bool {
        self.vendor == DeviceVendor::Nvidia
    }

    /// The name and the file of each device that has one.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&str, &Path)> {
        self.gpus.iter().filter_map(|gpu| Some((gpu.name.as_str(), gpu.file.as_deref()?)))
    }

    /// The text for each device, with `{id}` and `{path}` filled in, joined by commas.
    pub(crate) fn format_each(&self, text: &str) -> String {
        let of_one = |gpu: &ListedGpu| {
            let path = gpu.file.as_deref().map(Path::to_string_lossy).unwrap_or_default();
            text.replace("{id}", &gpu.name).replace("{path}", &path)
        };
        self.gpus.iter().map(of_one).collect::<Vec<_>>().join(",")
    }

    /// The GPUs at these positions, counted from 0 again. A position beyond the list gets a number that no GPU has.
    pub(crate) fn at(&self, positions: &[usize]) -> Self {
        let missing = |at: usize| ListedGpu {
            name: (self.beyond + at - self.count()).to_string(),
            ..ListedGpu::default()
        };
        let gpus = positions.iter().map(|at| self.gpus.get(*at).cloned().unwrap_or_else(|| missing(*at)));
        Self { gpus: gpus.enumerate().map(|(number, gpu)| ListedGpu { number, ..gpu }).collect(), ..*self }
    }

    /// The GPUs that a program sees among these, if its variables have the values of `value_of`.
    pub(crate) fn filter_visible(self, value_of: impl Fn(&str) -> Option<String>) -> Self {
        let of_cuda = value_of(env_vars::CUDA_VISIBLE_DEVICES);
        // HIP chooses among the GPUs that ROCr shows.
        let values = match self.vendor {
            DeviceVendor::Amd => [
                value_of(env_vars::ROCR_VISIBLE_DEVICES),
                value_of(env_vars::HIP_VISIBLE_DEVICES).or(of_cuda),
            ],
            DeviceVendor::Nvidia => [of_cuda, None],
            DeviceVendor::Other => [None, None],
        };
        values.into_iter().flatten().fold(self, |list, value| list.select_named(&value))
    }

    /// As in CUDA, an entry is a number or the beginning of a UUID, and the first one that names no GPU ends the list.
    fn select_named(&self, value: &str) -> Self {
        let mut positions = Vec::new();
        for entry in value.split(',').map(str::trim) {
            let is_named = |gpu: &ListedGpu| {
                entry.parse() == Ok(gpu.number)
                    || entry.len() > "GPU-".len() && gpu.uuids.iter().any(|uuid| uuid.starts_with(entry))
            };
            let named = (0..self.count()).filter(|at| is_named(&self.gpus[*at]) && !positions.contains(at));
            let named: Vec<usize> = named.collect();
            if named.is_empty() {
                break;
            }
            positions.extend(named);
        }
        self.at(&positions)
    }

    /// The variables with which a program sees these GPUs and no others.
    pub(crate) fn variables(&self) -> Vec<(&'static str, String)> {
        let names = self.format_each("{id}");
        let files = (env_vars::TIDEGATE_DEVICES, self.format_each("{path}"));
        if self.vendor == DeviceVendor::Other {
            return vec![files];
        }
        if self.is_amd() {
            let from_zero = (0..self.count()).map(|number| number.to_string()).collect::<Vec<_>>().join(",");
            return vec![
                (env_vars::ROCR_VISIBLE_DEVICES, names),
                (env_vars::HIP_VISIBLE_DEVICES, from_zero.clone()),
                (env_vars::CUDA_VISIBLE_DEVICES, from_zero),
                files,
            ];
        }
        let for_containers = if names.is_empty() { "void".to_owned() } else { names.clone() };
        vec![(env_vars::CUDA_VISIBLE_DEVICES, names), (env_vars::NVIDIA_VISIBLE_DEVICES, for_containers)]
    }
}

fn numbered(number: usize) -> ListedGpu {
    ListedGpu { number, name: number.to_string(), ..ListedGpu::default() }
}

fn nvidia_gpus(listing: Option<&str>, root: &Path) -> Vec<ListedGpu> {
    listing.map_or_else(|| (0..gpu_devices(root) as usize).map(numbered).collect(), parse_listing)
}

/// Reads lines such as `GPU 0: NVIDIA A100 (UUID: GPU-...)`. The slices of a GPU follow it, indented, and take its place.
fn parse_listing(text: &str) -> Vec<ListedGpu> {
    let (mut gpus, mut whole): (Vec<ListedGpu>, Option<ListedGpu>) = (Vec::new(), None);
    for line in text.lines() {
        let uuid =
            line.split_once("(UUID: ").map(|(_, rest)| rest.trim_end().trim_end_matches(')').to_owned());
        if line.starts_with("GPU ") {
            let number = whole.map_or(0, |before| before.number + 1);
            whole = Some(ListedGpu { uuids: uuid.into_iter().collect(), ..numbered(number) });
            gpus.extend(whole.clone());
        } else if let Some(mut slice) = whole.clone().filter(|_| line.trim_start().starts_with("MIG ")) {
            gpus.pop_if(|last| last.uuids == slice.uuids);
            slice.uuids.extend(uuid);
            slice.profile = line.split_whitespace().nth(1).map(str::to_owned);
            gpus.push(slice);
        }
    }
    // CUDA's numbers differ from those of `nvidia-smi` once there are slices.
    if gpus.iter().any(|gpu| gpu.uuids.len() > 1) {
        for gpu in &mut gpus {
            gpu.name = gpu.uuids.last().unwrap_or(&gpu.name).clone();
        }
    }
    gpus
}

/// The AMD GPUs that ROCm can use, in its order. Its driver also lists processors, and GPUs whose device file a container lacks.
fn amd_gpus(root: &Path) -> Vec<ListedGpu> {
    let usable = |node: fs::DirEntry| {
        let properties = fs::read_to_string(node.path().join("properties")).unwrap_or_default();
        let value = |name: &str| {
            properties.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u32>().ok())
        };
        let file = root.join(format!("dev/dri/renderD{}", value("drm_render_minor ")?));
        let place: u32 = node.file_name().to_str()?.parse().ok()?;
        (value("simd_count ")? > 0 && file.exists()).then_some((place, file))
    };
    let nodes = fs::read_dir(root.join("sys/class/kfd/kfd/topology/nodes")).into_iter().flatten().flatten();
    let mut found: Vec<_> = nodes.filter_map(usable).collect();
    found.sort();
    found
        .into_iter()
        .enumerate()
        .map(|(number, (_, file))| ListedGpu { file: Some(file), ..numbered(number) })
        .collect()
}

/// The device files that fit a pattern. Each is named by what the `*` stands for, which begins with a digit: drivers put files
/// such as `vfio` and `accel_controlD0` beside those of their devices.
fn find_device_files(pattern: &str, root: &Path) -> Vec<ListedGpu> {
    let (folder, last) = pattern.trim_start_matches('/').rsplit_once('/').unwrap_or_default();
    let fitting = |entry: fs::DirEntry| {
        let whole = entry.file_name().into_string().ok()?;
        let file = entry.path();
        let name = match last.split_once('*') {
            Some((before, after)) => whole.strip_prefix(before)?.strip_suffix(after)?,
            None => (whole == last).then_some("0")?,
        };
        (name.starts_with(|c: char| c.is_ascii_digit()) && !file.is_dir())
            .then(|| (name.len(), name.to_owned(), file))
    };
    let mut found: Vec<_> =
        fs::read_dir(root.join(folder)).into_iter().flatten().flatten().filter_map(fitting).collect();
    found.sort();
    found
        .into_iter()
        .enumerate()
        .map(|(number, (_, name, file))| ListedGpu { name, file: Some(file), ..numbered(number) })
        .collect()
}
