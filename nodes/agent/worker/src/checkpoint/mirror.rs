//! Copies the files of a session, each as it was last written. The functions in this module block.
//!
//! A person's files do not belong together as those of a save do. So a file that is being written holds up no other,
//! nothing is frozen, and no snapshot is judged.
//!
//! A *session* is an interactive run. A *pass* here is one round of copying, and a *stamp* is the metadata by which a change
//! of a file is noticed. The *ledger* notes what is stored. *Mapped* files are written through `mmap`, and `command` is a
//! process id.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io, thread,
    time::{Duration, Instant},
};

use tidegate_store::checkpoint::{CheckpointSave, SaveStatus, SavedRole, warn_of_home_size};
use tidegate_wire::note::Note;

use super::{
    CheckpointError,
    instant::{MAX_COPIED_BYTES, TICK},
    listing::{FileStamp, FileStamps, measure_age, read_clock},
    new_save::NewSave,
    open_files::list_mapped_files,
    saver::CheckpointSaver,
    session_listing::SessionListing,
    snapshot::{CaptureMethod, CapturedFile, Snapshot},
};
use crate::{folder::ignore_absent, link::open_log, workdir::size};

/// How long a file must be unchanged before it is copied.
const QUIET: Duration = Duration::from_secs(1);
/// How long a log, or a file that never rests, waits for its copy. Each MiB of it adds a second.
const BUSY_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a pass is this many times as long as the pass, up to `MAX_PAUSE`.
const PAUSE_FACTOR: u32 = 10;
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The occasion of a pass over a session's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MirrorPass {
    Periodic,
    /// A controller waits for this pass, so no file is put off.
    Requested,
    /// `tidegate checkpoint` waits for this pass, so no file is put off, and it makes a numbered save.
    Declared,
    Final,
}

/// What the passes over a session's directory remember.
#[derive(Debug, Default)]
pub(super) struct SessionMirror {
    due: Option<Instant>,
    /// The moment since which each changed file has been put off.
    waiting: BTreeMap<String, Instant>,
    /// The files that were mapped for writing at some pass. Their stamps don't show all changes.
    mapped: BTreeSet<String>,
    /// Whether the controllers have lost the stored version of a file. It would count as deleted if it were put off.
    pub(super) lacks_files: bool,
}

impl SessionMirror {
    /// Returns `true` if a changed file is left to a later pass.
    fn put_off(&mut self, path: &str, stamp: &FileStamp) -> bool {
        let quiet = if SavedRole::of(path) == SavedRole::Log { BUSY_INTERVAL } else { QUIET };
        let is_busy = measure_age(stamp.modified).is_some_and(|age| age < quiet);
        let since = self.waiting.remove(path).unwrap_or_else(Instant::now);
        let waits = is_busy && since.elapsed() < BUSY_INTERVAL + Duration::from_secs(stamp.size >> 20);
        if waits {
            self.waiting.insert(path.to_owned(), since);
        }
        waits
    }
}

impl CheckpointSaver {
    /// Copies what a running session has changed. Returns `None` if there is nothing to store now.
    pub(super) fn mirror_running(
        &mut self,
        pass: MirrorPass,
        command: Option<u32>,
    ) -> Result<Option<NewSave>, CheckpointError> {
        let started = Instant::now();
        // A periodic pass puts off files that are being written. That must not happen if `tidegate checkpoint` has left its
        // marker file and waits, or if the controllers have lost a stored file, which would then count as deleted.
        let marker = self.folder.checkpoint_marker();
        let pass = if marker.exists() {
            MirrorPass::Declared
        } else if self.mirror.lacks_files {
            MirrorPass::Requested
        } else {
            pass
        };

        // A directory that has moved to its stable path gets a link in the attempt's folder only after a moment.
        let is_reachable = self.ledger.directory(&self.folder).exists();
        let is_too_early = pass == MirrorPass::Periodic && self.mirror.due.is_some_and(|due| started < due);
        if !is_reachable || is_too_early {
            return Ok(None);
        }

        let new = self.mirror_directory(pass, command)?;
        self.mirror.lacks_files = false;
        // Pause in proportion to the work, so that copying takes a small part of the time.
        self.mirror.due = Some(Instant::now() + MAX_PAUSE.min(started.elapsed() * PAUSE_FACTOR));

        // This lets `tidegate checkpoint` return.
        if pass == MirrorPass::Declared {
            ignore_absent(fs::remove_file(marker))?;
        }
        Ok(new)
    }

