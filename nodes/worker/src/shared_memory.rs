//! Removes the segments that a run leaves in the machine's `/dev/shm`, as PyTorch and NCCL do when they are killed.
//!
//! All programs of the machine share that folder, and people keep data there. So a file counts as the run's own only if the run's user made it
//! after the run began, and a process of the run had it mapped for writing. A container has a `/dev/shm` of its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::{DirEntryExt, MetadataExt},
    time::{Duration, SystemTime},
};

use rustix::fs::{major, minor};
use tidegate_keeper::{procfs, terminate::find_process_family};
use tidegate_os::clock::boot_us;

const FOLDER: &str = "/dev/shm";
/// How many times a new file is searched for among the run's memory mappings. Reading the mappings is slow, and most
/// such files belong to other programs.
const LOOKS: u8 = 4;

/// The segments of one run, by inode.
#[derive(Debug)]
pub(crate) struct RunSegments {
    command: i32,
    started_at: SystemTime,
    /// The number of searches so far for each existing file, by inode.
    looks: BTreeMap<u64, u8>,
    own: BTreeSet<u64>,
}

impl RunSegments {
    /// Creates the tracker for the run whose command has the process id `command`. Returns `None` if that process has
    /// ended.
    pub(crate) fn of(command: u32) -> Option<Self> {
        let process = procfs::process(command.cast_signed())?;
        let age = Duration::from_micros(boot_us().saturating_sub(process.started_boot_us));
        let started = SystemTime::now().checked_sub(age)?;
        Some(Self { command: process.pid, started_at: started, looks: BTreeMap::new(), own: BTreeSet::new() })
    }

    /// Scans for new segments of the run while it is running. This function blocks.
    pub(crate) fn look(&mut self) -> io::Result<()> {
        let mut looks = BTreeMap::new();
        let mut wanted = BTreeSet::new();
        for entry in fs::read_dir(FOLDER)? {
            let entry = entry?;
            // Linux before 5.18 reports no creation time for these files, so none are removed on such kernels.
            let is_of_run = |found: fs::Metadata| {
                found.created().is_ok_and(|made| made >= self.started_at)
                    && fs::metadata(format!("/proc/{}", self.command))
                        .is_ok_and(|run| run.uid() == found.uid())
            };
            let is_new = || entry.metadata().is_ok_and(is_of_run);
            let before =
                self.looks.get(&entry.ino()).copied().unwrap_or_else(|| if is_new() { 0 } else { LOOKS });
            if before < LOOKS && !self.own.contains(&entry.ino()) {
                wanted.insert(entry.ino());
            }
            looks.insert(entry.ino(), before.saturating_add(1));
        }
        self.own.retain(|inode| looks.contains_key(inode));
        self.looks = looks;
        if !wanted.is_empty() {
            let processes = find_process_family(self.command, Vec::new())?
                .into_iter()
                .map(|pid| pid.as_raw_nonzero().get());
            self.own.extend(find_mapped_inodes(processes, "rw")?.intersection(&wanted));
        }
        Ok(())
    }

    /// Removes the segments of the run, which has ended, unless another program has them mapped. Blocks.
    pub(crate) fn remove(self) -> io::Result<()> {
        if self.own.is_empty() {
            return Ok(());
        }
        let used = find_mapped_inodes(procfs::list_processes()?.into_iter().map(|process| process.pid), "")?;
        for entry in fs::read_dir(FOLDER)? {
            let entry = entry?;
            if self.own.contains(&entry.ino()) && !used.contains(&entry.ino()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

/// Returns the inodes of the files in `/dev/shm` that `processes` have mapped as shared memory, with permissions that
/// begin with `rights`.
fn find_mapped_inodes(processes: impl Iterator<Item = i32>, rights: &str) -> io::Result<BTreeSet<u64>> {
    let device = fs::metadata(FOLDER)?.dev();
    let device = format!("{:02x}:{:02x}", major(device), minor(device));
    let mut inodes = BTreeSet::new();
    for pid in processes {
        // The process may have ended, or belong to another user.
        let Ok(maps) = fs::read(format!("/proc/{pid}/maps")) else { continue };
        for line in String::from_utf8_lossy(&maps).lines().filter(|line| line.contains(FOLDER)) {
            if let [_, mode, _, on, inode, ..] = line.split_ascii_whitespace().collect::<Vec<_>>()[..]
                && mode.starts_with(rights)
                && mode.ends_with('s')
                && on == device
            {
                inodes.extend(inode.parse::<u64>());
            }
        }
    }
    Ok(inodes)
}
