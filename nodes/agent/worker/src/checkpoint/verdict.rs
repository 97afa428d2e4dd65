//! Judges a snapshot: whether it has a new save, whether it mixes two, and whether the run can be stopped at it.
//!
//! A *save* is the state that a program writes in order to resume; it may *declare* one complete. A *stop point* is a
//! snapshot at which the run can be stopped without loss. The *watch* learns from successive snapshots which files belong to
//! a save.

use std::io::Read;

use serde::Deserialize;
use tidegate_store::checkpoint::{ProgramFate, SaveMark, SaveStatus, WatchContext};
use tidegate_types::{message::End, time::Millis};

use super::{
    listing::{FileStamp, StampKind, measure_age, read_clock},
    rank, reads,
    saver::CheckpointSaver,
    snapshot::Snapshot,
};
use crate::{attempts::AttemptEnding, link::open_log};

/// The time within which a node that is not busy captures a save.
const CAPTURE_DELAY: Millis = Millis::seconds(3);
const SECOND: i64 = 1_000_000_000;
const MAX_NOTICE_BYTES: u64 = 256;

/// A snapshot whose files have not been read yet.
pub(super) struct PendingSnapshot {
    pub(super) snapshot: Snapshot,
    pub(super) status: SaveStatus,
    pub(super) mark: Option<SaveMark>,
    pub(super) progress: SaveProgress,
    /// The reason why the snapshot may mix two saves, although it is used.
    pub(super) doubt: Option<String>,
}

impl PendingSnapshot {
    pub(super) fn is_declared(&self) -> bool {
        matches!(self.status, SaveStatus::Declared(_))
    }
}

/// What a snapshot means for the scheduler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SaveProgress {
    None,
    /// The program has saved something, but perhaps not all that it resumes from.
    Unproven,
    /// The run can be stopped without loss. The node was late by this time in capturing the save.
    StopPoint(Millis),
}

/// The state of the command when a snapshot was taken.
#[derive(Clone, Copy)]
pub(super) enum CommandState<'a> {
    Running {
        /// The nanoseconds for which the snapshot was put off.
        waited: i64,
    },
    Ended(&'a AttemptEnding),
}

/// The notice that the command was given before its end.
#[derive(Deserialize)]
struct GivenNotice {
    why: String,
    seconds: i64,
    #[serde(skip)]
    written: i64,
}

impl GivenNotice {
    /// Returns the fate of a command that does not finish its save.
    fn to_fate(&self) -> ProgramFate {
        if self.why == "preempted" {
            ProgramFate::Preempted { noticed: self.written }
        } else {
            ProgramFate::Interrupted
        }
    }
}

impl CheckpointSaver {
    /// Notes which restored files the program has read. Call this before the node reads any itself.
    pub(super) fn check_reads(&mut self) -> std::io::Result<()> {
        let _acting = self.folder.act_as_owner()?;
        let mut watch = std::mem::take(&mut self.ledger.watch);
        let ledger = &self.ledger;
        watch.check_reads(&|path| {
            reads::find_use(&ledger.resolve(&self.folder, path), ledger.stamps.get(path))
        });
        self.ledger.watch = watch;
        self.check_restored_files();
        Ok(())
    }