    /// Copies all that an ended session has left, however it ended.
    pub(super) fn mirror_final(&mut self) -> Result<Option<NewSave>, CheckpointError> {
        self.ledger.record.has_ended = true;
        self.mirror_directory(MirrorPass::Final, None)
    }

    /// Makes one pass over the session's directory. Returns `None` if there is nothing to store.
    fn mirror_directory(
        &mut self,
        pass: MirrorPass,
        command: Option<u32>,
    ) -> Result<Option<NewSave>, CheckpointError> {
        let listed_at = read_clock();

        // The stamps of mapped files don't show all changes, so the last pass reads those files again.
        if pass == MirrorPass::Final {
            self.ledger.stamps.retain(|path, _| !self.mirror.mapped.contains(path));
        }
        let (snapshot, SessionListing { modes, skipped, kept, .. }) = self.capture_files(pass, command)?;

        // If the listing has skipped paths, stored files that it lacks are not deleted. `kept` is one of them.
        if let Some(path) = kept {
            let text = format!(
                "`{path:.300}` is gone, but stays stored like all deleted files, because it may have moved to where nothing is stored"
            );
            self.warn_once("kept", Note::detail(text));
        }
        for (path, reason) in skipped {
            self.warn_once(&path, Note::incomplete(format!("`{path:.300}` is not stored: {reason}")));
        }

        // A declared or final pass stores even an unchanged directory. So does the first, at which the ledger has no
        // `content` yet, so that the session has files of its own from its start.
        let is_needed =
            matches!(pass, MirrorPass::Declared | MirrorPass::Final) || self.ledger.content.is_none();
        // A change of permission bits (`modes`) shows in no stamp.
        let has_news = !snapshot.files.is_empty()
            || snapshot.stamps != self.ledger.stamps
            || self.ledger.record.all().next().is_some_and(|stored| modes.differ_from(&stored.entries));
        if !is_needed && !has_news {
            return Ok(None);
        }

        // Hash the files, and add the snapshot to the record. A declared one becomes a numbered save, and any other counts as
        // complete.
        let status = if pass == MirrorPass::Declared { self.declare() } else { SaveStatus::Settled };
        let (mut new, mut save) = self.read_snapshot(snapshot, status, pass == MirrorPass::Final)?;
        modes.apply_to(&mut save.entries);
        self.warn_of_size(&save);

        new.ledger.stamps = new.snapshot.stamps.clone();
        new.ledger.has_new_save = false;
        new.ledger.record.add_session_snapshot(save, listed_at);

        // A record has a maximum size, so drop the oldest saves until it fits.
        while let Err(error) = new.ledger.seal(&self.attempt.assignment, &mut new.contents) {
            if !new.ledger.record.forget_oldest_save() {
                return Err(error.into());
            }
            let text = "the session has so many files that it keeps fewer earlier saves; its latest files are stored";
            self.warn_once("saves", Note::detail(text));
        }
        Ok(Some(new))
    }

    fn warn_of_size(&mut self, snapshot: &CheckpointSave) {
        let Some(limit) = self.ledger.home_limit else { return };
        let files = snapshot.entries.iter().filter(|entry| entry.is_in_directory());
        let bytes: u64 = files.filter_map(|entry| Some(entry.content()?.1)).sum();
        if let Some(text) = warn_of_home_size(bytes, limit, size) {
            let topic = if bytes > limit { "over the limit" } else { "nearly full" };
            self.warn_once(topic, Note::detail(text));
        }
    }

