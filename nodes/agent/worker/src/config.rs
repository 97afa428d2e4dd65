//! The configuration of a worker: a TOML file.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tidegate_os::search_path::resolve_program;
use tidegate_types::resources::Resources;

use crate::{error::WorkerError, health::HealthCheckSettings};

pub(crate) mod live;
mod preparation;

pub use preparation::PreparationSettings;

/// The maximum size of a configuration file, in bytes.
const FILE_MAX_BYTES: u64 = 1 << 20;

/// The configuration of a worker. Paths are absolute, or relative to the file's folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WorkerConfig {
    /// The node's number. Its certificate is for `n<number>`.
    pub node: u64,
    /// The node's folder: attempts, cache, files of the keeper. Created if absent.
    pub folder: PathBuf,
    /// The cluster's name, as in its certificates.
    pub cluster: String,
    /// The address file: one line `ip:port` for each controller. The worker stays connected to all of them. The file is read
    /// again every two seconds. Empty lines and lines that begin with `#` are skipped.
    pub controller_file: PathBuf,
    /// The node's certificate and key, in one PEM file that only its owner may read.
    pub identity: PathBuf,
    /// The certificate of the cluster's CA, in PEM.
    pub ca: PathBuf,
    /// Whether the machine joined the cluster by itself. If so, its GPUs are checked, and controllers refuse clones of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joined: bool,
    /// The address at which other nodes reach this node, for distributed runs. Default: the address from which the node
    /// connects to the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The program whose subcommand `keeper` is the keeper. Default: this program itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keeper_program: Option<PathBuf>,
    /// What the node offers, according to its VM size.
    pub capacity: Capacity,
    /// The GPUs of the machine, which its nodes share. Default: those with a device file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_gpus: Option<MachineGpus>,
    /// What counts as a GPU, as the pool names it. Default: NVIDIA's GPUs and their slices, or else those of AMD.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accelerator: Option<tidegate_spec::Accelerator>,
    /// The device files or UUIDs of the accelerators, as found when the machine joined. The scheduler's device numbers index
    /// this list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// The node leaves the cluster after this many seconds without a leader and without a live run.
    #[serde(default = "default_leave_after")]
    pub leave_after: u64,
    /// The MiB kept of each of a run's standard output and standard error, half from the start and half from the end. 0
    /// means no limit.
    #[serde(default = "default_log_limit")]
    pub log_limit_mib: u64,
    /// The size limit, in MiB, of the cache that keeps fetched contents for later runs.
    #[serde(default = "default_store_limit")]
    pub store_limit_mib: u64,
    /// Where fetched contents are kept. Default: `cache` in the node's folder. No other worker may use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<PathBuf>,
    /// Where environments are built. Default: `envs` in the node's folder. Workers on one machine may share it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environments_folder: Option<PathBuf>,
    /// MiB that must be free on the node's disk before a run is prepared.
    #[serde(default = "default_keep_free")]
    pub keep_free_mib: u64,
    /// The program `uv`, which builds environments. Default: the one in `PATH`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uv: Option<PathBuf>,
    /// Environment variables for commands and `uv`, in addition to `PATH`, `HOME` and the like. Each entry is
    /// `NAME=value`, or just `NAME` to pass on the worker's own value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pass_environment: Vec<String>,
    /// The environments of this node, by the names or images that jobs use for them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub environments: BTreeMap<String, MappedEnvironment>,
    /// Which environments the node makes for jobs that describe one.
    #[serde(default, skip_serializing_if = "PreparationSettings::is_default")]
    pub preparation: PreparationSettings,
    /// The operator's command that checks the machine before and after each run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheckSettings>,
}

/// The resources that a node offers to runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Capacity {
    pub vcpu: u32,
    pub memory_mib: u64,
    /// The GPUs that the node offers, in thousandths of one GPU.
    #[serde(default)]
    pub gpu_milli: u32,
}

/// The GPUs of a machine, which its nodes share. The files of earlier releases have further keys here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineGpus {
    pub count: usize,
}

/// The environment that a name or an image stands for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub enum MappedEnvironment {
    /// A virtual environment that exists.
    Existing { venv: PathBuf },
    /// A virtual environment that `uv` builds when it is first needed.
    Built {
        /// The packages to install, as for `uv pip install`.
        packages: Vec<String>,
        /// A version of Python, or a path to one. Default: any version.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        python: Option<String>,
    },
}

fn default_leave_after() -> u64 {
    600
}

fn default_log_limit() -> u64 {
    256
}

fn default_store_limit() -> u64 {
    20 << 10
}

fn default_keep_free() -> u64 {
    16
}

impl WorkerConfig {
    /// Reads a configuration file.
    ///
    /// # Errors
    ///
    /// The file cannot be read, is no TOML, or has an unknown key or an invalid value. The error names the line.
    pub fn load(path: &Path) -> Result<Self, WorkerError> {
        let text =
            read(path).map_err(WorkerError::doing(format!("read the configuration {}", path.display())))?;
        let mut config: Self = toml::from_str(&text)
            .map_err(|error| WorkerError::Config { path: path.to_owned(), what: error.to_string() })?;
        let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let folder =
            folder.canonicalize().map_err(WorkerError::doing(format!("resolve {}", folder.display())))?;
        config.resolve(&folder);
        Ok(config)
    }

