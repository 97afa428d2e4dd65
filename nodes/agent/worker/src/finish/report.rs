//! The report of an attempt: how it ended, and its results.

use std::{io, path::PathBuf, sync::Arc};

use tidegate_store::{CodeFiles, FileTimes, FolderTree};
use tidegate_types::message::{Assignment, End, Report};
use tidegate_wire::note::{Note, NoteKind};
use tidegate_wire::{
    artifacts::{Artifacts, DeletedPaths, InputCheck, ObservedInput, WorkdirResult},
    node::INLINE_BYTES,
};

use super::{
    logs,
    outputs::{self, CollectedTree, FolderNotKept},
};
use crate::{
    attempts::{Finish, Parcel, SpaceAtEnd},
    contract::{Notice, NoticeReason},
    data::UNSENT,
    folder::{
        AttemptFolder, DiskSpace, InputLinks, LinkNotCopied, REPLACED_DIRECTORY, SharedInputs, StoredReport,
        WorkerFolder,
    },
    link::{EarlySender, UploadContents},
    prepare::Preparer,
    workdir::{WorkdirRules, WorkdirScan},
};

/// The maximum bytes of content of a report that is kept in memory until it is acknowledged.
const KEPT_BYTES: u64 = 4 << 10;
/// The largest log that is read with [`Effort::Light`].
const LIGHT_BYTES: u64 = 64 << 10;
/// The minimum number of bytes that a run must have written to count as affected by a full disk.
const AFFECTED_BYTES: u64 = 64 << 10;
/// The minimum number of bytes that a run must have written to count as the cause of a full disk.
pub(super) const FILLED_BYTES: u64 = 32 << 20;
/// The minimum duration, in microseconds, of a command that can have stalled. For a shorter command, the search for its
/// stacks is skipped.
const WATCHED_MICROS: u64 = 1_000_000;

/// The results of an attempt, collected but not stored.
#[derive(Debug)]
pub(crate) struct CollectedResults {
    pub(super) finish: Box<Finish>,
    pub(crate) artifacts: Artifacts,
    pub(crate) contents: UploadContents,
    pub(crate) notes: Vec<Note>,
    /// Whether a log was too large for [`Effort::Light`].
    too_much: bool,
    /// Whether the disk was full at the end of the attempt, and would not have been without the attempt's results.
    pub(super) has_filled_disk: bool,
}

/// A report that can be sent.
#[derive(Debug)]
pub(crate) struct FinishedReport {
    pub(crate) parcel: Parcel,
    /// Whether the report was written to the attempt's folder.
    pub(crate) on_disk: bool,
}

impl CollectedResults {
    fn new(finish: Box<Finish>, artifacts: Artifacts) -> Self {
        Self {
            artifacts,
            contents: UploadContents::default(),
            notes: finish.notes.clone(),
            too_much: false,
            has_filled_disk: false,
            finish,
        }
    }

    pub(crate) fn assignment(&self) -> Arc<Assignment> {
        self.finish.assignment.clone()
    }

    /// Returns `true` if the contents are small enough to be sent with the report.
    pub(crate) fn is_small(&self) -> bool {
        self.contents.bytes() <= INLINE_BYTES as u64
    }
}

/// How much to collect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effort {
    /// Give up unless there is next to nothing to collect.
    Light,
    Full,
}

