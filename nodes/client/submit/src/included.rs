//! Implements the option `--include`. For `.git`, it uploads a new repository that holds only the current commit.

use super::placed_input::{PlacedInput, add_omitted_paths};
use super::run_source::RunSource;
use anyhow::{Context as _, bail};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tidegate_client::{Client, ClientError, IncludedPath, UploadError};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_os::command::exchange;
use tidegate_os::env_vars::PATH;
use tidegate_spec::changes::set_entry;
use tidegate_spec::shell_record::GIT_DIRECTORY;
use tidegate_store::find_credentials;

/// The timeout of each git command, long enough for a large repository on a network file system.
const GIT_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(crate) struct IncludedPaths {
    /// The paths that become part of the code.
    pub(crate) paths: Vec<IncludedPath>,
    pub(crate) inputs: Vec<PlacedInput>,
    /// The temporary directory that holds the new repository until its files are uploaded.
    scratch: Option<TempDir>,
    /// The paths that are left out of the code, because they hold the results of other runs.
    pub(crate) results: BTreeSet<String>,
    /// The `checkpoint_dir` that the job takes over from an included run.
    pub(crate) checkpoint_dir: Option<String>,
}

impl IncludedPaths {
    /// Checks and resolves the values of `--include`, which are relative to the job's `code` directory.
    pub(crate) fn resolve(
        written: &[String],
        code: Option<&Path>,
        connect: &dyn Fn() -> Result<Client, CliError>,
    ) -> Result<IncludedPaths, CliError> {
        let mut all = IncludedPaths::default();
        for path in written {
            let refuse = |why: &str| CliError::Usage(format!("--include {path}: {why}"));
            let is_of_run = RunSource::split_prefix(path).is_some();
            if code.is_none_or(|code| !code.join(path).exists()) && (path.contains('=') || is_of_run) {
                let assignment = if is_of_run { None } else { path.split_once('=') };
                let source = assignment.map_or(path.as_str(), |(_, source)| source);
                let target = assignment.map(|(target, _)| target.trim_start_matches("./"));
                let leaves = |target: &str| {
                    target.is_empty() || target.starts_with('/') || target.split('/').any(|part| part == "..")
                };
                let of_run = RunSource::split_prefix(source);
                if target.is_some_and(leaves) || of_run.map_or(source, |(_, run)| run).is_empty() {
                    return Err(refuse(
                        "give a path inside the working directory and a source, such as `data=/srv/images` or `models=run:train`",
                    ));
                }
                all.inputs.push(match of_run {
                    Some((kind, run)) => kind.resolve(target, run, &connect()?)?,
                    None => PlacedInput::from_source(target.unwrap_or_default(), source)?,
                });
                continue;
            }
            let code = code.ok_or_else(|| refuse("the job has no local `code` directory to add it to"))?;
            let code = std::path::absolute(code).context("cannot resolve the code directory")?;
            let name: PathBuf =
                Path::new(path).components().filter(|part| *part != Component::CurDir).collect();
            if name.as_os_str().is_empty()
                || !name.components().all(|part| matches!(part, Component::Normal(_)))
            {
                return Err(refuse(
                    "give a relative path inside the uploaded directory, or say where the run gets it, as in `--include data=/srv/images`",
                ));
            }
            let mut source = code.join(&name);
            if !source.is_file() && !source.is_dir() {
                return Err(refuse(&format!("there is no file or directory {}", source.display())));
            }
            let name = name.display().to_string().replace(std::path::MAIN_SEPARATOR, "/");
            if all.paths.iter().any(|known| known.name == name) {
                continue;
            }
            if name == GIT_DIRECTORY {
                let is_readable = run_git(&code, &["rev-parse", "--git-dir"]).is_ok();
                if is_readable && run_git(&code, &["rev-parse", "--verify", "HEAD"]).is_err() {
                    return Err(refuse(
                        "the repository has no commit yet; commit first, or leave the option out",
                    ));
                }
                let scratch =
                    all.scratch.insert(TempDir::new().context("cannot create a temporary directory")?);
                copy_commit(&code, scratch.path())
                    .context("--include .git: cannot copy the current commit")?;
                source = scratch.path().join(GIT_DIRECTORY);
            }
            all.paths.push(IncludedPath { name, source });
        }
        Ok(all)
    }

    pub(crate) fn add_inputs(&self, job: &mut Value) -> Result<(), CliError> {
        self.inputs.iter().try_for_each(|input| input.add_to(job))?;
        if let Some(path) = &self.checkpoint_dir {
            set_entry(job, "tidegate", "checkpoint_dir", path.as_str().into())
                .map_err(|error| CliError::Usage(format!("--include: {error}")))?;
        }
        add_omitted_paths(&self.inputs, job)
    }

