//! Checks the files of a running command, and turns them into saves. The functions in this module block.
//!
//! A *save* is the state that a program writes in order to resume; it may *declare* one complete with a *marker* file. A
//! *snapshot* is the node's copy of all files, and a *stamp* the metadata by which a change is noticed. The *ledger* notes
//! what is stored, and holds the *record* of snapshots that the controllers get. A *session* is an interactive run.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use tidegate_os::locked;
use tidegate_remote::some_names;
use tidegate_store::checkpoint::{SaveStatus, SavedRole, WORKING_COPY, may_belong_to_save};
use tidegate_types::message::End;
use tidegate_wire::note::Note;

use super::{
    CheckpointError,
    ledger::CheckpointLedger,
    listing::{DirectoryListing, FileStamp, FileStamps, read_clock},
    mirror::SessionMirror,
    new_save::NewSave,
    pace::{Occasion, SnapshotPace},
    project_directory, rank,
    restored::RestoredWatch,
    timing::SaveTimer,
    verdict::{CommandState, PendingSnapshot, SaveProgress},
    working_copy::{WorkingCopy, describe_path},
    writes::WriteWatch,
};
use crate::{
    attempts::{AttemptRecord, LinkId},
    data::OutputUploads,
    environments::PreparationLog,
    folder::AttemptFolder,
    link::{FinalDigests, LeaderClient},
    prepare::Preparer,
    workdir::Excess,
};

/// How long snapshots may be put off before the user is told.
const MAX_SILENT_WAIT: Duration = Duration::from_secs(60);
const POSTPONED: &str = "postponed";
const MAX_NOTES: usize = 20;
pub(super) const STATE: &[SavedRole] = &[SavedRole::State];
pub(super) const ALWAYS_OPEN: &[SavedRole] = &[SavedRole::Log, SavedRole::Database];
/// The roles of the files that count as the program's work, for its progress and its goodput.
pub(super) const WORK: &[SavedRole] = &[SavedRole::State, SavedRole::Database];

#[derive(Debug)]
pub(super) struct CheckpointSaver {
    pub(super) ledger: CheckpointLedger,
    /// The warnings already given to the user, keyed by topic.
    pub(super) notes: BTreeMap<String, Note>,
    pub(super) timer: SaveTimer,
    pub(super) mirror: SessionMirror,
    pub(super) folder: AttemptFolder,
    pub(super) attempt: AttemptRecord,
    pub(super) remote: LeaderClient,
    pub(super) uploads: OutputUploads,
    /// The link of the leader that is known to have all contents of the record.
    pub(super) confirmed_by: Option<LinkId>,
    pub(super) final_digests: FinalDigests,
    /// The paths by which the command may know its checkpoint directory, and those of what is at its stable path.
    pub(super) aliases: Vec<PathBuf>,
    pub(super) stable_paths: Vec<PathBuf>,
    pub(super) restored: RestoredWatch,
    /// What the last listing has left out because of the job's limit.
    pub(super) excess: Option<Excess>,
    /// The stamps of the files that the command has left, once they are known.
    pub(super) last_stamps: Option<FileStamps>,
    pub(super) startup_millis: Arc<OnceLock<u64>>,
    pub(super) writes: WriteWatch,
    /// Large files that were overwritten while a snapshot only linked to them.
    pub(super) overwritten: BTreeSet<String>,
    /// The command is not frozen again before this moment.
    pub(super) freeze_due: Instant,
    /// The stamps of the files at the last check that left nothing to store.
    pub(super) handled: FileStamps,
    pub(super) pace: SnapshotPace,
    /// The files that the command had mapped for writing at the last snapshot. Their stamps don't show all changes.
    pub(super) mapped: BTreeSet<String>,
    /// The file time at which the directory was last listed.
    pub(super) checked: i64,
    /// The moment since which a snapshot has been due, but could not be taken.
    postponed_since: Option<Instant>,
    /// The file time from which the newest snapshot is taken again, because the rest of its save is no longer expected.
    pub(super) review_due: Option<i64>,
    /// The modification time of the latest marker file. Reset to `None` once the save that it declares is stored.
    pub(super) declared_at: Option<i64>,
    /// Whether the program changed its files before a snapshot of its latest declared save was taken.
    pub(super) has_missed_declaration: bool,
}

