//! The environments that commands run in: those of the node's table, those that it makes for jobs, or the node's own programs.

mod activation;
mod addresses;
mod chosen;
mod conda_file;
mod conda_steps;
mod disk;
mod from_job;
mod in_image;
mod indexes;
mod layer;
mod log;
mod makers;
pub(crate) mod once;
mod program_choice;
mod programs;
mod project;
mod python_steps;
mod recipe;
mod request;
mod steps;
mod user_caches;
mod uv_workspace;
mod variables;
mod venv_steps;

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock, atomic::AtomicBool},
    time::Duration,
};

use tidegate_os::unix_user::UnixAccount;
use tidegate_spec::EnvironmentRef;
use tidegate_types::message::End;
use tokio::sync::{OnceCell, watch};

use crate::{
    config::{MappedEnvironment, PreparationSettings, WorkerConfig, live::LiveConfig},
    containers::Images,
};

pub(crate) use chosen::ChosenEnvironment;
pub(crate) use log::{LINE_BYTES, PreparationLog, last_lines};
pub(crate) use makers::make_private;
pub(crate) use once::{MadeFolder, list_made_folders, make_once};
pub(crate) use project::OwnPackage;
pub(crate) use request::{BuildError, EnvironmentUser};
pub(crate) use user_caches::AGENTS_OWN;

use recipe::{Described, Recipe};

/// The configured environments, and the folder in which others are made.
#[derive(Debug)]
pub(crate) struct NodeEnvironments {
    live: watch::Sender<Arc<LiveConfig>>,
    settings: PreparationSettings,
    /// The directory in which environments are built. All nodes of the machine share it, and an environment is never
    /// moved.
    folder: PathBuf,
    images: Images,
    uv: Option<PathBuf>,
    /// Variables for commands and for the programs that make environments, such as proxies.
    passed: Vec<(String, String)>,
    /// Whether runs of this node can see GPUs.
    has_gpus: bool,
    /// The version of CUDA that the node's driver supports, cached after the first query.
    cuda: OnceCell<String>,
    /// The folder of this node.
    node: PathBuf,
    /// Whether runs without an image can have an overlay, cached after the first test.
    can_overlay: OnceLock<bool>,
    /// The pauses before the retries after a network error.
    pauses: Vec<Duration>,
    /// Whether the users' caches should be measured against the limit again.
    may_have_grown: AtomicBool,
    /// Whether the last probe has found a Python with `venv`. `None` before the first probe.
    has_venv: Mutex<Option<bool>>,
}

impl NodeEnvironments {
    pub(crate) fn new(config: &WorkerConfig, folder: PathBuf) -> Self {
        Self {
            live: watch::Sender::new(Arc::new(LiveConfig::of(config))),
            settings: config.preparation.clone(),
            images: Images::new(config.preparation.clone(), folder.join("images")),
            folder,
            uv: config.uv.clone(),
            passed: config.resolve_passed_variables(),
            has_gpus: config.capacity.gpu_milli > 0 || config.machine_gpus.is_none(),
            cuda: OnceCell::new(),
            node: config.folder.clone(),
            can_overlay: OnceLock::new(),
            pauses: programs::PAUSES.to_vec(),
            may_have_grown: AtomicBool::new(false),
            has_venv: Mutex::default(),
        }
    }

    /// Returns the current values of the configuration keys that the leader can change.
    pub(crate) fn live(&self) -> Arc<LiveConfig> {
        self.live.borrow().clone()
    }

    pub(crate) fn configure(&self, live: LiveConfig) {
        self.live.send_replace(Arc::new(live));
    }

    /// Returns the directory in which the machine keeps what runs share, such as environments.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the directory in which environments are built, if `chosen` is one of the environments in it.
    pub(crate) fn folder_of(&self, chosen: &ChosenEnvironment) -> Option<&Path> {
        chosen.venv.as_ref().filter(|venv| venv.starts_with(&self.folder)).map(|_| self.folder.as_path())
    }

