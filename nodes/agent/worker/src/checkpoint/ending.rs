//! Stores the last snapshot of an attempt whose command has ended, and decides what that means for the attempt's end.
//!
//! The *stable path* is where all attempts of a run find their files. The *saver* takes the snapshots, and its *ledger* is a
//! file that says what is stored. A *checkpoint record* lists an instance's snapshots.

use std::{fs, sync::Arc};

use tidegate_os::locked;
use tidegate_types::{ids::Fence, message::End};
use tidegate_wire::note::Note;

use super::{
    CheckpointError, CheckpointNews,
    last_save::needs_closing_record,
    project_directory, rank,
    recovery::{ResumeRecovery, explain_existing_directory},
    saver::CheckpointSaver,
    upload::{Announce, MakeSave, SaverTurn},
    working_copy::describe_path,
};
use crate::{attempts::Finish, finish::replace_links, prepare::Preparer};

/// Moves the directories of a command that has ended back from the stable path into the attempt's folder. Returns `true` if
/// [`store_last`] must be called. This function blocks.
pub(crate) fn take_back(preparer: &Preparer, finish: &mut Finish) -> bool {
    let fence = finish.assignment.fence;
    let folder = preparer.node.attempt(fence);

    match preparer.checkpoint_paths().release(finish, &folder) {
        // The command was lent empty directories, and has succeeded without touching them. So there is nothing to move, and
        // only an existing ledger calls for a last snapshot.
        Ok(true) => return folder.ledger().exists() && finish.keeps_checkpoint,
        Ok(false) => {}
        Err(error) => {
            let text = format!("the node cannot take the run's files back from their stable path: {error}");
            finish.lose_files(Note::incomplete(text));
        }
    }

    // Both directories were moved to the stable path as one, and have come back as one. Put the working directory in its own
    // place again.
    let record = finish.record.clone();
    if let Some(record) = &record
        && (record.stable_work.is_some() || record.checkpoint_dir.is_some())
    {
        let stable_paths = preparer.checkpoint_paths().aliases(&finish.assignment);
        let moved =
            project_directory::move_work_back(&folder, record.checkpoint_dir.as_deref(), &stable_paths);
        if let Err(error) = moved {
            let text =
                format!("the results may be incomplete: the node cannot move the working directory: {error}");
            finish.lose_files(Note::incomplete(text));
        }
    }

    // An attempt that has not started has no files. But its preparation may have stored a checkpoint record, of which the
    // leader must be told.
    if !finish.ending.has_started() {
        let attempt = preparer.checkpoints.find(fence);
        return attempt.is_some_and(|attempt| locked(&attempt.prepared_record).is_some());
    }

    let Some(record) = record else { return false };
    if !finish.keeps_checkpoint {
        return false;
    }

    // The working directory, unless it is empty, matters if another attempt may follow. A gang can restart even after this
    // member's success. A retry may also have got another limit on the size of its files, which only the saver asks for.
    let may_run_again = finish.ending.end != End::Succeeded || finish.assignment.gang.is_some();
    let is_retry = finish.assignment.attempt > 1;
    if (may_run_again || is_retry) && (record.has_code_files || !folder.is_work_untouched()) {
        return true;
    }

    // Otherwise a snapshot is needed if the program has saved, if a gang must learn that this member has ended in order, or
    // if there is a ledger. Ranks above 0 resume from the save of rank 0, so their outputs count even without a save.
    let has_entries = |directory| fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some());
    let is_secondary_with_outputs = rank(&finish.assignment) > 0 && !record.outputs.is_empty();
    has_entries(record.find_checkpoint_directory(&folder))
        || needs_closing_record(&finish.assignment, &finish.ending.end)
        || folder.ledger().exists()
        || is_secondary_with_outputs
}

/// Stores what a command has left for its next attempt, and adds notes for the user to `finish`.
///
/// May also change how the attempt ends: it fails if files are lost, and is queued again if it should start from other files.
pub(crate) async fn store_last(preparer: &Arc<Preparer>, finish: &mut Finish, announce: &Announce<'_>) {
    let fence = finish.assignment.fence;
    let attempt = preparer.checkpoints.attempt(fence);

    // There are no files, but the preparation may have stored a record, as when it skips a damaged checkpoint.
    if !finish.ending.has_started() {
        if let Some(prepared) = locked(&attempt.prepared_record).take() {
            announce(CheckpointNews::Snapshot(prepared));
        }
        return;
    }

    let mut saver = attempt.saver.lock().await;
    let mut turn = SaverTurn::new(preparer, fence, &mut saver, announce);

    // A program that has appended to its restored files without reading them has started over, and has some results twice. So
    // nothing is stored, and the next attempt starts without those files.
    let has_only_appended = |saver: &mut CheckpointSaver| {
        saver.check_reads()?;
        Ok(saver.restored.are_only_appended_to())
    };
    if matches!(turn.with(has_only_appended).await, Ok(true)) {
        return turn.start_clean(finish).await;
    }

    // A success stands only if all files can be stored.
    if finish.ending.end == End::Succeeded {
        turn.prepare_success(finish).await;
    }

    // If the controllers have lost an earlier file, a second try stores all files anew.
    let save = || -> MakeSave {
        let ending = finish.ending.clone();
        Box::new(move |saver| saver.save_final(&ending))
    };
    let mut stored = turn.store(save()).await;
    if matches!(stored, Err(CheckpointError::LostByControllers(_))) {
        stored = turn.store(save()).await;
    }

    match stored {
        Ok(()) => {
            finish.is_workdir_in_store =
                turn.saver.as_ref().is_some_and(|saver| saver.has_workdir_in_store());
            // If the restored files have probably made this attempt fail, let the next one start from others.
            turn.recover(finish).await;
        }
        // The checkpoint may be the run's model, so losing it fails the run. A retry resumes from the previous checkpoint.
        Err(error) => finish.lose_files(Note::detail(format!("the last checkpoint was not stored: {error}"))),
    }

    // Pass on the saver's warnings, and warn of a file that may have some results twice.
    if let Some(saver) = saver.as_ref() {
        finish.notes.extend(saver.notes.values().cloned());
        if let Some(file) = saver.restored.find_repeated_file().map(describe_path) {
            finish.notes.push(Note::incomplete(format!(
                "the program has read none of its restored files, and {file} begins with what an earlier attempt wrote; \
                 `restart: clean` gives each attempt a fresh directory"
            )));
        }
    }
}