    /// Judges `snapshot`, for which the checks of single files have given `status`. The directory was last listed at
    /// `checked`.
    ///
    /// Times are in nanoseconds since 1970. The result has the final `status`, a `mark` that describes the new save if there
    /// is one, the `progress` for the scheduler, and a `doubt`, which is why the snapshot may mix two saves although it is
    /// used.
    pub(super) fn classify(
        &mut self,
        snapshot: Snapshot,
        status: SaveStatus,
        checked: i64,
        command: CommandState<'_>,
    ) -> PendingSnapshot {
        let waited = match command {
            CommandState::Running { waited } => waited,
            CommandState::Ended(_) => 0,
        };

        // Show the watch what the program has written, as an outline: a list of the files without their digests. If this is a
        // stop point, the watch returns when the save was finished.
        let (mut outline, logs) = self.outline(&snapshot, status);
        for path in logs {
            self.ledger.watch.note_log(path, snapshot.stamps[path].modified);
        }
        // Notice a program that saves again without having read its restored save.
        self.check_new_save(&outline);
        let is_at_rest = self.ledger.record.is_whole_part(&outline);
        let context = WatchContext { rank: rank(&self.attempt.assignment), checked, is_at_rest };
        let stop_point = self.ledger.watch.observe(&outline, context);

        // Ask whether the snapshot may mix two saves. That can change the outline's status.
        let is_declared = matches!(outline.status, SaveStatus::Declared(_));
        let doubt = match command {
            CommandState::Running { .. } => {
                // The command may be killed at any moment, and the next attempt may then fall back to this snapshot. So judge
                // it as if the command were interrupted now, or preempted if it has had such a notice.
                let fate = self.read_notice().map_or(ProgramFate::Interrupted, |notice| notice.to_fate());
                self.ledger.watch.judge(&mut outline, read_clock(), fate)
            }
            // The command has succeeded, so its save is complete.
            CommandState::Ended(_) if self.ledger.record.is_final => None,
            CommandState::Ended(ending) => {
                let ended = ending.ended.0.cast_signed().saturating_mul(1000);
                self.ledger.watch.judge(&mut outline, ended, self.find_fate(ending, ended))
            }
        };

        let record = &self.ledger.record;
        let mut mark = record.find_new_mark(&outline, checked);
        if is_declared && let Some(mark) = &mut mark {
            mark.declared = self.declared_at;
        }

        // Decide what the scheduler is told. A stop would lose work if the snapshot omits files, or the program does not load
        // its saves.
        let finished = if is_declared { self.declared_at } else { stop_point };
        let progress = if self.would_lose_by_stopping(&snapshot, is_declared) {
            SaveProgress::None
        } else if let Some(finished) = finished {
            // A program may give its files older times. But a newly captured file was not there at the last check before the
            // snapshot became due, which was `waited` ago.
            let is_new = snapshot.files.values().any(|file| file.stamp.modified == finished);
            let finished = if is_new || is_declared { finished.max(checked - waited) } else { finished };
            let age = Millis(measure_age(finished).unwrap_or_default().as_millis() as u64);
            // Report by how much the capture was later than usual.
            SaveProgress::StopPoint(age.since(CAPTURE_DELAY))
        } else if is_at_rest && doubt.is_none() && mark.as_ref().is_some_and(|mark| record.is_progress(mark))
        {
            // A save has been finished, but nothing shows that it has all the state.
            SaveProgress::Unproven
        } else {
            SaveProgress::None
        };
        PendingSnapshot { snapshot, status: outline.status, mark, progress, doubt }
    }

    /// Returns `true` if the next attempt would not go on from `snapshot`: it lacks files, or the program has shown that it
    /// does not load its saves.
    fn would_lose_by_stopping(&self, snapshot: &Snapshot, is_declared: bool) -> bool {
        self.ledger.has_ignored_save
            || (!is_declared && self.restored.has_unread_save())
            || snapshot.stamps.values().any(|stamp| stamp.kind == StampKind::Omitted)
    }

    /// Finds out whether the command, which has ended at the file time `ended`, could finish its last save.
    fn find_fate(&self, ending: &AttemptEnding, ended: i64) -> ProgramFate {
        let Some(notice) = self.read_notice() else {
            let was_killed = matches!(ending.end, End::Signaled { .. } | End::System { .. });
            return if was_killed { ProgramFate::Interrupted } else { ProgramFate::Finished };
        };

        // A program that writes after the notice, and ends in time, has saved what it needs.
        let has_responded = self.ledger.watch.find_unfinished_write() > Some(notice.written);
        let deadline = notice.written.saturating_add(notice.seconds.saturating_mul(SECOND));
        if has_responded && (ending.returned || ended < deadline) {
            ProgramFate::Finished
        } else {
            notice.to_fate()
        }
    }

    pub(super) fn has_notice(&self) -> bool {
        self.read_notice().is_some()
    }

    /// Returns `None` if the command had no notice, or has removed or changed it.
    fn read_notice(&self) -> Option<GivenNotice> {
        let path = self.folder.notice();
        let file = open_log(&path).ok()?;
        let notice: GivenNotice = serde_json::from_reader(file.take(MAX_NOTICE_BYTES)).ok()?;
        Some(GivenNotice { written: FileStamp::of(&path).ok()?.modified, ..notice })
    }

    /// Returns when the newest stored snapshot, which is skipped for a missing file, must be judged again.
    pub(super) fn find_review_time(&self) -> Option<i64> {
        let is_skipped = self.ledger.record.saves.first()?.status.is_unfinished();

        // The end of a preempted command decides about its last save.
        let is_preempted =
            || self.read_notice().is_some_and(|notice| notice.to_fate() != ProgramFate::Interrupted);
        if is_skipped && !is_preempted() { self.ledger.watch.gap().map(|gap| gap.expires) } else { None }
    }
}
