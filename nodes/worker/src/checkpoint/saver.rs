//! Decides when the checkpoint directory is stored, and with which files. Its calls block.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use tidegate_os::parallel::map_files;
use tidegate_scheduler::message::End;
use tidegate_store::{
    Digest, TreeKind,
    checkpoint::{
        CheckpointSave, INCOMPLETE_MARKER, OTHER_RUN, OUTPUTS, SavedEntry, SavedRole, WORKING_COPY,
        step_directory,
    },
};
use tidegate_wire::note::Note;

use super::{
    CheckpointError,
    ledger::CheckpointLedger,
    rank,
    snapshot::{FileStamp, FileStamps, Snapshot, StampKind, resolve_entry_path, scan, with_role},
    timing::SaveTimer,
    unfinished::{is_part_of_save, is_whole, open_files},
};
use crate::{
    attempts::{AttemptEnding, AttemptRecord},
    environments::PreparationLog,
    folder::{AttemptFolder, make, relative_path},
    link::{ContentSource, EarlySender, FilePart, FinalDigests, LeaderClient, UploadContents, open_log},
    prepare::Preparer,
};

/// The shortest interval between saves in which only logs have changed. Each MiB of logs adds a second.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long a save waits for a file that is being overwritten. After that, the other files are stored without it.
const WAIT_FOR_PARTIAL: Duration = Duration::from_secs(600);
const WAIT_FOR_CHANGING: Duration = Duration::from_secs(5);
/// The user is told of a file that is unfinished for this long.
const WARN_AFTER: Duration = Duration::from_secs(30);
/// Files that a killed command wrote this shortly before its end may be incomplete.
const DOUBTFUL_NANOS: i64 = 1_000_000_000;
/// A working directory may hold a whole data set, so the pause after a scan is this many times as long as the scan.
const SCAN_PAUSE: u32 = 10;
const MAX_NOTES: usize = 20;

/// Why a file is not stored now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FileDoubt {
    /// It was just written to.
    Changing,
    /// It is open, or lacks its end.
    Partial,
}

#[derive(Debug)]
struct UnfinishedFile {
    doubt: FileDoubt,
    stamp: FileStamp,
    since: Instant,
}

/// A save that is ready to be sent.
#[derive(Debug)]
pub(super) struct NewSave {
    pub(super) snapshot: Snapshot,
    /// The ledger once it is stored.
    pub(super) ledger: CheckpointLedger,
    /// What goes to the controllers.
    pub(super) contents: UploadContents,
    /// The directory with what goes to the datastore.
    pub(super) objects: Option<PathBuf>,
    /// The files that are sent from their links, and must not change meanwhile.
    pub(super) linked: Vec<String>,
}

#[derive(Debug)]
pub(super) struct CheckpointSaver {
    pub(super) ledger: CheckpointLedger,
    /// What the user was told, by its topic.
    pub(super) notes: BTreeMap<String, Note>,
    pub(super) timer: SaveTimer,
    folder: AttemptFolder,
    attempt: AttemptRecord,
    remote: LeaderClient,
    final_digests: FinalDigests,
    aliases: Vec<PathBuf>,
    /// The files as of the last check that left nothing to store.
    handled: FileStamps,
    logs_due: Instant,
    scan_due: Instant,
    /// What `begin` leaves for `complete`: the snapshot, and the device and inode of each file that was open for writing.
    pending: Option<(Snapshot, BTreeSet<(u64, u64)>)>,
    unfinished: BTreeMap<String, UnfinishedFile>,
}

impl CheckpointSaver {
    pub(super) fn load(preparer: &Preparer, folder: AttemptFolder) -> io::Result<Self> {
        let attempt = folder.read_record()?;
        let ledger = CheckpointLedger::read(&folder)?;
        Ok(Self {
            aliases: preparer.checkpoint_paths().aliases(&attempt.assignment),
            remote: preparer.remote.clone(),
            final_digests: preparer.checkpoints.final_digests(attempt.assignment.fence),
            handled: ledger.stamps.clone(),
            logs_due: Instant::now(),
            scan_due: Instant::now(),
            pending: None,
            unfinished: BTreeMap::new(),
            notes: BTreeMap::new(),
            timer: SaveTimer::default(),
            folder,
            attempt,
            ledger,
        })
    }

