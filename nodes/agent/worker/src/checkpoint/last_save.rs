//! Makes the last snapshot of a command that has ended. The functions in this module block.
//!
//! A *save* is the state that a program writes in order to resume; it may *declare* one complete with a marker file. A
//! *stamp* is the metadata by which a change of a file is noticed. The *record* lists the stored snapshots, and a *session*
//! is an interactive run.

use tidegate_spec::RemoteStore;
use tidegate_store::checkpoint::{SaveStatus, SavedRole, WORKING_COPY, looks_like_save};
use tidegate_types::message::{Assignment, End};
use tidegate_wire::note::Note;

use super::{
    CheckpointError,
    datastore::CheckpointDatastore,
    listing::{FileStamps, StampKind, list_working_paths},
    new_save::NewSave,
    saver::{ALWAYS_OPEN, CheckpointSaver, STATE, WORK},
    snapshot::Snapshot,
    verdict::{CommandState, PendingSnapshot},
    working_copy::describe_path,
};
use crate::attempts::AttemptEnding;

/// Returns `true` if an instance must store a record at its end even if no file has changed. The next attempt then
/// knows that no part of a save was lost with this node. A record would end a user's choice of an earlier save.
pub(super) fn needs_closing_record(assignment: &Assignment, end: &End) -> bool {
    assignment.gang.is_some()
        && assignment.count > 1
        && *end != End::Succeeded
        && assignment.resume.from.is_latest()
}

impl CheckpointSaver {
    /// Makes the final save of a command that has ended, which consists of all the files that the command has left.
    ///
    /// Returns what is to be uploaded, which may be a record without a new save, or `None` if the stored record needs no
    /// change.
    pub(super) fn save_final(&mut self, ending: &AttemptEnding) -> Result<Option<NewSave>, CheckpointError> {
        if self.ledger.record.is_session {
            return self.mirror_final();
        }
        let has_succeeded = ending.end == End::Succeeded;
        self.note_end(ending);

        // Catch up on a last declaration and on which files are code. `cut` is a file that the command's end has left half
        // written.
        self.read_marker()?;
        self.refresh_code()?;
        let (listing, snapshot, cut) = self.take_final(ending)?;
        self.observe(&listing);

        // A program that declares its saves has vouched for nothing that it has written since the last one.
        let is_declared = self.check_declaration(&listing);
        let has_declared_before = !has_succeeded && !is_declared && self.count_declarations().is_some();
        let undeclared_file =
            if has_declared_before { self.find_changed_state(&listing.stamps) } else { None };

        // If only the working directory has changed since, store nothing: a program that resumes from the declared save would
        // find results of steps that it has yet to do.
        let has_results_beyond_save =
            has_declared_before && undeclared_file.is_none() && self.has_new_work(&listing.stamps);

        self.warn_of_kept_cut_file(cut.as_deref(), has_succeeded, &snapshot.stamps);
        // Say whether the save is whole. It is `Settled` if the command has ended by itself, and `Unknown` if it may have
        // been stopped between two files.
        let status = if has_succeeded {
            SaveStatus::Settled
        } else if is_declared {
            self.declare()
        } else if let Some(path) = undeclared_file.or(cut) {
            SaveStatus::Unfinished(path)
        } else if matches!(ending.end, End::Exited { .. } | End::GivenBack { .. }) {
            SaveStatus::Settled
        } else {
            SaveStatus::Unknown
        };

        // Even unchanged files are judged again if the last snapshot seemed to lack a file of its save (a gap), or counts as
        // unfinished. How the command has ended may show that it is whole. A program that has asked for its next attempt
        // expects its files too.
        let is_skipped = self.ledger.record.saves.first().is_some_and(|save| save.status.is_unfinished());
        let has_news = snapshot.stamps != self.ledger.stamps
            || self.ledger.watch.gap().is_some()
            || is_skipped
            || self.ledger.record.has_requeued_itself;
        self.last_stamps = Some(snapshot.stamps.clone());

        if !has_results_beyond_save
            && self.is_needed(&snapshot.stamps)
            && (has_succeeded || is_declared || has_news)
        {
            let pending = self.classify(snapshot, status, self.checked, CommandState::Ended(ending));
            self.warn_of_cut_save(&pending);
            let new = self.make_save(pending, Some(&ending.end))?;
            if new.is_some() || self.ledger.record.unsent_output.is_none() {
                return Ok(new);
            }

            // The save was dropped because it would lose stored state. But the record names an output as not uploaded, which
            // must be brought up to date.
            let empty = self.folder.act_as_owner().and_then(|_acting| Snapshot::new(self.folder.linked()))?;
            return self.close_record(empty);
        }

        // There is nothing to save. A record may still have to tell a gang's next attempt that no part of a save was lost
        // with this node, or whether an output has been uploaded after all.
        let must_close =
            needs_closing_record(&self.attempt.assignment, &ending.end) && !self.ledger.is_shared;
        if must_close || self.ledger.record.unsent_output.is_some() {
            self.close_record(snapshot)
        } else {
            Ok(None)
        }
    }