impl CheckpointSaver {
    /// Creates the saver of the attempt in `folder`, which continues from the ledger of its preparation or of an earlier agent.
    pub(super) fn load(preparer: &Preparer, folder: AttemptFolder) -> io::Result<Self> {
        let attempt = folder.read_record()?;
        let mut ledger = CheckpointLedger::read(&folder)?;
        ledger.describe_attempt(&attempt.assignment);
        // A new ledger has no start time yet. Take the time at which the attempt's assignment was written.
        if ledger.record.started == 0 {
            ledger.record.started = FileStamp::of(&folder.assignment())?.modified;
        }
        // The layout of the directories, and the rules for which working files are stored, are not in the ledger's file.
        ledger.is_beside_work = attempt.stable_work.is_some();
        if !ledger.record.is_session {
            let rules = preparer.checkpoints.find_rules(&attempt, folder.read_code_files()?);
            ledger.working_copy = Some(Arc::new(WorkingCopy::new(rules)));
        }

        // Find the paths by which the command may know its checkpoint directory, since its links may use any of them.
        let stable_paths = preparer.checkpoint_paths().aliases(&attempt.assignment);
        let find_alias = |stable: &PathBuf| match &ledger.project_directory {
            Some(path) => stable.join(project_directory::WORK).join(path),
            None if ledger.is_beside_work => stable.join(project_directory::CHECKPOINT),
            None => stable.clone(),
        };
        let aliases = stable_paths.iter().map(find_alias).chain(ledger.shared_directory.clone()).collect();

        // Take over what the agent has in memory about the attempt. That is nothing if it has restarted.
        let shared = preparer.checkpoints.find(attempt.assignment.fence).unwrap_or_default();
        let mut saver = Self {
            aliases,
            stable_paths,
            restored: std::mem::take(&mut locked(&shared.restored)),
            excess: None,
            last_stamps: None,
            remote: preparer.remote.clone(),
            uploads: OutputUploads::of(preparer, attempt.assignment.fence),
            // The leader that is known to have all stored files. That is any leader while nothing is stored. What an earlier
            // agent has stored, it may have stored with another.
            confirmed_by: if ledger.content.is_none() { preparer.remote.find_leader() } else { None },
            final_digests: shared.final_digests.clone(),
            startup_millis: shared.startup_millis.clone(),
            writes: WriteWatch::continue_from(&ledger.record),
            overwritten: BTreeSet::new(),
            handled: ledger.stamps.clone(),
            pace: SnapshotPace::new(),
            mapped: BTreeSet::new(),
            checked: ledger.record.started,
            postponed_since: None,
            freeze_due: Instant::now(),
            review_due: None,
            declared_at: None,
            has_missed_declaration: false,
            notes: BTreeMap::new(),
            timer: SaveTimer::default(),
            mirror: SessionMirror::default(),
            folder,
            attempt,
            ledger,
        };

        // If the newest snapshot seemed to lack a file of its save, it is judged again once that file is no longer expected.
        saver.review_due = saver.find_review_time();
        Ok(saver)
    }

    /// Writes `note` to the run's standard error immediately, unless a warning on `topic` has already been given or
    /// there are `MAX_NOTES` of them.
    pub(super) fn warn_once(&mut self, topic: &str, note: Note) {
        if self.notes.len() < MAX_NOTES && !self.notes.contains_key(topic) {
            self.log(&note.text);
            self.notes.insert(topic.to_owned(), note);
        }
    }

    pub(super) fn log(&self, text: &str) {
        // The folder of a superseded attempt may have been deleted, and logging must not recreate it.
        if self.folder.exists() {
            PreparationLog::new(self.folder.stderr()).line(text);
        }
    }

    /// Records that a save has been stored: adopts its `ledger`, and writes the ledger to disk.
    pub(super) fn commit(&mut self, ledger: CheckpointLedger) -> io::Result<()> {
        self.mark_handled(ledger.stamps.clone());
        self.ledger = ledger;
        self.review_due = self.find_review_time();
        self.declared_at = None;
        self.has_missed_declaration = false;
        self.timer.count(&self.ledger.stamps, &mut self.ledger.times);

        if self.writes.select_in_directory(&self.ledger.stamps, WORK).next().is_some()
            && let Some(caveat) = self.attempt.checkpoint_caveat.take()
        {
            self.warn_once("path", Note::detail(caveat));
        }
        self.ledger.write(&self.folder)
    }

    /// Adopts the `ledger` of a record that was sent again. Unless its newest save `is_whole`, a new snapshot is due.
    pub(super) fn adopt_resent(&mut self, ledger: CheckpointLedger, is_whole: bool) -> io::Result<()> {
        if !is_whole {
            self.handled.clone_from(&ledger.stamps);
            self.pace.logs_due = Instant::now();
            self.mirror.lacks_files = true;
        }
        self.ledger = ledger;
        self.ledger.write(&self.folder)
    }

    fn mark_handled(&mut self, stamps: FileStamps) {
        let logs = self.writes.select_in_directory(&stamps, ALWAYS_OPEN);
        self.pace.count_handled(logs.map(|(_, stamp)| stamp.size).sum());
        self.handled = stamps;
        self.review_due = None;
    }

