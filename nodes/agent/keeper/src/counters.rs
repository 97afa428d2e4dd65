//! Reads how much CPU time and memory the processes of a run use. The agent calls this, so it costs the keeper nothing.
//!
//! The counters of the run's cgroups are used where they exist. Without them, the run's processes are found as the
//! keeper finds them, and their usage is summed.

use std::{
    cell::OnceCell,
    fs,
    path::{Path, PathBuf},
};

use tidegate_os::procfs::{self, ProcfsProcess};
use tidegate_os::{clock::boot_us, env_vars};

use super::cgroup::find_own_folders;

/// A cache of the machine's processes. They are listed when the first run needs them, and then reused for all runs.
#[derive(Debug, Default)]
pub struct MachineProcesses(OnceCell<Vec<ProcfsProcess>>);

/// One reading of a run's resource usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunReading {
    /// The time since the previous reading, or since the command started, in milliseconds.
    pub millis: u64,
    /// The mean CPU usage over `millis`, in thousandths of a CPU.
    pub cpu_milli: u64,
    /// Resident memory. Pages that processes share count once, and cached files that nothing maps do not count.
    pub memory_bytes: u64,
    pub pids: Vec<i32>,
}

/// The counters of one run.
#[derive(Debug)]
pub struct RunCounters {
    fence: u64,
    command: i32,
    keeper: i32,
    cgroups: Vec<PathBuf>,
    /// The boot clock and the CPU time at the last reading, in microseconds.
    last: Option<(u64, u64)>,
    /// Whether the CPU time at the last reading was lower than at the one before.
    has_dropped: bool,
}

impl RunCounters {
    /// Finds the counters of the attempt `fence`, by the process ids of its command and of the keeper.
    pub fn new(fence: u64, command: i32, keeper: i32) -> RunCounters {
        // If the run's cgroups cannot be found, its usage is summed over its processes instead.
        let cgroups = find_own_folders(command, keeper).unwrap_or_default();
        RunCounters { fence, command, keeper, cgroups, last: None, has_dropped: false }
    }

    /// Takes a reading, or returns `None` if the command has ended. This call blocks.
    pub fn read(&mut self, table: &MachineProcesses) -> Option<RunReading> {
        let members = self.file("cgroup.procs");
        let counted_us = self.cgroup_cpu_us();
        let members = members.iter().flat_map(|list| list.lines()).filter_map(|pid| pid.parse().ok());
        // Exclude the keeper: with cgroup v1, one of its threads is a member of the run's cgroup.
        let mut pids: Vec<i32> = members.filter(|pid| *pid > 0 && *pid != self.keeper).collect();
        if counted_us.is_none() {
            self.add_processes(&mut pids, table);
        }
        let of_processes = || pids.iter().filter_map(|pid| procfs::read_cpu_us(*pid)).sum::<u64>();
        let cpu_us = counted_us.unwrap_or_else(of_processes);
        let now_us = boot_us();
        let counted_bytes = self.file("memory.stat").and_then(|stat| cgroup_memory_bytes(&stat));
        let memory_bytes = counted_bytes.unwrap_or_else(|| pids.iter().filter_map(|pid| pss(*pid)).sum());
        // Check last that the command is alive: once it has exited, the cgroup's counters may belong to the next run.
        let command = procfs::process(self.command).filter(|command| !command.zombie)?;
        let (since_us, used_us) = match self.last {
            Some((at, before)) => (at, cpu_us.saturating_sub(before)),
            // The cgroup's counter includes earlier runs, so the first reading sums the processes instead.
            None => (command.started_boot_us, of_processes()),
        };
        // A process that exits during a reading is missing from the sum until its parent reaps it. Keep the higher total
        // once, so that its time is not counted again.
        let higher =
            self.last.map(|(_, before)| before).filter(|before| *before > cpu_us && !self.has_dropped);
        self.has_dropped = higher.is_some();
        self.last = Some((now_us, higher.unwrap_or(cpu_us)));
        let millis = (now_us.saturating_sub(since_us) / 1000).max(1);
        Some(RunReading { millis, cpu_milli: used_us / millis, memory_bytes, pids })
    }

