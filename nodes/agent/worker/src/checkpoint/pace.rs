//! Decides when a snapshot is due. A save is stored at once, and other changes only as often as that costs little.
//!
//! A *save* is the state that a program writes in order to resume, and a *snapshot* is the node's copy of all the run's
//! files. A file's *stamp* is the metadata by which a change is noticed.

use std::{
    io,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use tidegate_store::checkpoint::{SavedRole, WORKING_COPY, looks_like_save};

use super::{
    listing::{FileStamp, FileStamps, StampKind, list_outputs, measure_age, read_clock},
    saver::{ALWAYS_OPEN, CheckpointSaver},
};

/// The shortest interval between snapshots in which only the logs and databases of the checkpoint directory have changed.
/// Each MiB of them adds a second.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// A program that has written no state for this long is probably not between two files of a save.
const QUIET: Duration = Duration::from_millis(500);
/// The pause after a scan or a snapshot of the working directory is this many times as long as that work.
const PAUSE_FACTOR: u32 = 10;
/// The longest pause for a file of the working directory that is named like a save.
const MAX_SAVE_PAUSE: Duration = Duration::from_secs(600);
/// Other files wait for a tenth of the attempt's age, up to this time, because each snapshot is an entry in the log.
const MAX_WORK_INTERVAL: Duration = Duration::from_secs(60);
/// How long files that never rest are left alone, before the command is frozen for their snapshot.
const BUSY_INTERVAL: Duration = Duration::from_secs(10);
/// A command is not frozen for its ordinary files if listing them takes longer than this, as while it unpacks a data set.
const MAX_FROZEN_SCAN: Duration = Duration::from_millis(100);

/// The state of some kind of files since the last snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum ChangeState {
    #[default]
    None,
    Quiet,
    Busy,
}

#[derive(Debug, Default)]
struct PendingChanges {
    /// The state in the checkpoint directory.
    save: ChangeState,
    /// The logs and databases in the checkpoint directory.
    logs: ChangeState,
    /// The other files that are named like saves.
    models: ChangeState,
    /// The rest of the working directory.
    work: ChangeState,
}

/// Why a snapshot is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Save,
    /// Only ordinary files of the working directory have changed, so a snapshot that fails is worth no warning.
    Work,
}

#[derive(Debug)]
pub(super) struct SnapshotPace {
    started: Instant,
    scan_time: Duration,
    pub(super) scan_due: Instant,
    pub(super) logs_due: Instant,
    models_due: Instant,
    work_due: Instant,
    /// When the snapshot that is being taken or stored was begun.
    pub(super) snapshot_began: Option<Instant>,
    had_new_state: bool,
    busy_since: Option<Instant>,
}

impl SnapshotPace {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            started: now,
            scan_time: Duration::ZERO,
            scan_due: now,
            logs_due: now,
            models_due: now,
            work_due: now,
            snapshot_began: None,
            had_new_state: false,
            busy_since: None,
        }
    }

    pub(super) fn count_scan(&mut self, began: Instant) {
        self.scan_time = began.elapsed();
        self.scan_due = began + self.scan_time * PAUSE_FACTOR;
    }

    /// Starts the pause after a snapshot, whether it was stored or not.
    pub(super) fn count_snapshot(&mut self) {
        let Some(began) = self.snapshot_began.take() else { return };
        let now = Instant::now();
        let pause = (now - began) * PAUSE_FACTOR;
        self.models_due = now + pause.min(MAX_SAVE_PAUSE);
        self.work_due = now + pause.max(MAX_WORK_INTERVAL.min((now - self.started) / PAUSE_FACTOR));
    }

    /// Records that nothing is left to store. The checkpoint directory has `log_bytes` of logs and databases.
    pub(super) fn count_handled(&mut self, log_bytes: u64) {
        self.count_snapshot();
        self.logs_due = Instant::now() + LOG_INTERVAL + Duration::from_secs(log_bytes >> 20);
        self.had_new_state = false;
        self.busy_since = None;
    }
}