    /// Records in the ledger how the command has ended, and which files the last snapshot has to read.
    fn note_end(&mut self, ending: &AttemptEnding) {
        // After a success the working directory is stored with the results, unless it goes to a datastore. Only a gang may
        // still restart and need its copy.
        let has_succeeded = ending.end == End::Succeeded;
        if has_succeeded && self.attempt.assignment.gang.is_none() && self.ledger.datastore.is_none() {
            self.ledger.working_copy = None;
        }

        // Read databases and mapped files again, because a write through `mmap` may leave the mtime unchanged.
        let writes = &self.writes;
        self.ledger
            .stamps
            .retain(|path, _| writes.role(path) != SavedRole::Database && !self.mapped.contains(path));

        self.ledger.record.is_final = has_succeeded;
        self.ledger.record.has_ended = true;
        self.ledger.record.has_requeued_itself = matches!(ending.end, End::GivenBack { .. });
    }

    /// Returns the path of state or a database in the checkpoint directory that has changed since the last snapshot.
    fn find_changed_state(&self, stamps: &FileStamps) -> Option<String> {
        let mut files = self.writes.select_in_directory(stamps, WORK);
        let (path, _) = files.find(|(path, stamp)| self.handled.get(*path) != Some(stamp))?;
        Some(path.clone())
    }

    /// Makes a record without a new save, which says that the command has ended and whether its outputs have arrived.
    fn close_record(&self, snapshot: Snapshot) -> Result<Option<NewSave>, CheckpointError> {
        let mut new = NewSave::new(snapshot, self.ledger.clone());
        new.ledger.record.unsent_output = self.uploads.find_unsent()?;
        self.seal_unchanged(new)
    }

    /// Returns `true` if the files with `stamps` are of use to a later attempt, or replace a stored record.
    fn is_needed(&self, stamps: &FileStamps) -> bool {
        let has = |roles| self.writes.select(stamps, roles).next().is_some();
        has(STATE)
            || has(ALWAYS_OPEN)
            || (has(&[SavedRole::Output]) && self.is_secondary_rank())
            || stamps.keys().any(|path| path.starts_with(WORKING_COPY))
            || self.ledger.record.all().next().is_some()
            || self.attempt.assignment.checkpoint.is_some()
    }

    fn has_new_work(&self, stamps: &FileStamps) -> bool {
        let list = |stamps: &FileStamps| {
            let mut work = stamps.clone();
            work.retain(|path, stamp| path.starts_with(WORKING_COPY) && stamp.kind != StampKind::Directory);
            work
        };
        list(stamps) != list(&self.handled)
    }

    /// Returns `true` if readers find all that the command has left in the job's `checkpoint_store`.
    pub(super) fn has_workdir_in_store(&self) -> bool {
        let record = &self.ledger.record;
        // The parts of a gang that has not succeeded may be combined from earlier snapshots.
        let is_whole =
            record.instances <= 1 && record.saves.first().is_some_and(|save| record.is_whole_part(save));
        // Only nodes can read an export that they mount themselves.
        let is_readable =
            |datastore: &CheckpointDatastore| !matches!(datastore.root.store, RemoteStore::Nfs { .. });

        self.ledger.datastore.as_ref().is_some_and(is_readable)
            && self.ledger.working_copy.is_some()
            && self.last_stamps.as_ref() == Some(&self.ledger.stamps)
            && list_working_paths(&self.ledger.stamps, &StampKind::Omitted).is_empty()
            && (record.is_final || is_whole)
    }

