//! Finds out whether a program resumes from its restored files, or starts over among them.
//!
//! The newest files are held open, so that their [access times](super::reads) can be seen even after the program has replaced
//! them. A later agent knows nothing of them, and so draws no conclusion.

use std::{
    cmp::Reverse,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::PathBuf,
};

use tidegate_store::{
    Digest,
    checkpoint::{CheckpointSave, OTHER_RUN, SaveStatus, SavedEntry, SavedRole, has_tensor_extension},
    hash_reader,
};
use tidegate_types::{message::Assignment, sorting::CompactSort};
use tidegate_wire::note::Note;

use super::{
    ledger::CheckpointLedger,
    listing::FileStamp,
    newest_save::{NewestSave, SaveEvidence, SaveSearch, find_name},
    reads::{self, UNREAD},
    saver::CheckpointSaver,
    working_copy::describe_path,
};
use crate::{folder::AttemptFolder, link::open_log};

const MAX_WATCHED: usize = 64;
/// A program may resume from the mere names of files up to this size.
const MARKER_BYTES: u64 = 64 << 10;

/// What is known of a program when it starts among restored files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RestoredStart {
    Plain,
    /// It has written them in another run, which was interrupted.
    Repetition,
    /// It has the arguments of `tidegate.on_resume`.
    ToldToResume,
}

/// What a program has first done with a restored file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FirstUse {
    Read,
    Appended,
    Overwritten,
    Deleted,
}

#[derive(Debug)]
struct WatchedFile {
    entry: SavedEntry,
    place: PathBuf,
    stamp: FileStamp,
    /// The open file, until the program has used it.
    handle: Option<File>,
    first_use: Option<FirstUse>,
}

#[derive(Debug, Default)]
pub(super) struct RestoredWatch {
    is_watching: bool,
    files: Vec<WatchedFile>,
    /// Whether `files` has all restored files, and nothing says that the program expects them.
    may_start_clean: bool,
    /// Whether the files are another run's, which need not be meant for this program. Then they only lead to a note.
    is_foreign: bool,
    /// Whether the command has the arguments of `tidegate.on_resume`.
    is_told_to_resume: bool,
    /// The path and the time of the restored save, if its name leaves no doubt that it is one.
    evident_save: Option<(String, i64)>,
}

impl RestoredWatch {
    /// Watches the files of `save`, which have just been restored and marked as unread.
    ///
    /// The watch has two uses: to notice that the program ignores its save, and to allow a *clean start*, which restarts a
    /// program without the restored files if it only appends to them.
    pub(super) fn watch(
        save: &CheckpointSave,
        ledger: &CheckpointLedger,
        folder: &AttemptFolder,
        assignment: &Assignment,
        start: RestoredStart,
    ) -> io::Result<Self> {
        // Watch nothing where unread files prove nothing: ranks above 0 may get their state from rank 0, nothing is restored
        // into a directory that all instances share, and some file systems record no reads.
        if super::rank(assignment) > 0 || ledger.is_shared || !reads::are_recorded(folder.root())? {
            return Ok(Self::default());
        }

        let mut entries: Vec<&SavedEntry> =
            save.entries.iter().filter(|entry| entry.content().is_some()).collect();

        // A clean start discards the files, so all must be watched, and nothing may suggest that the program expects them, as
        // a declared save or a requeue at its own request does. Another run's files (`is_foreign`) qualify only in a
        // repetition, where the same command wrote them. Logs of scripts alone prove nothing, since Slurm too appends to the
        // output of a requeued script.
        let is_log_of_script =
            |entry: &&SavedEntry| entry.path.ends_with(".out") || entry.path.ends_with(".err");
        let is_foreign = save.entries.iter().all(|entry| entry.writer == OTHER_RUN);
        let is_told_to_resume = start == RestoredStart::ToldToResume;
        let may_start_clean = entries.len() <= MAX_WATCHED
            && (!is_foreign || start == RestoredStart::Repetition)
            && !is_told_to_resume
            && assignment.gang.is_none()
            && !matches!(save.status, SaveStatus::Declared(_))
            && !ledger.record.has_requeued_itself
            && !entries.iter().all(is_log_of_script);

        // Hold the files open that are most likely the save, the newest first.
        entries.compact_sort_by_key(|entry| Reverse((entry.can_make_save(), entry.modified)));
        let mut files = Vec::new();
        for entry in entries.into_iter().take(MAX_WATCHED) {
            let place = ledger.resolve(folder, &entry.path);
            // `O_PATH` gives access to the metadata, and does not count as a read.
            let flags = libc::O_PATH | libc::O_NOFOLLOW;
            // The job may no longer have the named output that the file belongs to.
            let Ok(handle) = File::options().read(true).custom_flags(flags).open(&place) else { continue };
            let stamp = FileStamp::from_metadata(&place, &handle.metadata()?)?;
            files.push(WatchedFile {
                entry: entry.clone(),
                place,
                stamp,
                handle: Some(handle),
                first_use: None,
            });
        }

        // Remember the save whose name leaves no doubt that it is one, to notice if the program writes the next without
        // reading it.
        let is_watched =
            |found: &NewestSave<'_>| files.iter().any(|file| file.entry.path.starts_with(found.path));
        let evident_save = find_evident_save(save, ledger).filter(is_watched);
        let evident_save = evident_save.map(|found| (found.path.to_owned(), found.modified));
        Ok(Self { is_watching: true, files, may_start_clean, is_foreign, is_told_to_resume, evident_save })
    }