    /// Tells the user at once, in the run's standard error, but only once for each topic.
    pub(super) fn warn_once(&mut self, topic: &str, note: Note) {
        if self.notes.len() < MAX_NOTES && !self.notes.contains_key(topic) {
            self.log(&note.text);
            self.notes.insert(topic.to_owned(), note);
        }
    }

    pub(super) fn log(&self, text: &str) {
        // The folder of a superseded attempt may be gone, and must not be made again.
        if self.folder.exists() {
            PreparationLog::new(self.folder.stderr()).line(text);
        }
    }

    /// Notes that a save is stored.
    pub(super) fn commit(&mut self, ledger: CheckpointLedger) -> io::Result<()> {
        self.mark_handled(ledger.stamps.clone());
        self.ledger = ledger;
        self.timer.count(&self.ledger.stamps, &mut self.ledger.times);
        if let Some(caveat) = self.attempt.checkpoint_caveat.take() {
            self.warn_once("path", Note::detail(caveat));
        }
        self.ledger.write(&self.folder)
    }

    fn mark_handled(&mut self, stamps: FileStamps) {
        let log_bytes: u64 = with_role(&stamps, SavedRole::Log).map(|(_, stamp)| stamp.size).sum();
        self.logs_due = Instant::now() + LOG_INTERVAL + Duration::from_secs(log_bytes >> 20);
        self.handled = stamps;
    }

    /// Whether this is not rank 0. Such an instance resumes from the checkpoint of rank 0, so its outputs are stored even if
    /// it saves nothing itself.
    fn is_secondary_rank(&self) -> bool {
        rank(&self.attempt.assignment) > 0
    }

    fn has_changes(&self, stamps: &FileStamps) -> bool {
        let differs = |role| !with_role(stamps, role).eq(with_role(&self.handled, role));
        let have_logs_grown =
            || differs(SavedRole::Log) || self.is_secondary_rank() && differs(SavedRole::Output);
        differs(SavedRole::State) || Instant::now() >= self.logs_due && have_logs_grown()
    }

    /// Begins a check of a running command: takes a snapshot if files have changed. Returns whether it took one.
    pub(super) fn begin(&mut self, command: Option<u32>) -> Result<bool, CheckpointError> {
        self.pending = None;
        let started = Instant::now();
        if started < self.scan_due {
            return Ok(false);
        }
        let acting = self.folder.act_as_owner()?;
        let with_outputs = self.is_secondary_rank() && started >= self.logs_due;
        let outputs = if with_outputs { &self.attempt.outputs[..] } else { &[] };
        let mut left_out = Vec::new();
        let stamps = scan(&self.folder, outputs, &self.ledger, &mut left_out)?;
        if self.ledger.working_copy.is_some() {
            self.scan_due = started + started.elapsed() * SCAN_PAUSE;
        }
        self.timer.observe(&self.folder, &stamps, &self.ledger.stamps);
        let take = || Snapshot::take(&self.folder, &self.attempt.outputs, &self.ledger);
        let snapshot = self.has_changes(&stamps).then(take).transpose()?;
        drop(acting);
        if let Some(text) = left_out.pop() {
            self.warn_once("left out", Note::incomplete(format!("a later attempt would miss files; {text}")));
        }
        if let Some(snapshot) = snapshot {
            self.pending = Some((snapshot, command.map(open_files).transpose()?.unwrap_or_default()));
        }
        Ok(self.pending.is_some())
    }

