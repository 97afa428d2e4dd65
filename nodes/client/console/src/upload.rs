//! Reports on the upload of a job's files: what is left out, and the progress.

use crate::error::CliError;
use crate::output::note;
use crate::printable::one_line;
use crate::table::{count, size};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::path::Path;
use tidegate_client::{Client, ClientError, CodeOptions, IncludedPath, Upload, UploadError, UploadEvent};
use tidegate_spec::{CommandJob, LocalPathRole, PipelineDocument, shell_record};
use tidegate_store::{
    BACKUP, CACHE, CREDENTIALS, CodePreview, CodeRules, DATA_FOLDER, DOWNLOAD, IgnoredPath, MissingEntries,
    OUTSIDE_LINK, RESULTS, ScanError, ScanOptions, VIRTUAL_ENVIRONMENT, preview_code,
};

pub(crate) use shell_record::MAX_NAMED;

/// The maximum number of files that are listed as ignored by the user's rules.
const MAX_LISTED: usize = 100;

/// Calls [`tidegate_client::gather_files`], and prints notes about its events.
pub fn gather_files(job: &mut CommandJob, folder: &Path) -> Result<Upload, CliError> {
    let files = gather_files_as(job, folder, CodeOptions::default())?;
    warn_about_named(&files.ignored, job, &[]);
    Ok(files.upload)
}

/// The files of a job, gathered but not yet uploaded.
pub struct GatheredFiles {
    pub upload: Upload,
    /// The paths that were left out of the code.
    pub ignored: Vec<IgnoredPath>,
}

/// A collector of the paths that are left out of a job's code. It must filter, because `UploadEvent::Ignored` is also
/// emitted for inputs and for the build directories of images.
#[derive(Default)]
struct IgnoredCode {
    is_in_code: Cell<bool>,
    paths: RefCell<Vec<IgnoredPath>>,
}

impl IgnoredCode {
    fn observe(&self, event: &UploadEvent<'_>) {
        match event {
            UploadEvent::Code { .. } => self.is_in_code.set(true),
            UploadEvent::Ignored(paths) if self.is_in_code.take() => {
                self.paths.borrow_mut().extend_from_slice(paths)
            }
            _ => {}
        }
    }
}

/// Gathers a job's files like [`gather_files`], with `options` for the code.
pub fn gather_files_as(
    job: &mut CommandJob,
    folder: &Path,
    options: CodeOptions<'_>,
) -> Result<GatheredFiles, CliError> {
    let runs_in_existing = job.environment.existing_path().is_some();
    let of_code = IgnoredCode::default();
    let upload = tidegate_client::gather_files_as(job, folder, options, &|event| {
        of_code.observe(&event);
        let UploadEvent::Ignored(ignored) = event else { return report(event, &OnceCell::new()) };
        // If the job runs in an existing environment, omit the note about the virtual environment in its directory.
        let missed = ignored.iter().filter(|out| !runs_in_existing || out.rule != VIRTUAL_ENVIRONMENT);
        note_default_ignores(&missed.cloned().collect::<Vec<_>>());
    })?;
    Ok(GatheredFiles { upload, ignored: of_code.paths.take() })
}

/// Calls [`tidegate_client::gather_pipeline`], and prints notes about its events, with one line for the code of all
/// steps.
pub fn gather_pipeline(document: &mut PipelineDocument, folder: &Path) -> Result<Upload, CliError> {
    gather_pipeline_as(document, folder, CodeOptions::default()).map(|files| files.upload)
}