    /// Notes the first use of each file. Call this before the node reads any itself.
    fn check(&mut self) {
        for file in self.files.iter_mut().filter(|file| file.first_use.is_none()) {
            // Without evidence, assume that the program resumes.
            file.first_use = file.find_use().unwrap_or(Some(FirstUse::Read));
            if file.first_use.is_some() {
                file.handle = None;
            }
        }
    }

    /// Returns `true` if the program has read anything that may be its state.
    fn has_loaded(&self) -> bool {
        self.files
            .iter()
            .any(|file| file.first_use == Some(FirstUse::Read) && file.entry.role() != SavedRole::Log)
    }

    /// Returns `true` if the program is known to have read no restored file, and was not told to resume from them.
    pub(super) fn are_all_unread(&self) -> bool {
        self.is_watching
            && !self.is_foreign
            && !self.is_told_to_resume
            && self.files.iter().all(|file| file.first_use != Some(FirstUse::Read))
    }

    /// Returns `true` if the program has appended to every file without reading any. It then writes all its results again,
    /// and would end with some of them twice.
    pub(super) fn are_only_appended_to(&self) -> bool {
        self.may_start_clean
            && self.files.iter().all(|file| file.first_use == Some(FirstUse::Appended))
            && self.files.iter().any(|file| file.stamp.size > 0)
    }

    /// Returns a file to which the program has appended, if it has written all the others again and read none.
    pub(super) fn find_repeated_file(&self) -> Option<&str> {
        let is_written =
            |file: &WatchedFile| matches!(file.first_use, Some(FirstUse::Appended | FirstUse::Overwritten));
        if !self.may_start_clean || !self.files.iter().all(is_written) {
            return None;
        }
        let appended =
            self.files.iter().find(|file| file.first_use == Some(FirstUse::Appended) && file.stamp.size > 0);
        appended.map(|file| file.entry.path.as_str())
    }

    /// Returns `true` if the checkpoint directory had a save that the program must read to resume, and has not.
    pub(super) fn has_unread_save(&self) -> bool {
        let is_save = |file: &WatchedFile| file.entry.can_make_save() && file.stamp.size > MARKER_BYTES;
        !self.is_foreign && self.files.iter().any(is_save) && !self.has_loaded()
    }

    /// Returns the main file of the restored save, if the program has overwritten it without loading anything.
    fn find_ignored_save(&self) -> Option<&SavedEntry> {
        let is_save = |file: &&WatchedFile| {
            let is_model = file.entry.is_in_working_copy() && has_tensor_extension(&file.entry.path);
            file.stamp.size > 0 && (file.entry.can_make_save() || is_model)
        };
        let saves: Vec<&WatchedFile> = self.files.iter().filter(is_save).collect();
        let largest = saves.iter().map(|file| file.stamp.size).max()?;

        // A best model has about the size of the last one, and may be the only one that stays.
        let is_main = |file: &&WatchedFile| file.stamp.size >= largest / 2;
        let overwritten =
            saves.into_iter().filter(is_main).find(|file| file.first_use == Some(FirstUse::Overwritten))?;
        (!self.has_loaded()).then_some(&overwritten.entry)
    }
}

fn find_evident_save<'a>(snapshot: &'a CheckpointSave, ledger: &CheckpointLedger) -> Option<NewestSave<'a>> {
    let search = SaveSearch { checkpoint_dir: ledger.project_directory.clone(), pattern: None };
    search.find(snapshot).filter(|found| found.evidence >= SaveEvidence::NamedModel)
}