    /// Returns `true` if `venv` was built by a run of `account`, who can therefore change it.
    pub(crate) fn is_built_by(&self, venv: &Path, account: &UnixAccount) -> bool {
        let name = venv.strip_prefix(&self.folder).unwrap_or(Path::new("")).to_string_lossy();
        name.starts_with(&format!("u{}-", account.number()))
    }

    /// Returns the environment for `wanted` if it can be chosen without waiting: an existing one, or the host's
    /// programs. Returns `None` if it may have to be built.
    pub(crate) fn available(&self, wanted: &EnvironmentRef) -> Option<Result<ChosenEnvironment, End>> {
        if wanted.is_host() {
            return Some(Ok(ChosenEnvironment::host()));
        }
        if let Some(path) = wanted.existing_path() {
            return Some(Ok(ChosenEnvironment::from_users_path(path)));
        }
        let live = self.live();
        match in_table(&live, wanted) {
            Some((key, MappedEnvironment::Existing { venv })) => Some(use_existing(key, venv)),
            Some((_, MappedEnvironment::Built { .. })) | None => None,
        }
    }

    /// Finds the environment for `wanted`, or builds it. Dropping the future cancels the build. `again` is the name of
    /// a run that requests a fresh build.
    ///
    /// # Errors
    ///
    /// How the attempt ends that needs the environment.
    pub(crate) async fn choose(
        &self,
        wanted: &EnvironmentRef,
        requester: EnvironmentUser<'_>,
        again: Option<&str>,
    ) -> Result<ChosenEnvironment, End> {
        if let Some(chosen) = self.available(wanted) {
            return chosen;
        }
        let live = self.live();
        match in_table(&live, wanted) {
            Some((key, MappedEnvironment::Built { packages, python })) => {
                let content = Described::Packages { python: python.clone(), requirements: packages.clone() };
                // The administrator chose these packages, so all Unix users can share one environment.
                let requester = EnvironmentUser { account: None, ..requester };
                let (place, digest) = self.make(key, &Recipe::of(content), None, requester, again).await?;
                let name = format!("{key}: {} (built by uv, {digest})", packages.join(" "));
                Ok(ChosenEnvironment::from_venv(name, place))
            }
            _ => self.resolve_described(wanted, requester, again).await,
        }
    }
}

fn in_table<'a>(
    live: &'a LiveConfig,
    wanted: &EnvironmentRef,
) -> Option<(&'a String, &'a MappedEnvironment)> {
    wanted.lookup_keys().iter().find_map(|key| live.environments.get_key_value(key))
}

fn use_existing(key: &str, venv: &Path) -> Result<ChosenEnvironment, End> {
    if venv.join("bin").is_dir() {
        Ok(ChosenEnvironment::from_venv(format!("{key}: {}", venv.display()), venv.to_owned()))
    } else {
        Err(End::CannotStart {
            reason: format!(
                "environment {key} is mapped to {}, which is not a virtual environment: it has no directory `bin`",
                venv.display()
            ),
        })
    }
}

impl BuildError {
    fn into_end(self, name: &str) -> End {
        let what = if name == from_job::NAMELESS {
            "its environment".to_owned()
        } else {
            format!("environment {name}")
        };
        match self {
            BuildError::NoProgram { program, error } => {
                let name = program.file_name().unwrap_or_default().display();
                let reason = format!(
                    "{what} must be made, but {} cannot be started ({error}): install {name} on this node, or set \
                     its path in the server's file (`workers.uv` or `preparation.conda_program`)",
                    program.display()
                );
                End::CannotStart { reason }
            }
            BuildError::Refused { step, last_lines } => {
                End::CannotStart { reason: format!("{what} cannot be built: {step} failed: {last_lines}") }
            }
            BuildError::Io { what: step, error } => {
                End::System { reason: format!("{what} cannot be built: cannot {step}: {error}") }
            }
        }
    }
}

#[cfg(test)]
mod tests;