/// Collects all results of an attempt. Blocks.
///
/// # Errors
///
/// With [`Effort::Light`], there is too much to collect; nothing was done then.
pub(crate) fn collect(
    preparer: &Preparer,
    finish: Box<Finish>,
    confinement: &str,
    log_limit_bytes: u64,
    effort: Effort,
) -> Result<CollectedResults, Box<Finish>> {
    let folder = preparer.node.attempt(finish.assignment.fence);
    let record = finish.record.clone();
    let artifacts = Artifacts {
        environment: record.as_ref().map(|record| record.environment.clone()).unwrap_or_default(),
        confinement: confinement.to_owned(),
        inputs: finish.inputs.clone(),
        devices: finish.assignment.devices,
        ..Artifacts::default()
    };
    let mut found = CollectedResults::new(finish, artifacts);
    if effort == Effort::Light && found.collect_if_untouched(&folder, log_limit_bytes) {
        return if found.too_much { Err(found.finish) } else { Ok(found) };
    }
    // An attempt that was never prepared has at most a partial folder, so collect only its preparation log, if any.
    let Some(record) = record.filter(|_| folder.assignment().exists()) else {
        found.collect_logs(&folder, log_limit_bytes, effort);
        return if found.too_much { Err(found.finish) } else { Ok(found) };
    };
    // Measure the free space first: collecting the results may take long, and space may have been freed by then.
    let disk_space = found.measure_disk_space(&folder, effort);
    let is_short_of_space = found.finish.space != SpaceAtEnd::Enough;
    if is_short_of_space {
        found.send_early(preparer, &folder);
    }
    found.collect_logs(&folder, log_limit_bytes, effort);
    found.check_shared_inputs(&folder);
    let has_beside = found.finish.ending.has_started() && (record.has_code_files || !folder.has_only_kept());
    let code = if effort == Effort::Full { found.read_code_files(&folder) } else { CodeFiles::default() };
    // Read the mount caches as the agent, which owns them. The run cannot have created symlinks there.
    found.collect_unsent(|output| output.cached.is_some());
    let _acting = match folder.act_as_owner() {
        Ok(acting) => acting,
        // The run is at fault, so neither another attempt nor another node would help.
        Err(error) if error.kind() == REPLACED_DIRECTORY => {
            if effort == Effort::Light {
                return Err(found.finish);
            }
            found.lose_files(format!("no files are stored, because {error}"));
            return Ok(found);
        }
        Err(error) => return Ok(without_results(found.finish, &error.to_string())),
    };
    let rest = outputs::not_empty(&folder);
    let much = has_beside || !rest.is_empty() || !record.outputs.is_empty() || found.too_much;
    if effort == Effort::Light && much {
        return Err(found.finish);
    }
    if much {
        if let Err(error) = replace_links(preparer, &found.finish.assignment) {
            found.lose_files(error.to_string());
        }
        if !is_short_of_space {
            found.send_early(preparer, &folder);
        }
        let rules = preparer.checkpoints.find_rules(&record, code);
        found.collect_workdir(&folder, &rules, &rest);
    }
    found.collect_named_outputs(&folder, &record.outputs);
    found.collect_unsent(|output| output.cached.is_none());
    found.note_full_disk(disk_space);
    Ok(found)
}

/// Replaces the links from an ended attempt's outputs to its inputs and other files with those files. The transfer process
/// has already done this for inputs from datastores, while they were mounted. Call this as the owner of the files. Blocks.
pub(crate) fn replace_links(preparer: &Preparer, assignment: &Assignment) -> Result<(), LinkNotCopied> {
    let folder = preparer.node.attempt(assignment.fence);
    let links = InputLinks {
        files: folder.files(),
        other_inputs: &[],
        other_outputs: &[],
        checkpoint_paths: &preparer.checkpoint_paths().list_paths(assignment),
        keep_free_bytes: 0,
        progress: &|| (),
    };
    links.replace()
}

impl Finish {
    /// Turns a success into a failure, because a run is completed only with all its files.
    pub(crate) fn fail_for_lost_files(&mut self) {
        if self.ending.end == End::Succeeded {
            self.ending.end = End::Exited { code: UNSENT };
            self.notes.push(Note::detail("the command itself has succeeded"));
        }
    }

    /// Adds `note`, which says what is lost, and fails the run.
    pub(crate) fn lose_files(&mut self, note: Note) {
        self.notes.push(note);
        self.fail_for_lost_files();
    }
}

