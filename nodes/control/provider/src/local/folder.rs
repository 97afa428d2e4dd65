//! A node's folder and the provider's own files in it.
//!
//! `prepared` exists once all files that the agent needs are written, and identifies the folder; `pid` identifies the
//! agent's process; `worker.log` is the agent's output.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_os::procfs;

use super::process_table;

/// The size above which the log is rotated before the agent is restarted.
const LOG_MAX_BYTES: u64 = 16 << 20;
/// The maximum number of bytes from the end of the log that an error quotes.
const TAIL_BYTES: u64 = 2048;
const TAIL_LINES: usize = 5;
/// The maximum notice in the file `evict`. A longer one is capped, since adding it to the current time could overflow.
const LONGEST_NOTICE: Duration = Duration::from_secs(365 * 86_400);

#[derive(Clone, Debug)]
pub(super) struct LocalNodeFolder {
    path: PathBuf,
}

/// Identifies a node's agent process, as recorded when it was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PidRecord {
    pub(super) pid: i32,
    /// The start time in clock ticks since boot, which distinguishes the process from a later one with the same pid.
    pub(super) started: u64,
    /// The kernel's boot id, since pids and ticks are only valid until a reboot.
    pub(super) boot: String,
}

impl LocalNodeFolder {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn exists(&self) -> bool {
        self.path.is_dir()
    }

