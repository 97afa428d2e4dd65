//! Detects commands that have stopped advancing, or whose GPUs idle. The core decides what follows from that.
//!
//! The sampler calls this module after its own readings, so a command that ends within a second costs nothing here.

mod files;
mod pace;
mod purpose;
mod py_spy;
pub(crate) mod stacks;

use std::{collections::BTreeMap, fs, io, os::unix::fs::MetadataExt, path::Path, sync::Arc, time::Instant};

use serde::{Deserialize, Serialize};
use tidegate_keeper::{
    counters,
    strict_script::{ScriptOutcome, ScriptState},
};
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_os::procfs;
use tidegate_types::{
    ids::Fence,
    stall::{StallKind, StallReport},
    stored,
    time::Millis,
};
use tidegate_wire::usage::AttemptUsage;

use crate::{environments::PreparationLog, folder::AttemptFolder, prepare::Preparer, usage::NodeMeter};
use files::OutputFileWatch;
use pace::{CommandPace, PaceReading};
pub(crate) use purpose::resolve_watched_purpose;

/// The maximum gap between two readings that counts towards a stall, in milliseconds. A longer gap means that the agent
/// or the whole machine was paused.
const LONGEST_GAP_MS: u64 = 30_000;

/// A running command, and the times after which it is reported as stalled or idle.
#[derive(Debug, Clone)]
pub(crate) struct WatchedCommand {
    pub(crate) fence: Fence,
    /// The instance number, if the run is distributed.
    pub(crate) instance: Option<u32>,
    /// Whether the command may be frozen or waiting for a controller, so that the current time does not count towards a
    /// stall.
    pub(crate) is_excused: bool,
    pub(crate) stall_after: Option<Millis>,
    pub(crate) idle_after: Option<Millis>,
    /// Whether output does not count as progress, so that a command that does nothing but print is stalled.
    pub(crate) ignores_output: bool,
}

/// The stall detector for all commands of a node.
pub(crate) struct StallWatch {
    preparer: Arc<Preparer>,
    commands: BTreeMap<u64, CommandWatch>,
    last_reading: Instant,
    /// The stalls of the last reading.
    found: Vec<(Fence, StallKind)>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct CommandWatch {
    /// Whether the job's `tidegate.prepare` script has ended, or the job has none.
    is_prepared: bool,
    pace: CommandPace,
    stdout: ChangeMarker,
    stderr: ChangeMarker,
    progress: ChangeMarker,
    metrics: ChangeMarker,
    checkpoint: ChangeMarker,
    requests: ChangeMarker,
    /// The bytes that the command's processes had read and written at the last reading.
    transferred: IoByteCounts,
    gpus_idle: Millis,
    is_idle_reported: bool,
    #[serde(default)]
    files: OutputFileWatch,
    /// The pace of the command if its output is disregarded.
    #[serde(default)]
    report_pace: CommandPace,
    /// Whether it has been logged that the command does nothing but print.
    #[serde(default)]
    is_printing_noted: bool,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct IoByteCounts {
    read: u64,
    written: u64,
}

/// The last value of something that changes when a command acts, such as the time of a file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ChangeMarker(u64);

impl ChangeMarker {
    /// Stores `value`, and returns `true` if it differs from the previous one. 0 means unknown, as after a restart of
    /// the agent, and is ignored.
    fn update(&mut self, value: u64) -> bool {
        value != 0 && std::mem::replace(&mut self.0, value) != value
    }
}

impl StallWatch {
    /// Creates the stall detector, restoring the state that an earlier agent has saved.
    pub(crate) fn open(preparer: Arc<Preparer>) -> Self {
        let saved =
            fs::read(preparer.node.paces()).and_then(|bytes| stored::read(&bytes).map_err(io::Error::other));
        let commands = saved.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "the watch for stalls of running attempts starts anew");
            }
            BTreeMap::new()
        });
        Self { preparer, commands, last_reading: Instant::now(), found: Vec::new() }
    }

    /// Writes what a later agent needs to continue. Blocks.
    pub(crate) fn save(&self) -> io::Result<()> {
        atomic_file::write(
            &self.preparer.node.paces(),
            stored::write(&self.commands),
            PRIVATE,
            Durability::Unsynced,
        )
    }

    /// Takes a reading of `commands`, returns their stalls, and forgets all other commands. Adds their checkpoint times
    /// to `meter`. This function blocks.
    pub(crate) fn read(&mut self, commands: &[WatchedCommand], meter: &mut NodeMeter) -> Vec<StallReport> {
        let gap = std::mem::replace(&mut self.last_reading, Instant::now()).elapsed().as_millis() as u64;
        let mut known = std::mem::take(&mut self.commands);
        let mut stalls = Vec::new();
        for command in commands {
            let fence = command.fence;
            let Some((usage, pids)) = meter.attempt(fence.0) else { continue };
            usage.saves = self.preparer.checkpoints.activity(fence).times.or(usage.saves);
            let folder = self.preparer.node.attempt(fence);
            let mut watch = known.remove(&fence.0).unwrap_or_default();
            let counts = watch.is_prepared && !command.is_excused && gap <= LONGEST_GAP_MS;
            let millis = if counts { gap } else { 0 };
            watch.is_prepared = watch.is_prepared || !is_preparing(&folder);
            if watch.is_prepared {
                let cpu_milli = usage.cpu_milli.latest.unwrap_or(0);
                let reading = PaceReading {
                    millis,
                    cpu_milli,
                    ..watch.read_activity(&self.preparer, fence, &folder, pids)
                };
                watch.add_reading(&self.preparer, command, &folder, &reading);
                watch.add_gpus(usage, millis, command.idle_after);
            }
            stalls.extend(watch.reports(command));
            self.commands.insert(fence.0, watch);
        }
        // Save a change at once, so that a restarted agent does not contradict what the leader is about to be told.
        let found: Vec<_> = stalls.iter().map(|stall| (stall.fence, stall.kind)).collect();
        if found != self.found {
            self.found = found;
            if let Err(error) = self.save() {
                tracing::warn!(%error, "cannot save the stalls of attempts for a restarted agent");
            }
        }
        stalls
    }
}

