//! Takes a snapshot of a run's files as they were at one instant.
//!
//! The directory is listed, the files that are not stored yet are captured, and the directory is listed again. If both
//! listings are equal, the directory did not change in between. Otherwise the snapshot is retried, as a last resort
//! while the command is frozen.
//!
//! A *save* is the state that a program writes in order to resume. A *stamp* is the metadata by which a change of a file is
//! noticed. *Mapped* files are written through `mmap`, which may leave their stamps unchanged.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt,
    thread,
    time::{Duration, Instant},
};

use tidegate_store::checkpoint::{SavedRole, WORKING_COPY};
use tidegate_wire::note::Note;

use super::{
    CheckpointError,
    freeze::run_frozen,
    listing::{DirectoryListing, FileStamp, FileStamps, list_outputs, measure_age},
    open_files::{list_mapped_files, list_open_files},
    saver::CheckpointSaver,
    snapshot::{CaptureMethod, CapturedFile, Snapshot},
    working_copy::describe_path,
    writes::{ChangedFile, WriteVerdict},
};
use crate::attempts::AttemptEnding;

/// The maximum number of tries for a snapshot without freezing the command.
const FREE_TRIES: usize = 5;
/// The longest time for which a command is frozen.
pub(super) const MAX_FREEZE: Duration = Duration::from_secs(3);
/// The pause after a freeze is this many times as long as the freeze.
const FREEZE_PAUSE: u32 = 20;
const PAUSE_AFTER_FAILED_FREEZE: Duration = Duration::from_secs(600);
/// A bound on one tick of the kernel's clock. Two writes within one tick get the same timestamp, so a file is captured
/// only once its timestamp is older than this.
pub(super) const TICK: Duration = Duration::from_millis(12);
/// The maximum size of a file that is captured by copying. Larger files are linked if possible, because a copy would
/// double their disk usage.
pub(super) const MAX_COPIED_BYTES: u64 = 4 << 20;
/// The size up to which mapped files are copied while the command is frozen.
const MAX_FROZEN_BYTES: u64 = 256 << 20;

/// A verified listing, its snapshot, and the path of a file that may be unfinished.
pub(super) type TakenInstant = (DirectoryListing, Snapshot, Option<String>);

/// The state shared by the tries for one snapshot. Each try keeps the files that the earlier ones have captured.
struct InstantTries {
    snapshot: Snapshot,
    /// The process id of the command, whose open files show a save in progress. `None` if it is unknown, or the command
    /// has ended.
    command: Option<u32>,
    /// Whether a save in progress is a reason to take no snapshot now.
    waits_for_saves: bool,
    is_running: bool,
    overdue: Option<String>,
}

enum TryOutcome {
    Verified(DirectoryListing),
    SaveInProgress,
    /// The files have changed during the try.
    Moved,
}

impl CheckpointSaver {
    /// Takes a snapshot while the command runs. Returns `None` if no consistent snapshot can be taken now, as during a
    /// save.
    ///
    /// `command` is the command's process id, if known. `is_declared` is whether the program has announced that its save is
    /// complete. The result has the listing, the snapshot, and an *overdue* file, if any: one that has been unfinished for so
    /// long that it is taken as it is.
    pub(super) fn take_instant(
        &mut self,
        command: Option<u32>,
        is_declared: bool,
    ) -> Result<Option<TakenInstant>, CheckpointError> {
        let acting = self.folder.act_as_owner()?;
        let snapshot = Snapshot::new(self.folder.linked())?;
        let mut tries = InstantTries {
            snapshot,
            command,
            waits_for_saves: !is_declared,
            is_running: true,
            overdue: None,
        };

        let mapped_bytes = match command {
            Some(command) => self.refresh_mapped(command)?,
            None => 0,
        };
        // Try without a freeze first.
        let mut outcome = self.try_freely(&mut tries)?;

        // `freeze_due` keeps freezes rare. They do not help with a directory that all instances share, because other nodes
        // write to it too.
        let may_freeze = Instant::now() >= self.freeze_due && self.ledger.shared_directory.is_none();
        let needs_freeze = match outcome {
            // Listings cannot show that a mapped file has changed during its copy. So copy it again during a freeze, unless
            // its size would make that too long.
            TryOutcome::Verified(_) => mapped_bytes > 0 && mapped_bytes <= MAX_FROZEN_BYTES,
            // The files have changed during every try.
            TryOutcome::Moved => true,
            TryOutcome::SaveInProgress => false,
        };
        let freezes = needs_freeze && may_freeze;
        if freezes && let Some(command) = command {
            outcome = self.try_frozen(&mut tries, command)?;
        }

        let TryOutcome::Verified(listing) = outcome else { return Ok(None) };
        // Outputs may still grow, so take them as far as they are written.
        self.add_outputs(&mut tries.snapshot, CaptureMethod::Prefix)?;
        drop(acting);

        // Warn if mapped files were copied while the program could write. One that has declared its save waits for the
        // snapshot, so its files are as still as during a freeze.
        if !is_declared && !freezes {
            self.warn_of_moving_copy();
        }
        Ok(Some((listing, tries.snapshot, tries.overdue)))
    }