    /// Creates the folder, accessible only to its owner. Succeeds if it already exists.
    pub(super) fn make(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)
    }

    /// Returns an id that no other folder on this machine has. The id identifies the node's processes; the keeper marks
    /// its runs and cgroups with it.
    pub(super) fn id(&self) -> io::Result<String> {
        let metadata = fs::metadata(&self.path)?;
        Ok(format!("{:x}-{:x}", metadata.dev(), metadata.ino()))
    }

    pub(super) fn is_prepared(&self) -> bool {
        self.path.join("prepared").exists()
    }

    /// Returns the time at which the folder was prepared, or `None` if it was not.
    pub(super) fn made(&self) -> Option<SystemTime> {
        fs::metadata(self.path.join("prepared")).and_then(|found| found.modified()).ok()
    }

    /// Reads and removes the file `evict`, with which a user orders an eviction. Returns the notice, and whether the
    /// whole pool is evicted.
    ///
    /// The file contains the notice in seconds, followed by `all` for the whole pool.
    pub(super) fn take_eviction_order(&self) -> Option<(Duration, bool)> {
        let file = self.path.join("evict");
        let text = fs::read_to_string(&file).ok()?;
        fs::remove_file(file).ok()?;
        let mut fields = text.split_whitespace();
        let seconds = fields.next().and_then(|field| field.parse().ok()).unwrap_or(0);
        Some((Duration::from_secs(seconds).min(LONGEST_NOTICE), fields.next() == Some("all")))
    }

    pub(super) fn set_prepared(&self) -> io::Result<()> {
        self.write("prepared", format!("{} {}\n", self.id()?, procfs::read_boot_id()?).as_bytes())
    }

    /// Returns `true` if the whole data folder was copied, with this node's folder in it. The processes recorded in the
    /// folder then belong to another server.
    pub(super) fn is_copy(&self) -> io::Result<bool> {
        let id = self.id()?;
        let boot = procfs::read_boot_id()?;
        let text = fs::read_to_string(self.path.join("prepared")).unwrap_or_default();
        if let Some((made_as, made_in)) = text.trim().split_once(' ')
            && made_as != id
        {
            // After a reboot the file system's device number may differ, but the folder keeps its inode number.
            let inode = |id: &str| id.split_once('-').map(|(_, folder)| folder.to_owned());
            return Ok(made_in == boot || inode(made_as) != inode(&id));
        }
        // Earlier releases did not record the folder's id; a running agent has it in its environment.
        let agent = self.pid_record().filter(|record| record.boot == boot);
        let agent = agent.filter(|record| {
            process_table::stat(record.pid)
                .is_some_and(|stat| stat.id.started == record.started && !stat.ended)
        });
        Ok(agent.and_then(|record| process_table::node_of(record.pid)).is_some_and(|node| node != id))
    }

    /// Reads the `pid` file. Returns `None` if it is missing or damaged.
    pub(super) fn pid_record(&self) -> Option<PidRecord> {
        let text = fs::read_to_string(self.path.join("pid")).ok()?;
        let mut fields = text.split_ascii_whitespace();
        Some(PidRecord {
            pid: fields.next()?.parse().ok()?,
            started: fields.next()?.parse().ok()?,
            boot: fields.next()?.to_owned(),
        })
    }

    pub(super) fn set_pid_record(&self, record: &PidRecord) -> io::Result<()> {
        let text = format!("{} {} {}\n", record.pid, record.started, record.boot);
        self.write("pid", text.as_bytes())
    }

    /// Writes a file atomically.
    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        atomic_file::write(&self.path.join(name), content, PRIVATE, Durability::Unsynced)
    }

    /// Opens the log for appending.
    pub(super) fn open_log(&self) -> io::Result<File> {
        let log = self.log();
        if fs::metadata(&log).is_ok_and(|metadata| metadata.len() > LOG_MAX_BYTES) {
            fs::rename(&log, self.path.join("worker.log.1"))?;
        }
        OpenOptions::new().append(true).create(true).mode(0o600).open(log)
    }

    fn log(&self) -> PathBuf {
        self.path.join("worker.log")
    }

    /// Returns the last lines of the log, joined into one line.
    pub(super) fn log_tail(&self) -> String {
        let read = || {
            let mut file = File::open(self.log())?;
            let length = file.metadata()?.len();
            file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
            let mut bytes = Vec::new();
            file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
            Ok::<_, io::Error>(String::from_utf8_lossy(&bytes).into_owned())
        };
        let text = match read() {
            Ok(text) => text,
            Err(error) => return format!("(worker.log cannot be read: {error})"),
        };
        let mut lines: Vec<&str> = text.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
        lines.drain(..lines.len().saturating_sub(TAIL_LINES));
        if lines.is_empty() { "(worker.log is empty)".to_owned() } else { lines.join(" | ") }
    }

    /// Removes the folder with its content. Succeeds if it does not exist.
    pub(super) fn remove(&self) -> io::Result<()> {
        tidegate_os::closed_folders::remove_folder(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, io::Write, os::unix::fs::PermissionsExt};

    use super::*;

    fn folder() -> (tempfile::TempDir, LocalNodeFolder) {
        let root = tempfile::tempdir().unwrap();
        let folder = LocalNodeFolder::new(root.path().join("7"));
        folder.make().unwrap();
        (root, folder)
    }

    #[test]
    fn node_records_round_trip_and_are_private() {
        let (_root, folder) = folder();
        assert!(!folder.is_prepared());
        assert_eq!(folder.pid_record(), None);
        let record = PidRecord { pid: 5, started: 77, boot: "b".into() };
        folder.set_prepared().unwrap();
        folder.set_pid_record(&record).unwrap();
        assert!(folder.is_prepared());
        assert_eq!(folder.pid_record(), Some(record));
        let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(folder.path.clone()), mode(folder.path.join("pid"))), (0o700, 0o600));
        fs::write(folder.path.join("pid"), "torn").unwrap();
        assert_eq!(folder.pid_record(), None);
    }

    #[test]
    fn huge_eviction_notice_is_clamped() {
        let (_root, folder) = folder();
        fs::write(folder.path.join("evict"), format!("{} all", u64::MAX)).unwrap();
        assert_eq!(folder.take_eviction_order(), Some((LONGEST_NOTICE, true)));
    }

    #[test]
    fn a_copied_folder_is_recognised() {
        let (root, folder) = folder();
        assert!(!folder.is_copy().unwrap());
        folder.set_prepared().unwrap();
        assert!(!folder.is_copy().unwrap());
        let copy = LocalNodeFolder::new(root.path().join("8"));
        copy.make().unwrap();
        fs::copy(folder.path.join("prepared"), copy.path.join("prepared")).unwrap();
        assert!(copy.is_copy().unwrap());
        // Simulate a reboot, after which the disk has a different device number.
        let own = folder.id().unwrap();
        let (_, number) = own.split_once('-').unwrap();
        fs::write(folder.path.join("prepared"), format!("ffff-{number} another-boot\n")).unwrap();
        assert!(!folder.is_copy().unwrap());
    }

    #[test]
    fn log_tail_returns_the_last_lines_and_a_large_log_is_rotated() {
        let (_root, folder) = folder();
        assert!(folder.log_tail().starts_with("(worker.log cannot be read"));
        let mut log = folder.open_log().unwrap();
        assert_eq!(folder.log_tail(), "(worker.log is empty)");
        (0..9).for_each(|line| writeln!(log, "line {line}\n").unwrap());
        assert_eq!(folder.log_tail(), "line 4 | line 5 | line 6 | line 7 | line 8");
        log.set_len(LOG_MAX_BYTES + 1).unwrap();
        assert_eq!(folder.open_log().unwrap().metadata().unwrap().len(), 0);
        assert!(folder.path.join("worker.log.1").exists());
    }

    #[test]
    fn read_only_folders_are_removed_too() {
        let (_root, folder) = folder();
        let inner = folder.path.join("a/b");
        fs::create_dir_all(&inner).unwrap();
        fs::write(inner.join("file"), "x").unwrap();
        fs::set_permissions(&inner, Permissions::from_mode(0o500)).unwrap();
        folder.remove().unwrap();
        assert!(!folder.exists());
        folder.remove().unwrap();
    }
}