    /// Captures the changed files. One that is put off, or cannot be captured, keeps its stored version. Also returns the
    /// listing, whose stamps have moved to the snapshot.
    fn capture_files(
        &mut self,
        pass: MirrorPass,
        command: Option<u32>,
    ) -> io::Result<(Snapshot, SessionListing)> {
        let _acting = self.folder.act_as_owner()?;
        let stored = self.list_stored();
        let mut listing = SessionListing::read(&self.ledger.directory(&self.folder))?;

        let mut changed: FileStamps = listing.stamps.clone();
        changed.retain(|path, stamp| stamp.is_file() && stored.get(path) != Some(stamp));
        // `waiting` has the time since which each changed file has been put off, because it is still being written.
        self.mirror.waiting.retain(|path, _| changed.contains_key(path));

        if !changed.is_empty()
            && let Some(command) = command
        {
            let inodes = list_mapped_files(command)?;
            let mapped = changed.iter().filter(|(_, stamp)| inodes.contains(&stamp.inode));
            self.mirror.mapped.extend(mapped.map(|(path, _)| path.clone()));

            // A write after the capture must get a later time than the listed one, or it would never be noticed.
            thread::sleep(TICK);
        }

        let mut snapshot = Snapshot::new(self.folder.linked())?;
        for (path, stamp) in changed {
            let is_put_off = pass == MirrorPass::Periodic && self.mirror.put_off(&path, &stamp);
            let captured =
                if is_put_off { Ok(false) } else { self.capture_file(&mut snapshot, &path, &stamp, pass) };
            match captured {
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) => listing.skip(path.clone(), &error),
            }

            // The file was not captured, so the snapshot lists its stored version, if there is one.
            match stored.get(&path) {
                Some(before) => listing.stamps.insert(path, before.clone()),
                None => listing.stamps.remove(&path),
            };
        }

        // If the listing is incomplete, a stored file that it lacks must not count as deleted.
        listing.keep_unlisted(&stored);
        snapshot.files.retain(|path, _| listing.stamps.contains_key(path));
        snapshot.stamps = std::mem::take(&mut listing.stamps);

        // While the session runs, its outputs may grow, so they are taken as far as they are written.
        let method = if pass == MirrorPass::Final { CaptureMethod::Link } else { CaptureMethod::Prefix };
        self.add_outputs(&mut snapshot, method)?;
        Ok((snapshot, listing))
    }

    /// Adds the version `stamp` of the file at `path` to `snapshot`, as a copy or a hard link. Returns `false` if the file
    /// has changed meanwhile.
    fn capture_file(
        &self,
        snapshot: &mut Snapshot,
        path: &str,
        stamp: &FileStamp,
        pass: MirrorPass,
    ) -> io::Result<bool> {
        let place = self.ledger.resolve(&self.folder, path);
        // Test that the file, log or not, can be opened. A link to an unreadable file would fail the whole snapshot later.
        open_log(&place)?;

        // A link saves disk space, but does not preserve a file that is changed in place, as overwritten and mapped files
        // are. A small file is cheap to copy. At the final pass nothing writes any more, so links are safe.
        let must_copy = stamp.size <= MAX_COPIED_BYTES
            || self.overwritten.contains(path)
            || self.mirror.mapped.contains(path);
        let method = if pass == MirrorPass::Final {
            CaptureMethod::Link
        } else if must_copy {
            CaptureMethod::Copy
        } else if SavedRole::of(path) == SavedRole::Log {
            // A link of which only the present length is read, since a log only grows.
            CaptureMethod::Prefix
        } else {
            CaptureMethod::Link
        };

        let mut capture = |method| {
            snapshot.capture(path, CapturedFile { method, place: place.clone(), stamp: stamp.clone() }, None)
        };
        match capture(method) {
            // The kernel refuses links to another user's files, such as those that `sudo` has written.
            Err(_) if method != CaptureMethod::Copy => capture(CaptureMethod::Copy),
            captured => captured,
        }
    }
}
