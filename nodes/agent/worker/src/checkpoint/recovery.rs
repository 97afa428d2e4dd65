//! Rolls a run back by one checkpoint if it cannot resume from its latest, or to a clean directory if it refuses its old files.
//!
//! The core knows nothing of this. The attempt stores a record that makes every instance choose the other checkpoint,
//! and is then given back, which costs no retry.
//!
//! A *record* lists an instance's snapshots; its `earlier` ones are the checkpoint that the attempt resumed from and the one
//! before. To be *given back* is to be queued again.

use std::io::{Read, Seek, SeekFrom};

use tidegate_keeper::strict_script::{ScriptOutcome, ScriptState};
use tidegate_store::checkpoint::{CheckpointRecord, SavedEntry};
use tidegate_types::message::End;
use tidegate_wire::note::Note;

use super::saver::CheckpointSaver;
use crate::{attempts::Finish, data::UNSENT, link::open_log};

/// The time in microseconds within which a command's failure may mean that it could not load its checkpoint.
const EARLY_FAILURE_US: u64 = 600_000_000;
/// The bytes at the end of the standard error that are searched for the cause of a failure.
const ERROR_BYTES: u64 = 4 << 10;
/// How the C library, Python and training libraries complain of a path that is there already.
const EXISTS: [&str; 3] = ["File exists", "FileExistsError", "already exists"];

/// The response to a failure soon after a run has resumed from a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResumeRecovery {
    GoBack,
    /// Start without the working directory: the program has refused to find its own files, and has read none.
    StartClean,
    /// Return to the newer checkpoint: the attempt had already rolled back, so that checkpoint was not the cause.
    Return,
    /// Only advise the user: the checkpoint is unlikely to be the cause, or there is no other.
    Advise,
}

impl ResumeRecovery {
    /// Chooses the recovery for a finished attempt. Returns `None` unless the attempt resumed from a checkpoint, and
    /// failed early and before it saved.
    pub(super) fn choose(saver: &CheckpointSaver, finish: &Finish) -> Option<Self> {
        let Finish { ending, assignment, .. } = finish;
        let record = &saver.ledger.record;
        // A session, which is interactive, has only copies of files, and no saves to go back to.
        if record.is_session {
            return None;
        }

        // Count only failures that a bad checkpoint could cause. `UNSENT` is the exit code for a failed upload or mount.
        let has_failed = match ending.end {
            End::Exited { code } => code != UNSENT,
            End::Signaled { out_of_memory, .. } => !out_of_memory,
            _ => false,
        };
        let is_early = ending.ended.0.saturating_sub(ending.started.0) < EARLY_FAILURE_US;
        let has_resumed = assignment.checkpoint.is_some() && !record.earlier.is_empty();
        // A directory that all instances share has no earlier versions.
        if !has_failed || !is_early || !has_resumed || saver.ledger.is_shared || record.has_saved() {
            return None;
        }

        // A program that has read none of its files, and complains that a path exists, wants a clean directory.
        let has_work = record.earlier[0].entries.iter().any(SavedEntry::is_in_working_copy);
        if has_work && saver.restored.are_all_unread() && has_refused_existing_path(saver) {
            return Some(Self::StartClean);
        }

        // If the job's preparation did not complete, the program never got to load the checkpoint.
        let _acting = saver.folder.act_as_owner().ok()?;
        if let ScriptState::Incomplete { .. } = ScriptOutcome::of_preparation(&saver.folder.work()).state() {
            return None;
        }

        // A checkpoint is set aside if the run has already gone back from it. That has not helped, so return to it. Otherwise
        // go back if the checkpoint is a likely cause, or else only advise the user.
        if record.set_aside.is_some() {
            Some(Self::Return)
        } else if record.can_go_back() {
            Some(Self::GoBack)
        } else {
            Some(Self::Advise)
        }
    }

    /// Adjusts the attempt's end in `finish` for this recovery, and returns a note for the user. Call this once the
    /// record that the recovery needs is stored.
    pub(super) fn apply(self, record: &CheckpointRecord, finish: &mut Finish) -> Note {
        let run = &finish.assignment.run;

        // An attempt that is given back runs again without using up a retry.
        let text = match self {
            Self::GoBack => {
                let end = &finish.ending.end;
                let reason = format!("it failed soon after it resumed ({end}), so it goes back one checkpoint");
                finish.ending.end = End::GivenBack { reason };
                "the checkpoint that it resumed from may hold an unfinished save; the next attempt uses the one before, and no retry"
                    .to_owned()
            }
            Self::StartClean => {
                let reason = "it refuses the files of its earlier attempt, so it starts with a clean directory".to_owned();
                finish.ending.end = End::GivenBack { reason };
                format!(
                    "the command failed because a path existed already, and had read none of its restored files; further \
                     attempts start without them, and `tidegate download {run} --attempt {}` fetches them",
                    finish.assignment.attempt
                )
            }
            Self::Return => {
                "it also failed with the previous checkpoint, so a further attempt resumes from the newer one again".to_owned()
            }
            // A mark describes the program's last save in a snapshot. Without one, the snapshot has files, but no save.
            Self::Advise if record.earlier.first().is_some_and(|save| save.mark.is_none()) => format!(
                "it started with the files of its earlier attempt; if those are the cause, `tidegate run retry {run} \
                 --checkpoint none` starts from the beginning"
            ),
            Self::Advise => {
                let (choice, effect) =
                    if record.earlier.len() > 1 { ("previous", "goes back one") } else { ("none", "starts from the beginning") };
                format!(
                    "it resumed from a checkpoint, and failed before it saved another; if that checkpoint is the cause, \
                     `tidegate run retry {run} --checkpoint {choice}` {effect}"
                )
            }
        };
        Note::detail(text)
    }
}

/// Explains the failure of a program that refuses its job's `checkpoint_dir`, which exists before the command starts.
pub(super) fn explain_existing_directory(saver: &CheckpointSaver, finish: &Finish) -> Option<Note> {
    let directory = saver.ledger.project_directory.as_ref()?;
    let has_saves = saver.ledger.record.entries().any(SavedEntry::is_in_directory);
    if has_saves || !matches!(finish.ending.end, End::Exited { .. }) {
        return None;
    }

    let errors = read_last_errors(saver);
    let has_refused = EXISTS.into_iter().chain(["Is a directory"]).any(|words| errors.contains(words));
    if !has_refused {
        return None;
    }

    Some(Note::detail(format!(
        "`{directory}` is made before the command starts, because it is the checkpoint directory; if the program must \
         make that path itself, name the directory above it, or none: its files survive anyway"
    )))
}

fn has_refused_existing_path(saver: &CheckpointSaver) -> bool {
    let errors = read_last_errors(saver);
    EXISTS.iter().any(|words| errors.contains(words))
}

/// Returns the end of the command's standard error, or nothing if that cannot be read.
fn read_last_errors(saver: &CheckpointSaver) -> String {
    let read = || {
        let mut log = open_log(&saver.folder.stderr())?;
        log.seek(SeekFrom::Start(log.metadata()?.len().saturating_sub(ERROR_BYTES)))?;
        let mut bytes = Vec::new();
        log.take(ERROR_BYTES).read_to_end(&mut bytes).map(|_| bytes)
    };
    String::from_utf8_lossy(&read().unwrap_or_default()).into_owned()
}