impl WatchedFile {
    fn find_use(&self) -> io::Result<Option<FirstUse>> {
        let Some(handle) = &self.handle else { return Ok(self.first_use) };
        // Look at the path first. A read that precedes its change is then certain to be seen.
        let at_path = fs::symlink_metadata(&self.place);
        if handle.metadata()?.atime() != UNREAD {
            return Ok(Some(FirstUse::Read));
        }

        Ok(match at_path {
            Ok(found) if self.stamp.matches(&found) => None,
            // A program may delete a save just before it writes the next, or move it aside.
            Err(_) if handle.metadata()?.nlink() > 0 => None,
            Err(_) => Some(FirstUse::Deleted),
            Ok(found) if found.ino() == self.stamp.inode && self.has_grown(found.len())? => {
                Some(FirstUse::Appended)
            }
            Ok(_) => Some(FirstUse::Overwritten),
        })
    }

    /// Returns `true` if the file, which now has `size` bytes, begins with its restored content and has more.
    fn has_grown(&self, size: u64) -> io::Result<bool> {
        let Some((digest, restored)) = self.entry.content() else { return Ok(false) };
        if size <= restored {
            return Ok(false);
        }

        let beginning: Digest = hash_reader(&mut open_log(&self.place)?.take(restored))?.0;
        Ok(beginning == digest)
    }
}

impl CheckpointSaver {
    /// Checks what the program has done with its restored files, and protects a save that it has ignored.
    pub(super) fn check_restored_files(&mut self) {
        self.restored.check();
        if let Some(path) = self.restored.find_ignored_save().map(|entry| entry.path.clone()) {
            self.note_ignored_save(&format!("has overwritten {} without reading it", describe_path(&path)));
        }
    }

    /// Checks whether the program has put a new save beside the restored one without having read that, as one does that
    /// makes a directory for each start. `snapshot` has its present files.
    pub(super) fn check_new_save(&mut self, snapshot: &CheckpointSave) {
        let Some((restored, written)) = self.restored.evident_save.clone() else { return };
        {
            // The program may have read its save since the last check. Switching the user fails only if the folder is gone.
            let Ok(_acting) = self.folder.act_as_owner() else { return };
            self.restored.check();
        }

        if self.restored.has_loaded() {
            self.restored.evident_save = None;
            return;
        }

        // The new save is a successor if its name differs from that of the restored one only in its numbers.
        let strip_digits = |path: &str| find_name(path).replace(|c: char| c.is_ascii_digit(), "");
        let is_successor = |new: NewestSave<'_>| {
            new.modified > written
                && new.path != restored
                && strip_digits(new.path) == strip_digits(&restored)
        };
        if find_evident_save(snapshot, &self.ledger).is_some_and(is_successor) {
            self.restored.evident_save = None;
            self.note_ignored_save(&format!("has saved again without reading {}", describe_path(&restored)));
        }
    }

    /// Tells the user that the program has started over, as `evidence` shows, and protects the restored save.
    fn note_ignored_save(&mut self, evidence: &str) {
        if self.ledger.has_ignored_save {
            return;
        }

        // Say where the ignored save can still be found. It is foreign if it comes from another run.
        let Assignment { run, attempt, .. } = &self.attempt.assignment;
        let number = self.ledger.record.earlier.first().and_then(CheckpointSave::number);
        let kept = if self.restored.is_foreign {
            "the run that it continues still has that save".to_owned()
        } else if let Some(number) = number {
            format!("that save is kept as `{run}@{number}`, and the run does not yield or move any more")
        } else {
            format!(
                "`tidegate download {run} --attempt {}` fetches what the attempt before has left",
                attempt.saturating_sub(1)
            )
        };

        let remedy = if self.restored.is_told_to_resume {
            "The arguments of `--on-resume` did not make it load that; compare them with the program's options"
        } else {
            "If it needs an option to resume, name that with `--on-resume`, as in `--on-resume '--resume ${{save}}'`"
        };
        let text = format!("the program {evidence}, so it has started over; {kept}. {remedy}");

        // Another run's files need not be meant for this program, so they only lead to the note. Otherwise keep the save, and
        // no longer offer the scheduler to stop the run at a checkpoint, since it would lose its work.
        if !self.restored.is_foreign {
            self.ledger.has_ignored_save = true;
            self.ledger.record.keep_ignored_save();
        }
        self.warn_once("ignored", Note::detail(text));
    }
}
