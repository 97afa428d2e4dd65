//! Uploads the code of a submission, and records the paths that exist in the user's shell but are missing from the run.

use super::checkout::record_checkout;
use super::command_line::file_head;
use super::git_commit::record_commit_before_scan;
use super::included::IncludedPaths;
use super::other_results::note_other_results;
use super::run_warnings::check_build_folder;
use super::source::JobSource;
use super::{SubmitArgs, checkpoint_dir};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidegate_client::{Client, CodeOptions, Upload};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::printable::one_line;
use tidegate_console::upload::{
    GatheredFiles, first_few, gather_files_as, is_supplied, note_code, preview_files, warn_about_named,
};
use tidegate_os::permissions::is_only_in_cloud;
use tidegate_spec::shell_record::{GIT_DIRECTORY, ShellRecord, UnusedEnvironment};
use tidegate_spec::{CommandJob, LocalPathRole};
use tidegate_store::{IgnoredPath, find_credentials, is_home_or_root, is_recreated, open_root};
use tidegate_types::sorting::CompactSort;

/// The maximum total length of the recorded paths, in bytes. The record is part of the job, whose size is limited.
const MAX_RECORDED_BYTES: usize = 2 << 10;
const MAX_RECORDED_PATHS: usize = 100;
/// The maximum number of paths in one directory that are recorded individually. More are merged into one entry.
const MAX_SIBLINGS: usize = 3;
/// The number of leading tokens of a command that are checked for being scripts.
const MAX_SCRIPTS: usize = 20;
/// Space-separated names that projects commonly ignore and that no run needs: results, and the files of editors and
/// other tools.
const UNNEEDED_NAMES: &str = "outputs logs multirun mlruns wandb lightning_logs build dist .idea .vscode .DS_Store .coverage .python-version";
const UNNEEDED_ENDINGS: [&str; 6] = [".pyc", ".egg-info", ".log", ".out", ".swp", "~"];

/// The files of a job, which may have to be uploaded. A dry run has none.
pub(crate) struct JobFiles {
    pub(crate) upload: Upload,
    /// This keeps the temporary files of `--include` until they are uploaded.
    _included: IncludedPaths,
}

impl SubmitArgs {
    /// Reads the job's files, and adds them and the [`ShellRecord`] to `job`. A dry run only lists the files.
    pub(crate) fn gather_code(
        &self,
        client: &Client,
        job: &mut CommandJob,
        source: Option<JobSource<'_>>,
        environment: Option<UnusedEnvironment>,
    ) -> Result<JobFiles, CliError> {
        let folder = source.map_or(Path::new("."), JobSource::folder);
        let is_typed = matches!(source, Some(JobSource::Args(_) | JobSource::Script(_)));
        let code = find_code_directory(job, folder);
        code.iter().try_for_each(|code| super::portability::check_command(&job.command, code))?;
        code.iter().try_for_each(|code| checkpoint_dir::check(job, code))?;
        let mut included = IncludedPaths::resolve(&self.include, code.as_deref(), &|| Ok(client.clone()))?;
        included.exclude_other_results(&serde_json::json!(job), code.as_deref(), &|| Ok(client.clone()))?;
        let git_status =
            if self.dry_run { None } else { record_commit_before_scan(job, folder)?.map(Arc::new) };
        record_checkout(job, folder);
        let options = CodeOptions {
            git_status: git_status.as_ref(),
            included: &[],
            outside_links: self.session.choose_outside_links(),
            results: None,
        };
        let GatheredFiles { upload, mut ignored } = if self.dry_run {
            *job = with_included_inputs(job, &included)?;
            let ignored = note_code(job, folder, included.add_to_options(options))?;
            check_build_folder(job, folder)?;
            preview_files(job, folder)?;
            GatheredFiles { upload: Upload::default(), ignored }
        } else {
            let (uploaded, gathered) = included.gather_within_limit(&|included| {
                let mut job = with_included_inputs(job, included)?;
                gather_files_as(&mut job, folder, included.add_to_options(options))
                    .map(|gathered| (job, gathered))
            })?;
            *job = uploaded;
            gathered
        };
        note_other_results(&ignored, job.tidegate.checkpoint_dir.as_deref());
        ignored.retain(|out| !included.provides(&out.path));
        if !self.dry_run {
            warn_about_named(&ignored, job, &included.paths);
        }
        let record = code.map(|code| self.compare_with_shell(&code, job, ignored, is_typed));
        let record = ShellRecord { environment, ..record.unwrap_or_default() };
        if let Some(summary) = record.summarize() {
            note(one_line(&summary));
        }
        job.shell.update(record);
        Ok(JobFiles { upload, _included: included })
    }

