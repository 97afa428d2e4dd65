//! Decides whether a process outside Tidegate uses a GPU. Each change enters the cluster's log, so the result must be steady.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, Instant},
};

use tidegate_os::procfs;
use tidegate_os::unix_user::find_user_name;

use super::smi_output::clean_text;

/// The memory in MiB that other processes must hold to make a GPU foreign. A desktop holds a few hundred MiB.
pub(super) const FOREIGN_MIB: u64 = 1024;
/// How long a change must last, so that a single reading decides nothing.
const CONFIRM_AFTER: Duration = Duration::from_millis(1500);
/// How long the memory use must stay only a little below a threshold before that counts.
const SLOW_RELEASE_AFTER: Duration = Duration::from_secs(60);
/// The driver may take this long to free the memory of a run that has ended.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// The maximum number of a process's ancestors that are followed. The walk needs a bound because their ids may be
/// reused meanwhile.
const MAX_ANCESTORS: usize = 64;
const UNKNOWN_PROCESS: &str = "an unknown process";

/// The owners of a GPU's memory at one reading.
#[derive(Debug, Default)]
pub(super) struct GpuOccupancy {
    /// The description and the MiB of each process that is known not to belong to Tidegate.
    pub(super) strangers: Vec<(String, u64)>,
    /// The memory of graphics programs, and of processes that this agent cannot see.
    pub(super) unexplained_mib: u64,
}

impl GpuOccupancy {
    /// Divides the memory in use among the listed processes, each given with its MiB. `folder` is that of this node. Blocks.
    pub(super) fn attribute(used_mib: u64, processes: &[(i32, u64)], folder: Option<&Path>) -> Self {
        let mut occupancy = Self { strangers: Vec::new(), unexplained_mib: used_mib };
        for &(pid, mib) in processes {
            // Skip a process that has just exited, because its owner can no longer be determined.
            let Some(is_own) = is_own_process(pid, folder) else { continue };
            if !is_own {
                let Some(description) = describe_process(pid) else { continue };
                occupancy.strangers.push((description, mib));
            }
            occupancy.unexplained_mib = occupancy.unexplained_mib.saturating_sub(mib);
        }
        occupancy
    }
}

/// Returns whether a process descends from this agent, or from the keeper of this node or of a node beside it. A keeper adopts
/// the orphans of its runs. Returns `None` if the process is not visible.
fn is_own_process(mut pid: i32, folder: Option<&Path>) -> Option<bool> {
    for _ in 0..MAX_ANCESTORS {
        let process = procfs::process(pid).filter(|process| !process.zombie)?;
        let command_line = procfs::read_text(pid, "cmdline")?;
        let is_keeper = matches!(
            command_line.split('\0').collect::<Vec<_>>()[..],
            [_, "keeper", "--folder", other, ..] if Path::new(other).parent() == folder.and_then(Path::parent)
        );
        if is_keeper || pid.cast_unsigned() == std::process::id() {
            return Some(true);
        }
        if process.parent <= 1 {
            break;
        }
        pid = process.parent;
    }
    Some(false)
}

/// Describes the process `pid` by its program and user, but not by its arguments, which may hold secrets.
fn describe_process(pid: i32) -> Option<String> {
    let name = clean_text(&procfs::read_text(pid, "comm")?);
    let user = find_user_name(fs::metadata(format!("/proc/{pid}")).ok()?.uid());
    Some(format!("process {pid} ({name}) of {user}"))
}

/// The memory that other processes hold at one reading, in MiB.
#[derive(Clone, Copy)]
struct ForeignMemory {
    /// What is enough to exceed a threshold at once.
    known: u64,
    /// What is enough if another reading confirms it.
    likely: u64,
    /// What must fall below a threshold to clear it.
    possible: u64,
}

/// Whether the foreign memory of a GPU has reached a threshold, with hysteresis.
#[derive(Debug, Default)]
struct Threshold {
    is_reached: bool,
    /// The time since which the readings have contradicted `is_reached`, or `None` if they agree with it.
    contradicted_since: Option<Instant>,
    /// Whether the next reading can confirm a change.
    is_changing: bool,
}

impl Threshold {
    fn observe(&mut self, memory: ForeignMemory, mib: u64, now: Instant) {
        let delay = match self.is_reached {
            false if memory.known >= mib => Some(Duration::ZERO),
            false => (memory.likely >= mib).then_some(CONFIRM_AFTER),
            true if memory.possible < mib / 4 * 3 => Some(CONFIRM_AFTER),
            true => (memory.possible < mib).then_some(SLOW_RELEASE_AFTER),
        };
        self.contradicted_since = delay.map(|_| self.contradicted_since.unwrap_or(now));
        if self.contradicted_since.zip(delay).is_some_and(|(since, delay)| now >= since + delay) {
            self.contradicted_since = None;
            self.is_reached = !self.is_reached;
        }
        self.is_changing = self.contradicted_since.is_some() && delay == Some(CONFIRM_AFTER);
    }
}

/// The foreign use of one GPU over time.
#[derive(Debug, Default)]
pub(super) struct ForeignUse {
    process: Option<String>,
    /// `FOREIGN_MIB`, from which the GPU is chosen last.
    noticeable: Threshold,
    /// More than a quarter of the memory, from which the GPU gets no run.
    large: Threshold,
    /// When an attempt last held the GPU.
    held_at: Option<Instant>,
}

