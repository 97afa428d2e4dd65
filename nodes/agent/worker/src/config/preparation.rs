//! The settings that control which environments a node builds for runs.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    process::Command,
    sync::Mutex,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use tidegate_os::{
    command::run_with_timeout,
    locked,
    search_path::{CONDA_PROGRAMS, CONTAINER_PROGRAMS, find_tool, find_uv},
};
use tidegate_spec::OutsideAccess;
use tidegate_types::build_tools::BuildTools;

/// How long docker's engine may take to answer. A client that cannot reach one says so at once.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the answer is remembered, since each submission asks for the tools.
const ENGINE_INTERVAL: Duration = Duration::from_secs(30);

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
        let engine = find_tool(self.container_program.as_deref(), &CONTAINER_PROGRAMS);
        let found = [
            (find_uv(uv), installer.union(BuildTools::UV)),
            (find_tool(self.conda_program.as_deref(), &CONDA_PROGRAMS), installer.union(BuildTools::CONDA)),
            (engine.filter(|program| reaches_engine(program)), BuildTools::CONTAINERS),
        ];
        let found = found.into_iter().filter_map(|(program, tools)| program.map(|_| tools));
        found.fold(BuildTools::NONE, BuildTools::union)
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Returns `false` if `program` is a `docker` client whose daemon is not running, or is closed to this user.
fn reaches_engine(program: &Path) -> bool {
    static ANSWERS: Mutex<BTreeMap<PathBuf, (Instant, bool)>> = Mutex::new(BTreeMap::new());
    if !program.ends_with("docker") {
        return true;
    }
    let mut answers = locked(&ANSWERS);
    if let Some((_, is_reached)) = answers.get(program).filter(|(at, _)| at.elapsed() < ENGINE_INTERVAL) {
        return *is_reached;
    }

    let is_reached = match run_with_timeout(Command::new(program).arg("version"), ENGINE_TIMEOUT) {
        Ok(answer) => answer.succeeded,
        // A daemon that is busy or starting must not make a pool refuse its jobs.
        Err(error) => error.kind() == io::ErrorKind::TimedOut,
    };
    answers.insert(program.to_owned(), (Instant::now(), is_reached));
    is_reached
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_docker_client_counts_only_if_it_reaches_its_engine() {
        for (mock, is_tool) in [("/bin/true", true), ("/bin/false", false)] {
            let folder = tempfile::tempdir().unwrap();
            let program = folder.path().join("docker");
            std::os::unix::fs::symlink(mock, &program).unwrap();
            let settings = PreparationSettings { container_program: Some(program), ..Default::default() };
            assert_eq!(settings.find_tools(None).overlaps(BuildTools::CONTAINERS), is_tool, "{mock}");
        }
    }
}