    /// Returns the part of the record that is about the directory `code`.
    pub(crate) fn compare_with_shell(
        &self,
        code: &Path,
        job: &CommandJob,
        mut ignored: Vec<IgnoredPath>,
        is_typed: bool,
    ) -> ShellRecord {
        if job.checkout.is_some() {
            note(
                "editable packages are imported from the run's copy of the code, which also gets your ignored files",
            );
        }
        checkpoint_dir::note_local_files(job, code);
        ignored.retain(|out| !is_supplied(job, out));
        note_ignored_settings(code, &ignored);
        note_numbered_results(code, &ignored);
        let real = code.canonicalize().ok().filter(|_| is_typed && job.tidegate.slurm.is_none());
        ShellRecord {
            environment: None,
            missing: list_missing(code, &job.command, &ignored, is_typed),
            included: self.include.clone(),
            directory_name: real.and_then(|real| Some(real.file_name()?.to_str()?.to_owned())),
        }
    }
}

/// Names the `.env` files with secrets that the user's rules ignore. A program that loads one runs with its defaults
/// if the file is missing. Those without secrets are listed with the other missing paths.
fn note_ignored_settings(code: &Path, ignored: &[IgnoredPath]) {
    let is_settings = |path: &&str| {
        let name = path.rsplit('/').next().unwrap_or(path);
        name == ".env" || name.starts_with(".env.")
    };
    let by_user = ignored.iter().filter(|out| !out.is_default).map(|out| out.path.as_str());
    let mut files: Vec<&str> = by_user.filter(is_settings).filter(|path| is_on_disk(code, path)).collect();
    if files.is_empty() {
        return;
    }
    if let Ok(credentials) = find_credentials(code, &files) {
        files.retain(|path| credentials.contains(*path));
    }
    if !files.is_empty() {
        note(format_args!(
            "warning: the run does not get {}, which is ignored and has secrets; pass its settings with `--env NAME=VALUE`, \
             and its secrets with `tidegate secret set`",
            first_few(&files)
        ));
    }
}

/// Returns `false` for an ignored file that a look for credentials would download from OneDrive or iCloud.
fn is_on_disk(code: &Path, path: &str) -> bool {
    !code.join(path).metadata().is_ok_and(|found| found.is_file() && is_only_in_cloud(&found))
}

/// Warns if an ignored directory of results has numbered experiments. Such directories are not listed as missing, but a
/// program that looks for the next free number depends on them.
fn note_numbered_results(code: &Path, ignored: &[IgnoredPath]) {
    let is_results = |out: &&IgnoredPath| {
        let name = out.path.strip_suffix('/');
        !out.is_default && name.is_some_and(|name| UNNEEDED_NAMES.split(' ').any(|known| known == name))
    };
    let list = |directory: &String| -> Vec<String> {
        let entries = std::fs::read_dir(code.join(directory)).into_iter().flatten().flatten();
        let directories = entries.take(MAX_RECORDED_PATHS).filter(|entry| entry.path().is_dir());
        directories.map(|entry| format!("{directory}{}/", entry.file_name().to_string_lossy())).collect()
    };
    let is_first = |path: &&String| path.ends_with("_0/") || path.ends_with("_1/");

    for results in ignored.iter().filter(is_results) {
        let mut directories = list(&results.path);
        if !directories.iter().any(|path| is_first(&path)) {
            directories = directories.iter().flat_map(list).collect();
        }
        if let Some(first) = directories.iter().filter(is_first).min() {
            note(format_args!(
                "the run starts without {}, so a program that numbers its experiments will take that name again",
                one_line(first)
            ));
        }
    }
}

fn with_included_inputs(job: &CommandJob, included: &IncludedPaths) -> Result<CommandJob, CliError> {
    if included.inputs.is_empty() {
        return Ok(job.clone());
    }
    if job.tidegate.slurm.as_ref().is_some_and(|slurm| slurm.works_in_place()) {
        return Err(CliError::Usage("--include: the script works in its own directory, to which nothing is added; use `--input NAME=PATH`".to_owned()));
    }
    let mut keys = serde_json::json!(job);
    included.add_inputs(&mut keys)?;
    CommandJob::from_json(&keys).map_err(|error| CliError::Usage(format!("--include: {error}")))
}

/// Returns the path of the job's code, or `None` if that is not a directory on this machine.
pub(crate) fn find_code_directory(job: &CommandJob, folder: &Path) -> Option<PathBuf> {
    let code = job.local_paths(folder).into_iter().find(|local| local.role == LocalPathRole::Code)?;
    Some(code.path).filter(|path| path.is_dir())
}

