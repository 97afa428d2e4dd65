//! Writes the fetched files into an attempt's folder, and moves its directories to the stable path. The functions in this
//! module block.
//!
//! A *stamp* is the metadata by which a change of a file is noticed. The *ledger* tells the saver, which takes the later
//! snapshots, what is stored already. The *stable path* is where all attempts of a run find their files. A *session* is an
//! interactive run. The *shared directory* is a checkpoint directory in a datastore, which all instances use in place.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, Permissions},
    io,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    sync::Arc,
};

use tidegate_os::{closed_folders::remove_folder, locked, unix_user::UnixAccount};
use tidegate_store::{
    BlobStore, CodeFiles, Digest, FileMode, FolderTree, TreeEntry, TreeError, TreeKind,
    checkpoint::{CheckpointSave, FileUse, OTHER_RUN, OUTPUTS, SaveWatch, SavedRole, WORKING_COPY},
    find_credentials,
};
use tidegate_types::{message::Assignment, time::WallMicros};

use super::{FetchedCheckpoint, classify_error, session};
use crate::{
    attempts::AttemptRecord,
    checkpoint::{
        CheckpointPlace,
        ledger::CheckpointLedger,
        listing::{DirectoryListing, FileStamp, list_outputs},
        new_save::ATTEMPT_FILES,
        project_directory, rank, reads,
        restored::{RestoredStart, RestoredWatch},
        timing,
        working_copy::WorkingCopy,
        writes::WriteWatch,
    },
    folder::{AttemptFolder, give, ignore_absent, is_reachable, make, remove_beneath},
    job::JobPlan,
    prepare::{FolderFailure, Preparer, folder_failure, write_tree},
    workdir::WorkdirRules,
};

impl FetchedCheckpoint {
    /// Writes the files into the attempt's folder, which has its code already, and returns where the command finds its
    /// directories. `record` is the attempt's record so far.
    ///
    /// `has_image` is whether the command runs in a container, and `account` is its Unix user if that is not the agent's.
    pub(crate) fn install(
        &self,
        preparer: &Preparer,
        job: &JobPlan,
        record: &AttemptRecord,
        folder: &AttemptFolder,
        has_image: bool,
        account: Option<&UnixAccount>,
    ) -> Result<CheckpointPlace, FolderFailure> {
        let in_folder = |error: io::Error| folder_failure(folder.root(), &error);
        let assignment = &record.assignment;
        let paths = preparer.checkpoint_paths();
        // The job may name a checkpoint directory inside its working directory. Otherwise it gets one beside that.
        let checkpoint_dir = job.spec.tidegate.checkpoint_dir.as_deref();
        let is_session = job.spec.program.is_session();
        let restored = self.select_restored().zip(self.cache.as_ref());
        let mut ledger = CheckpointLedger { is_beside_work: !is_session, ..(*self.ledger).clone() };

        // Without a ledger on disk, the saver starts from the defaults. So one is needed if there is an earlier checkpoint,
        // or any setting for what to store and where. `origin` is set in an elastic run.
        let needs_ledger = restored.is_some()
            || assignment.checkpoint.is_some()
            || is_session
            || checkpoint_dir.is_some()
            || ledger.datastore.is_some()
            || ledger.record.keep.is_some()
            || ledger.origin.is_some();

        // A shortcut: a first attempt that needs no files is lent empty directories at the stable path, which short runs
        // reuse.
        let needs_files = record.has_code_files || job.spec.tidegate.prepare.is_some() || has_image;
        let is_plain = assignment.attempt == 1 && assignment.gang.is_none() && account.is_none();
        if !needs_ledger
            && !needs_files
            && is_plain
            && let Some(place) = paths.lend(assignment)
        {
            return Ok(place);
        }

        // Make the checkpoint directory, and restore the files.
        if let Some(path) = checkpoint_dir {
            project_directory::create(folder, path)?;
            if let Some(shared) = &self.shared {
                project_directory::link_to_shared(folder, path, shared).map_err(in_folder)?;
            }
        } else if !is_session {
            make(&folder.checkpoint_beside_work()).map_err(in_folder)?;
        }

        if let Some((save, cache)) = &restored {
            self.write_files(save, cache, &record.outputs, &ledger, folder, account)?;
            self.note_restored_files(preparer, save, &mut ledger, record, folder).map_err(in_folder)?;
        }
        if needs_ledger {
            ledger.write(folder).map_err(in_folder)?;
        }

        // A session may work in a directory that is not the attempt's. All other directories move to the stable path.
        let elsewhere = self.find_unix_home(account).map_err(in_folder)?.or_else(|| self.shared.clone());
        Ok(match elsewhere {
            Some(directory) if is_session && has_image => {
                // The launcher mounts the directory into the container, at the same path.
                CheckpointPlace::by_launcher(directory.clone(), directory)
            }
            Some(directory) if is_session => CheckpointPlace::at(directory),
            // This session has only one directory to move.
            None if is_session && checkpoint_dir.is_none() => {
                paths.claim(assignment, folder, has_image, account)
            }
            // The working directory moves too. A shared directory, if there is one, is the checkpoint directory.
            shared => {
                let place = paths
                    .claim_with_work(assignment, folder, checkpoint_dir, has_image, account)
                    .map_err(in_folder)?;
                CheckpointPlace { path: shared.clone().unwrap_or(place.path), shared, ..place }
            }
        })
    }

