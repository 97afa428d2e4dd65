//! Chooses the program that makes an environment on this node.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use tidegate_os::{
    command::{CommandAnswer, ask},
    env_vars,
    search_path::find_program,
};
use tidegate_scheduler::message::End;

use super::{
    EnvironmentUser, NodeEnvironments,
    conda_file::{CondaFileContent, PipPackages},
    described::{Described, refuse},
    once::is_ready,
    recipe::Recipe,
};
use crate::threads::spawn_blocking;

/// Programs that make conda environments, the fastest first.
const CONDA_PROGRAMS: [&str; 3] = ["micromamba", "mamba", "conda"];
const NVIDIA_SMI: Duration = Duration::from_secs(15);

impl NodeEnvironments {
    /// How an environment is made here, and by which program. One that exists is used, even if another program would be chosen now.
    pub(super) async fn recipe(
        &self,
        described: &Described,
        for_image: bool,
        requester: EnvironmentUser<'_>,
    ) -> Result<(Recipe, PathBuf), End> {
        let uv = self.uv.clone().or_else(|| find_program(&["uv"]));
        let (by_uv, by_conda) = match described {
            Described::Project { pyproject, lock } => {
                let (pyproject, lock) = (pyproject.clone(), lock.clone());
                let recipe = Recipe::Project { pyproject, lock, own_python: for_image };
                return recipe_of(recipe, uv, "uv");
            }
            Described::Conda(content) => {
                let packages = content.without_conda().map(|PipPackages { python, requirements }| {
                    // An image does not have the Python of the host.
                    Recipe::Packages { python, requirements, own_python: for_image }
                });
                (packages.zip(uv), self.conda_recipe(content).await)
            }
        };
        let made = by_uv.iter().chain(by_conda.as_ref().ok());
        if let Some(made) = made.into_iter().find(|(recipe, _)| is_ready(&self.place(recipe, requester).0)) {
            return Ok(made.clone());
        }
        match (by_uv, by_conda) {
            (Some((recipe, uv)), Ok(conda)) => {
                if self.has_python(&recipe, &uv, requester).await {
                    Ok((recipe, uv))
                } else {
                    Ok(conda)
                }
            }
            (Some(by_uv), Err(_)) => Ok(by_uv),
            (None, by_conda) => by_conda,
        }
    }

    async fn conda_recipe(&self, content: &CondaFileContent) -> Result<(Recipe, PathBuf), End> {
        let content = content.clone().with_local_channels(&self.settings.outside);
        let CondaFileContent { channels, packages, pip, .. } =
            content.map_err(|error| refuse(format!("the environment of the job: {error}")))?;
        let program = self.settings.conda_program.clone().or_else(|| find_program(&CONDA_PROGRAMS));
        let cuda = if program.is_some() { self.cuda().await.to_owned() } else { String::new() };
        recipe_of(Recipe::Conda { channels, packages, pip, cuda }, program, "micromamba")
    }

    /// Whether `uv` can use a Python that is on this machine.
    async fn has_python(&self, recipe: &Recipe, uv: &Path, requester: EnvironmentUser<'_>) -> bool {
        let Recipe::Packages { python, own_python: false, .. } = recipe else { return false };
        let maker = self.maker(uv.to_owned(), requester);
        let mut find = maker.programs.command(uv, Path::new("/"));
        find.args(["python", "find", "--no-python-downloads"]).args(python);
        let status = find.stdout(Stdio::null()).stderr(Stdio::null()).status().await;
        status.is_ok_and(|status| status.success())
    }

    /// The version of CUDA for conda packages: that of the driver if runs see GPUs, and else none.
    async fn cuda(&self) -> &str {
        let own = self
            .passed
            .iter()
            .find(|(name, _)| name == env_vars::CONDA_OVERRIDE_CUDA)
            .map(|(_, value)| value.clone());
        let find = || async {
            match own.or_else(|| std::env::var(env_vars::CONDA_OVERRIDE_CUDA).ok()) {
                Some(own) => own,
                None if !self.has_gpus => String::new(),
                None => spawn_blocking(ask_driver).await.unwrap_or_default(),
            }
        };
        self.cuda.get_or_init(find).await
    }
}

fn ask_driver() -> String {
    match ask(&mut Command::new("nvidia-smi"), NVIDIA_SMI) {
        Ok(CommandAnswer { succeeded: true, text: Some(text) }) => {
            cuda_version(&text).unwrap_or_default().to_owned()
        }
        _ => String::new(),
    }
}

/// The version in the table that `nvidia-smi` prints: `CUDA Version: 12.4`.
fn cuda_version(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("CUDA Version:")?;
    let version = rest.trim_start().split(|one: char| !one.is_ascii_digit() && one != '.').next()?;
    Some(version).filter(|version| !version.is_empty())
}

fn recipe_of(recipe: Recipe, program: Option<PathBuf>, usual: &str) -> Result<(Recipe, PathBuf), End> {
    program.map(|program| (recipe, program)).ok_or_else(|| {
        refuse(format!(
            "this node has no program that can make the environment of the job: install {usual} there, or set its path in the \
             server's file (`workers.uv` or `preparation.conda_program`)"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drivers_version_of_cuda_is_found() {
        let text = "| NVIDIA-SMI 550.54.15   Driver Version: 550.54.15   CUDA Version: 12.4     |\n";
        assert_eq!(cuda_version(text), Some("12.4"));
        assert_eq!(cuda_version("| CUDA Version: N/A |"), None);
    }
}