impl ForeignUse {
    /// Returns the description of the process, if the GPU is foreign.
    pub(super) fn process(&self) -> Option<&str> {
        self.process.as_deref()
    }

    /// Returns whether a change is waiting for another reading to confirm it.
    pub(super) fn is_changing(&self) -> bool {
        self.noticeable.is_changing || self.large.is_changing
    }

    /// Returns whether the use leaves too little memory for a run.
    pub(super) fn is_large(&self) -> bool {
        self.large.is_reached
    }

    pub(super) fn mark_held(&mut self, now: Instant) {
        self.held_at = Some(now);
    }

    /// Adds a reading that was started at `now`. `total_mib` is the memory of the GPU, if it is known.
    pub(super) fn observe(&mut self, occupancy: &GpuOccupancy, total_mib: Option<u64>, now: Instant) {
        let GpuOccupancy { strangers, unexplained_mib } = occupancy;
        let known = strangers.iter().map(|(_, mib)| *mib).fold(0, u64::saturating_add);
        let possible = known.saturating_add(*unexplained_mib);
        // While a run holds the GPU, unattributed memory may belong to that run, so it neither sets nor clears foreign
        // use.
        let is_held = self.held_at.is_some_and(|at| now < at + SETTLE_TIME);
        let memory = ForeignMemory { known, likely: if is_held { known } else { possible }, possible };
        self.noticeable.observe(memory, FOREIGN_MIB, now);
        self.large.observe(memory, total_mib.map_or(u64::MAX, |mib| FOREIGN_MIB.max(mib / 4 + 1)), now);

        let is_foreign = self.noticeable.is_reached;
        self.process = is_foreign.then(|| self.process.take().unwrap_or_else(|| UNKNOWN_PROCESS.to_owned()));
        // Keep reporting the same process while it exists, even if another one uses more memory.
        if let Some(process) = &mut self.process
            && strangers.iter().all(|(name, _)| name != process)
            && let Some((largest, _)) = strangers.iter().max_by_key(|(_, mib)| *mib)
        {
            process.clone_from(largest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds one reading every two seconds: the MiB of a known stranger, the unexplained MiB, and whether a run holds the GPU.
    /// Returns `F` for each reading after which a GPU of 80,000 MiB is foreign, and `L` if that use is large.
    fn follow(readings: &[(u64, u64, bool)]) -> String {
        let mut state = ForeignUse::default();
        let mut now = Instant::now();
        let step = |&(known_mib, unexplained_mib, is_held): &(u64, u64, bool)| {
            now += Duration::from_secs(2);
            if is_held {
                state.mark_held(now);
            }
            let strangers = (known_mib > 0).then(|| ("python".to_owned(), known_mib)).into_iter().collect();
            state.observe(&GpuOccupancy { strangers, unexplained_mib }, Some(80_000), now);
            state.process().map_or('.', |_| if state.is_large() { 'L' } else { 'F' })
        };
        readings.iter().map(step).collect()
    }

    #[test]
    fn foreign_gpu_process_is_detected_at_once_but_desktop_use_is_ignored() {
        assert_eq!(follow(&[(0, 600, false); 3]), "...");
        assert_eq!(
            follow(&[(9000, 0, true), (0, 0, true), (9000, 0, true), (0, 0, true), (0, 0, true)]),
            "FFFF."
        );
    }

    #[test]
    fn unattributed_gpu_memory_is_foreign_only_if_persistent_and_no_run_holds_the_gpu() {
        let (idle, full, run) = ((0, 0, false), (0, 9000, false), (0, 9000, true));
        assert_eq!(follow(&[full, idle, full, full]), "...F");
        assert_eq!(follow(&[idle, run, run, full, full, idle]), "......");
        assert_eq!(follow(&[full, full, run, run, full, full, full]), ".FFFFFF");
    }

    #[test]
    fn foreign_gpu_use_near_the_threshold_neither_flaps_nor_sticks() {
        let (above, below) = ((1100, 0, false), (900, 0, false));
        assert_eq!(follow(&[above, below, below, above, below, below]), "FFFFFF");
        assert!(follow(&[&[above], &[below; 40][..]].concat()).ends_with('.'));
    }

    #[test]
    fn foreign_use_is_large_above_a_quarter_of_the_memory_and_not_by_a_runs_own() {
        let known = |mib| (mib, 0, false);
        assert_eq!(follow(&[20_000, 20_001, 19_000, 19_000, 9000, 9000].map(known)), "FLLLFF");
        assert_eq!(follow(&[(2000, 60_000, true); 3]), "FFF");
        assert_eq!(follow(&[(0, 60_000, false); 2]), ".L");
    }

    #[test]
    fn gpu_memory_is_classified_as_own_foreign_or_unattributed() {
        let own = std::process::id().cast_signed();
        let parent = std::os::unix::process::parent_id().cast_signed();
        let found = GpuOccupancy::attribute(7000, &[(own, 4000), (parent, 2000), (i32::MAX, 900)], None);
        assert_eq!((found.strangers.len(), found.strangers[0].1, found.unexplained_mib), (1, 2000, 1000));
        assert!(found.strangers[0].0.starts_with(&format!("process {parent} (")), "{found:?}");
    }
}
