//! Spare folders: folders that runs have left unchanged, kept for later runs.
//!
//! Most short runs need six folders and three files, and leave nothing else. On some file systems, making and deleting them
//! each time costs more than the command itself, while renaming them costs next to nothing. A folder is not used again if
//! its run has changed it, or if one of its logs was opened for reading.

use std::{
    collections::{HashMap, HashSet},
    ffi::OsString,
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use super::{
    AttemptFolder,
    change_detection::{FolderStamps, UntouchedFolder},
};
use tidegate_os::locked;

/// At most this many spare folders are kept.
const MAX_SPARE_FOLDERS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct SpareFolders {
    /// The number and the stamps of each spare folder that is available.
    free: Mutex<Vec<(u64, FolderStamps)>>,
    next: AtomicU64,
    /// The folders of attempts that were spare ones. The key is the bytes of the path, which are faster to hash.
    taken: Mutex<HashMap<OsString, FolderStamps>>,
    /// The folders of attempts whose logs were opened. Locked while a log is opened, and while a folder becomes a spare one.
    read: Mutex<HashSet<PathBuf>>,
}

impl SpareFolders {
    /// Turns a spare folder into that of an attempt, with all that [`AttemptFolder::make`] and [`AttemptFolder::make_kept`]
    /// make, with empty logs, and with the record of an earlier attempt. Returns whether there was one.
    pub(super) fn take(&self, place: &Path, folder: &AttemptFolder) -> bool {
        let Some((number, stamps)) = locked(&self.free).pop() else { return false };
        match fs::rename(numbered(place, number), folder.root()) {
            Ok(()) => {
                locked(&self.taken).insert(folder.root().into(), stamps);
                true
            }
            // Something else is at its path. Making a new folder handles that.
            Err(error) => {
                tracing::debug!(%error, "cannot use a spare directory");
                if error.kind() == io::ErrorKind::DirectoryNotEmpty {
                    locked(&self.free).push((number, stamps));
                }
                false
            }
        }
    }

    /// Returns the stamps of an attempt's folder, or `None` if that was not made from a spare one.
    pub(super) fn stamps(&self, folder: &AttemptFolder) -> Option<FolderStamps> {
        locked(&self.taken).get(folder.root().as_os_str()).copied()
    }

    /// Turns an attempt's folder into a spare one, if its run has not changed it and there are not too many. Returns
    /// whether it did; otherwise the folder is still where it was.
    pub(super) fn put(&self, place: &Path, folder: &AttemptFolder) -> io::Result<bool> {
        let stamps = locked(&self.taken).remove(folder.root().as_os_str()).unwrap_or_default();
        if locked(&self.free).len() >= MAX_SPARE_FOLDERS {
            return Ok(false);
        }
        let Some(untouched) = UntouchedFolder::check(folder.root(), stamps)? else { return Ok(false) };
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let spare = numbered(place, number);
        {
            let mut read = locked(&self.read);
            if read.remove(folder.root()) {
                return Ok(false);
            }
            // From here on neither a later agent nor a reader of logs can find the attempt.
            fs::rename(folder.root(), &spare)?;
        }
        match untouched.written_logs.iter().try_for_each(|log| empty(&spare.join(log))) {
            Ok(()) => locked(&self.free).push((number, untouched.stamps)),
            Err(error) => {
                tracing::debug!(%error, "cannot keep a directory for another attempt");
                fs::remove_dir_all(spare)?;
            }
        }
        Ok(true)
    }

    /// Opens a log of an attempt. Its file is then never used for another attempt.
    pub(super) fn open_log(&self, folder: &AttemptFolder, log: &Path) -> io::Result<File> {
        let mut read = locked(&self.read);
        let file = File::open(log)?;
        read.insert(folder.root().to_owned());
        Ok(file)
    }

    /// Forgets a folder that is being deleted.
    pub(super) fn forget(&self, folder: &AttemptFolder) {
        locked(&self.taken).remove(folder.root().as_os_str());
        locked(&self.read).remove(folder.root());
    }
}

fn empty(log: &Path) -> io::Result<()> {
    OpenOptions::new().write(true).custom_flags(libc::O_NOFOLLOW).open(log)?.set_len(0)
}

fn numbered(place: &Path, number: u64) -> PathBuf {
    place.join(number.to_string())
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    };

    use tidegate_scheduler::ids::Fence;

    use super::*;
    use crate::{
        attempts::RecoveredAttempt,
        folder::{WorkerFolder, tests::record},
    };

    fn inode(folder: &AttemptFolder) -> u64 {
        fs::metadata(folder.root()).unwrap().ino()
    }

    /// A folder as it is when its run has ended.
    fn make_used_folder(node: &WorkerFolder, fence: u64, printed: &str) -> AttemptFolder {
        let folder = node.attempt(Fence(fence));
        node.make(&folder).unwrap();
        folder.write_record(&record(fence)).unwrap();
        for log in [folder.stdout(), folder.stderr()] {
            let mut options = OpenOptions::new();
            let mut log = options.append(true).create(true).mode(0o600).open(log).unwrap();
            log.write_all(printed.as_bytes()).unwrap();
        }
        folder
    }

    /// Uses a spare folder until all of its parts have stamps.
    fn stamp_a_spare_folder(node: &WorkerFolder) {
        let is_stamped = || {
            node.release(&make_used_folder(node, 9, ""))?;
            Ok(locked(&node.spares.free)[0].1.are_complete().then_some(()))
        };
        tidegate_tests::wait::until("the directory to be old enough for stamps", is_stamped).unwrap();
    }

    #[test]
    fn a_later_agent_does_not_take_the_old_record_of_a_spare_folder_for_that_of_its_attempt() {
        let temp = tempfile::tempdir().unwrap();
        let node = WorkerFolder::open(temp.path()).unwrap();
        node.release(&make_used_folder(&node, 1, "")).unwrap();
        let second = node.attempt(Fence(2));
        node.make(&second).unwrap();
        assert!(node.recover().unwrap().is_empty() && !second.root().exists());
    }

    #[test]
    fn an_unchanged_folder_is_used_again() {
        let temp = tempfile::tempdir().unwrap();
        let node = WorkerFolder::open(temp.path()).unwrap();
        let first = make_used_folder(&node, 1_000_000, "output of the first run");
        let first_inode = inode(&first);
        node.release(&first).unwrap();
        assert!(!first.root().exists());
        let second = make_used_folder(&node, 2, "");
        assert_eq!(inode(&second), first_inode);
        assert_eq!(fs::read(second.stdout()).unwrap(), b"");
        // There is no other spare folder. A later agent finds the right record in each folder.
        let third = make_used_folder(&node, 3, "");
        assert_ne!(inode(&third), first_inode);
        let found = node.recover().unwrap();
        let fences: Vec<u64> = found.iter().map(|(fence, _)| fence.0).collect();
        assert_eq!(fences, [2, 3]);
        for (fence, recovered) in found {
            assert!(matches!(recovered, RecoveredAttempt::Prepared(of) if *of == record(fence.0)));
        }
        // A later agent begins without spare folders.
        node.release(&second).unwrap();
        node.recover().unwrap();
        assert!(!temp.path().join("spare").exists());
        make_used_folder(&WorkerFolder::open(temp.path()).unwrap(), 4, "");
    }

    #[test]
    fn a_reader_of_a_log_never_gets_the_output_of_another_run() {
        let temp = tempfile::tempdir().unwrap();
        let node = WorkerFolder::open(temp.path()).unwrap();
        let first = make_used_folder(&node, 1, "");
        let mut log = first.open_log(&first.stdout()).unwrap();
        node.release(&first).unwrap();
        assert!(!first.root().exists() && first.open_log(&first.stdout()).is_err());
        make_used_folder(&node, 2, "output of the second run");
        let mut text = String::new();
        log.read_to_string(&mut text).unwrap();
        assert_eq!(text, "");
        assert!(locked(&node.spares.read).is_empty());
    }

    #[test]
    fn a_changed_folder_is_deleted() {
        type Touch = fn(&AttemptFolder) -> io::Result<()>;
        let touches: [(&str, Touch); 12] = [
            ("a file in the working directory", |folder| fs::write(folder.work().join("x"), "")),
            ("an output", |folder| fs::write(folder.work().join("outputs/x"), "")),
            ("a directory of logs", |folder| fs::create_dir(folder.work().join("logs/x"))),
            ("a temporary file", |folder| fs::write(folder.temporary().join("x"), "")),
            ("a checkpoint", |folder| fs::write(folder.checkpoint().join("x"), "")),
            ("an input", |folder| fs::create_dir(folder.root().join("inputs"))),
            ("outputs deleted", |folder| fs::remove_dir(folder.work().join("outputs"))),
            ("a link in place of logs", |folder| {
                fs::remove_dir(folder.work().join("logs"))?;
                symlink("/", folder.work().join("logs"))
            }),
            ("a second name", |folder| {
                fs::hard_link(
                    folder.stdout(),
                    folder.root().join(format!("../../again-{}", rand::random::<u64>())),
                )
            }),
            ("no log", |folder| fs::remove_file(folder.stderr())),
            ("a mode", |folder| fs::set_permissions(folder.work(), fs::Permissions::from_mode(0o755))),
            ("an attribute", |folder| {
                let set =
                    rustix::fs::setxattr(folder.work(), c"user.x", b"1", rustix::fs::XattrFlags::empty());
                match set {
                    // Some file systems have no attributes; then the folder is changed in another way.
                    Err(rustix::io::Errno::NOTSUP) => fs::write(folder.work().join("x"), ""),
                    set => Ok(set?),
                }
            }),
        ];
        let temp = tempfile::tempdir().unwrap();
        let node = WorkerFolder::open(temp.path()).unwrap();
        for (is_stamped, (what, touch)) in
            [false, true].into_iter().flat_map(|first| touches.map(|touch| (first, touch)))
        {
            if is_stamped {
                stamp_a_spare_folder(&node);
            }
            let folder = make_used_folder(&node, 1, "");
            touch(&folder).unwrap();
            if what == "an output" {
                assert!(!folder.is_empty("outputs").unwrap() && folder.is_empty("logs").unwrap());
            }
            node.release(&folder).unwrap();
            assert!(!folder.root().exists(), "{what}");
            assert!(locked(&node.spares.free).is_empty(), "{what}");
        }
    }
}