impl CollectedResults {
    /// Collects the logs of a short command that has left nothing else, which a single check of its folder shows. Returns
    /// `false` and collects nothing for any other attempt.
    fn collect_if_untouched(&mut self, folder: &AttemptFolder, log_limit_bytes: u64) -> bool {
        let has_no_outputs = self.finish.record.as_ref().is_some_and(|record| record.outputs.is_empty());
        // Skip the fast path after a possible stall, because the stall note may still be written to a log.
        if !has_no_outputs || !self.finish.ending.has_started() || self.may_have_stalled() {
            return false;
        }
        let Some(untouched) = folder.check_ended() else { return false };
        let disk_space = self.measure_disk_space(folder, Effort::Light);
        if untouched.written_logs().next().is_some() {
            self.collect_logs(folder, log_limit_bytes, Effort::Light);
        }
        self.note_full_disk(disk_space);
        true
    }

    /// Returns the free disk space, unless the run has succeeded and has next to no results.
    fn measure_disk_space(&self, folder: &AttemptFolder, effort: Effort) -> Option<DiskSpace> {
        let has_failed = matches!(self.finish.ending.end, End::Exited { .. } | End::Signaled { .. });
        if effort == Effort::Full || has_failed { DiskSpace::of(folder.root()).ok() } else { None }
    }

    /// Collects what the command has written and deleted in its working directory. `rest` has `outputs` and `logs`, unless
    /// they are empty.
    fn collect_workdir(&mut self, folder: &AttemptFolder, rules: &WorkdirRules, rest: &[&str]) {
        let scan = || {
            // A link that the command has put in the directory's place could lead anywhere.
            let is_directory = std::fs::symlink_metadata(folder.work()).is_ok_and(|found| found.is_dir());
            if !is_directory || !self.finish.ending.has_started() {
                return Ok(WorkdirScan::default());
            }
            outputs::remove_scratch(folder, &rules.scratch)?;
            rules.scan(&folder.work())
        };
        let changes = match scan() {
            Ok(changes) => changes,
            Err(error) => return self.lose_files(format!("the working directory was not kept: {error}")),
        };
        if let Some(excess) = &changes.excess {
            self.lose_files(excess.describe(&self.finish.assignment.run));
        }
        self.artifacts.deleted = DeletedPaths::new(changes.deleted.clone());
        if !changes.deleted.is_empty() {
            self.artifacts.workdir = Some(WorkdirResult::default());
        }
        if self.finish.is_workdir_in_store && changes.lost.is_empty() {
            self.artifacts.workdir = Some(WorkdirResult { times: None, is_in_store: true });
            return;
        }

        let rest: Vec<&str> = rest.iter().copied().filter(|kept| !rules.is_scratch(kept)).collect();
        let collected = outputs::collect_default(
            folder,
            &rest,
            &changes,
            &rules.code,
            &mut self.contents,
            &mut self.notes,
        );
        let Some(tree) = self.accept(collected).filter(|tree| !tree.entries().is_empty()) else { return };
        self.artifacts.default = Some(outputs::add_blob(tree.encode(), &mut self.contents));
        // Times only order files. A continuation without them gives all files the same.
        let times = tree.files().nth(1).and_then(|_| FileTimes::read(&tree, &folder.work()).ok());
        let times = times.map(|times| outputs::add_blob(times.encode(), &mut self.contents));
        self.artifacts.workdir = Some(WorkdirResult { times, is_in_store: false });
    }

    fn collect_named_outputs(&mut self, folder: &AttemptFolder, names: &[String]) {
        for name in names {
            let collected = outputs::collect_named(name, folder, &mut self.contents, &mut self.notes);
            if let Some(tree) = self.accept(collected) {
                self.artifacts
                    .named
                    .push((name.clone(), outputs::add_blob(tree.encode(), &mut self.contents)));
            }
        }
    }

    /// Returns the tree that was collected, and fails the run if any content is missing from it.
    fn accept(&mut self, collected: Result<CollectedTree, FolderNotKept>) -> Option<FolderTree> {
        match collected {
            Ok(CollectedTree { tree, has_lost_files }) => {
                if has_lost_files {
                    self.fail_for_lost_files();
                }
                Some(tree)
            }
            Err(error) => {
                self.lose_files(error.to_string());
                None
            }
        }
    }

    /// Adds a note that says what is lost, and fails the run.
    pub(crate) fn lose_files(&mut self, text: String) {
        self.notes.push(Note::incomplete(text));
        self.fail_for_lost_files();
    }

