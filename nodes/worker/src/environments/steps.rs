//! The steps in which programs make an environment.

use std::{
    fs, io,
    os::unix::fs::chown,
    path::{Path, PathBuf},
};

use tidegate_os::env_vars;
use tokio::process::Command;

use super::{
    BuildError, activation,
    once::{keep, on_thread},
    programs::Programs,
    recipe::Recipe,
};
use crate::folder::make;

/// A program that makes environments.
#[derive(Debug)]
pub(super) struct Maker<'a> {
    pub(super) programs: Programs<'a>,
    pub(super) program: PathBuf,
    /// Where the programs keep what they download; `None`: where they do by themselves.
    pub(super) downloads: Option<PathBuf>,
}

impl Maker<'_> {
    /// Makes the environment in a folder that does not exist.
    pub(super) async fn make(&self, recipe: &Recipe, place: &Path) -> Result<(), BuildError> {
        let _downloads = match self.downloads.clone() {
            Some(downloads) => {
                Some(on_thread("use the folder of downloads", move || keep(&downloads)).await?)
            }
            None => None,
        };
        let files = place.with_extension("files");
        let result = self.make_from(recipe, place, &files).await;
        // The next build deletes it otherwise.
        let _deleted = fs::remove_dir_all(files);
        result
    }

    async fn make_from(&self, recipe: &Recipe, place: &Path, files: &Path) -> Result<(), BuildError> {
        let write = |texts: &[(&str, &str)]| {
            let written = self.write_files(files, place, texts);
            written.map_err(|error| BuildError::Io { what: format!("write to {}", files.display()), error })
        };
        match recipe {
            Recipe::Packages { python, requirements, own_python } => {
                write(&[("requirements.txt", &requirements.join("\n"))])?;
                self.make_venv(python.as_deref(), *own_python, place, files).await?;
                if !requirements.is_empty() {
                    self.install_by_uv(place, files).await?;
                }
                Ok(())
            }
            Recipe::Project { pyproject, lock, own_python } => {
                write(&[("pyproject.toml", pyproject), ("uv.lock", lock)])?;
                self.sync(*own_python, place, files).await
            }
            Recipe::Conda { channels, packages, pip, cuda } => {
                write(&[("requirements.txt", &pip.join("\n"))])?;
                self.create(channels, packages, !pip.is_empty(), cuda, place, files).await?;
                if !pip.is_empty() {
                    self.install_by_pip(place, files).await?;
                }
                if activation::has_scripts(place) {
                    self.activate(place, files).await?;
                }
                Ok(())
            }
        }
    }

    /// Makes the folder in which the programs run, and that of the environment if it must belong to another user.
    fn write_files(&self, files: &Path, place: &Path, texts: &[(&str, &str)]) -> io::Result<()> {
        match fs::remove_dir_all(files) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => make(files)?,
        }
        for (name, text) in texts {
            fs::write(files.join(name), text)?;
        }
        let Some(user) = &self.programs.user else { return Ok(()) };
        make(place)?;
        for (name, _) in texts {
            chown(files.join(name), Some(user.user), Some(user.group))?;
        }
        [files, place].into_iter().try_for_each(|folder| chown(folder, Some(user.user), Some(user.group)))
    }

    async fn make_venv(
        &self,
        python: Option<&str>,
        own_python: bool,
        place: &Path,
        files: &Path,
    ) -> Result<(), BuildError> {
        let command = || {
            let mut uv = self.programs.command(&self.program, files);
            uv.arg("venv");
            if let Some(python) = python {
                uv.args(["--python", python]);
            }
            if own_python {
                uv.arg("--managed-python");
            }
            uv.arg("--").arg(place);
            uv
        };
        self.programs.run("uv venv", command).await
    }

    async fn install_by_uv(&self, place: &Path, files: &Path) -> Result<(), BuildError> {
        let command = || {
            let mut uv = self.programs.command(&self.program, files);
            uv.args(["pip", "install", "--python"]).arg(place.join("bin/python"));
            uv.args(["-r", "requirements.txt"]);
            uv
        };
        self.programs.run("uv pip install", command).await
    }

    async fn sync(&self, own_python: bool, place: &Path, files: &Path) -> Result<(), BuildError> {
        let command = || {
            let mut uv = self.programs.command(&self.program, files);
            uv.args(["sync", "--frozen", "--no-install-project"])
                .env(env_vars::UV_PROJECT_ENVIRONMENT, place);
            if own_python {
                uv.arg("--managed-python");
            }
            uv
        };
        self.programs.run("uv sync", command).await
    }

    async fn create(
        &self,
        channels: &[String],
        packages: &[String],
        needs_pip: bool,
        cuda: &str,
        place: &Path,
        files: &Path,
    ) -> Result<(), BuildError> {
        let command = || {
            let mut conda = self.programs.command(&self.program, files);
            conda.args(["create", "--yes", "--override-channels", "--prefix"]).arg(place);
            for channel in channels {
                conda.args(["--channel", channel]);
            }
            conda.arg("--").args(packages).args(needs_pip.then_some("pip"));
            conda.env(env_vars::CONDA_OVERRIDE_CUDA, cuda);
            conda
        };
        let name = self.program.file_name().unwrap_or_default().display();
        self.programs.run(&format!("{name} create"), command).await
    }

    async fn install_by_pip(&self, place: &Path, files: &Path) -> Result<(), BuildError> {
        let command = || {
            let mut pip = self.inside(&place.join("bin/python"), place, files);
            pip.args([
                "-m",
                "pip",
                "install",
                "--no-input",
                "--disable-pip-version-check",
                "--progress-bar=off",
            ]);
            pip.args(["-r", "requirements.txt"]);
            pip
        };
        self.programs.run("pip install", command).await
    }

    async fn activate(&self, place: &Path, files: &Path) -> Result<(), BuildError> {
        let command = || {
            let mut shell = self.inside(Path::new("bash"), place, files);
            shell.args(["-c", activation::SCRIPT]);
            shell
        };
        self.programs.run("the activation of its packages", command).await?;
        let kept = activation::keep(files, place);
        kept.map_err(|error| BuildError::Io { what: "keep the variables of its packages".to_owned(), error })
    }

    /// A program that finds those of a conda environment first.
    fn inside(&self, program: &Path, place: &Path, files: &Path) -> Command {
        let path = self.programs.variables.iter().find(|(name, _)| name == env_vars::PATH);
        let path = path.map_or("/usr/bin:/bin", |(_, path)| path);
        let mut command = self.programs.command(program, files);
        command.env(env_vars::PATH, format!("{}:{path}", place.join("bin").display()));
        command.env(env_vars::CONDA_PREFIX, place).env(env_vars::PYTHONNOUSERSITE, "1");
        command
    }
}
