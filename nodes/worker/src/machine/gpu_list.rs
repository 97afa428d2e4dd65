//! Which GPUs a machine has, and the variables that show some of them to a program.

use std::{fs, path::Path};

use tidegate_os::env_vars;

use super::gpu_devices;

/// The variables by which people give a program some of the GPUs.
pub(crate) const LIMITING: [&str; 3] =
    [env_vars::CUDA_VISIBLE_DEVICES, env_vars::ROCR_VISIBLE_DEVICES, env_vars::HIP_VISIBLE_DEVICES];

/// A whole GPU, or a MIG slice.
#[derive(Debug, Clone, Default)]
struct ListedGpu {
    /// The number that means it in a variable. The slices of a GPU share one.
    number: usize,
    /// The UUID of the GPU, then that of the slice.
    uuids: Vec<String>,
    /// What programs are told.
    name: String,
}

/// GPUs of a machine, in the order of `nvidia-smi`.
#[derive(Debug, Clone, Default)]
pub(crate) struct GpuList {
    gpus: Vec<ListedGpu>,
    /// The first number that no GPU of the machine has.
    beyond: usize,
    is_amd: bool,
}

impl GpuList {
    /// All GPUs of the machine. `listing` is what `nvidia-smi -L` prints, if that works.
    pub(crate) fn of_machine(listing: Option<&str>, root: &Path) -> Self {
        let numbered = |count: usize| -> Vec<ListedGpu> {
            (0..count)
                .map(|number| ListedGpu { number, uuids: Vec::new(), name: number.to_string() })
                .collect()
        };
        let nvidia = listing.map_or_else(|| numbered(gpu_devices(root) as usize), listed);
        let amd = if nvidia.is_empty() { amd_gpus(root) } else { 0 };
        let gpus = if amd > 0 { numbered(amd) } else { nvidia };
        Self { beyond: gpus.last().map_or(0, |last| last.number + 1), gpus, is_amd: amd > 0 }
    }

    pub(crate) fn count(&self) -> usize {
        self.gpus.len()
    }

    pub(crate) fn is_amd(&self) -> bool {
        self.is_amd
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
    pub(crate) fn limited(self, value_of: impl Fn(&str) -> Option<String>) -> Self {
        let of_cuda = value_of(env_vars::CUDA_VISIBLE_DEVICES);
        // HIP chooses among the GPUs that ROCr shows.
        let values = if self.is_amd {
            [value_of(env_vars::ROCR_VISIBLE_DEVICES), value_of(env_vars::HIP_VISIBLE_DEVICES).or(of_cuda)]
        } else {
            [of_cuda, None]
        };
        values.into_iter().flatten().fold(self, |list, value| list.named_in(&value))
    }

    /// As in CUDA, an entry is a number or the beginning of a UUID, and the first one that names no GPU ends the list.
    fn named_in(&self, value: &str) -> Self {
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
        let names = self.gpus.iter().map(|gpu| gpu.name.as_str()).collect::<Vec<_>>().join(",");
        if self.is_amd {
            let from_zero = (0..self.count()).map(|number| number.to_string()).collect::<Vec<_>>().join(",");
            return vec![
                (env_vars::ROCR_VISIBLE_DEVICES, names),
                (env_vars::HIP_VISIBLE_DEVICES, from_zero.clone()),
                (env_vars::CUDA_VISIBLE_DEVICES, from_zero),
            ];
        }
        let for_containers = if names.is_empty() { "void".to_owned() } else { names.clone() };
        vec![(env_vars::CUDA_VISIBLE_DEVICES, names), (env_vars::NVIDIA_VISIBLE_DEVICES, for_containers)]
    }
}

/// Reads lines such as `GPU 0: NVIDIA A100 (UUID: GPU-...)`. The slices of a GPU follow it, indented, and take its place.
fn listed(text: &str) -> Vec<ListedGpu> {
    let (mut gpus, mut whole): (Vec<ListedGpu>, Option<ListedGpu>) = (Vec::new(), None);
    for line in text.lines() {
        let uuid =
            line.split_once("(UUID: ").map(|(_, rest)| rest.trim_end().trim_end_matches(')').to_owned());
        if line.starts_with("GPU ") {
            let number = whole.map_or(0, |before| before.number + 1);
            whole = Some(ListedGpu { number, uuids: uuid.into_iter().collect(), name: number.to_string() });
            gpus.extend(whole.clone());
        } else if let Some(mut slice) = whole.clone().filter(|_| line.trim_start().starts_with("MIG ")) {
            gpus.pop_if(|last| last.uuids == slice.uuids);
            slice.uuids.extend(uuid);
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

/// Number of AMD GPUs that ROCm can use. Its driver also lists processors, and GPUs whose device file a container lacks.
fn amd_gpus(root: &Path) -> usize {
    let is_usable = |node: &fs::DirEntry| {
        let properties = fs::read_to_string(node.path().join("properties")).unwrap_or_default();
        let value = |name: &str| {
            properties.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u32>().ok())
        };
        value("simd_count ").is_some_and(|count| count > 0)
            && value("drm_render_minor ")
                .is_some_and(|minor| root.join(format!("dev/dri/renderD{minor}")).exists())
    };
    let nodes = fs::read_dir(root.join("sys/class/kfd/kfd/topology/nodes")).into_iter().flatten().flatten();
    nodes.filter(is_usable).count()
}