    /// Serializes the configuration to TOML that [`WorkerConfig::load`] can read.
    ///
    /// # Errors
    ///
    /// A path is not UTF-8.
    pub fn to_toml(&self) -> Result<String, WorkerError> {
        toml::to_string(self)
            .map_err(|error| WorkerError::Config { path: PathBuf::new(), what: error.to_string() })
    }

    /// Creates a configuration with default settings.
    pub fn new(
        node: u64,
        cluster: impl Into<String>,
        folder: impl Into<PathBuf>,
        capacity: &Resources,
    ) -> Self {
        let folder = folder.into();
        let Resources { vcpu, memory_mib, gpu_milli } = *capacity;
        Self {
            node,
            cluster: cluster.into(),
            controller_file: folder.join("controllers"),
            identity: folder.join("identity.pem"),
            ca: folder.join("ca.pem"),
            folder,
            joined: false,
            address: None,
            keeper_program: None,
            capacity: Capacity { vcpu, memory_mib, gpu_milli },
            machine_gpus: None,
            accelerator: None,
            devices: Vec::new(),
            leave_after: default_leave_after(),
            log_limit_mib: default_log_limit(),
            store_limit_mib: default_store_limit(),
            cache: None,
            environments_folder: None,
            keep_free_mib: default_keep_free(),
            uv: None,
            pass_environment: Vec::new(),
            environments: BTreeMap::new(),
            preparation: PreparationSettings::default(),
            health_check: None,
        }
    }

    /// Returns the names and values of the variables in `pass_environment`, for commands and `uv`. A bare name that is
    /// not set in the worker's environment is skipped.
    pub(crate) fn resolve_passed_variables(&self) -> Vec<(String, String)> {
        let with_value = |entry: &String| match entry.split_once('=') {
            Some((name, value)) => Some((name.to_owned(), value.to_owned())),
            // Skip values that are not UTF-8, which are rare and cannot be sent to the keeper.
            None => Some((entry.clone(), std::env::var(entry).ok()?)),
        };
        self.pass_environment.iter().filter_map(with_value).collect()
    }

    fn resolve(&mut self, folder: &Path) {
        let paths = [&mut self.folder, &mut self.controller_file, &mut self.identity, &mut self.ca];
        let maybe = [&mut self.keeper_program, &mut self.cache, &mut self.environments_folder];
        let PreparationSettings { conda_program, container_program, .. } = &mut self.preparation;
        let venvs = self.environments.values_mut().filter_map(|environment| match environment {
            MappedEnvironment::Existing { venv } => Some(venv),
            MappedEnvironment::Built { .. } => None,
        });
        for program in [&mut self.uv, conda_program, container_program] {
            resolve_program(program, folder);
        }
        for path in paths.into_iter().chain(maybe.into_iter().flatten()).chain(venvs) {
            *path = folder.join(&*path);
        }
    }
}

fn read(path: &Path) -> io::Result<String> {
    let bytes = std::fs::metadata(path)?.len();
    if bytes > FILE_MAX_BYTES {
        let what = format!("it has {bytes} bytes, more than the limit of {FILE_MAX_BYTES}");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
    }
    std::fs::read_to_string(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<WorkerConfig, String> {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("worker.toml");
        std::fs::write(&path, text).unwrap();
        WorkerConfig::load(&path)
            .map_err(|error| error.to_string().replace(&temp.path().display().to_string(), "T"))
    }

    const REQUIRED: &str = "node = 7\nfolder = \"/n\"\ncluster = \"c\"\ncontroller_file = \"/c\"\nidentity = \"id.pem\"\nca = \"/ca\"\n";

    #[test]
    fn minimal_config_is_valid_and_round_trips() {
        let text = format!(
            "{REQUIRED}capacity = {{ vcpu = 4, memory_mib = 1024 }}\n[environments]\nsk = {{ packages = [\"numpy\"] }}\npy = {{ venv = \"/v\" }}\n"
        );
        let config = load(&text).unwrap();
        assert_eq!((config.leave_after, config.log_limit_mib), (600, 256));
        assert!(config.identity.is_absolute() && config.identity.ends_with("id.pem"));
        assert_eq!(config.environments["py"], MappedEnvironment::Existing { venv: "/v".into() });
        assert_eq!(load(&config.to_toml().unwrap()).unwrap(), config);
    }

    #[test]
    fn variables_are_passed_by_name_or_with_their_value() {
        let mut config = WorkerConfig::new(1, "c", "/n", &Resources::default());
        config.pass_environment = ["A=b=c", "PATH", "NO_SUCH_VARIABLE"].map(str::to_owned).into();
        let passed = config.resolve_passed_variables();
        assert_eq!(passed[0], ("A".to_owned(), "b=c".to_owned()));
        assert_eq!(passed[1..], [("PATH".to_owned(), std::env::var("PATH").unwrap())]);
    }

    #[test]
    fn config_error_names_the_file_and_the_line() {
        let unknown =
            load(&format!("{REQUIRED}capacity = {{ vcpu = 4, memory_mib = 1024 }}\nlog_limit = 3\n"))
                .unwrap_err();
        assert!(
            unknown.contains("T/worker.toml") && unknown.contains("line 8") && unknown.contains("log_limit"),
            "{unknown}"
        );
        let absent = load(REQUIRED).unwrap_err();
        assert!(absent.contains("capacity"), "{absent}");
        assert!(load("node = [").is_err());
    }
}
