//! Removes the segments that a run leaves in the machine's `/dev/shm`, as PyTorch and NCCL do when they are killed.
//!
//! All programs of the machine share that folder, and people keep data there. So a file counts as the run's own only if the run's user made it
//! after the run began, and a process of the run had it mapped for writing, or has its id in the name that PyTorch
//! or OpenMP gives a segment. A container has a `/dev/shm` of its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::{DirEntryExt, MetadataExt},
    time::{Duration, SystemTime},
};

use rustix::fs::{major, minor};
use tidegate_keeper::terminate::find_process_family;
use tidegate_os::clock::boot_us;
use tidegate_os::procfs;

use crate::folder::ignore_absent;

const FOLDER: &str = "/dev/shm";
/// How many times a new file is searched for among the run's memory mappings. Reading the mappings is slow, and most
/// such files belong to other programs.
const MAX_SEARCHES: u8 = 4;
/// The beginnings of names that continue with the id of the process that has made the file.
const MAKER_PREFIXES: [&str; 2] = ["torch_", "__KMP_REGISTERED_LIB_"];

/// The segments of one run, by inode.
#[derive(Debug)]
pub(crate) struct RunSegments {
    command: i32,
    started_at: SystemTime,
    user: u32,
    /// The number of searches so far for each existing file, by inode.
    searches: BTreeMap<u64, u8>,
    own: BTreeSet<u64>,
    /// The processes of the run that have segments with their id in the name. Nobody maps them while, for
    /// example, a batch waits in a queue.
    makers: BTreeSet<i32>,
}

impl RunSegments {
    /// Creates the tracker for the run whose command has the process id `command`. Returns `None` if that process has
    /// ended.
    pub(crate) fn of(command: u32) -> Option<Self> {
        let process = procfs::process(command.cast_signed())?;
        let age = Duration::from_micros(boot_us().saturating_sub(process.started_boot_us));
        let started = SystemTime::now().checked_sub(age)?;
        Some(Self {
            command: process.pid,
            started_at: started,
            user: 0,
            searches: BTreeMap::new(),
            own: BTreeSet::new(),
            makers: BTreeSet::new(),
        })
    }

    /// Returns `true` if the run's user has made the file since the run began. Linux before 5.18 reports no creation time
    /// for these files, so none are removed on such kernels.
    fn is_new(&self, entry: &fs::DirEntry) -> bool {
        entry.metadata().is_ok_and(|found| {
            found.uid() == self.user && found.created().is_ok_and(|made| made >= self.started_at)
        })
    }

    /// Scans for new segments of the run while it is running. This function blocks.
    pub(crate) fn look(&mut self) -> io::Result<()> {
        // A launcher may change its user after its start.
        self.user = fs::metadata(format!("/proc/{}", self.command))?.uid();

        // List the files that may be the run's, and the processes that are named in them.
        let mut searches = BTreeMap::new();
        let mut candidates = BTreeSet::new();
        let mut named_pids = BTreeSet::new();
        for entry in fs::read_dir(FOLDER)? {
            let entry = entry?;
            let inode = entry.ino();
            let past_searches = match self.searches.get(&inode) {
                Some(count) => *count,
                None if self.is_new(&entry) => 0,
                // A file that is older than the run, or another user's, is never searched for.
                None => MAX_SEARCHES,
            };
            searches.insert(inode, past_searches.saturating_add(1));

            let maker = find_maker(&entry);
            if maker.is_some_and(|maker| self.makers.contains(&maker)) {
                // The name already shows that the file is the run's.
                named_pids.extend(maker);
            } else if past_searches < MAX_SEARCHES && !self.own.contains(&inode) {
                candidates.insert(inode);
                named_pids.extend(maker);
            }
        }

        // Forget the files and the processes that are gone. The id of a process that has ended may be given to another run's.
        self.makers.retain(|maker| named_pids.contains(maker) || procfs::process(*maker).is_some());
        self.own.retain(|inode| searches.contains_key(inode));
        self.searches = searches;

        // A candidate is the run's if one of the run's processes is named in it, or has it mapped.
        if !candidates.is_empty() {
            let family = find_process_family(self.command, Vec::new())?;
            let processes = family.iter().map(|pid| pid.as_raw_nonzero().get());
            self.makers.extend(processes.clone().filter(|pid| named_pids.contains(pid)));
            self.own.extend(find_mapped_inodes(processes, "rw")?.intersection(&candidates));
        }
        Ok(())
    }

    /// Removes the segments of the run, which has ended, unless another program has them mapped. Blocks.
    pub(crate) fn remove(self) -> io::Result<()> {
        if self.own.is_empty() && self.makers.is_empty() {
            return Ok(());
        }
        let used = find_mapped_inodes(procfs::list_processes()?.into_iter().map(|process| process.pid), "")?;
        for entry in fs::read_dir(FOLDER)? {
            let entry = entry?;
            // The orphans of a killed run may not have been reaped yet.
            let has_ended = |maker: i32| {
                self.makers.contains(&maker) && procfs::process(maker).is_none_or(|process| process.zombie)
            };
            let is_own = self.own.contains(&entry.ino())
                || find_maker(&entry).is_some_and(has_ended) && self.is_new(&entry);
            if is_own && !used.contains(&entry.ino()) {
                ignore_absent(fs::remove_file(entry.path()))?;
            }
        }
        Ok(())
    }
}

/// Returns the process id in the name of a segment of PyTorch or of LLVM's OpenMP.
fn find_maker(entry: &fs::DirEntry) -> Option<i32> {
    let name = entry.file_name();
    let name = name.to_str()?;
    let rest = MAKER_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))?;
    rest.split('_').next()?.parse().ok()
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