    fn fail_for_lost_files(&mut self) {
        let known = self.finish.notes.len();
        self.finish.fail_for_lost_files();
        self.notes.extend_from_slice(&self.finish.notes[known..]);
    }

    fn send_early(&mut self, preparer: &Preparer, folder: &AttemptFolder) {
        let known = preparer.checkpoints.final_digests(self.finish.assignment.fence);
        let mut sender = EarlySender::new(&preparer.remote, Some(folder.root().to_owned()), known);
        if self.finish.space != SpaceAtEnd::Enough {
            sender.include_medium_files();
        }
        self.contents.send_early(sender);
    }

    fn read_code_files(&mut self, folder: &AttemptFolder) -> CodeFiles {
        let read = || {
            let given = folder.read_code_files()?.merge(folder.read_omitted_files()?);
            io::Result::Ok(given.merge(folder.read_files_of_others()?))
        };
        read().unwrap_or_else(|error| {
            self.notes.push(Note::incomplete(format!(
                "files of the code may be kept as results, because their list cannot be read: {error}"
            )));
            CodeFiles::default()
        })
    }

    /// Fails the run if the shared files of an input were written to, since it may have read other data than it named.
    fn check_shared_inputs(&mut self, folder: &AttemptFolder) {
        let changed = SharedInputs::find_changed(folder).unwrap_or_else(|error| {
            self.notes.push(Note::detail(format!("its inputs could not be checked for changes: {error}")));
            Default::default()
        });
        for (name, paths) in changed {
            let text = format!(
                "input `{name}` was changed by a run on this node while the command ran: {}. \
                 A job that edits its input needs `mode: download`",
                tidegate_remote::some_names(&paths)
            );
            self.notes.push(Note::new(NoteKind::ChangedInput, text));
            self.artifacts.inputs.push(ObservedInput { name, fingerprint: None, check: InputCheck::Changed });
            self.fail_for_lost_files();
        }
    }

    fn may_have_stalled(&self) -> bool {
        self.finish.ending.ended.0.abs_diff(self.finish.ending.started.0) >= WATCHED_MICROS
    }

    fn collect_logs(&mut self, folder: &AttemptFolder, limit: u64, effort: Effort) {
        let cut = self.finish.ending.log_cut.then_some(limit);
        let may_have_stalled = self.may_have_stalled();
        let max_bytes = if effort == Effort::Light { LIGHT_BYTES } else { u64::MAX };
        let mut log = |path: PathBuf, name| match logs::collect(&path, cut, max_bytes, &mut self.contents) {
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
                self.too_much = true;
                None
            }
            Ok(Some(log)) => {
                if log.kept < log.written {
                    let kept = log.kept >> 20;
                    let written = log.written >> 20;
                    self.notes.push(Note::incomplete(format!(
                        "{name} grew to {written} MiB: only its first and last parts, {kept} MiB, were kept"
                    )));
                }
                Some(log)
            }
            Ok(None) => None,
            Err(error) => {
                self.notes.push(Note::incomplete(format!("{name} was not kept: {error}")));
                None
            }
        };
        self.artifacts.stdout = log(folder.stdout(), "standard output");
        self.artifacts.stderr = log(folder.stderr(), "standard error");
        if self.artifacts.stdout.is_some() && self.artifacts.stderr.is_some() {
            self.artifacts.order =
                log(tidegate_keeper::order_file(&folder.stdout()), "the order of the logs");
        }
        if may_have_stalled {
            self.artifacts.stacks = log(folder.stacks(), "the dump of its stacks");
        }
    }

    /// Adds a note if the disk was full at the end of the run: often the run itself has filled it, and no check came in
    /// time. `disk_space` is the disk space at that moment.
    fn note_full_disk(&mut self, disk_space: Option<DiskSpace>) {
        let noted = self.finish.disk_was_full;
        let is_full = disk_space.as_ref().is_some_and(DiskSpace::is_exhausted);
        self.artifacts.disk_was_full = is_full || noted;
        self.has_filled_disk =
            self.finish.space == SpaceAtEnd::Exhausted || is_full && self.contents.bytes() >= FILLED_BYTES;
        if let Some(disk_space) = disk_space.filter(|disk_space| disk_space.is_exhausted() && !noted)
            && self.contents.bytes() >= AFFECTED_BYTES
        {
            self.notes.push(Note::incomplete(format!(
                "{disk_space}: the disk was full when the run ended, so its logs and outputs may be incomplete"
            )));
        }
    }

    /// Discards the results and changes the attempt's end to a system failure with `reason`, because the results cannot
    /// be stored.
    pub(super) fn fail(&mut self, reason: String) {
        let Artifacts { environment, confinement, inputs, .. } = std::mem::take(&mut self.artifacts);
        self.artifacts = Artifacts { environment, confinement, inputs, ..Artifacts::default() };
        self.contents = UploadContents::default();
        self.notes.push(Note::detail(format!("the run itself ended with: {}", self.finish.ending.end)));
        self.finish.ending.end = End::System { reason };
    }
}