    /// Returns `true` if the attempt's rank is not 0. Such an instance resumes from the checkpoint of rank 0, so its
    /// outputs are stored even if it saves nothing itself.
    pub(super) fn is_secondary_rank(&self) -> bool {
        rank(&self.attempt.assignment) > 0
    }

    /// Checks the directory of a running command, and takes a snapshot of it if one is due.
    ///
    /// `command` is the command's process id, if known. Removing the marker lets a program that waits for its snapshot
    /// continue.
    pub(super) fn capture_running(
        &mut self,
        command: Option<u32>,
    ) -> Result<Option<PendingSnapshot>, CheckpointError> {
        // A session's files are copied one by one, in `mirror`.
        if self.ledger.record.is_session {
            return Ok(None);
        }

        // Scans keep to their pace, unless the program has declared a save and waits for it.
        let started = Instant::now();
        let marker = self.read_marker()?;
        if started < self.pace.scan_due && marker.is_none() {
            return Ok(None);
        }
        let previous_check = std::mem::replace(&mut self.checked, read_clock());
        let listing = self.list()?;
        self.pace.count_scan(started);

        // Note which restored files the program has read, before the snapshot's own reads hide that. This comes after the
        // listing, so that it covers each changed file that the snapshot will read.
        self.check_reads()?;
        self.observe(&listing);

        let is_declared = self.check_declaration(&listing);
        let Some(occasion) = self.choose_occasion(&listing.stamps, is_declared)? else {
            self.remove_marker(marker)?;
            return Ok(None);
        };

        // A save that cannot be captured now is tried again at the next check. After any other failure, `count_snapshot`
        // delays the next try. `Occasion::Work` means that only ordinary files have changed, which is worth no warning.
        // `overdue` is a file that has been unfinished for so long that it is taken as it is.
        self.pace.snapshot_began = Some(Instant::now());
        let (listing, snapshot, overdue) = match (self.take_instant(command, is_declared), occasion) {
            (Ok(Some(taken)), _) => taken,
            (Ok(None) | Err(CheckpointError::TooLargeToFreeze), Occasion::Work) => {
                self.pace.count_snapshot();
                return Ok(None);
            }
            (Ok(None), Occasion::Save) => {
                self.warn_of_long_wait();
                return Ok(None);
            }
            (Err(error), _) => {
                self.pace.count_snapshot();
                return Err(error);
            }
        };

        // The snapshot is no longer put off. Note for how many nanoseconds it was, and withdraw the warning about that.
        let waited = self.postponed_since.take().map_or(0, |since| since.elapsed().as_nanos() as i64);
        if self.notes.remove(POSTPONED).is_some() {
            self.log("the checkpoint directory is stored again");
        }

        // The files may have changed between the declaration and the snapshot. The snapshot has then skipped the check for a
        // save in progress without reason, so it is discarded.
        let is_still_declared = self.check_declaration(&listing);
        self.remove_marker(marker)?;
        if is_declared && !is_still_declared {
            return Ok(None);
        }

        let status = if is_still_declared { self.declare() } else { self.judge_undeclared(overdue) };
        Ok(Some(self.classify(snapshot, status, previous_check, CommandState::Running { waited })))
    }

    /// Returns the occasion for a snapshot of the files with `stamps`, or `None` if none is due.
    fn choose_occasion(&mut self, stamps: &FileStamps, is_declared: bool) -> io::Result<Option<Occasion>> {
        if is_declared {
            return Ok(Some(Occasion::Save));
        }

        // Nothing else is stored of a program that declares its saves, or is about to start again without its files.
        if self.count_declarations().is_some() || self.restored.are_only_appended_to() {
            return Ok(None);
        }
        self.find_occasion(stamps)
    }

    /// Returns the status of a snapshot that the program has not declared. `overdue` is a file for which the node has stopped
    /// waiting. The user is warned if it may be part of the save.
    fn judge_undeclared(&mut self, overdue: Option<String>) -> SaveStatus {
        let Some(path) = overdue.filter(|path| may_belong_to_save(path)) else { return SaveStatus::Unknown };

        let file = describe_path(&path);
        let text = format!("{file} has been open or incomplete for a long time, so it is stored as it is");
        self.warn_once("overdue", Note::detail(text));
        SaveStatus::Overdue
    }

    fn warn_of_long_wait(&mut self) {
        if self.postponed_since.get_or_insert_with(Instant::now).elapsed() < MAX_SILENT_WAIT {
            return;
        }

        let cause = match self.writes.find_awaited_file() {
            Some(path) => {
                format!("`{}` is open for writing or incomplete", path.trim_start_matches(WORKING_COPY))
            }
            None => "its files keep changing".to_owned(),
        };
        let text = format!(
            "the checkpoint directory has not been stored for a minute, because {cause}; unless a save takes that long, \
             keep such files elsewhere, or call `tidegate checkpoint` after each save"
        );
        self.warn_once(POSTPONED, Note::detail(text));
    }