    /// Completes the check after a pause: makes a save of the files that have not changed since the snapshot.
    pub(super) fn complete(&mut self) -> Result<Option<NewSave>, CheckpointError> {
        let Some((mut snapshot, open)) = self.pending.take() else { return Ok(None) };
        let device = fs::metadata(self.folder.root())?.dev();
        self.find_unfinished(&snapshot, &|saver, path, stamp| {
            // Programs keep `*.txt` files open as logs, so being open does not make them unfinished.
            let is_open = open.contains(&(device, stamp.inode))
                && Path::new(path).extension().is_none_or(|end| end != "txt");
            if is_open || saver.is_new(path, stamp) && is_whole(&snapshot.link(path), path) == Some(false) {
                return Some(FileDoubt::Partial);
            }
            snapshot.has_changed(path).then_some(FileDoubt::Changing)
        })?;
        self.keep_rewritten_logs(&mut snapshot, &|snapshot, path| snapshot.has_changed(path));
        let slow = self
            .unfinished
            .iter()
            .find(|(path, file)| file.since.elapsed() > WARN_AFTER && is_part_of_save(path));
        if let Some(path) = slow.map(|(path, _)| path.clone()) {
            let what = match step_directory(&path) {
                Some(step) => format!("`{step}` is not stored"),
                None if self.ledger.stamps.contains_key(&path) => {
                    "it is not stored, and delays the other files".to_owned()
                }
                None => "it is not stored".to_owned(),
            };
            let text = format!(
                "`{path}` in the checkpoint directory is still being written, so {what}; if it is a log, name it `*.log`"
            );
            self.warn_once(&path.replace(|c: char| c.is_ascii_digit(), ""), Note::detail(text));
        }
        if self.withhold(&mut snapshot.stamps) && self.has_changes(&snapshot.stamps) {
            self.make_save(snapshot, None)
        } else {
            Ok(None)
        }
    }

    /// Makes the save of a command that has ended.
    pub(super) fn save_final(&mut self, ending: &AttemptEnding) -> Result<Option<NewSave>, CheckpointError> {
        self.pending = None;
        // The working directory is now among the results. Only a gang may still start again.
        if ending.end == End::Succeeded && self.attempt.assignment.gang.is_none() {
            self.ledger.working_copy = None;
        }
        let acting = self.folder.act_as_owner()?;
        let mut snapshot = Snapshot::take(&self.folder, &self.attempt.outputs, &self.ledger)?;
        drop(acting);
        self.find_unfinished(&snapshot, &|saver, path, stamp| saver.doubt_after(ending, path, stamp))?;
        if let Some(path) = self.unfinished.keys().next() {
            let text = format!(
                "`{path}` was still being written when the command ended, so the checkpoint has what was stored before in its place"
            );
            self.warn_once("cut", Note::detail(text));
        }
        if !ending.returned {
            let late = ending.ended.0.cast_signed().saturating_mul(1000) - DOUBTFUL_NANOS;
            self.keep_rewritten_logs(&mut snapshot, &|snapshot, path| snapshot.stamps[path].modified >= late);
        }
        let is_usable = self.withhold(&mut snapshot.stamps);
        let has = |role| with_role(&snapshot.stamps, role).next().is_some();
        let is_used = has(SavedRole::State)
            || has(SavedRole::Log)
            || has(SavedRole::Output) && self.is_secondary_rank()
            || self.ledger.record.all().next().is_some();
        let is_changed = ending.end == End::Succeeded || snapshot.stamps != self.ledger.stamps;
        if is_usable && is_used && is_changed {
            self.make_save(snapshot, Some(&ending.end))
        } else {
            Ok(None)
        }
    }

    /// Keeps the stored version of each log that has shrunk, while the new version `is_unfinished`. Such a log is being
    /// rewritten, and may be a table from which the program resumes.
    fn keep_rewritten_logs(&self, snapshot: &mut Snapshot, is_unfinished: &dyn Fn(&Snapshot, &str) -> bool) {
        for (path, stored) in with_role(&self.ledger.stamps, SavedRole::Log) {
            let has_shrunk = |now: &FileStamp| now.inode == stored.inode && now.size < stored.size;
            if snapshot.stamps.get(path).is_some_and(has_shrunk) && is_unfinished(snapshot, path) {
                snapshot.stamps.insert(path.clone(), stored.clone());
            }
        }
    }