    /// Makes the files that are mapped for writing, or were at the last snapshot, count as changed. Returns the size of
    /// those that are mapped now.
    fn refresh_mapped(&mut self, command: u32) -> io::Result<u64> {
        self.ledger.stamps.retain(|path, _| !self.mapped.contains(path));
        self.mapped.clear();

        let inodes = list_mapped_files(command)?;
        if inodes.is_empty() {
            return Ok(0);
        }

        let mut stamps = DirectoryListing::read(&self.folder, &self.ledger)?.stamps;
        // SQLite rebuilds its mapped index from its other files.
        stamps.retain(|path, stamp| inodes.contains(&stamp.inode) && !path.ends_with("-shm"));
        self.ledger.stamps.retain(|path, _| !stamps.contains_key(path));

        let bytes = stamps.values().map(|stamp| stamp.size).sum();
        self.mapped = stamps.into_keys().collect();
        Ok(bytes)
    }

    fn warn_of_moving_copy(&mut self) {
        let Some(file) = self.mapped.first().map(|path| describe_path(path)) else { return };
        let text = format!(
            "{file} is mapped for writing, and was copied while the command ran, so parts of \
             it may be newer than the other files; `tidegate checkpoint` after each save avoids that"
        );
        self.warn_once("mapped", Note::detail(text));
    }

    /// Takes a snapshot after the command's last process has ended.
    pub(super) fn take_final(&mut self, ending: &AttemptEnding) -> Result<TakenInstant, CheckpointError> {
        let _acting = self.folder.act_as_owner()?;
        let snapshot = Snapshot::new(self.folder.linked())?;
        let mut tries = InstantTries {
            snapshot,
            command: None,
            waits_for_saves: false,
            is_running: false,
            overdue: None,
        };

        let TryOutcome::Verified(listing) = self.try_freely(&mut tries)? else {
            return Err(CheckpointError::OtherWriter);
        };
        self.add_outputs(&mut tries.snapshot, CaptureMethod::Link)?;

        let stored = self.ledger.stamps.clone();
        let changed = self.list_changed(&listing.stamps, &stored);
        let cut = self.writes.find_cut_file(&changed, ending);
        Ok((listing, tries.snapshot, cut))
    }

    fn try_freely(&mut self, tries: &mut InstantTries) -> io::Result<TryOutcome> {
        for _ in 1..FREE_TRIES {
            match self.try_once(tries, None)? {
                TryOutcome::Moved => {}
                outcome => return Ok(outcome),
            }
        }
        self.try_once(tries, None)
    }

    fn try_frozen(&mut self, tries: &mut InstantTries, command: u32) -> Result<TryOutcome, CheckpointError> {
        tracing::debug!("the files of the checkpoint never rest: freezing the command");
        let started = Instant::now();
        let deadline = started + MAX_FREEZE;

        let outcome = run_frozen(command, deadline, || {
            loop {
                match self.try_once(tries, Some(deadline)) {
                    Ok(TryOutcome::Moved) if Instant::now() < deadline => {}
                    outcome => return outcome,
                }
            }
        })??;

        if matches!(outcome, TryOutcome::Moved) {
            self.freeze_due = Instant::now() + PAUSE_AFTER_FAILED_FREEZE;
            return Err(CheckpointError::TooLargeToFreeze);
        }
        self.freeze_due = Instant::now() + started.elapsed().min(MAX_FREEZE) * FREEZE_PAUSE;
        Ok(outcome)
    }