    /// Builds the save for `snapshot`. Returns `None` if the save would lose stored state. `end` is how the command
    /// ended, or `None` while it runs.
    pub(super) fn make_save(
        &mut self,
        PendingSnapshot { snapshot, status, mark, progress, doubt }: PendingSnapshot,
        end: Option<&End>,
    ) -> Result<Option<NewSave>, CheckpointError> {
        let is_declared = matches!(status, SaveStatus::Declared(_));
        let has_ended = end.is_some();
        let (mut new, mut save) = self.read_snapshot(snapshot, status, has_ended)?;

        // Note what the leader and the next attempt are to be told. `mark` is set if the snapshot has a new save of the
        // program, and `progress` says whether the run can be stopped at it; `Unproven` means that some state may be missing.
        // At the command's end any new save counts, unless the program has shown that it does not load its saves.
        let has_ended_with_save = has_ended && mark.is_some() && !self.ledger.has_ignored_save;
        new.ledger.has_new_save = progress != SaveProgress::None || has_ended_with_save;
        new.ledger.is_unproven = progress == SaveProgress::Unproven && !has_ended;
        // `awaited_file` is the file without which the run cannot be stopped, and `doubt` why the snapshot may mix two saves.
        let awaited_file = if is_declared { None } else { self.ledger.watch.find_awaited_file() };
        new.ledger.record.awaited_file = awaited_file.map(str::to_owned);
        new.ledger.record.set_doubt(&save.status, doubt);
        save.mark = mark;

        // A snapshot that only lacks files may show a program that deletes its save before it writes the next, so it is
        // dropped. But deletions are intentional after a success, a declared save or a requeue. For example, a script may
        // remove a lock file.
        let is_intentional = is_declared || matches!(end, Some(End::Succeeded | End::GivenBack { .. }));
        if !is_intentional && self.ledger.record.would_lose_state(&save) {
            tracing::debug!("not storing the checkpoint: it lacks state that the stored one has");
            self.mark_handled(new.snapshot.stamps);
            return Ok(None);
        }

        self.warn_of_unsupported(&new.snapshot.stamps, &save)?;
        new.ledger.stamps = new.snapshot.stamps.clone();
        // Pass on to later attempts the command's start-up time, when it was told to stop, and any output that is not
        // uploaded yet.
        let record = &mut new.ledger.record;
        record.startup_millis = self.startup_millis.get().copied().or(record.startup_millis);
        record.stopped_at = self.find_stop_time(end);
        record.unsent_output = self.uploads.find_unsent()?;
        record.add(save);

        // A record has a maximum size, so drop the oldest snapshots until it fits.
        while let Err(error) = new.ledger.seal(&self.attempt.assignment, &mut new.contents) {
            if !new.ledger.record.forget_oldest_snapshot() {
                return Err(error.into());
            }
            let text = "the run has so many files that it keeps fewer earlier saves; name those that it can make again in \
                        `tidegate.scratch`";
            self.warn_once("saves", Note::detail(text));
        }
        Ok(Some(new))
    }

    pub(super) fn list(&mut self) -> io::Result<DirectoryListing> {
        self.refresh_code()?;
        let _acting = self.folder.act_as_owner()?;
        let listing = DirectoryListing::read(&self.folder, &self.ledger)?;
        self.excess.clone_from(&listing.excess);
        Ok(listing)
    }

    /// Takes the files that the run's layer has added from the user's checkout for code, since the next attempt adds them too.
    pub(super) fn refresh_code(&mut self) -> io::Result<()> {
        let stamp = FileStamp::of(&self.folder.omitted_files()).ok();
        let Some(copy) = &mut self.ledger.working_copy else { return Ok(()) };
        if copy.layer_list == stamp {
            return Ok(());
        }

        let copy = Arc::make_mut(copy);
        // The list may be half written. It is read again once it changes.
        match self.folder.read_omitted_files() {
            Ok(added) => copy.rules.code = self.folder.read_code_files()?.merge(added),
            Err(error) => tracing::debug!(%error, "cannot read which files a layer has added"),
        }
        copy.layer_list = stamp;
        Ok(())
    }

    /// Records the timing of the program's saves, and warns the user about entries that are left out.
    pub(super) fn observe(&mut self, listing: &DirectoryListing) {
        let work = self.writes.select_in_directory(&listing.stamps, WORK);
        self.timer.observe(work, &self.ledger.stamps, &|path| self.ledger.resolve(&self.folder, path));
        if !listing.reserved.is_empty() {
            let names = some_names(&listing.reserved);
            let text =
                format!("the checkpoint lacks {names}: Tidegate uses these names itself, so choose others");
            self.warn_once("reserved", Note::detail(text));
        }
    }
}
