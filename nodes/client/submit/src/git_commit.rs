//! Records the git commit of a job's code in its properties, under the names that Azure ML uses.

use super::code_upload::find_code_directory;
use super::git_version::find_version;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tidegate_api::RunDetails;
use tidegate_client::{ClientError, UploadError};
use tidegate_console::error::CliError;
use tidegate_os::command::run_with_timeout;
use tidegate_os::env_vars::GIT_DIR;
use tidegate_spec::recorded::{GIT_BRANCH, GIT_COMMIT, GIT_DIRTY};
use tidegate_spec::shell_record::GIT_DIRECTORY;
use tidegate_spec::{CommandJob, LocalPathRole};
use tidegate_store::GitStatus;

const GIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Records the git commit of the job's code in the job's properties. Does nothing if the code is outside a repository,
/// if git is missing, or if the job already names a commit.
pub(crate) fn record_commit(job: &mut CommandJob, folder: &Path) {
    let code = job.local_paths(folder).into_iter().find(|local| local.role == LocalPathRole::Code);
    let Some(code) = code.filter(|_| !job.properties.contains_key(GIT_COMMIT)) else { return };
    let (folder, path) = match code.path.parent().zip(code.path.file_name()) {
        Some(file) if code.path.is_file() => file,
        _ => (code.path.as_path(), ".".as_ref()),
    };
    if !may_be_in_repository(folder) {
        return;
    }
    let mut git = Command::new("git");
    git.arg("-C").arg(folder).args(["--no-optional-locks", "status", "--porcelain=v2", "--branch", "--"]);
    // Ignore git's exit status: it fails when a long list of changes is truncated, but the first lines are enough.
    let Some(status) = run_with_timeout(git.arg(path), GIT_TIMEOUT).ok().and_then(|output| output.text)
    else {
        return;
    };
    let records: Vec<String> = status.lines().map(str::to_owned).collect();
    record_status(job, folder, &records);
}

/// Records the commit like [`record_commit`], for code that is about to be scanned by git's rules. Returns the status, if the
/// scan can use it too.
pub(crate) fn record_commit_before_scan(
    job: &mut CommandJob,
    folder: &Path,
) -> Result<Option<GitStatus>, CliError> {
    if !job.properties.contains_key(GIT_COMMIT)
        && let Some(code) = find_code_directory(job, folder)
        && may_be_in_repository(&code)
        && let Some(status) =
            GitStatus::read_before_scan(&code).map_err(|error| ClientError::from(UploadError::from(error)))?
    {
        record_status(job, &code, &status.list_records());
        return Ok(Some(status));
    }
    record_commit(job, folder);
    Ok(None)
}

/// Records what `git status --porcelain=v2 --branch` has printed in `folder`.
fn record_status(job: &mut CommandJob, folder: &Path, records: &[String]) {
    // Skip git's placeholders: `(initial)` before the first commit, and `(detached)` without a branch.
    let header = |name: &str| {
        records.iter().find_map(|line| line.strip_prefix(name)).filter(|text| !text.starts_with('('))
    };
    let Some(commit) = header("# branch.oid ") else { return };
    let dirty = if records.iter().any(|line| !line.starts_with('#')) { "True" } else { "False" };
    // As for `git describe --dirty`, untracked files do not change the version.
    let version = find_version(folder, commit, records.iter().any(|line| !line.starts_with(['#', '?'])));
    job.git_version = version.or(job.git_version.take());
    for (name, value) in
        [(GIT_BRANCH, header("# branch.head ")), (GIT_COMMIT, Some(commit)), (GIT_DIRTY, Some(dirty))]
    {
        job.properties.extend(value.map(|value| (name.to_owned(), Some(value.to_owned()))));
    }
}

/// Returns `false` if git would certainly find no repository for `folder`. Asking git takes a fifth of a submission's time.
fn may_be_in_repository(folder: &Path) -> bool {
    let is_configured = std::env::var_os(GIT_DIR).is_some();
    let has_repository = |folder: &Path| folder.join(GIT_DIRECTORY).exists();
    is_configured || folder.canonicalize().map_or(true, |folder| folder.ancestors().any(has_repository))
}

/// Returns a human-readable description of the git commit of a run's code, or `None` if no commit was recorded.
pub fn describe_commit(run: &RunDetails) -> Option<String> {
    let property = |name| run.properties.get(name)?.as_deref();
    let branch = property(GIT_BRANCH).map(|branch| format!(" on {branch}")).unwrap_or_default();
    let changes = if property(GIT_DIRTY) == Some("True") { ", with uncommitted changes" } else { "" };
    Some(
        tidegate_console::printable::one_line(&format!("{}{branch}{changes}", property(GIT_COMMIT)?))
            .into_owned(),
    )
}
