//! Compares a download with the local files, reports what will change, and writes it.

use super::local_files::{SubmittedFiles, back_up, find_deleted, hash_file};
use super::outputs::{
    DownloadOutput, DownloadPlan, OutputContents, OutputFiles, fetch_files, note_leftovers,
};
use super::replacement::{DeliveredPaths, Leftovers};
use super::{RunDownloadArgs, write_folder_marker};
use anyhow::Context as _;
use std::fs;
use std::path::{Path, PathBuf};
use tidegate_api::{OutputView, RunDetails};
use tidegate_client::{Client, SharedServerBlobs};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::printable::one_line;
use tidegate_console::run_files::StartingFiles;
use tidegate_console::run_files::brought_home::{BroughtHome, find_program};
use tidegate_console::run_files::rivals::is_save;
use tidegate_console::upload::{count_progress, first_few, progress, warn_about_changes};
use tidegate_store::{FolderTree, MaterializeError, MissingEntries, TreeKind};
use tidegate_types::action::quoted_path;

/// The changes to existing local files, other than their replacement.
#[derive(Default)]
struct LocalChanges {
    /// Files with the paths of their backups.
    backups: Vec<(PathBuf, PathBuf)>,
    /// Whether a file gets no backup, because the run started with it.
    relies_on_run: bool,
    leftovers: Vec<Leftovers>,
    removed_files: Vec<PathBuf>,
    /// Directories that are removed if they become empty. Each comes before those in it.
    removed_directories: Vec<PathBuf>,
}

impl RunDownloadArgs {
    /// Carries out `plan` below `folder`. `run` is the run that made the files, if it is a job.
    pub(super) fn write(
        &self,
        client: &Client,
        plan: &mut DownloadPlan,
        folder: &Path,
        run: Option<&RunDetails>,
    ) -> Result<(), CliError> {
        let mut trees = self.fetch_trees(client, &mut plan.outputs)?;
        let started = match run {
            Some(run) if self.update => StartingFiles::fetch(client, &run.job),
            _ => StartingFiles::unknown(),
        };
        let submitted = SubmittedFiles { folder: folder.to_owned(), started };
        if self.update {
            keep_edited_code(&plan.outputs, &mut trees, &submitted)?;
        }

        // Check all outputs before any file is written.
        let missing = self.compare(&plan.outputs, &trees, folder)?;
        for (output, missing) in plan.outputs.iter_mut().zip(&missing) {
            output.replaced = missing.list_replaced();
        }
        let changes = self.plan_changes(plan, &trees, &submitted)?;
        if changes.relies_on_run
            && let Some(code) = run.and_then(|run| run.job["code"].as_str())
        {
            note(format_args!(
                "your versions without a backup were uploaded with the run; as long as that is kept, `tidegate data cp {} \
                 DIR{}` fetches its code",
                one_line(code),
                client.workspace_option()
            ));
        }
        missing.iter().for_each(warn_about_changes);

        if self.dry_run {
            note_new_files(&plan.outputs, &missing);
            note("nothing was changed, because of `--dry-run`");
        } else {
            changes.backups.iter().try_for_each(|(path, backup)| back_up(path, backup))?;
            if !plan.outputs.is_empty() {
                write_folder_marker(folder)?;
            }
            let known = self.update.then(|| BroughtHome::load(folder));
            // No program of the project looks for its checkpoint there, so it must not become a part of the code.
            for checkpoint in
                plan.outputs.iter().filter(|found| self.update && found.is_checkpoint && !found.is_in_project)
            {
                write_folder_marker(&checkpoint.place)?;
            }
            write_files(client, &plan.outputs, &trees, &missing)?;
            changes.remove()?;
            if let Some(known) = known {
                let program = run.and_then(|run| find_program(&run.job));
                remember_results(known, &plan.outputs, &trees, &submitted, program);
            }
        }
        for (found, files) in plan.outputs.iter().zip(&trees) {
            if found.is_checkpoint && self.file.is_none() && !self.update {
                note_leftovers(&files.tree, &found.place);
            }
        }
        Ok(())
    }

    fn fetch_trees(
        &self,
        client: &Client,
        found: &mut [DownloadOutput],
    ) -> Result<Vec<OutputFiles>, CliError> {
        let bar = count_progress("listing outputs", found.len());
        let trees =
            bar.wrap_iter(found.iter_mut()).map(|found| fetch_files(client, found, self.file.as_deref()));
        let trees = trees.collect();
        bar.finish_and_clear();
        trees
    }