/// Lists the paths that `command` could read in the user's shell but not in a run. A job file chooses its code
/// directory deliberately, so a git repository above that directory is listed only if `is_typed` is set.
fn list_missing(code: &Path, command: &str, ignored: &[IgnoredPath], is_typed: bool) -> Vec<String> {
    let is_git = |out: &IgnoredPath| out.path.trim_end_matches('/') == GIT_DIRECTORY;
    let repository = if ignored.iter().any(is_git) {
        Some(GIT_DIRECTORY.to_owned())
    } else {
        find_repository_above(code).filter(|_| is_typed)
    };
    let left_out = list_left_out(code, ignored);
    let mut bytes = 0;
    let paths = list_named_above(code, command).into_iter().chain(left_out).take_while(|path| {
        bytes += path.len();
        bytes <= MAX_RECORDED_BYTES
    });
    paths.chain(repository).collect()
}

/// Returns the paths that the user's ignore rules exclude, except for caches, results and credentials, which the user
/// should not be advised to upload.
fn list_left_out(code: &Path, ignored: &[IgnoredPath]) -> Vec<String> {
    let root = open_root(code);
    let is_needed = |path: &&str| {
        let bare = path.trim_end_matches('/');
        let is_cache = path.ends_with('/') && root.as_ref().is_ok_and(|root| is_recreated(root, bare));
        let is_known = |name: &str| UNNEEDED_NAMES.split(' ').any(|known| known == name);
        !is_cache && !bare.split('/').any(is_known) && !UNNEEDED_ENDINGS.iter().any(|end| bare.ends_with(end))
    };
    let by_user = ignored.iter().filter(|out| !out.is_default).map(|out| out.path.as_str());
    let merged = merge_siblings(by_user.filter(is_needed).map(str::to_owned).collect());
    let mut paths: Vec<&str> = merged.iter().map(String::as_str).collect();
    paths.compact_sort_by_key(|path| Path::new(path).components().count());
    paths.truncate(MAX_RECORDED_PATHS);
    paths.retain(|path| is_on_disk(code, path));
    // If the files cannot be checked for credentials, list none of them.
    let Ok(credentials) = find_credentials(code, &paths) else { return Vec::new() };
    paths.into_iter().filter(|path| !credentials.contains(*path)).map(str::to_owned).collect()
}

/// Replaces the paths of a directory that has more than `MAX_SIBLINGS` of them, such as the images of a data set, with
/// `DIRECTORY/*`.
fn merge_siblings(mut paths: BTreeSet<String>) -> BTreeSet<String> {
    let find_parent = |path: &str| Some(path.trim_end_matches(['*', '/']).rsplit_once('/')?.0.to_owned());
    loop {
        let mut counts = BTreeMap::<String, usize>::new();
        paths
            .iter()
            .filter_map(|path| find_parent(path))
            .for_each(|parent| *counts.entry(parent).or_default() += 1);
        counts.retain(|_, count| *count > MAX_SIBLINGS);
        if counts.is_empty() {
            return paths;
        }
        paths.retain(|path| find_parent(path).is_none_or(|parent| !counts.contains_key(&parent)));
        paths.extend(counts.into_keys().map(|parent| parent + "/*"));
    }
}

/// Returns the existing paths above the directory `code` that `command` or one of its scripts refers to.
fn list_named_above(code: &Path, command: &str) -> Vec<String> {
    fn split_tokens(text: &str) -> impl Iterator<Item = &str> {
        text.split(|c: char| c.is_whitespace() || "'\"=,;:<>|&(){}[]".contains(c))
    }
    let scripts = split_tokens(command).take(MAX_SCRIPTS).filter_map(|token| file_head(&code.join(token)));
    let texts: Vec<String> = [command.to_owned()].into_iter().chain(scripts).collect();
    let is_above = |token: &&str| token.starts_with("../") && code.join(token).exists();
    let mut paths: Vec<&str> = texts.iter().flat_map(|text| split_tokens(text)).filter(is_above).collect();
    paths.sort_unstable();
    paths.dedup();
    paths.into_iter().map(str::to_owned).collect()
}

/// Returns the relative path of a git repository above `code`, such as `../../.git`. A repository of the whole home
/// directory is ignored, because it does not belong to a project.
fn find_repository_above(code: &Path) -> Option<String> {
    let real = code.canonicalize().ok()?;
    let mut directories = real.ancestors().take_while(|directory| !is_home_or_root(directory));
    let depth = directories.position(|directory| directory.join(GIT_DIRECTORY).exists())?;
    (depth > 0).then(|| "../".repeat(depth) + GIT_DIRECTORY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_ignored_sibling_files_are_recorded_as_one_path() {
        let images = (0..100).map(|number| format!("data/{}/{number}.jpg", number % 5));
        let others = ["a.csv", "b.csv", "c.csv", "d.csv", "models/a.pt", "models/old/"].map(str::to_owned);
        let merged = Vec::from_iter(merge_siblings(images.chain(others).collect()));
        assert_eq!(merged, ["a.csv", "b.csv", "c.csv", "d.csv", "data/*", "models/a.pt", "models/old/"]);
    }
}