/// Gathers a pipeline's files like [`gather_pipeline`], with `options` for the code of all steps.
pub fn gather_pipeline_as(
    document: &mut PipelineDocument,
    folder: &Path,
    options: CodeOptions<'_>,
) -> Result<GatheredFiles, CliError> {
    let sizes = RefCell::new(BTreeSet::new());
    let ignored_paths = RefCell::new(BTreeSet::new());
    let of_code = IgnoredCode::default();
    let report_once = |event: UploadEvent<'_>| match event {
        UploadEvent::Code { files, bytes } => drop(sizes.borrow_mut().insert((files, bytes))),
        UploadEvent::Ignored(ignored) => {
            if ignored_paths.borrow_mut().insert(Vec::from_iter(ignored.iter().map(|out| out.path.clone()))) {
                note_default_ignores(ignored);
            }
        }
        event => report(event, &OnceCell::new()),
    };
    let upload = tidegate_client::gather_pipeline(document, folder, options, &|event| {
        of_code.observe(&event);
        report_once(event);
    })?;
    let total = sizes.into_inner().into_iter().reduce(|sum, more| (sum.0 + more.0, sum.1 + more.1));
    if let Some((files, bytes)) = total {
        note_code_size(files, bytes);
    }
    Ok(GatheredFiles { upload, ignored: of_code.paths.take() })
}

/// Calls [`Upload::send`], and shows a progress bar.
pub fn send_files(upload: &Upload, client: &Client) -> Result<(), CliError> {
    send_and_count(upload, client).map(drop)
}

/// Uploads like [`send_files`], and returns the number of bytes that the server did not have yet.
pub fn send_and_count(upload: &Upload, client: &Client) -> Result<u64, CliError> {
    let bar = OnceCell::new();
    let missing = Cell::new(0);
    let sent = upload.send(client, &|event| {
        if let UploadEvent::Begun(bytes) = &event {
            missing.set(*bytes);
        }
        report(event, &bar);
    });
    if let Some(bar) = bar.get() {
        bar.finish_and_clear();
    }
    sent?;
    Ok(missing.get())
}

/// Calls [`Upload::send_missing`], and shows a progress bar.
pub fn send_missing(upload: &Upload, client: &Client, missing: &[String]) -> Result<(), CliError> {
    let bar = OnceCell::new();
    let sent = upload.send_missing(client, missing, &|event| report(event, &bar));
    if let Some(bar) = bar.get() {
        bar.finish_and_clear();
    }
    Ok(sent?)
}

/// Inlines the content of the environment's files into `job`, for a preview that does not submit it.
pub fn preview_files(job: &mut CommandJob, folder: &Path) -> Result<(), CliError> {
    Ok(tidegate_client::preview_files(job, folder, &|event| report(event, &OnceCell::new()))?)
}

fn report(event: UploadEvent<'_>, bar: &OnceCell<ProgressBar>) {
    match event {
        UploadEvent::NoBuildFolder(missing) => {
            note(format_args!("warning: {missing}; no image can be built from it"))
        }
        UploadEvent::NoCondaFile(missing) => {
            note(format_args!("warning: {missing}; no environment can be built from it"))
        }
        UploadEvent::Code { files, bytes } => note_code_size(files, bytes),
        UploadEvent::Ignored(ignored) => note_default_ignores(ignored),
        UploadEvent::Warning(warning) => note(format_args!("warning: {}", one_line(warning))),
        UploadEvent::Begun(total) => drop(bar.set(progress("uploading", total))),
        UploadEvent::Sent(bytes) => bar.get().into_iter().for_each(|bar| bar.set_position(bytes)),
    }
}

fn note_code_size(files: usize, bytes: u64) {
    note(format_args!("code: {}, {}", count(files, "file"), size(bytes)));
}

/// Returns `true` if the run gets an ignored path after all, from an input or from the checkout, or has its checkpoint
/// directory there.
pub fn is_supplied(job: &CommandJob, ignored: &IgnoredPath) -> bool {
    let path = Path::new(&ignored.path);
    (job.checkout.is_some() && !path.ends_with(".git"))
        || job
            .tidegate
            .input_paths
            .values()
            .chain(&job.tidegate.checkpoint_dir)
            .any(|placed| path.starts_with(placed))
}