    fn compare<'a>(
        &self,
        found: &[DownloadOutput],
        trees: &'a [OutputFiles],
        folder: &Path,
    ) -> anyhow::Result<Vec<MissingEntries<'a>>> {
        // Without `--out`, an update would write into the current directory, and leave `folder` as it is.
        let update = match self.path {
            Some(_) => "--update".to_owned(),
            None => format!("--out {} --update", quoted_path(folder)),
        };
        let missing = found.iter().zip(trees).map(|(found, files)| {
            MissingEntries::compare(&files.tree, &found.place, self.update || self.refresh)
        });
        missing.collect::<Result<Vec<_>, _>>().map_err(|error| match &error {
            MaterializeError::Exists(path)
                if self.checkpoint && !self.all && !self.workdir && !self.update && path.is_file() =>
            {
                anyhow::anyhow!(
                    "{error}, or add `--refresh` to replace it without a copy, or `{update}` to keep one"
                )
            }
            MaterializeError::Exists(path) if !self.update && path.is_file() => {
                anyhow::anyhow!("{error}, or add `{update}` to replace it")
            }
            _ => anyhow::Error::from(error),
        })
    }

    /// Decides which local files are removed and which get a backup, tells the user, and lists them in `plan`.
    fn plan_changes(
        &self,
        plan: &mut DownloadPlan,
        trees: &[OutputFiles],
        submitted: &SubmittedFiles,
    ) -> anyhow::Result<LocalChanges> {
        let mut changes = LocalChanges::default();
        if !self.update && !self.refresh {
            return Ok(changes);
        }
        let delivered = DeliveredPaths::list(&plan.outputs, trees);
        let is_delivered = |path: &Path| delivered.contains(path);
        let mut leftovers = Vec::new();
        if self.update && self.file.is_none() {
            leftovers = Leftovers::find_all(&plan.outputs, trees, submitted, &delivered)?;
        }

        let mut announce = |verb: &str, path: &Path, why: &str| {
            let backup = if self.refresh { None } else { submitted.choose_backup(path, &is_delivered)? };
            let is = if self.dry_run { "would be" } else { "is" };
            let kept = backup.as_ref().map(|backup| format!("; your version {is} kept as {}", show(backup)));
            note(format_args!("{verb} {}{why}{}", show(path), kept.unwrap_or_default()));
            changes.relies_on_run |= backup.is_none() && !self.refresh && !path.is_symlink();
            changes.backups.extend(backup.clone().map(|backup| (path.to_owned(), backup)));
            anyhow::Ok(backup)
        };

        for output in &mut plan.outputs {
            for path in &output.replaced {
                output.kept.extend(announce(
                    if self.dry_run { "would replace" } else { "replacing" },
                    path,
                    "",
                )?);
            }
        }

        let is_removed =
            |path: &PathBuf| !is_delivered(path) && !leftovers.iter().any(|moved| moved.covers(path));
        let all = plan
            .deletions
            .iter()
            .flat_map(|(place, list)| list.paths.iter().filter_map(|path| find_deleted(place, path)));
        let (directories, files): (Vec<PathBuf>, Vec<PathBuf>) =
            all.filter(is_removed).partition(|path| path.is_dir() && !path.is_symlink());
        for path in &files {
            let verb = if self.dry_run { "would remove" } else { "removing" };
            let backup = announce(verb, path, ", which the run deleted")?;
            if let Some(first) = plan.outputs.first_mut() {
                first.removed.push(path.clone());
                first.kept.extend(backup);
            }
        }
        for moved in &leftovers {
            self.announce_move(moved, plan);
        }
        Ok(LocalChanges { leftovers, removed_files: files, removed_directories: directories, ..changes })
    }

    fn announce_move(&self, moved: &Leftovers, plan: &mut DownloadPlan) {
        let names: Vec<String> = moved.paths.iter().map(|path| show(&moved.directory.join(path))).collect();
        note(format_args!(
            "{} {} to {}/, so that two experiments are not mixed",
            if self.dry_run { "would move" } else { "moving" },
            first_few(&Vec::from_iter(names.iter().map(String::as_str))),
            show(&moved.backup)
        ));
        if let Some(first) = plan.outputs.first_mut() {
            first.removed.extend(moved.paths.iter().map(|path| moved.directory.join(path)));
            first.kept.extend(moved.paths.iter().map(|path| moved.backup.join(path)));
        }
    }
}

