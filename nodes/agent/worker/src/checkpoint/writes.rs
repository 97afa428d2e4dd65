//! Guesses whether a program is in the middle of a save. The guess decides when a snapshot is taken and which one is preferred,
//! but never what a snapshot contains.
//!
//! Each file has a *role*. `State` is of use only when it is complete, so a save waits for it. Logs, databases and outputs
//! can be stored at any instant.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

use tidegate_store::checkpoint::{CheckpointRecord, SavedRole, WORKING_COPY, may_belong_to_save};
use tidegate_types::message::End;

use super::{
    formats::{ends_with_line, is_sqlite, is_whole},
    listing::{FileStamp, FileStamps, StampKind},
    open_files::WriteAccess,
    streams::StreamWatch,
};
use crate::attempts::AttemptEnding;

/// The base time to wait for a save in progress. One second is added for each MiB that the save has written.
const MIN_WAIT: Duration = Duration::from_secs(30);
const MAX_WAIT: Duration = Duration::from_secs(600);
/// The time before a command's end, in nanoseconds, within which a modified file may still have been in the middle of a
/// write when the command was killed.
const LATE_NANOS: i64 = 1_000_000_000;
const SQLITE_SUFFIXES: [&str; 3] = ["-journal", "-wal", "-shm"];

/// A file that differs from its stored version.
pub(super) struct ChangedFile<'a> {
    pub(super) path: &'a str,
    pub(super) stamp: &'a FileStamp,
    pub(super) stored: Option<&'a FileStamp>,
    pub(super) place: PathBuf,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum WriteVerdict {
    AtRest,
    InProgress,
    /// The wait for the file with this path has timed out.
    Overdue(String),
}

#[derive(Debug)]
struct AwaitedSave {
    since: Instant,
    /// A file that was unfinished at the last check.
    path: String,
    /// The files that have been open at every check from `since` on, with their latest stamps.
    open: BTreeMap<String, (FileStamp, WriteAccess)>,
}

/// What is known about how a program writes its files.
#[derive(Debug, Default)]
pub(super) struct WriteWatch {
    /// The roles of the files that were recognised by their content or their use, and not by their names.
    roles: BTreeMap<String, SavedRole>,
    awaited: Option<AwaitedSave>,
    streams: StreamWatch,
}

impl WriteWatch {
    pub(super) fn continue_from(record: &CheckpointRecord) -> Self {
        let entries = record.all().take(1).flat_map(|save| &save.entries);
        let roles = entries.filter_map(|entry| Some((entry.path.clone(), entry.observed_role?))).collect();
        Self { roles, ..Self::default() }
    }

    pub(super) fn find_awaited_file(&self) -> Option<&str> {
        self.awaited.as_ref().map(|awaited| awaited.path.as_str())
    }

    pub(super) fn observed_role(&self, path: &str) -> Option<SavedRole> {
        let database = SQLITE_SUFFIXES.iter().find_map(|suffix| path.strip_suffix(suffix));
        let of_database = database.and_then(|database| self.roles.get(database));
        of_database.filter(|role| **role == SavedRole::Database).or(self.roles.get(path)).copied()
    }

    pub(super) fn role(&self, path: &str) -> SavedRole {
        self.observed_role(path).unwrap_or_else(|| SavedRole::of(path))
    }

