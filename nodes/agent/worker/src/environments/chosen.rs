//! The environment that a command runs in.

use std::path::{Path, PathBuf};

use tidegate_os::env_vars;

use super::OwnPackage;
use crate::containers::PreparedImage;

use tidegate_wire::run_text::HOST_PROGRAMS;

/// The environment that a command runs in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ChosenEnvironment {
    /// What users are shown as the run's environment.
    pub(crate) name: String,
    /// The folder whose `bin` comes first on the `PATH`: a virtual or a conda environment.
    pub(crate) venv: Option<PathBuf>,
    /// The environment that the job names by its path. The agent may be root, so only the run's own process looks into it.
    pub(crate) users_path: Option<PathBuf>,
    /// The image in which the command runs, or `None` if it runs on the host.
    pub(crate) image: Option<PreparedImage>,
    /// The run's own virtual environment, layered on `venv` or `users_path`. Used if the run has no overlay.
    pub(crate) layer: Option<PathBuf>,
    /// The packages of a project, which each run installs from its own code.
    pub(crate) own_package: Option<OwnPackage>,
    /// The variables that the environment sets, other than `PATH`.
    pub(super) sets: Vec<(String, String)>,
}

impl ChosenEnvironment {
    pub(super) fn host() -> Self {
        Self { name: HOST_PROGRAMS.to_owned(), ..Self::default() }
    }

    /// Creates a `ChosenEnvironment` for a virtual environment from the node's table of environments.
    pub(super) fn from_venv(name: String, venv: PathBuf) -> Self {
        let sets = vec![(env_vars::VIRTUAL_ENV.to_owned(), venv.display().to_string())];
        Self { name, venv: Some(venv), sets, ..Self::default() }
    }

    pub(super) fn from_users_path(path: &Path) -> Self {
        Self { name: path.display().to_string(), users_path: Some(path.to_owned()), ..Self::default() }
    }

    /// Returns the variables that this environment adds to those of a command. `path` is the node's own `PATH`.
    pub(crate) fn variables(&self, path: &str) -> Vec<(String, String)> {
        let mut variables = self.image.as_ref().map(|image| image.variables.clone()).unwrap_or_default();
        if let Some(venv) = self.venv.as_ref().or(self.users_path.as_ref()) {
            // In an image, the image's own `PATH` follows the environment's.
            let of_image = variables
                .iter()
                .position(|(name, _)| name == env_vars::PATH)
                .map(|at| variables.remove(at).1);
            let own =
                self.layer.iter().chain([venv]).map(|folder| format!("{}:", folder.join("bin").display()));
            let path = own.collect::<String>() + of_image.as_deref().unwrap_or(path);
            variables.push((env_vars::PATH.to_owned(), path));
        }
        variables.extend(self.sets.iter().cloned());
        variables
    }
}
