//! Creates stand-ins for programs and data that a job file refers to but that are missing.

use std::{fs, path::Path};

use anyhow::{Context, Result, bail};
use tidegate_spec::{CommandJob, Document, LocalPathRole, read_file};

/// Content of a stand-in program.
const PROGRAM: &str = "print(\"a stand-in\")\n";

/// Creates all missing local files and folders to which a job refers, but only below `root`.
pub(crate) fn make(job: &Path, root: &Path) -> Result<()> {
    let folder = job.parent().context("the path has no parent directory")?;
    match read_file(job)? {
        Document::Command(spec) => make_for(&spec, job, root),
        Document::Pipeline(document) | Document::Component(document) => {
            for part in document.parts() {
                make_for(&part.job, job, root)?;
                let code = part.job.code.as_ref().and_then(|code| code.resolve(folder));
                let program = part.job.command.split_whitespace().find(|arg| arg.ends_with(".py"));
                if let Some((code, program)) = code.zip(program) {
                    fs::write(code.join(program), PROGRAM)?;
                }
            }
            Ok(())
        }
        Document::Pool(_) => bail!("{} is not a job file", job.display()),
    }
}

fn make_for(spec: &CommandJob, job: &Path, root: &Path) -> Result<()> {
    let folder = job.parent().context("the path has no parent directory")?;
    for local in spec.local_paths(folder) {
        let path = &local.path;
        if path.exists() {
            continue;
        }
        if !path.starts_with(root) {
            bail!("{} refers to {}, outside of {}", job.display(), path.display(), root.display());
        }
        match &local.role {
            LocalPathRole::Code => {
                fs::create_dir_all(path)?;
                fs::write(path.join("main.py"), PROGRAM)?;
            }
            LocalPathRole::Build => {
                fs::create_dir_all(path)?;
                fs::write(path.join("Dockerfile"), "FROM scratch\n")?;
            }
            LocalPathRole::Input(_) if path.extension().is_some() => {
                fs::create_dir_all(path.parent().context("the path has no parent directory")?)?;
                fs::write(path, "a stand-in\n")?;
            }
            LocalPathRole::Input(_) => {
                fs::create_dir_all(path)?;
                fs::write(path.join("data.csv"), "a stand-in\n")?;
            }
        }
    }
    Ok(())
}

/// Stands in for the images and environments that the examples name.
pub(crate) fn map_environments(cluster: &tidegate_tests::TestCluster) -> Result<()> {
    cluster.map_environments(&Vec::from_iter(include_str!("environments.txt").lines()))
}