    /// Notes the restored files of `save`, so that the saver does not store them again and sees what the program does with them.
    ///
    /// Also sets the time of the work from which the attempt resumes, in `ledger.times`.
    fn note_restored_files(
        &self,
        preparer: &Preparer,
        save: &CheckpointSave,
        ledger: &mut CheckpointLedger,
        record: &AttemptRecord,
        folder: &AttemptFolder,
    ) -> io::Result<()> {
        let assignment = &record.assignment;

        // The files of a session are only copied, so it does not matter what its programs do with them.
        if !ledger.record.is_session {
            let rules = WorkdirRules::new(record, note_replaced_code(save, folder)?);
            ledger.working_copy = Some(Arc::new(WorkingCopy::new(rules)));
            // Two watches begin here. The first learns which files are the program's state. Nothing was restored into a
            // shared directory, so the use of its files is unknown.
            let usage = if ledger.is_shared { FileUse::Unknown } else { FileUse::Untouched };
            ledger.watch = SaveWatch::resume(&ledger.record.earlier[0], rank(assignment), usage);
            // Keep the files that other members of a gang have written out of this member's results.
            note_files_of_others(save, assignment, folder)?;

            // The second watch finds out whether the program resumes or starts over. A repetition has the files of an
            // interrupted run of the same command.
            let start = match self.resumed_save {
                Some(_) => RestoredStart::ToldToResume,
                None if self.is_repetition => RestoredStart::Repetition,
                None => RestoredStart::Plain,
            };
            let watched = RestoredWatch::watch(save, ledger, folder, assignment, start)?;
            *locked(&preparer.checkpoints.attempt(assignment.fence).restored) = watched;
        }

        stamp_restored_files(ledger, folder, &record.outputs)?;

        // The time is still 0 if the save is outside the checkpoint directory. The work before that save is kept too, so use
        // the save's own time, converted from nanoseconds.
        if self.resumed_save.is_some()
            && ledger.times.resumed_from.0 == 0
            && let Some(found) = self.search.find(save)
        {
            ledger.times.resumed_from = WallMicros(found.modified.max(0).cast_unsigned() / 1000);
        }

        // Only another run keeps these contents. Without stamps, the next snapshot stores them as this run's own.
        if self.is_borrowed {
            ledger.stamps.clear();
        }
        Ok(())
    }