    /// Reads the file `name` from the first of the run's cgroups that has it.
    fn file(&self, name: impl AsRef<Path>) -> Option<String> {
        self.cgroups.iter().find_map(|folder| fs::read_to_string(folder.join(&name)).ok())
    }

    /// Returns the CPU time that the run's cgroups have counted, in microseconds. With cgroup v1, there is a counter
    /// only where `cpuacct` is mounted together with `cpu`.
    fn cgroup_cpu_us(&self) -> Option<u64> {
        let v2 = |folder: &PathBuf| value(&fs::read_to_string(folder.join("cpu.stat")).ok()?, "usage_usec");
        let v1 = || Some(self.file("cpuacct.usage")?.trim().parse::<u64>().ok()? / 1000);
        self.cgroups.iter().find_map(v2).or_else(v1)
    }

    /// Adds to `pids` the processes in the command's session, the orphans with the run's marker, and all their
    /// descendants. Zombies are included, because they still have their CPU time.
    fn add_processes(&self, pids: &mut Vec<i32>, table: &MachineProcesses) {
        let all = table.0.get_or_init(|| procfs::list_processes().unwrap_or_default());
        let ending = format!(":{}", self.fence);
        let is_marked = |pid| {
            procfs::environment_variable(pid, env_vars::TIDEGATE_RUN_MARK)
                .is_some_and(|marker| marker.ends_with(&ending))
        };
        let may_be_orphan =
            |process: &ProcfsProcess| self.cgroups.is_empty() && process.parent == self.keeper;
        let own = all.iter().filter(|process| {
            process.session == self.command || (may_be_orphan(process) && is_marked(process.pid))
        });
        pids.extend(own.map(|process| process.pid));
        procfs::add_descendants(pids, all);
        pids.sort_unstable();
        pids.dedup();
    }
}

/// Returns the number after `name` on the line of `text` that starts with it, as in `memory.stat` and `/proc/meminfo`.
pub fn value(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        fields.next().filter(|first| *first == name)?;
        fields.next()?.parse().ok()
    })
}

/// Returns the resident memory according to `stat`, the content of `memory.stat` of v2 or v1. The cgroup's own total
/// would include the page cache, which grows up to any limit.
fn cgroup_memory_bytes(stat: &str) -> Option<u64> {
    let resident = |[anonymous, mapped, shared]: [&str; 3]| {
        // Mapped shared memory is counted in both `mapped` and `shared`, so take the larger instead of the sum.
        Some(value(stat, anonymous)? + value(stat, mapped).max(value(stat, shared)).unwrap_or(0))
    };
    resident(["anon", "file_mapped", "shmem"])
        .or_else(|| resident(["total_rss", "total_mapped_file", "total_shmem"]))
}

/// Returns the proportional set size of the process `pid` in bytes, so that forked data loaders do not count their
/// parent's memory again. Falls back to the resident set size if the process hides it.
fn pss(pid: i32) -> Option<u64> {
    let kib = |file: &str, name| value(&procfs::read_text(pid, file)?, name);
    Some(kib("smaps_rollup", "Pss:").or_else(|| kib("status", "VmRSS:"))? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_usage_excludes_earlier_runs_and_the_page_cache() {
        let v2 = "anon 4000\nfile 900000\nshmem 100\nfile_mapped 300\nanon_thp 0\n";
        let v1 = "cache 900000\nrss 1\ntotal_rss 4000\ntotal_shmem 300\ntotal_mapped_file 100\n";
        for (memory, file, cpu) in [
            (v2, "cpu.stat", ["usage_usec 9000000", "usage_usec 9500000"]),
            (v1, "cpuacct.usage", ["9000000000", "9500000000"]),
        ] {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join("memory.stat"), memory).unwrap();
            let cgroups = vec![folder.path().to_owned()];
            let mut counters = RunCounters { cgroups, ..RunCounters::new(1, std::process::id() as i32, 1) };
            let [first, second] = cpu.map(|text| {
                fs::write(folder.path().join(file), text).unwrap();
                counters.read(&MachineProcesses::default()).unwrap()
            });
            assert_eq!((first.cpu_milli, first.memory_bytes), (0, 4300), "{file}");
            assert_eq!(second.cpu_milli, 500_000 / second.millis, "{file}");
        }
    }
}