    fn is_new(&self, path: &str, stamp: &FileStamp) -> bool {
        self.ledger.stamps.get(path) != Some(stamp)
    }

    /// Guesses whether a command ended in the middle of writing this file. All of its files are closed by now, complete or
    /// not.
    fn doubt_after(&self, ending: &AttemptEnding, path: &str, stamp: &FileStamp) -> Option<FileDoubt> {
        let place = resolve_entry_path(&self.folder, path);
        if ending.end == End::Succeeded || !self.is_new(path, stamp) {
            return None;
        }
        if let Some(is_whole) = is_whole(&place, path) {
            return (!is_whole).then_some(FileDoubt::Partial);
        }
        // A shared disk would have the file as far as it was written.
        if !is_part_of_save(path) {
            return None;
        }
        // A program that has made or renamed something afterwards was done with this file.
        let mut above = place
            .ancestors()
            .skip(1)
            .take(path.split('/').count())
            .filter_map(|above| FileStamp::of(above).ok());
        let open = self
            .unfinished
            .get(path)
            .filter(|file| file.doubt == FileDoubt::Partial && file.stamp.inode == stamp.inode);
        if let Some(open) = open {
            let is_done =
                above.any(|above| above.modified > stamp.modified) || ending.returned && open.stamp != *stamp;
            return (!is_done).then_some(FileDoubt::Partial);
        }
        let is_late = stamp.modified >= ending.ended.0.cast_signed().saturating_mul(1000) - DOUBTFUL_NANOS;
        let is_done =
            ending.returned || stamp.size > 0 && above.any(|above| above.modified >= stamp.modified);
        (is_late && !is_done).then_some(FileDoubt::Changing)
    }

    fn find_unfinished(&mut self, snapshot: &Snapshot, doubt: FindDoubt<'_>) -> io::Result<()> {
        let _acting = self.folder.act_as_owner()?;
        let mut found = BTreeMap::new();
        for (path, stamp) in
            with_role(&snapshot.stamps, SavedRole::State).filter(|(_, stamp)| stamp.is_file())
        {
            let marks_step = path.ends_with(INCOMPLETE_MARKER).then_some(FileDoubt::Partial);
            if let Some(doubt) = marks_step.or_else(|| doubt(self, path, stamp)) {
                if !self.unfinished.contains_key(path) {
                    tracing::debug!(?path, ?doubt, "a file of the checkpoint is still being written");
                }
                let since = self.unfinished.get(path).map_or_else(Instant::now, |file| file.since);
                found.insert(path.clone(), UnfinishedFile { doubt, stamp: stamp.clone(), since });
            }
        }
        self.unfinished = found;
        Ok(())
    }

    /// Puts the stored version, or nothing, in the place of each unfinished file and of the step that it belongs to. Returns
    /// false if the other files must wait, because they would not fit the stored version.
    fn withhold(&self, stamps: &mut FileStamps) -> bool {
        let mut withheld = BTreeSet::new();
        for (path, file) in &self.unfinished {
            let timeout = if file.doubt == FileDoubt::Partial { WAIT_FOR_PARTIAL } else { WAIT_FOR_CHANGING };
            let may_belong_to_save = file.since.elapsed() < timeout && is_part_of_save(path);
            match step_directory(path) {
                Some(step) if may_belong_to_save || file.doubt == FileDoubt::Partial => {
                    withheld.insert(Path::new(step))
                }
                None if may_belong_to_save && self.ledger.stamps.contains_key(path) => return false,
                _ => withheld.insert(Path::new(path)),
            };
        }
        let is_withheld = |path: &str| Path::new(path).ancestors().any(|above| withheld.contains(above));
        stamps.retain(|path, _| !is_withheld(path));
        let stored = self.ledger.stamps.iter().filter(|(path, _)| is_withheld(path));
        stamps.extend(stored.map(|(path, stamp)| (path.clone(), stamp.clone())));
        true
    }