    /// Lists the files, captures those that have changed, and lists them again to see whether they have stayed as they were.
    ///
    /// Returns `Moved` if they have not, or if `deadline`, the end of a freeze, has passed. The captured files stay in
    /// `tries.snapshot` for the next try.
    fn try_once(&mut self, tries: &mut InstantTries, deadline: Option<Instant>) -> io::Result<TryOutcome> {
        let mut listing = DirectoryListing::read(&self.folder, &self.ledger)?;
        let stored = self.list_stored();
        let changed = self.list_changed(&listing.stamps, &stored);

        if tries.is_running {
            // Leave a save in progress alone, unless it is overdue: unfinished for so long that it is taken as it is.
            let device = fs::metadata(self.folder.root())?.dev();
            let open = match tries.command {
                Some(command) => list_open_files(command, device)?,
                None => BTreeMap::new(),
            };
            match self.writes.judge(&changed, &open) {
                WriteVerdict::InProgress if tries.waits_for_saves && tries.overdue.is_none() => {
                    return Ok(TryOutcome::SaveInProgress);
                }
                WriteVerdict::Overdue(path) => tries.overdue = Some(path),
                WriteVerdict::InProgress | WriteVerdict::AtRest => {}
            }

            // Wait until the newest change is one tick of the kernel's clock old, so that any further write gets another
            // timestamp.
            let times = listing.stamps.values().map(|stamp| stamp.modified).chain([listing.modified]);
            let youngest = times.filter_map(measure_age).min();
            thread::sleep(TICK.saturating_sub(youngest.unwrap_or(TICK)));
        }

        // Capture the changed files. The logs of the working directory are put aside, to be taken as far as they are written,
        // so that a busy log needs no freeze. Each try captures mapped files anew, since stamps miss their changes.
        tries.snapshot.files.retain(|path, _| !self.mapped.contains(path));
        let mut is_complete = true;
        let mut logs = Vec::new();
        for file in changed {
            let is_in_work = file.path.starts_with(WORKING_COPY);
            if tries.is_running && is_in_work && self.writes.role(file.path) == SavedRole::Log {
                logs.push(file);
                continue;
            }

            // If a capture fails, continue with the other files, so that less work remains while the command is frozen.
            let method = self.choose_method(&file, tries.is_running);
            is_complete &= capture(&mut tries.snapshot, &file, file.stamp, method, deadline)?;
            if deadline.is_some_and(|deadline| Instant::now() > deadline) {
                return Ok(TryOutcome::Moved);
            }
        }
        // This gives `None` if a log has been replaced.
        let Some(logs) = self.capture_logs(&mut tries.snapshot, &logs)? else { return Ok(TryOutcome::Moved) };

        // The second listing must equal the first, except that a log may have grown beyond its captured part.
        let mut again = DirectoryListing::read(&self.folder, &self.ledger)?;
        for (path, stamp) in logs {
            if again.stamps.get(&path).is_some_and(|now| now.inode == stamp.inode && now.size >= stamp.size) {
                again.stamps.insert(path.clone(), stamp.clone());
            }
            listing.stamps.insert(path, stamp);
        }
        if !is_complete || !listing.is_same(&again) {
            return Ok(TryOutcome::Moved);
        }

        // Drop the versions from earlier tries that are out of date.
        tries.snapshot.files.retain(|path, file| listing.stamps.get(path) == Some(&file.stamp));
        tries.snapshot.stamps = listing.stamps.clone();
        Ok(TryOutcome::Verified(listing))
    }