impl CheckpointSaver {
    /// Returns the occasion for a snapshot of the files with `stamps`, if one is worth taking now.
    ///
    /// Each kind of file has a timer in `self.pace`, before which its changes cause no snapshot. The timers limit the cost of
    /// snapshots, and restart after each one. Changed files are `Quiet` if their last write is `QUIET` ago, and otherwise
    /// `Busy`. `Occasion::Save` stands for all that a next attempt may need, logs included: unlike with `Work`, the user is
    /// warned if the snapshot keeps being put off.
    ///
    /// Also notes in `self.pace` whether a save has changed, and since when ordinary files are busy.
    pub(super) fn find_occasion(&mut self, stamps: &FileStamps) -> io::Result<Option<Occasion>> {
        // `save` and `logs` are in the checkpoint directory. `models` are files elsewhere that are named like saves, and
        // `work` is the rest of the working directory.
        let PendingChanges { save, logs, models, work } = self.find_changes(stamps);
        let now = Instant::now();
        let had_new_state = self.pace.had_new_state;
        self.pace.had_new_state = save != ChangeState::None || models != ChangeState::None;

        // Busy files get one check's time to become quiet. After that, they are taken on an even second of the wall clock, so
        // that all members of a gang capture the same save.
        let second = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let is_ready = |change| match change {
            ChangeState::None => false,
            ChangeState::Quiet => true,
            ChangeState::Busy => had_new_state && second.is_multiple_of(2),
        };

        // A save in the checkpoint directory has no timer. Until it is ready, no other change causes a snapshot.
        if save != ChangeState::None {
            return Ok(is_ready(save).then_some(Occasion::Save));
        }

        // The last snapshot counts as unfinished if a file of its save seemed still to come. From `review_due` on, that file
        // is no longer expected, so the same files are taken and judged again.
        if self.review_due.is_some_and(|due| read_clock() >= due) {
            return Ok(Some(Occasion::Save));
        }

        // Saves elsewhere, logs, memory-mapped files and outputs wait for their timers.
        if models != ChangeState::None && now >= self.pace.models_due {
            return Ok(is_ready(models).then_some(Occasion::Save));
        }
        if now >= self.pace.logs_due {
            // Writes through `mmap` may not change a stamp, so such files are stored whenever both timers have run out.
            let are_mapped_files_due = !self.mapped.is_empty() && now >= self.pace.models_due;

            // A member other than rank 0 may resume from the save of rank 0 and write none itself. So a change of its outputs
            // must be enough for a snapshot.
            if logs != ChangeState::None
                || are_mapped_files_due
                || (self.is_secondary_rank() && self.have_outputs_changed()?)
            {
                return Ok(Some(Occasion::Save));
            }
        }

        // Ordinary files come last. If they stay busy, the command must be frozen for their snapshot. That has to be rare and
        // short, so it is done only after `BUSY_INTERVAL`, and only if the files are quick to list.
        let is_due = match work {
            ChangeState::None => false,
            ChangeState::Quiet => true,
            ChangeState::Busy => {
                let since = *self.pace.busy_since.get_or_insert(now);
                now - since >= BUSY_INTERVAL && self.pace.scan_time <= MAX_FROZEN_SCAN
            }
        };
        Ok((is_due && now >= self.pace.work_due).then_some(Occasion::Work))
    }

    fn find_changes(&self, stamps: &FileStamps) -> PendingChanges {
        let is_written = |(path, stamp): &(&String, &FileStamp)| match self.handled.get(*path) {
            Some(before) => {
                // The stamp of a directory changes with its entries, which count by themselves.
                before.kind != stamp.kind || (stamp.kind != StampKind::Directory && before != *stamp)
            }
            None => true,
        };
        let removed = self.handled.iter().filter(|(path, _)| !stamps.contains_key(*path));

        let mut changes = PendingChanges::default();
        for (path, stamp) in stamps.iter().filter(is_written).chain(removed) {
            let role = self.writes.role(path);
            let is_file = stamp.kind != StampKind::Directory;
            let kind = match (path.starts_with(WORKING_COPY), role) {
                (true, SavedRole::State) if is_file && looks_like_save(path) => &mut changes.models,
                (true, _) => &mut changes.work,
                (false, SavedRole::State) if is_file => &mut changes.save,
                (false, _) if is_file && ALWAYS_OPEN.contains(&role) => &mut changes.logs,
                (false, _) => continue,
            };

            // One busy file makes its whole kind busy. A log or a removed file is never busy.
            let is_quiet = role == SavedRole::Log
                || !stamps.contains_key(path)
                || measure_age(stamp.modified).is_some_and(|age| age >= QUIET);
            *kind = if is_quiet { ChangeState::Quiet.max(*kind) } else { ChangeState::Busy };
        }
        changes
    }

    fn have_outputs_changed(&self) -> io::Result<bool> {
        let _acting = self.folder.act_as_owner()?;
        let outputs = list_outputs(&self.folder, &self.attempt.outputs)?;
        let roles = &[SavedRole::Output];
        Ok(!self.writes.select(&outputs, roles).eq(self.writes.select(&self.handled, roles)))
    }
}
