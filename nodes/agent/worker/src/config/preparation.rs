//! The settings that control which environments a node builds for runs.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tidegate_os::search_path::{CONDA_PROGRAMS, CONTAINER_PROGRAMS, find_tool, find_uv};
use tidegate_spec::OutsideAccess;
use tidegate_types::build_tools::BuildTools;

/// Which environments a node makes for runs, and from where.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PreparationSettings {
    /// Whether to build the conda environments and install the Python packages that jobs name.
    pub conda: bool,
    /// Whether to run commands in the container images that jobs name.
    pub containers: bool,
    /// The program that makes conda environments. Default: `micromamba`, `mamba` or `conda` in `PATH`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conda_program: Option<PathBuf>,
    /// The program that fetches and builds images. Default: `podman` or `docker` in `PATH`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_program: Option<PathBuf>,
    /// The maximum MiB that environments, images and fetched contents may take together on a machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_mib: Option<u64>,
    /// A folder that all machines have at this path, for downloaded packages and images.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_folder: Option<PathBuf>,
    pub outside: OutsideAccess,
}

impl Default for PreparationSettings {
    fn default() -> Self {
        Self {
            conda: true,
            containers: true,
            conda_program: None,
            container_program: None,
            limit_mib: None,
            shared_folder: None,
            outside: OutsideAccess::default(),
        }
    }
}

impl PreparationSettings {
    /// Searches this machine for the programs that build environments. `uv` is the configured path of that program.
    pub fn find_tools(&self, uv: Option<&Path>) -> BuildTools {
        let installer = BuildTools::PIP.union(BuildTools::PYTHONS);
        let found = [
            (find_uv(uv), installer.union(BuildTools::UV)),
            (find_tool(self.conda_program.as_deref(), &CONDA_PROGRAMS), installer.union(BuildTools::CONDA)),
            (find_tool(self.container_program.as_deref(), &CONTAINER_PROGRAMS), BuildTools::CONTAINERS),
        ];
        let found = found.into_iter().filter_map(|(program, tools)| program.map(|_| tools));
        found.fold(BuildTools::NONE, BuildTools::union)
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