    /// Builds the save for a snapshot; `None` if it would lose stored state. `end` is how the command ended, if it has.
    fn make_save(
        &mut self,
        snapshot: Snapshot,
        end: Option<&End>,
    ) -> Result<Option<NewSave>, CheckpointError> {
        let acting = self.folder.act_as_owner()?;
        let ledger = CheckpointLedger { stamps: snapshot.stamps.clone(), ..self.ledger.clone() };
        let mut new = NewSave {
            snapshot,
            ledger,
            contents: UploadContents::default(),
            objects: None,
            linked: Vec::new(),
        };
        if new.ledger.datastore.is_none() {
            let known = if end.is_some() { self.final_digests.clone() } else { FinalDigests::default() };
            new.contents.send_early(EarlySender::new(&self.remote, None, known));
        }
        let save = self.read_entries(&mut new, end.is_none())?;
        drop(acting);
        let is_final = end == Some(&End::Succeeded);
        // A script that requeues itself means what it has deleted, such as a lock file.
        let is_requeued = matches!(end, Some(End::GivenBack { .. }));
        if !is_final && !is_requeued && self.ledger.record.would_lose_state(&save) {
            tracing::debug!("not storing the checkpoint: it lacks state that the stored one has");
            self.mark_handled(new.ledger.stamps);
            return Ok(None);
        }
        let (tree, _) = save.directory_tree()?;
        if let Some((path, _)) = with_role(&new.ledger.stamps, SavedRole::State)
            .find(|(path, _)| !path.starts_with(WORKING_COPY) && tree.get(path).is_none())
        {
            let rule =
                "a checkpoint has only files, directories and links within itself, with names in UTF-8";
            self.warn_once(
                "unsupported",
                Note::incomplete(format!("`checkpoint/{path}` was not kept: {rule}")),
            );
        }
        let assignment = &self.attempt.assignment;
        let record = &mut new.ledger.record;
        record.attempt = assignment.attempt;
        record.instances = if assignment.gang.is_some() { assignment.count } else { 1 };
        record.is_final = is_final;
        record.add(save);
        let (tree, blobs) = record.encode(rank(assignment))?;
        for bytes in blobs.into_iter().chain([tree.encode()]) {
            new.contents.add(Digest::of(&bytes), bytes.len() as u64, ContentSource::Memory(bytes.into()));
        }
        new.ledger.content = Some(tree.digest().into());
        Ok(Some(new))
    }

    /// Reads the files that have changed, and adds the contents that this instance has not stored yet.
    fn read_entries(&self, new: &mut NewSave, is_running: bool) -> io::Result<CheckpointSave> {
        let record = &self.ledger.record;
        let writer = rank(&self.attempt.assignment);
        let newest: BTreeMap<&String, &SavedEntry> =
            record.all().take(1).flat_map(|save| &save.entries).map(|entry| (&entry.path, entry)).collect();
        let own = record.entries().filter(|entry| entry.writer == writer);
        let mut stored: BTreeMap<Digest, Option<String>> =
            own.filter_map(|entry| Some((entry.content()?.0, entry.object.clone()))).collect();
        let is_unread = |(path, stamp): &(&String, &FileStamp)| {
            stamp.is_file() && (self.is_new(path, stamp) || !newest.contains_key(path))
        };
        let unread: Vec<_> = new.snapshot.stamps.iter().filter(is_unread).collect();
        let bytes = unread.iter().map(|(_, stamp)| stamp.size).sum();
        let mut read =
            map_files(&unread, bytes, &|(path, stamp)| new.read(path, stamp.size, is_running))?.into_iter();
        let mut entries = Vec::new();
        for (path, stamp) in new.snapshot.stamps.clone() {
            let before = newest.get(&path).copied();
            if let Some(before) = before.filter(|_| !self.is_new(&path, &stamp)) {
                entries.push(before.clone());
                continue;
            }
            let (kind, object) = match &stamp.kind {
                StampKind::Unsupported => continue,
                StampKind::Directory => (TreeKind::Dir, None),
                StampKind::Link { target } => (
                    TreeKind::Symlink {
                        target: self.relative(&path, target).unwrap_or_else(|| target.clone()),
                    },
                    None,
                ),
                StampKind::File { executable } => {
                    let (source, digest, size) =
                        read.next().expect("the same files were read in the same order");
                    if source == new.snapshot.link(&path) {
                        new.linked.push(path.clone());
                    }
                    let object = stored.remove(&digest).map_or_else(|| new.add(source, digest, size), Ok)?;
                    stored.insert(digest, object.clone());
                    (TreeKind::File { digest, size, executable: *executable }, object)
                }
            };
            let is_copy = |before: &&SavedEntry| {
                before.writer == OTHER_RUN && before.kind == kind && before.modified == stamp.modified
            };
            if let Some(before) = before.filter(is_copy) {
                entries.push(SavedEntry { object, ..before.clone() });
                continue;
            }
            let modified = stamp.modified;
            let replaced = before.map(|before| before.modified);
            entries.push(SavedEntry { path, kind, modified, replaced, writer, is_inherited: false, object });
        }
        Ok(CheckpointSave { entries })
    }