impl CommandWatch {
    fn add_reading(
        &mut self,
        preparer: &Preparer,
        command: &WatchedCommand,
        folder: &AttemptFolder,
        reading: &PaceReading,
    ) {
        self.pace.instance = command.instance;
        self.pace.earlier_startup = preparer.checkpoints.activity(command.fence).startup_millis;
        self.pace.add(reading, command.stall_after);
        if let Some(millis) = self.pace.startup {
            preparer.checkpoints.set_startup(command.fence, millis);
        }
        if let Some(millis) = self.pace.lead_time {
            preparer.checkpoints.set_lead_time(command.fence, millis);
        }
        self.report_pace.instance = command.instance;
        self.report_pace.add(&PaceReading { has_printed: false, ..*reading }, command.stall_after);
        match self.report_pace.stall() {
            Some((StallKind::NoProgress, quiet)) if reading.has_printed && !self.is_printing_noted => {
                self.is_printing_noted = true;
                let advice =
                    "; with `tidegate: {stall_ignores_output: true}` in the job, that counts as a stall";
                PreparationLog::new(folder.stderr()).line(&format!(
                    "the run used to log metrics or save checkpoints, but has only printed for {}{}",
                    Millis::seconds(quiet.0 / 1000),
                    if command.ignores_output { "" } else { advice }
                ));
            }
            Some(_) => {}
            None => self.is_printing_noted = false,
        }
    }

    fn reports(&self, command: &WatchedCommand) -> Vec<StallReport> {
        let fence = command.fence;
        let mut reports = Vec::new();
        // Silence alone is reported only for a distributed run, which counts as stalled once all of its instances are
        // silent.
        if let Some((kind, quiet)) = self.find_stall(command)
            && (kind != StallKind::Silent || command.instance.is_some())
        {
            reports.push(StallReport { fence, kind, quiet });
        }
        if self.is_idle_reported {
            reports.push(StallReport { fence, kind: StallKind::IdleGpus, quiet: self.gpus_idle });
        }
        reports
    }

    fn find_stall(&self, command: &WatchedCommand) -> Option<(StallKind, Millis)> {
        let without_output = self.report_pace.stall().filter(|_| command.ignores_output);
        let stalls = [self.pace.stall(), without_output].into_iter().flatten();
        stalls.min_by_key(|(kind, _)| *kind != StallKind::NoProgress)
    }

    /// Finds out what the command has done since the last reading.
    fn read_activity(
        &mut self,
        preparer: &Preparer,
        fence: Fence,
        folder: &AttemptFolder,
        pids: &[i32],
    ) -> PaceReading {
        let calls = preparer.api.last_calls(fence);
        let saves = preparer.checkpoints.activity(fence);
        let before = self.transferred;
        self.transferred = read_io_counts(pids);
        // Use `|`, which does not short-circuit, so that both stdout and stderr are updated.
        let has_printed = self.stdout.update(last_write(&folder.stdout()))
            | self.stderr.update(last_write(&folder.stderr()));
        PaceReading {
            has_printed: has_printed || self.files.has_changed(folder),
            has_reported: self.progress.update(last_write(&folder.progress()))
                | self.metrics.update(calls.metric.0)
                | self.checkpoint.update(saves.last_write.0),
            uses_cluster: self.requests.update(calls.request.0) | saves.is_sending,
            read_bytes: self.transferred.read.saturating_sub(before.read),
            written_bytes: self.transferred.written.saturating_sub(before.written),
            ..PaceReading::default()
        }
    }

    /// Updates the idle time of the attempt's GPUs with a reading that covers `millis`. Time in which a GPU cannot be
    /// read does not count.
    fn add_gpus(&mut self, usage: &AttemptUsage, millis: u64, idle_after: Option<Millis>) {
        match usage.are_gpus_idle() {
            Some(true) => {
                self.gpus_idle.0 += millis;
                self.is_idle_reported |= idle_after.is_some_and(|after| self.gpus_idle >= after);
            }
            Some(false) => {
                self.gpus_idle = Millis(0);
                self.is_idle_reported = false;
            }
            None => {}
        }
    }
}

fn is_preparing(folder: &AttemptFolder) -> bool {
    let state = folder.act_as_owner().map(|_acting| ScriptOutcome::of_preparation(&folder.work()).state());
    matches!(state, Ok(ScriptState::Incomplete { .. }))
}

/// Returns a number that changes with each write to `file`, or 0 if the file is empty or absent.
fn last_write(file: &Path) -> u64 {
    let found = fs::symlink_metadata(file).ok().filter(|found| found.len() > 0);
    found.map_or(0, |found| {
        found.mtime().wrapping_mul(1_000_000_000).wrapping_add(found.mtime_nsec()).cast_unsigned()
    })
}

/// Returns the bytes that the processes `pids` and their ended children have read and written. Reads of mapped files
/// appear only in the kernel's `read_bytes`, so that counter is added too.
fn read_io_counts(pids: &[i32]) -> IoByteCounts {
    let mut total = IoByteCounts::default();
    for text in pids.iter().filter_map(|pid| procfs::read_text(*pid, "io")) {
        let count = |name| counters::value(&text, name).unwrap_or(0);
        total.read += count("rchar:") + count("read_bytes:");
        total.written += count("wchar:");
    }
    total
}