    pub(crate) fn provides(&self, path: &str) -> bool {
        self.inputs.iter().any(|input| input.provides(path))
    }

    /// Calls `gather` until the code is within its limit. Each path that exceeds the limit becomes an input.
    pub(crate) fn gather_within_limit<T>(
        &mut self,
        gather: &dyn Fn(&IncludedPaths) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        loop {
            let result = gather(self);
            let Err(CliError::Local(error)) = &result else { return result };
            let Some(ClientError::Upload(UploadError::IncludedTooLarge(name))) = error.downcast_ref() else {
                return result;
            };
            let Some(position) = self.paths.iter().position(|path| path.name == *name) else { return result };
            let IncludedPath { name, source } = self.paths.remove(position);
            note(format_args!(
                "{name} is too large for the code, so it is an input at the same path; its files may be read-only"
            ));
            self.inputs.push(PlacedInput::from_source(&name, &source.to_string_lossy())?);
        }
    }
}

/// Creates a shallow repository in `target` with the commit that is checked out in `code`, and the tags on it. It has no
/// remotes or reflog, and the same commit always gives the same files.
fn copy_commit(code: &Path, target: &Path) -> anyhow::Result<()> {
    let head = run_git(code, &["rev-parse", "--symbolic-full-name", "HEAD"])?;
    let branch =
        Some(head.trim_end()).filter(|name| name.starts_with("refs/")).unwrap_or("refs/heads/detached");
    run_git(target, &["init", "--quiet", "--template="])?;
    run_git(target, &["symbolic-ref", "HEAD", branch])?;
    // Force loose objects, which unlike a pack file are reproducible and can be removed individually.
    let settings = [
        "fetch.unpackLimit=2000000000",
        "core.logAllRefUpdates=false",
        "gc.auto=0",
        "maintenance.auto=false",
    ];
    let mut fetch: Vec<&str> = settings.into_iter().flat_map(|setting| ["-c", setting]).collect();
    let (source, refspec) = (code.to_string_lossy(), format!("HEAD:{branch}"));
    fetch.extend(["fetch", "--quiet", "--depth=1", "--update-head-ok", &source, &refspec]);
    run_git(target, &fetch)?;
    run_git(target, &["read-tree", "HEAD"])?;
    std::fs::remove_file(target.join(".git/FETCH_HEAD"))?;
    // Exclude `PKG-INFO`, which nodes may add to the code, so that it does not make the checkout dirty.
    std::fs::create_dir_all(target.join(".git/info"))?;
    std::fs::write(target.join(".git/info/exclude"), "/PKG-INFO\n")?;
    remove_credentials(code, target)
}

/// Removes the objects of credential files from the repository in `target`. Credentials are left out of the code even
/// if they are committed, so the repository must not hold their content either.
fn remove_credentials(code: &Path, target: &Path) -> anyhow::Result<()> {
    let listing = run_git(target, &["ls-tree", "-r", "-z", "HEAD"])?;
    let entries: Vec<(&str, &str)> = listing.split('\0').filter_map(|entry| entry.split_once('\t')).collect();
    let paths: Vec<&str> = entries.iter().map(|(_, path)| *path).collect();
    let credentials = find_credentials(code, &paths)?;
    for (details, _) in entries.iter().filter(|(_, path)| credentials.contains(*path)) {
        let object = details.rsplit(' ').next().and_then(|id| id.split_at_checked(2));
        let (directory, file) = object.context("git has listed a file without an object")?;
        let object = target.join(".git/objects").join(directory).join(file);
        // The object may already be removed, because files with the same content share one object.
        if object.exists() {
            std::fs::remove_file(object)?;
        }
    }
    Ok(())
}

/// Runs git in `directory` and returns its standard output. The user's settings are not used, nor are variables such as
/// `GIT_DIR`, which would direct git to the user's repository.
fn run_git(directory: &Path, args: &[&str]) -> anyhow::Result<String> {
    let mut git = Command::new("git");
    git.env_clear().envs(std::env::var_os(PATH).map(|path| (PATH, path))).current_dir(directory).args(args);
    let output = exchange(&mut git, Vec::new(), GIT_TIMEOUT).context("cannot run git")?;
    if !output.status.success() {
        bail!("git has failed: {}", String::from_utf8_lossy(&output.stderr).trim_end());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