    /// Writes the files of `save` into the named outputs, the working directory and the checkpoint directory.
    fn write_files(
        &self,
        save: &CheckpointSave,
        cache: &BlobStore,
        outputs: &[String],
        ledger: &CheckpointLedger,
        folder: &AttemptFolder,
        account: Option<&UnixAccount>,
    ) -> Result<(), FolderFailure> {
        let in_folder = |error: io::Error| folder_failure(folder.root(), &error);
        let damaged = |error: TreeError| classify_error("the checkpoint is damaged", &error.into());
        let work = folder.work();
        // The folder has a fresh copy of the code, so repeat the deletions that the run has made in it.
        remove_deleted(&save.deleted, &work).map_err(in_folder)?;

        // Each part is a tree with the times of its files, and the directory that it goes to.
        let mut parts = Vec::from_iter(outputs.iter().map(|name| (save.output(name), folder.output(name))));
        parts.push((save.working_copy_tree(), work.clone()));
        let directory = ledger.directory(folder);
        if !ledger.is_shared {
            parts.push((save.directory_tree(), directory.clone()));
        }

        let objects = save.objects();
        let mut path_by_digest = BTreeMap::new();
        let mut written = Vec::new();
        for (part, place) in parts {
            let (tree, times) = part.map_err(damaged)?;

            // The checkpoint directory may lie in the working directory, whose restoring may have removed it or put a link on
            // the way to it. So make it again, and empty it.
            if place == directory
                && let Some(path) = &ledger.project_directory
            {
                project_directory::create(folder, path)?;
                project_directory::clear(&directory).map_err(in_folder)?;
            }

            // Saved files take the place of code files with the same path.
            remove_replaced_files(&tree, &place).map_err(in_folder)?;

            // The contents are either in the node's cache, or have been downloaded from the datastore.
            let is_downloaded = |entry: &TreeEntry| match &entry.kind {
                TreeKind::File { digest, .. } => objects.contains_key(digest),
                _ => false,
            };
            let (downloaded, cached): (Vec<_>, Vec<_>) =
                tree.entries().iter().cloned().partition(is_downloaded);
            write_tree(&FolderTree::new(cached).map_err(damaged)?, &place, cache, FileMode::Copy)?;
            for entry in &downloaded {
                self.move_in(entry, &place, &mut path_by_digest).map_err(in_folder)?;
            }
            written.push((tree, times, place));
        }

        // Set permissions and times. A file is marked as unread by its access time, so that the program's reads show later.
        // That needs this second loop, since the first may read a restored file to copy it.
        for (tree, times, place) in written {
            let complete = || {
                if !ledger.record.is_session {
                    close_credentials(&tree, &place)?;
                    reads::mark_unread(&tree, &place)?;
                } else if place == directory {
                    // A session gets back its permission bits and, in the attempt's own directory, the links that lead out of
                    // it.
                    if place == folder.checkpoint() {
                        session::restore_outside_links(save, &tree, &place)?;
                    }
                    session::restore_modes(save, &tree, &place)?;
                }

                // The times are set from the oldest file to the newest, so that the ctimes have that order too. A change of
                // owner renews them, so it comes first.
                if let Some(account) = account {
                    give(&place, &account.as_file_user())?;
                }
                times.apply_in_order(&tree, &place)
            };
            complete().map_err(in_folder)?;
        }

        // No tree can hold a link that leads out of its directory, such as to a data set.
        restore_outside_links(save, outputs, folder).map_err(in_folder)
    }

    /// Moves a downloaded file into place, so that it takes disk space only once. Further files with the same content are
    /// copies.
    fn move_in(
        &self,
        entry: &TreeEntry,
        root: &Path,
        placed: &mut BTreeMap<Digest, PathBuf>,
    ) -> io::Result<()> {
        let (TreeKind::File { digest, executable, .. }, Some(downloaded)) = (&entry.kind, &self.downloaded)
        else {
            return Ok(());
        };
        let place = root.join(&entry.path);
        match placed.insert(*digest, place.clone()) {
            Some(first) => fs::copy(first, &place).map(drop)?,
            None => fs::rename(downloaded.0.join(digest.hex()), &place)?,
        }
        fs::set_permissions(place, Permissions::from_mode(if *executable { 0o755 } else { 0o644 }))
    }
}

/// Records the stamps of the restored files in `ledger`, so that snapshots do not read and store those files again. Also
/// resets `ledger.times`, and notes there when the state was written from which the attempt resumes.
fn stamp_restored_files(
    ledger: &mut CheckpointLedger,
    folder: &AttemptFolder,
    outputs: &[String],
) -> io::Result<()> {
    let mut stamps = DirectoryListing::read(folder, ledger)?.stamps;
    stamps.append(&mut list_outputs(folder, outputs)?);

    // Take the time of the newest file of state or database, which `writes` tells from logs. If the restored snapshot has a
    // *mark*, which describes the program's last save in it, that has the better time, in nanoseconds.
    let writes = WriteWatch::continue_from(&ledger.record);
    ledger.times =
        timing::at_start(writes.select_in_directory(&stamps, &[SavedRole::State, SavedRole::Database]));
    if let Some(mark) = ledger.record.earlier.first().and_then(|save| save.mark.as_ref()) {
        ledger.times.resumed_from = WallMicros(mark.written.max(0).cast_unsigned() / 1000);
    }

    // Keep only the stamps of files that need not be stored again. `entries` are the files of the restored snapshot.
    let entries = ledger.record.all().take(1).flat_map(|save| &save.entries);
    let entries: BTreeMap<&String, _> = entries.map(|entry| (&entry.path, entry)).collect();
    let keeps_stamp = |path: &String, stamp: &mut FileStamp| {
        // A file that the snapshot lacks was put here by the preparation, so it is no change by the program. But in a shared
        // directory, the program may have written it after the snapshot.
        let Some(entry) = entries.get(path) else { return !ledger.is_shared };

        // A content in another run's part of the datastore may be deleted by that run, so it must be stored again.
        let located = ledger.datastore.as_ref().zip(entry.object.as_ref());
        let is_foreign = located.is_some_and(|(datastore, object)| datastore.is_foreign(object));

        // A shared directory may have changed since it was last recorded.
        let is_outdated = ledger.is_shared && entry.is_in_directory() && entry.modified != stamp.modified;
        !is_foreign && !is_outdated
    };
    stamps.retain(keeps_stamp);
    ledger.stamps = stamps;
    Ok(())
}