/// Warns if the job's command refers to a path that the user's ignore rules exclude. `outputs/` and `logs/` are exempt, because
/// the run creates them.
pub fn warn_about_named(ignored: &[IgnoredPath], job: &CommandJob, included: &[IncludedPath]) {
    let tokens = job.command.split(|c: char| c.is_whitespace() || "'\"=".contains(c));
    let tokens: Vec<&str> = tokens
        .map(|token| token.trim_start_matches("./"))
        .filter(|token| !is_included(token, included))
        .filter(|token| {
            !job.tidegate
                .input_paths
                .values()
                .chain(&job.tidegate.checkpoint_dir)
                .any(|placed| Path::new(token).starts_with(placed))
        })
        .collect();
    let is_named = |path: &str| tokens.iter().any(|token| Path::new(token).starts_with(path));
    let by_user =
        ignored.iter().filter(|out| !out.is_default && !["outputs/", "logs/"].contains(&out.path.as_str()));
    for out in by_user.filter(|out| is_named(&out.path) && !is_supplied(job, out)).take(MAX_NAMED) {
        note(format_args!(
            "warning: the command names {}, which is not uploaded ({})",
            one_line(&out.path),
            out.rule
        ));
    }
}

fn is_included(path: &str, included: &[IncludedPath]) -> bool {
    included.iter().any(|included| included.locate(path).is_some())
}

/// Lists code files that were ignored by default rules, not by rules of the user.
fn note_default_ignores(ignored: &[IgnoredPath]) {
    let mut credentials = Vec::new();
    let mut links = Vec::new();
    let mut others = Vec::new();
    for out in ignored.iter().filter(|out| out.is_default && !Path::new(&out.path).ends_with(".git")) {
        match out.rule.as_str() {
            // Report a data folder separately, so that the user is never advised to upload a cluster's keys.
            DATA_FOLDER => note(format_args!("not uploaded: {}, {DATA_FOLDER}", one_line(&out.path))),
            // A downloaded folder needs no note, because it is uploaded whenever the command refers to it.
            DOWNLOAD | BACKUP => {}
            // These get notes that say whose place they would take.
            RESULTS => {}
            CREDENTIALS => credentials.push(out.path.as_str()),
            OUTSIDE_LINK => links.push(out.path.as_str()),
            _ => others.push(out.path.as_str()),
        }
    }
    note_credentials(&credentials);
    if let Some(first) = links.first() {
        note(format_args!(
            "links that leave the directory are not uploaded: {}\n  If all readers of the workspace may see what one leads to, add \
             `--include {}`",
            first_few(&links),
            one_line(first)
        ));
    }
    let has_rule = |path: &str, rule: &str| ignored.iter().any(|out| out.path == path && out.rule == rule);
    // No run needs a cache, so caches get no advice, and no note of their own.
    let wanted = others.iter().filter(|path| !has_rule(path, CACHE));
    let (environments, rest): (Vec<&str>, Vec<&str>) =
        wanted.partition(|path| has_rule(path, VIRTUAL_ENVIRONMENT));
    let include = rest.first().map(|path| format!("to include it, {}", how_to_include(path)));
    let use_in_place =
        environments.first().filter(|_| crate::this_machine::FOREIGN_SYSTEM.is_none()).map(|path| {
            let path = one_line(path);
            format!(
                "runs on this machine can use {path} in place, with `--environment {}`",
                tidegate_types::action::quoted(&path)
            )
        });
    let rule = (rest.is_empty() && !environments.is_empty())
        .then(|| "environments and caches need no line in .gitignore or .amlignore".to_owned());
    let advice: Vec<String> = include.into_iter().chain(use_in_place).chain(rule).collect();
    if !advice.is_empty() {
        note(format_args!("not uploaded: {}; {}", first_few(&others), advice.join("; ")));
    }
}

/// Prints a note that names the `files` that are not uploaded because they contain credentials.
pub fn note_credentials(files: &[&str]) {
    let Some(first) = files.first() else { return };
    note(format_args!(
        "credentials are not uploaded: {}\n  Give them to runs with `tidegate secret set`. If all readers of the workspace may \
         see a file, {}",
        first_few(files),
        how_to_include(first)
    ));
}