impl SaverTurn<'_> {
    /// Makes sure that a command which has succeeded leaves all its files, or else fails its attempt.
    async fn prepare_success(&mut self, finish: &mut Finish) {
        // A success drops the earlier saves, so the controllers must first know a last loss that the node has not read yet.
        self.preparer.api.flush_metrics(finish.assignment.fence).await;

        let preparer = self.preparer.clone();
        let check = move |saver: &mut CheckpointSaver| {
            if saver.ledger.datastore.is_some() {
                let _acting = saver.folder.act_as_owner()?;
                // The snapshot will be the result. Collecting the other results tries this again, and reports a failure.
                let _is_reported_later = replace_links(&preparer, &saver.attempt.assignment);
            }
            if saver.ledger.record.is_session { Ok(false) } else { saver.lacks_files() }
        };
        // The last save lists the files too, and reports any error.
        if !matches!(self.with(check).await, Ok(true)) {
            return;
        }

        // The user may have raised the limit since the node last asked.
        self.update_limit().await;
        if matches!(self.with(CheckpointSaver::lacks_files).await, Ok(true)) {
            finish.fail_for_lost_files();
        }
    }

    /// Gives back an attempt that has only appended to its restored files, so that the next one starts without them.
    async fn start_clean(&mut self, finish: &mut Finish) {
        let stored = self.store(Box::new(CheckpointSaver::save_clean_start)).await;
        let has_notice = self.saver.as_ref().is_some_and(|saver| saver.has_notice());

        // Any other end, such as a failure or a stop with a notice, keeps its own meaning.
        let end = &mut finish.ending.end;
        if *end == End::Succeeded || (*end == End::Stopped && !has_notice) {
            *end = match stored {
                Ok(()) => End::GivenBack {
                    reason: "it does not resume, so it starts with a clean directory".to_owned(),
                },
                Err(error) => {
                    End::System { reason: format!("cannot start again with a clean directory: {error}") }
                }
            };
        }

        finish.notes.push(Note::detail(
            "the program has appended to all its restored files without reading any, so its results would have been \
             there twice; further attempts start without them",
        ));
    }

    /// Lets the next attempt start from other files, if those of this one have probably made it fail.
    async fn recover(&mut self, finish: &mut Finish) {
        let Some(saver) = self.saver.as_deref() else { return };
        finish.notes.extend(explain_existing_directory(saver, finish));
        let Some(mut recovery) = ResumeRecovery::choose(saver, finish) else { return };

        // The recovery takes effect only if the record that asks for it is stored.
        let stored = match recovery {
            ResumeRecovery::Advise => Ok(()),
            ResumeRecovery::StartClean => self.store(Box::new(CheckpointSaver::save_clean_start)).await,
            ResumeRecovery::GoBack | ResumeRecovery::Return => {
                self.store(Box::new(CheckpointSaver::save_failure)).await
            }
        };
        if let Err(error) = stored {
            finish.notes.push(Note::detail(format!(
                "the run cannot change to another checkpoint by itself: {error}"
            )));
            recovery = ResumeRecovery::Advise;
        }

        let Some(saver) = self.saver.as_deref() else { return };
        // Readers will no longer find this attempt's files in the latest save.
        finish.is_workdir_in_store &= recovery == ResumeRecovery::Advise;
        let note = recovery.apply(&saver.ledger.record, finish);
        finish.notes.push(note);
    }
}

/// Sends the last save again if the leader has changed while the other results were stored. Describes the loss if that fails.
pub(crate) async fn confirm_last(
    preparer: &Arc<Preparer>,
    fence: Fence,
    announce: &Announce<'_>,
) -> Option<String> {
    let attempt = preparer.checkpoints.find(fence)?;
    let mut saver = attempt.saver.lock().await;
    let mut turn = SaverTurn::new(preparer, fence, &mut saver, announce);
    let error = turn.resend_missing().await.err()?;
    Some(format!("the last checkpoint was not stored: {error}"))
}
