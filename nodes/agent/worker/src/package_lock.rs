//! Waits for the lock of the system's package manager. On a fresh machine, automatic updates often hold it for minutes.

use std::{fs, os::unix::fs::MetadataExt, path::Path, thread, time::Duration};

/// The files that `apt` and `dpkg` lock. Other package managers wait by themselves.
const LOCKED_FILES: [&str; 3] =
    ["/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock", "/var/lib/apt/lists/lock"];
const POLL: Duration = Duration::from_secs(1);
/// The maximum number of polls, after which the setup command starts anyway, and reports the lock itself.
const POLLS_MAX: u32 = 1800;

/// The setting that makes `apt` wait too, if another program takes the lock between two commands.
pub(crate) const APT_SETTING: &str = "DPkg::Lock::Timeout \"1800\";\n";

/// Waits until no program changes the system's packages. Calls `waiting` once with the name of the first one. Blocks.
pub(crate) fn wait(waiting: impl FnOnce(&str)) {
    let Some(holder) = holder(&LOCKED_FILES.map(Path::new)) else { return };
    waiting(&holder);
    for _ in 0..POLLS_MAX {
        thread::sleep(POLL);
        if self::holder(&LOCKED_FILES.map(Path::new)).is_none() {
            return;
        }
    }
}

/// Returns the name and id of a process that has locked one of `files`, or `None` if none of them is locked.
fn holder(files: &[&Path]) -> Option<String> {
    let files: Vec<String> =
        files.iter().filter_map(|file| Some(format!(":{}", fs::metadata(file).ok()?.ino()))).collect();
    // A line looks like `3: POSIX ADVISORY WRITE 812 08:01:1234 0 EOF`, with the pid followed by the file's device and
    // inode.
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    let process = locks.lines().find_map(|line| {
        let mut fields = line.split_whitespace().skip_while(|field| *field != "WRITE").skip(1);
        let process = fields.next()?;
        let file = fields.next()?;
        files.iter().any(|known| file.ends_with(known)).then(|| process.parse::<i32>().ok())?
    })?;
    let name = tidegate_os::procfs::read_text(process, "comm").unwrap_or_default();
    Some(format!("{} (process {process})", name.trim()))
}

#[cfg(test)]
mod tests {
    use rustix::fs::{FlockOperation, fcntl_lock};

    use super::*;

    #[test]
    fn process_holding_a_package_lock_is_found() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lock");
        let file = fs::File::create(&path).unwrap();
        assert_eq!(holder(&[&path]), None);
        fcntl_lock(&file, FlockOperation::LockExclusive).unwrap();
        let holder = holder(&[&path]).unwrap();
        assert!(holder.ends_with(&format!("(process {})", std::process::id())), "{holder}");
    }
}