/// Removes the files of the code that the run has deleted, and those of its directories that are empty then.
fn remove_deleted(deleted: &[String], work: &Path) -> io::Result<()> {
    // In this order, a directory comes after its entries.
    let deleted = BTreeSet::from_iter(deleted);
    for path in deleted.into_iter().rev() {
        let bare = path.trim_end_matches('/');
        let place = work.join(bare);
        if !is_reachable(work, bare) {
            continue;
        }
        let Ok(found) = place.symlink_metadata() else { continue };
        if !found.is_dir() && bare == path {
            fs::remove_file(place)?;
        } else if found.is_dir() && fs::read_dir(&place)?.next().is_none() {
            fs::remove_dir(place)?;
        }
    }
    Ok(())
}

/// Removes the code files in `place` that the tree `saved` replaces. A directory precedes its entries, so no link is
/// followed.
fn remove_replaced_files(saved: &FolderTree, place: &Path) -> io::Result<()> {
    for entry in saved.entries() {
        let path = place.join(&entry.path);
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() && entry.kind == TreeKind::Dir => {}
            Ok(found) if found.is_dir() => remove_folder(&path)?,
            _ => ignore_absent(fs::remove_file(&path))?,
        }
    }
    Ok(())
}

/// Lets only the owner read the credentials among the files of `tree`, as programs such as `ssh` demand.
fn close_credentials(tree: &FolderTree, place: &Path) -> io::Result<()> {
    let files: Vec<&str> = tree.files().map(|(path, ..)| path).collect();
    if files.is_empty() {
        return Ok(());
    }
    for path in find_credentials(place, &files).map_err(io::Error::other)? {
        let file = place.join(path);
        fs::set_permissions(&file, Permissions::from_mode(file.metadata()?.permissions().mode() & 0o700))?;
    }
    Ok(())
}

/// Makes the links of the working directory and of named outputs that lead out of them, as to a data set. No tree can have them.
fn restore_outside_links(
    save: &CheckpointSave,
    outputs: &[String],
    folder: &AttemptFolder,
) -> io::Result<()> {
    for entry in &save.entries {
        let TreeKind::Symlink { target } = &entry.kind else { continue };

        // Split the path into the directory that has the link, and the link's path in it.
        let (root, path) = match entry.path.splitn(3, '/').collect::<Vec<_>>()[..] {
            [OUTPUTS, name, path] if outputs.iter().any(|output| output == name) => {
                (folder.output(name), path)
            }
            _ if let Some(path) = entry.path.strip_prefix(WORKING_COPY) => (folder.work(), path),
            _ => continue,
        };

        // The tree has already made the links that stay inside.
        let target =
            target.strip_prefix(ATTEMPT_FILES).map_or(target.into(), |inside| folder.files().join(inside));
        if is_reachable(&root, path) && !fs::read_link(root.join(path)).is_ok_and(|found| found == target) {
            remove_beneath(&root, path)?;
            symlink(target, root.join(path))?;
        }
    }
    Ok(())
}

/// Notes which code files the restored ones have replaced, and returns the new list. A new file may get the old one's inode.
fn note_replaced_code(save: &CheckpointSave, folder: &AttemptFolder) -> io::Result<CodeFiles> {
    let mut code = folder.read_code_files()?;
    let restored = save.entries.iter().filter_map(|entry| entry.path.strip_prefix(WORKING_COPY));
    let replaced: Vec<&str> = restored.filter(|path| code.contains(path)).collect();
    if !replaced.is_empty() {
        for path in replaced {
            code.note_replaced(path);
        }
        folder.write_code_files(&code)?;
    }
    Ok(code)
}

/// Keeps the restored files of other instances out of this instance's results, where they could hide newer versions.
fn note_files_of_others(
    save: &CheckpointSave,
    assignment: &Assignment,
    folder: &AttemptFolder,
) -> io::Result<()> {
    if assignment.gang.is_none() {
        return Ok(());
    }
    // The first instance takes over the files of the run that this one continues, and those of departed ranks.
    let rank = rank(assignment);
    let is_own = |writer: u32| writer == rank || (rank == 0 && writer == OTHER_RUN);

    let mut files = CodeFiles::default();
    for entry in save.entries.iter().filter(|entry| !is_own(entry.writer) && entry.kind != TreeKind::Dir) {
        let Some(path) = entry.path.strip_prefix(WORKING_COPY) else { continue };
        ignore_absent(fs::symlink_metadata(folder.work().join(path)).map(|found| files.add(path, &found)))?;
    }
    folder.write_files_of_others(&files)
}