    /// Captures the `logs` of the working directory as far as they are written now, and returns their stamps. That is between
    /// the two listings, so they agree with the other files although they may grow on, and a busy log needs no freeze.
    /// Returns `None` if one has been replaced.
    fn capture_logs(
        &self,
        snapshot: &mut Snapshot,
        logs: &[ChangedFile<'_>],
    ) -> io::Result<Option<FileStamps>> {
        let mut stamps = FileStamps::new();
        for log in logs {
            let Some(stamp) = FileStamp::of(&log.place).ok().filter(FileStamp::is_file) else {
                return Ok(None);
            };

            let may_link = !self.overwritten.contains(log.path);
            let mut is_captured = capture(snapshot, log, &stamp, self.choose_method(log, true), None)?;
            if !is_captured && may_link {
                // The log has grown during its copy, so take its beginning through a link.
                is_captured = capture(snapshot, log, &stamp, CaptureMethod::Prefix, None)?;
            }
            if !is_captured {
                return Ok(None);
            }
            stamps.insert(log.path.to_owned(), stamp);
        }
        Ok(Some(stamps))
    }

    /// Returns the stamps of the entries in the newest save.
    pub(super) fn list_stored(&self) -> FileStamps {
        let entries = self.ledger.record.all().take(1).flat_map(|save| &save.entries);
        let paths: BTreeSet<&String> = entries.map(|entry| &entry.path).collect();
        let stored = self.ledger.stamps.iter().filter(|(path, _)| paths.contains(path));
        stored.map(|(path, stamp)| (path.clone(), stamp.clone())).collect()
    }

    fn list_changed<'a>(&self, stamps: &'a FileStamps, stored: &'a FileStamps) -> Vec<ChangedFile<'a>> {
        let changed =
            stamps.iter().filter(|(path, stamp)| stamp.is_file() && stored.get(*path) != Some(stamp));
        let describe = |(path, stamp): (&'a String, &'a FileStamp)| ChangedFile {
            path,
            stamp,
            stored: stored.get(path),
            place: self.ledger.resolve(&self.folder, path),
        };
        changed.map(describe).collect()
    }

    fn choose_method(&self, file: &ChangedFile<'_>, is_running: bool) -> CaptureMethod {
        let is_large = file.stamp.size > MAX_COPIED_BYTES;
        let is_shared = self.ledger.shared_directory.is_some() && !file.path.starts_with(WORKING_COPY);
        let role = self.writes.role(file.path);

        // A shared directory is in the datastore already, so its large files stay where they are.
        if is_shared {
            return if role == SavedRole::State && is_large {
                CaptureMethod::InPlace
            } else {
                CaptureMethod::Copy
            };
        }
        if !is_running {
            return CaptureMethod::Link;
        }

        // A small file is cheap to copy, and a link is of no use for a file that the program changes in place.
        if !is_large || self.overwritten.contains(file.path) || self.mapped.contains(file.path) {
            return CaptureMethod::Copy;
        }
        match role {
            SavedRole::State => CaptureMethod::Link,
            SavedRole::Log | SavedRole::Output => CaptureMethod::Prefix,
            SavedRole::Database => CaptureMethod::Copy,
        }
    }

    /// Adds the named outputs as far as they are written. They come last, so that they contain at least the work that the
    /// checkpoint counts as done.
    pub(super) fn add_outputs(&self, snapshot: &mut Snapshot, method: CaptureMethod) -> io::Result<()> {
        let mut outputs = list_outputs(&self.folder, &self.attempt.outputs)?;
        let stored = self.list_stored();
        let changed: Vec<_> = self
            .list_changed(&outputs, &stored)
            .into_iter()
            .map(|file| (file.path.to_owned(), file.place))
            .collect();

        // A changed file is listed only in the version that was captured.
        for (path, place) in changed {
            outputs.remove(&path);
            // The command may have deleted or replaced the file since it was listed.
            for _ in 0..FREE_TRIES {
                let Some(stamp) = FileStamp::of(&place).ok().filter(FileStamp::is_file) else { break };
                let wanted = CapturedFile { method, place: place.clone(), stamp: stamp.clone() };
                if snapshot.capture(&path, wanted, None)? {
                    outputs.insert(path, stamp);
                    break;
                }
            }
        }

        snapshot.stamps.append(&mut outputs);
        Ok(())
    }
}

/// Captures the version `stamp` of `file`. Returns `false` if that is gone, or `deadline` has passed.
fn capture(
    snapshot: &mut Snapshot,
    file: &ChangedFile<'_>,
    stamp: &FileStamp,
    method: CaptureMethod,
    deadline: Option<Instant>,
) -> io::Result<bool> {
    let describe = |method| CapturedFile { method, place: file.place.clone(), stamp: stamp.clone() };
    match snapshot.capture(file.path, describe(method), deadline) {
        // The kernel refuses links to another user's files, and to those on a mount in the working directory.
        Err(_) if method != CaptureMethod::Copy => {
            snapshot.capture(file.path, describe(CaptureMethod::Copy), deadline)
        }
        captured => captured,
    }
}