impl LocalChanges {
    fn remove(&self) -> anyhow::Result<()> {
        self.leftovers.iter().try_for_each(Leftovers::move_aside)?;
        for path in &self.removed_files {
            fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
        for path in self.removed_directories.iter().rev() {
            let failure = || format!("cannot remove {}", path.display());
            if fs::read_dir(path).with_context(failure)?.next().is_none() {
                fs::remove_dir(path).with_context(failure)?;
            } else {
                note(format_args!(
                    "the run deleted {}/, which stays, because it has files that the run never saw",
                    show(path)
                ));
            }
        }
        Ok(())
    }
}

/// Downloads `files`, which are stored like a checkpoint, into `folder`, or `only` one path of them. Replaces no local file.
pub(crate) fn download_stored_directory(
    client: &Client,
    files: OutputView,
    only: Option<String>,
    folder: &Path,
) -> Result<OutputView, CliError> {
    let mut found =
        DownloadOutput { is_checkpoint: true, ..DownloadOutput::new(files, None, folder.to_owned()) };
    let files = fetch_files(client, &mut found, only.as_deref())?;
    let missing = MissingEntries::compare(&files.tree, folder, false).map_err(anyhow::Error::from)?;
    write_folder_marker(folder)?;
    warn_about_changes(&missing);
    write_files(client, std::slice::from_ref(&found), std::slice::from_ref(&files), &[missing])?;
    Ok(found.output)
}

fn write_files(
    client: &Client,
    found: &[DownloadOutput],
    trees: &[OutputFiles],
    missing: &[MissingEntries<'_>],
) -> anyhow::Result<()> {
    let bar = progress("downloading", missing.iter().map(MissingEntries::bytes).sum());
    let blobs = SharedServerBlobs { client, received: &|bytes| bar.inc(bytes) };
    // Many outputs take long even if they are too small for the first bar.
    let outputs = count_progress("downloading outputs", if bar.is_hidden() { missing.len() } else { 0 });
    let mut lost = Vec::new();
    for (missing, files) in outputs.wrap_iter(missing.iter().zip(trees)) {
        match missing.write(&OutputContents { files, blobs: &blobs }) {
            Err(MaterializeError::Lost(paths)) => lost.extend(paths),
            written => written?,
        }
    }
    bar.finish_and_clear();
    outputs.finish_and_clear();
    if !lost.is_empty() {
        return Err(MaterializeError::Lost(lost).into());
    }

    for (found, OutputFiles { tree, times, .. }) in found.iter().zip(trees) {
        let set = times.iter().try_for_each(|times| times.apply(tree, &found.place));
        set.with_context(|| format!("cannot set the file times in {}", found.place.display()))?;
    }
    Ok(())
}

/// Leaves out the files that the run has only written back as its code had them, so that they undo no later edit.
fn keep_edited_code(
    found: &[DownloadOutput],
    trees: &mut [OutputFiles],
    submitted: &SubmittedFiles,
) -> anyhow::Result<()> {
    let known = BroughtHome::load(&submitted.folder);
    for (_, files) in
        found.iter().zip(trees).filter(|(output, _)| output.is_written() && output.place == submitted.folder)
    {
        let mut entries = Vec::from(std::mem::take(&mut files.tree));
        entries.retain(|entry| match entry.kind {
            TreeKind::File { digest, executable, .. } => {
                // A file without a later edit may still have to become executable.
                let is_unedited =
                    || hash_file(&submitted.folder.join(&entry.path)).is_ok_and(|own| own == digest);
                !(submitted.started.is_as_in_code(&entry.path, digest) && known.has_own_file(&entry.path))
                    || (executable && is_unedited())
            }
            TreeKind::Dir | TreeKind::Symlink { .. } => true,
        });
        files.tree = FolderTree::new(entries)?;
    }
    Ok(())
}

/// Adds the files that the run's `program` has created, or that were `known` as results before, to that list.
fn remember_results(
    mut known: BroughtHome,
    found: &[DownloadOutput],
    trees: &[OutputFiles],
    submitted: &SubmittedFiles,
    program: Option<&str>,
) {
    for (output, files) in
        found.iter().zip(trees).filter(|(output, _)| output.is_checkpoint || output.is_written())
    {
        let Some(place) = output.place.strip_prefix(&submitted.folder).ok().and_then(Path::to_str) else {
            continue;
        };
        let place = place.replace(std::path::MAIN_SEPARATOR, "/");
        for inner in files.tree.entries().iter().map(|entry| entry.path.as_str()).chain([""]) {
            let path = format!("{place}/{inner}");
            let path = path.trim_matches('/');
            if !path.is_empty()
                && (output.is_checkpoint || known.contains(path) || !submitted.started.has(path))
            {
                let is_save = output.is_checkpoint || is_save(path, submitted.folder.join(path).is_dir());
                known.add(path, if is_save { program } else { None });
            }
        }
    }
    if !found.is_empty()
        && let Err(error) = known.save()
    {
        note(format_args!(
            "warning: cannot note which files are results, so new runs will get them: {error}"
        ));
    }
}

fn note_new_files(found: &[DownloadOutput], missing: &[MissingEntries<'_>]) {
    for (found, missing) in found.iter().zip(missing) {
        let written = missing.list_written().map(|path| found.place.join(path));
        for path in written.filter(|path| fs::symlink_metadata(path).is_err()) {
            note(format_args!("would add {}", show(&path)));
        }
    }
}

fn show(path: &Path) -> String {
    one_line(&path.strip_prefix(".").unwrap_or(path).to_string_lossy()).into_owned()
}