    /// Lists the files that a command has left after a success. Returns `true` if some cannot be stored, or were lost with an
    /// earlier attempt.
    pub(super) fn lacks_files(&mut self) -> Result<bool, CheckpointError> {
        let listing = self.list()?;

        // What an earlier attempt could not store is still lacking, unless the user has made it scratch since.
        self.notes.remove("missing");
        let omitted = list_working_paths(&listing.stamps, &StampKind::Omitted);
        let missing = omitted.iter().find(|path| self.ledger.missing.contains(path));
        if let Some(path) = missing {
            let run = &self.attempt.assignment.run;
            let text = format!(
                "an earlier attempt could not store `{path:.200}`, so the results may lack files; if they are not needed, \
                 `tidegate run set {run} scratch=PATH` lets a retry complete"
            );
            self.notes.insert("missing".to_owned(), Note::incomplete(text));
        }

        self.warn_of_unused_directory(&listing.stamps);

        // The listing has replaced the bytes of a name that is not UTF-8, so no file has the listed name.
        let has_unstorable_name = listing.stamps.iter().any(|(path, stamp)| {
            stamp.kind == StampKind::Unsupported
                && path.contains(char::REPLACEMENT_CHARACTER)
                && !self.ledger.resolve(&self.folder, path).exists()
        });

        Ok(listing.excess.is_some()
            || missing.is_some()
            || !listing.reserved.is_empty()
            || has_unstorable_name)
    }

    /// Warns if the job's `checkpoint_dir` is empty although the program has saved elsewhere, as after a typing error.
    fn warn_of_unused_directory(&mut self, stamps: &FileStamps) {
        let Some(directory) = &self.ledger.project_directory else { return };
        let files = || stamps.iter().filter(|(_, stamp)| stamp.is_file()).map(|(path, _)| path);
        if files().all(|path| path.starts_with(WORKING_COPY))
            && let Some(path) = files().find(|path| looks_like_save(path))
        {
            let text = format!(
                "the checkpoint directory `{directory}` has stayed empty, but the program has written {}",
                describe_path(path)
            );
            self.warn_once("unused", Note::detail(text));
        }
    }

    /// Warns if the checkpoint keeps a half-written file: `cut` after a success, or one for which the node has stopped
    /// waiting. `stamps` are the files that the command has left.
    fn warn_of_kept_cut_file(&mut self, cut: Option<&str>, has_succeeded: bool, stamps: &FileStamps) {
        let is_overdue =
            self.ledger.record.saves.first().is_some_and(|save| save.status == SaveStatus::Overdue);
        let has_same_state =
            self.writes.select(stamps, STATE).eq(self.writes.select(&self.ledger.stamps, STATE));

        let text = match cut {
            Some(path) if has_succeeded => {
                format!("{} is truncated, although the command has succeeded", describe_path(path))
            }
            None if is_overdue && has_same_state && !has_succeeded => {
                "the last save may be incomplete: a file was still open or truncated when it was stored"
                    .to_owned()
            }
            _ => return,
        };
        self.notes.insert("cut".to_owned(), Note::incomplete(text));
    }

    /// Tells those who download the checkpoint what is wrong with the files that the command has left.
    fn warn_of_cut_save(&mut self, pending: &PendingSnapshot) {
        let text = match (&pending.status, &pending.doubt) {
            (SaveStatus::Unfinished(path), _) if !self.ledger.is_shared => format!(
                "{} belongs to a save that did not end; the last whole save is used, if there is one",
                describe_path(path)
            ),
            (_, Some(doubt)) => format!("the last save may be incomplete: {doubt}"),
            _ => return,
        };
        self.notes.insert("cut".to_owned(), Note::incomplete(text));
    }

    /// Makes a record that marks the resume as failed, so that the next attempt resumes from another checkpoint.
    pub(super) fn save_failure(&mut self) -> Result<Option<NewSave>, CheckpointError> {
        let _acting = self.folder.act_as_owner()?;
        let mut new = NewSave::new(Snapshot::new(self.folder.linked())?, self.ledger.clone());
        new.ledger.record.has_failed_to_resume = true;
        self.seal_unchanged(new)
    }

    /// Makes a record by which all later attempts get a fresh working directory. If the program has only appended to its
    /// files, those of its checkpoint directory go too.
    pub(super) fn save_clean_start(&mut self) -> Result<Option<NewSave>, CheckpointError> {
        let _acting = self.folder.act_as_owner()?;
        let mut new = NewSave::new(Snapshot::new(self.folder.linked())?, self.ledger.clone());
        let record = &mut new.ledger.record;
        record.starts_clean = true;
        if self.restored.are_only_appended_to() {
            record.last_number = Some(record.find_last_number());
            record.saves.clear();
            record.earlier.clear();
            record.set_aside = None;
        }
        self.seal_unchanged(new)
    }

    fn seal_unchanged(&self, mut new: NewSave) -> Result<Option<NewSave>, CheckpointError> {
        new.ledger.has_new_save = false;
        new.ledger.seal(&self.attempt.assignment, &mut new.contents)?;
        Ok(Some(new))
    }
}