    /// The relative form of a link that leads into its own directory by an absolute path.
    fn relative(&self, path: &str, target: &str) -> Option<String> {
        let (mut roots, link) = match path.splitn(3, '/').collect::<Vec<_>>()[..] {
            [OUTPUTS, name, link] => (vec![self.folder.output(name)], link),
            _ if let Some(link) = path.strip_prefix(WORKING_COPY) => (vec![self.folder.work()], link),
            _ => ([vec![self.folder.checkpoint()], self.aliases.clone()].concat(), path),
        };
        roots.extend(roots[0].canonicalize());
        let inside = roots.iter().find_map(|root| Path::new(target).strip_prefix(root).ok())?;
        relative_path(inside, Path::new(link))?.into_os_string().into_string().ok()
    }
}

type FindDoubt<'a> = &'a dyn Fn(&CheckpointSaver, &str, &FileStamp) -> Option<FileDoubt>;

impl NewSave {
    /// Returns from where a file is sent, its digest and its size. Logs and outputs may grow meanwhile, so they are copied.
    fn read(&self, path: &str, size: u64, is_running: bool) -> io::Result<(PathBuf, Digest, u64)> {
        let open = |place: &Path| {
            open_log(place).map_err(|error| io::Error::new(error.kind(), format!("`{path}`: {error}")))
        };
        let mut source = self.snapshot.link(path);
        if is_running && SavedRole::of(path) != SavedRole::State {
            let copy = source.with_extension("copy");
            io::copy(&mut open(&source)?.take(size), &mut File::create_new(&copy)?)?;
            source = copy;
        }
        let (digest, size) = self.contents.hash(open(&source)?, size)?;
        Ok((source, digest, size))
    }

    /// Adds a content to what is sent. Returns its path in the datastore, if it goes there.
    fn add(&mut self, source: PathBuf, digest: Digest, size: u64) -> io::Result<Option<String>> {
        let Some(datastore) = &self.ledger.datastore else {
            self.contents.add(
                digest,
                size,
                ContentSource::File(source, vec![FilePart::Bytes { from: 0, len: size }]),
            );
            return Ok(None);
        };
        let objects = self.snapshot.directory.0.join("objects");
        if self.objects.is_none() {
            make(&objects)?;
        }
        let name = datastore.name_of(digest);
        fs::hard_link(source, self.objects.insert(objects).join(&name))?;
        Ok(Some(datastore.object(&name)))
    }

    /// Fails if a file no longer has the content that was read.
    pub(super) fn check(&self) -> Result<(), CheckpointError> {
        let changed = self.linked.iter().find(|path| self.snapshot.has_changed(path));
        changed.map_or(Ok(()), |path| Err(CheckpointError::Overwritten(path.clone())))
    }
}