    /// Returns the entries of `stamps` that have one of `roles`, excluding directories.
    pub(super) fn select<'a>(
        &'a self,
        stamps: &'a FileStamps,
        roles: &'a [SavedRole],
    ) -> impl Iterator<Item = (&'a String, &'a FileStamp)> {
        stamps.iter().filter(move |(path, stamp)| {
            stamp.kind != StampKind::Directory && roles.contains(&self.role(path))
        })
    }

    /// Returns those entries of [`Self::select`] that are in the checkpoint directory.
    pub(super) fn select_in_directory<'a>(
        &'a self,
        stamps: &'a FileStamps,
        roles: &'a [SavedRole],
    ) -> impl Iterator<Item = (&'a String, &'a FileStamp)> {
        self.select(stamps, roles).filter(|(path, _)| !path.starts_with(WORKING_COPY))
    }

    /// Returns `true` if `changed` has new state of the checkpoint directory. Other files of the working directory must
    /// neither delay such a save nor cost it.
    fn is_saving(&self, changed: &[ChangedFile<'_>]) -> bool {
        changed
            .iter()
            .any(|file| !file.path.starts_with(WORKING_COPY) && self.role(file.path) == SavedRole::State)
    }

    /// Decides from the `changed` files of a running command whether a save is in progress. `open` has the files that
    /// the command has open for writing, keyed by inode.
    ///
    /// Also updates the roles that are learnt from the content and use of files. The verdict is `Overdue` once a file has
    /// been waited for too long.
    pub(super) fn judge(
        &mut self,
        changed: &[ChangedFile<'_>],
        open: &BTreeMap<u64, WriteAccess>,
    ) -> WriteVerdict {
        // A stream is a file that the program always has open, and that no save waits for. Check whether the known ones still
        // are. Then find models that are only named like logs.
        self.review_streams(changed, open);
        self.recognise_state(changed);

        // Update the role of each file, and find the files of a save that are still open or truncated.
        let is_saving = self.is_saving(changed);
        let mut unfinished = Vec::new();
        let mut closed = Vec::new();
        for file in changed {
            let access = open.get(&file.stamp.inode).copied();
            // While new state is in the checkpoint directory, ordinary files of the working directory must not delay its
            // snapshot.
            let is_unrelated = is_saving && !may_belong_to_save(file.path);
            // The name suggests state, but the content or the use may show another role.
            if SavedRole::of(file.path) == SavedRole::State {
                // An open file that has nothing to do with the present save counts as a log, unless it is known as something else.
                let as_log = (is_unrelated && access.is_some()).then_some(SavedRole::Log);
                match self.find_role(file, access).or(as_log) {
                    Some(role) => self.roles.insert(file.path.to_owned(), role),
                    None => self.roles.remove(file.path),
                };
            }

            if is_unrelated || self.role(file.path) != SavedRole::State {
                continue;
            }
            if access.is_some() || is_truncated(file) {
                unfinished.push((file, access));
            } else if may_belong_to_save(file.path) {
                closed.push((file.path, file.stamp.modified));
            }
        }

        // A file that stays open while others are saved again and again becomes a stream.
        let still_open: Vec<_> =
            unfinished.iter().filter_map(|(file, access)| Some((file.path, (*access)?))).collect();
        self.streams.observe(Instant::now(), &still_open, &closed);

        // A larger save is waited for longer.
        let written_mib: u64 = changed.iter().map(|file| file.stamp.size >> 20).sum();
        self.wait_for(&unfinished, written_mib)
    }

    /// Drops the roles that `changed` files have as streams, so that they are found anew, and forgets the streams that have
    /// been closed.
    fn review_streams(&mut self, changed: &[ChangedFile<'_>], open: &BTreeMap<u64, WriteAccess>) {
        let states: Vec<_> =
            changed.iter().map(|file| (file.path, open.contains_key(&file.stamp.inode))).collect();
        self.roles.retain(|path, _| {
            self.streams.find_role(path).is_none() || states.iter().all(|(other, _)| other != path)
        });
        self.streams.forget_closed(&states);
    }

    /// Begins, continues or ends the wait for the `unfinished` files of a save. Each comes with how it is open, if it is.
    fn wait_for(
        &mut self,
        unfinished: &[(&ChangedFile<'_>, Option<WriteAccess>)],
        written_mib: u64,
    ) -> WriteVerdict {
        let before = self.awaited.take();
        let Some((first, _)) = unfinished.first() else { return WriteVerdict::AtRest };
        let since = before.as_ref().map_or_else(Instant::now, |before| before.since);

        // Find the files that have been open at every check since the wait began.
        let mut open = BTreeMap::new();
        for (file, access) in unfinished {
            if let Some(access) = access
                && before.as_ref().is_none_or(|before| before.open.contains_key(file.path))
            {
                open.insert(file.path.to_owned(), (file.stamp.clone(), *access));
            }
        }

        if since.elapsed() < MAX_WAIT.min(MIN_WAIT + Duration::from_secs(written_mib)) {
            self.awaited = Some(AwaitedSave { since, open, path: first.path.to_owned() });
            return WriteVerdict::InProgress;
        }

        // No save keeps a file open this long, so reclassify these files as databases or logs, which do not delay the
        // next save.
        self.roles.extend(open.into_iter().map(|(path, (_, access))| (path, access.to_lasting_role())));
        WriteVerdict::Overdue(first.path.to_owned())
    }

    /// Takes files that are named like logs, such as `model.out`, for state if they have the format of a model.
    fn recognise_state(&mut self, changed: &[ChangedFile<'_>]) {
        for file in changed {
            let is_named_as_log = SavedRole::of(file.path) == SavedRole::Log;
            if is_named_as_log && file.stamp.size > 0 && is_whole(&file.place, file.path).is_some() {
                self.roles.insert(file.path.to_owned(), SavedRole::State);
            }
        }
    }

    /// Returns the role that the content or the use of `file` shows, or `None` if it is state, as its name suggests.
    fn find_role(&self, file: &ChangedFile<'_>, access: Option<WriteAccess>) -> Option<SavedRole> {
        if is_sqlite(&file.place) {
            return Some(SavedRole::Database);
        }
        if let Some(role) = self.streams.find_role(file.path) {
            return Some(role);
        }

        let known = self.roles.get(file.path).copied();
        let Some(access) = access else {
            // Keep treating a closed log as a log: programs close their logs before they exit, and the next attempt
            // must still recognise them.
            let has_grown = file
                .stored
                .is_some_and(|stored| stored.inode == file.stamp.inode && stored.size < file.stamp.size);
            return known.filter(|role| *role == SavedRole::Log && has_grown);
        };

        let name = file.path.rsplit('/').next().unwrap_or_default();
        // Text counts as a log only in a new file. Text that replaces a stored file is more likely a table.
        let is_log = access == WriteAccess::Append
            || name.split('.').any(|part| part == "log")
            || (file.stored.is_none() && ends_with_line(&file.place));
        known.or(is_log.then_some(SavedRole::Log))
    }

    /// Returns the path of a file that the end of a command has cut off, if there is one.
    ///
    /// All files are closed by now, complete or not, so this needs clear evidence: a wrong guess would discard the save
    /// made in response to a notice, whereas a run recovers by itself from a cut file that was missed.
    pub(super) fn find_cut_file(
        &mut self,
        changed: &[ChangedFile<'_>],
        ending: &AttemptEnding,
    ) -> Option<String> {
        // Correct the roles by content: a model may be named like a log, and a database like state.
        self.recognise_state(changed);
        let databases = changed.iter().filter(|file| is_sqlite(&file.place));
        self.roles.extend(databases.map(|file| (file.path.to_owned(), SavedRole::Database)));

        let was_killed = matches!(ending.end, End::Signaled { .. } | End::System { .. });
        let last_second_nanos = ending.ended.0.cast_signed().saturating_mul(1000) - LATE_NANOS;
        let is_cut = |file: &&ChangedFile<'_>| {
            // A file that has just shrunk was being written anew. That was cut short if the command was killed, or if the file
            // is still empty and the command did not return by itself.
            let FileStamp { inode, size, modified, .. } = *file.stamp;
            let has_just_shrunk = modified >= last_second_nanos
                && file.stored.is_some_and(|stored| stored.inode == inode && stored.size > size);
            let was_being_rewritten = has_just_shrunk && (was_killed || (size == 0 && !ending.returned));

            // A file that was open at the last check, and has not changed since, was still open at the end.
            let open = self.awaited.as_ref().and_then(|awaited| awaited.open.get(file.path));
            let was_still_open = open.is_some_and(|(stamp, _)| stamp == file.stamp);

            match self.role(file.path) {
                SavedRole::Database | SavedRole::Output => false,
                SavedRole::State => {
                    is_truncated(file) || (was_killed && was_still_open) || was_being_rewritten
                }
                SavedRole::Log => was_being_rewritten,
            }
        };

        // If the checkpoint directory has new state, a cut in an ordinary working file must not discard that save.
        let is_saving = self.is_saving(changed);
        changed
            .iter()
            .filter(|file| !is_saving || may_belong_to_save(file.path))
            .find(is_cut)
            .map(|file| file.path.to_owned())
    }
}

fn is_truncated(file: &ChangedFile<'_>) -> bool {
    is_whole(&file.place, file.path) == Some(false)
}