/// Joins the first `MAX_NAMED` of `paths` with commas, and appends the number of remaining ones.
pub fn first_few(paths: &[&str]) -> String {
    one_line(&shell_record::first_few(paths)).into_owned()
}

/// Returns advice on how to include the ignored `path`. It does not suggest creating a `.amlignore`, which would
/// disable all of git's rules and so upload secrets.
fn how_to_include(path: &str) -> String {
    format!("add a line such as `!{}` to .gitignore, or to .amlignore if you have one", one_line(path))
}

/// Prints the number of code files that would be uploaded, and the ignored paths with the rules that exclude them.
/// Returns the ignored paths.
pub fn note_code(
    job: &CommandJob,
    folder: &Path,
    options: CodeOptions<'_>,
) -> Result<Vec<IgnoredPath>, CliError> {
    let CodeOptions { git_status, outside_links, results, .. } = options;
    let rules = CodeRules { git_status, command: &job.command, outside_links, results };
    let mut all_ignored = Vec::new();
    for code in job.local_paths(folder).into_iter().filter(|local| local.role == LocalPathRole::Code) {
        if !code.path.is_dir() {
            continue;
        }
        let CodePreview { mut ignored, sizes, warnings } = match preview_code(&code.path, rules) {
            Ok(found) => found,
            Err(error @ ScanError::HomeOrRoot(_)) => {
                return Err(ClientError::from(UploadError::from(error)).into());
            }
            Err(error) => {
                note(format_args!("cannot upload the code: {error}"));
                continue;
            }
        };
        warnings.iter().for_each(|warning| report(UploadEvent::Warning(warning), &OnceCell::new()));
        note_code_size(sizes.len(), sizes.iter().sum());
        for included in options.included {
            note(format_args!("also uploaded: {}", one_line(&included.name)));
        }
        ignored.retain(|out| !is_included(&out.path, options.included));
        for out in ignored.iter().take(MAX_LISTED) {
            note(format_args!("not uploaded: {} ({})", one_line(&out.path), out.rule));
        }
        if ignored.len() > MAX_LISTED {
            note(format_args!("not uploaded: {} more files", ignored.len() - MAX_LISTED));
        }
        let max = ScanOptions::CODE.max_bytes;
        if sizes.iter().sum::<u64>() > max {
            let advice = "list large files in .gitignore or .amlignore, and add data with `--include PATH`";
            return Err(CliError::Usage(format!("code may have {}; {advice}", size(max))));
        }
        all_ignored.extend(ignored);
    }
    Ok(all_ignored)
}

/// Creates a progress bar for a transfer of `total` bytes. The bar is hidden for small transfers, and if standard error
/// is not a terminal.
pub fn progress(doing: &'static str, total: u64) -> ProgressBar {
    let shown = io::stderr().is_terminal() && total > (1 << 20);
    let target = if shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let bar =
        ProgressBar::with_draw_target(Some(total), target).with_message(format!("{doing} {}", size(total)));
    match ProgressStyle::with_template("{msg} {bar:30} {bytes_per_sec} {eta}") {
        Ok(style) => bar.with_style(style),
        // The template is valid, so this fallback to the default style should never be used.
        Err(_) => bar,
    }
}

/// Returns a bar for `total` steps that each take a request. It is shown only on a terminal, and not for a few steps.
pub fn count_progress(doing: &'static str, total: usize) -> ProgressBar {
    if total < 20 || !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style =
        ProgressStyle::with_template("{msg} {bar:30} {pos}/{len} {eta}").expect("the template is valid");
    ProgressBar::new(total as u64).with_message(doing).with_style(style)
}

/// Warns of the entries of a download that this system cannot store as they are.
pub fn warn_about_changes(missing: &MissingEntries<'_>) {
    const MAX_SHOWN: usize = 5;
    let changes = missing.describe_changes();
    changes.iter().take(MAX_SHOWN).for_each(|change| note(format_args!("warning: {change}")));
    if changes.len() > MAX_SHOWN {
        note(format_args!("warning: {} more entries are changed like these", changes.len() - MAX_SHOWN));
    }
}
