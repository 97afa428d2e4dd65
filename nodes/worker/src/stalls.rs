//! Notices commands that have stopped advancing, or whose GPUs idle. The core decides what follows from that.
//!
//! The sampler calls this after its own readings, so a command that ends within a second costs nothing here.

mod pace;
mod purpose;
mod py_spy;
pub(crate) mod stacks;

use std::{collections::BTreeMap, fs, io, os::unix::fs::MetadataExt, path::Path, sync::Arc, time::Instant};

use serde::{Deserialize, Serialize};
use tidegate_keeper::{
    counters, procfs,
    strict_script::{ScriptOutcome, ScriptState},
};
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_scheduler::{
    ids::Fence,
    stall::{StallKind, StallReport},
    stored,
    time::Millis,
};
use tidegate_wire::usage::AttemptUsage;

use crate::{folder::AttemptFolder, prepare::Preparer, usage::NodeMeter};
use pace::{CommandPace, PaceReading};
pub(crate) use purpose::CommandPurpose;

/// A longer gap between two readings means that the agent or the whole machine was paused.
const LONGEST_GAP_MS: u64 = 30_000;
/// A GPU with less load is idle, in percent.
const IDLE_LOAD: u64 = 5;

/// A running command, and what is wanted of its watch.
#[derive(Debug, Clone)]
pub(crate) struct WatchedCommand {
    pub(crate) fence: Fence,
    /// Its number in its distributed run, if it belongs to one.
    pub(crate) instance: Option<u32>,
    /// It may be frozen or wait for controllers, so time does not count now.
    pub(crate) is_excused: bool,
    pub(crate) stall_after: Option<Millis>,
    pub(crate) idle_after: Option<Millis>,
}

/// Watches all commands of a node.
pub(crate) struct StallWatch {
    preparer: Arc<Preparer>,
    commands: BTreeMap<u64, CommandWatch>,
    last_reading: Instant,
    /// The stalls of the last reading.
    found: Vec<(Fence, StallKind)>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct CommandWatch {
    /// Its `tidegate.prepare` has ended, or it has none.
    is_prepared: bool,
    pace: CommandPace,
    stdout: ChangeMark,
    stderr: ChangeMark,
    progress: ChangeMark,
    metrics: ChangeMark,
    checkpoint: ChangeMark,
    requests: ChangeMark,
    /// The bytes that its processes had read and written at the last reading.
    transferred: (u64, u64),
    gpus_idle: Millis,
    is_idle_reported: bool,
}

/// The last value of something that changes when a command acts, such as the time of a file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ChangeMark(u64);

impl ChangeMark {
    /// Returns whether the value is new. 0 is no value: a restarted agent has forgotten some.
    fn update(&mut self, value: u64) -> bool {
        value != 0 && std::mem::replace(&mut self.0, value) != value
    }
}

impl StallWatch {
    /// Continues with what an earlier agent has saved.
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

    /// Looks at these commands, forgets all others, and returns their stalls. The meter gets the times of their saves. Blocks.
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
                let reading =
                    PaceReading { millis, cpu_milli, ..watch.look(&self.preparer, fence, &folder, pids) };
                watch.pace.instance = command.instance;
                watch.pace.add(&reading, command.stall_after);
                watch.add_gpus(usage, millis, command.idle_after);
            }
            let stall = watch
                .pace
                .stall()
                .filter(|(kind, _)| *kind != StallKind::Silent || command.instance.is_some());
            let idle = watch.is_idle_reported.then_some((StallKind::IdleGpus, watch.gpus_idle));
            stalls.extend(stall.into_iter().chain(idle).map(|(kind, quiet)| StallReport {
                fence,
                kind,
                quiet,
            }));
            self.commands.insert(fence.0, watch);
        }
        // The next agent must not contradict what the leader is about to be told.
        let found = stalls.iter().map(|stall| (stall.fence, stall.kind)).collect();
        if std::mem::replace(&mut self.found, found) != self.found
            && let Err(error) = self.save()
        {
            tracing::warn!(%error, "cannot note the stalls of attempts for a later agent");
        }
        stalls
    }
}

impl CommandWatch {
    fn look(
        &mut self,
        preparer: &Preparer,
        fence: Fence,
        folder: &AttemptFolder,
        pids: &[i32],
    ) -> PaceReading {
        let calls = preparer.api.last_calls(fence);
        let saves = preparer.checkpoints.activity(fence);
        let (read, written) = transferred(pids);
        let (read_before, written_before) = std::mem::replace(&mut self.transferred, (read, written));
        // `|` lets every mark take its new value.
        PaceReading {
            has_printed: self.stdout.update(last_write(&folder.stdout()))
                | self.stderr.update(last_write(&folder.stderr())),
            has_reported: self.progress.update(last_write(&folder.progress()))
                | self.metrics.update(calls.metric.0)
                | self.checkpoint.update(saves.last_write.0),
            uses_cluster: self.requests.update(calls.request.0) | saves.is_sending,
            read_bytes: read.saturating_sub(read_before),
            written_bytes: written.saturating_sub(written_before),
            ..PaceReading::default()
        }
    }

    /// Time in which a GPU cannot be read does not count.
    fn add_gpus(&mut self, usage: &AttemptUsage, millis: u64, idle_after: Option<Millis>) {
        let loads = || usage.gpus.iter().filter(|gpu| gpu.is_held).map(|gpu| gpu.load_percent.latest);
        if loads().flatten().any(|load| load >= IDLE_LOAD) {
            self.gpus_idle = Millis(0);
            self.is_idle_reported = false;
        } else if loads().next().is_some() && loads().all(|load| load.is_some()) {
            self.gpus_idle.0 += millis;
            self.is_idle_reported |= idle_after.is_some_and(|after| self.gpus_idle >= after);
        }
    }
}

fn is_preparing(folder: &AttemptFolder) -> bool {
    let state = folder.act_as_owner().map(|_acting| ScriptOutcome::of_preparation(&folder.work()).state());
    matches!(state, Ok(ScriptState::Incomplete { .. }))
}

/// A number that changes with each write to a file; 0 if it is empty or absent.
fn last_write(file: &Path) -> u64 {
    let found = fs::symlink_metadata(file).ok().filter(|found| found.len() > 0);
    found.map_or(0, |found| {
        found.mtime().wrapping_mul(1_000_000_000).wrapping_add(found.mtime_nsec()).cast_unsigned()
    })
}

/// The bytes that processes and their ended children have read and written. Reads of mapped files are only in `read_bytes`.
fn transferred(pids: &[i32]) -> (u64, u64) {
    pids.iter().filter_map(|pid| procfs::read_text(*pid, "io")).fold((0, 0), |(read, written), text| {
        let count = |name| counters::value(&text, name).unwrap_or(0);
        (read + count("rchar:") + count("read_bytes:"), written + count("wchar:"))
    })
}