/// Returns empty results with a system failure, for an attempt whose results could not be collected because of a bug in
/// the worker.
pub(crate) fn without_results(finish: Box<Finish>, fault: &str) -> CollectedResults {
    let mut found = CollectedResults::new(finish, Artifacts::default());
    found.fail(format!("cannot collect the results of the run: {fault}"));
    found
}

/// Makes the report, with the contents that are sent with it. Writes it to disk, unless the keeper and the attempt's folder
/// would give the same report again. Blocks.
pub(crate) fn make_report(node: &WorkerFolder, mut found: CollectedResults) -> FinishedReport {
    let blobs = match found.contents.read_all() {
        Ok(blobs) => blobs,
        Err(error) => {
            found.fail(format!("cannot store the results of the run: {error}"));
            Vec::new()
        }
    };
    let bytes = blobs.iter().fold(0, |sum, blob| sum + blob.len() as u64);
    let CollectedResults { finish, mut artifacts, notes, .. } = found;
    let notes = notes.into_iter().map(|note| artifacts.note_kinds.record(note)).collect();
    let Finish { assignment, mut ending, was_shut_down, .. } = *finish;
    // Check the notice file, the only evidence that a previous agent stopped the run for another reason than the
    // shutdown.
    if was_shut_down
        && ending.end == End::Stopped
        && !Notice::has_other_reason(&node.attempt(assignment.fence).notice(), NoticeReason::Evicted)
    {
        ending.end = End::GivenBack { reason: "its machine was shut down".to_owned() };
    }
    // A command that fails on a broken disk is not to blame. One that fills the disk is.
    if matches!(ending.end, End::Exited { .. } | End::Signaled { out_of_memory: false, .. })
        && let Err(error) = crate::health::probe_disk(node.root())
        && matches!(error.raw_os_error(), Some(libc::EROFS | libc::EIO))
    {
        let reason = format!(
            "the disk of its node cannot be written: {error}; the command ended with: {}",
            ending.end
        );
        ending.end = End::System { reason };
    }
    let report = Report {
        fence: assignment.fence,
        end: ending.end,
        started: ending.started,
        ended: ending.ended,
        cpu_micros: ending.cpu_micros,
        max_rss_kib: ending.max_rss_kib,
        artifacts: artifacts.encode(),
        notes,
    };
    let parcel = Parcel { report: Box::new(report), blobs };
    if ending.is_reproducible && bytes <= KEPT_BYTES {
        return FinishedReport { parcel, on_disk: false };
    }
    let reported = StoredReport { assignment: (*assignment).clone(), parcel };
    let written = write(&node.attempt(reported.assignment.fence), &reported);
    FinishedReport { parcel: reported.parcel, on_disk: written }
}

fn write(folder: &AttemptFolder, reported: &StoredReport) -> bool {
    let made = match crate::folder::make(folder.root()) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => folder.write_report(reported),
    };
    if let Err(error) = &made {
        // Only warn: the report is in memory, and is lost only if this agent dies before delivering it.
        let fence = reported.assignment.fence;
        tracing::warn!(%fence, %error, "cannot write a report to disk");
    }
    made.is_ok()
}
