//! A small disk that tests can fill up.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context, Result};

use super::{
    namespace::{Namespace, owner_is_dead},
    requirements::{has, run_checked},
};

/// File that takes all free space.
const FILLER: &str = "filler";

/// A small file system in memory. It is unmounted when dropped, so no process may use it then.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Creates the folder `at` and mounts a file system with `mib` MiB there. Returns `None` and reports the test as
    /// skipped if mounting is not allowed. First unmounts disks that dead test processes have left.
    pub fn mount(test: &str, at: &Path, mib: u32) -> Result<Option<SmallDisk>> {
        if !has(test, &["mount", "umount"], "mount and umount")? {
            return Ok(None);
        }
        sweep()?;
        fs::create_dir(at).with_context(|| format!("cannot create {}", at.display()))?;
        // The source of a tmpfs mount is an arbitrary label, so it is used to identify the test that owns the disk.
        let options = format!("size={mib}m,mode=700");
        let source = Namespace::new_name("disk")?;
        let mounted =
            run_checked(Command::new("mount").args(["-t", "tmpfs", "-o", &options, &source]).arg(at), "");
        if let Err(error) = mounted {
            // In a container, even root may lack the permission to mount.
            tidegate_skip::report_skipped(test, &format!("{error:#}"));
            return Ok(None);
        }
        Ok(Some(SmallDisk(at.to_owned())))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Changes the size; fails if more than that is in use.
    pub fn resize(&self, mib: u32) -> Result<()> {
        let options = format!("remount,size={mib}m");
        run_checked(Command::new("mount").args(["-o", &options]).arg(&self.0), "").map(drop)
    }

    /// Fills all free space with one file.
    pub fn fill(&self) -> Result<()> {
        use std::io::Write;
        let path = self.0.join(FILLER);
        let mut file = fs::OpenOptions::new().append(true).create(true).open(&path)?;
        for size in [64 << 10, 4 << 10, 1] {
            let block = vec![0; size];
            loop {
                match file.write_all(&block) {
                    Ok(()) => {}
                    Err(error) if error.kind() == std::io::ErrorKind::StorageFull => break,
                    Err(error) => {
                        return Err(error).with_context(|| format!("cannot fill {}", path.display()));
                    }
                }
            }
        }
        Ok(())
    }

    /// Frees the space that [`SmallDisk::fill`] took.
    pub fn empty(&self) -> Result<()> {
        let path = self.0.join(FILLER);
        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        if let Err(error) = unmount(&self.0) {
            eprintln!("cannot unmount {}: {error:#}", self.0.display());
            assert!(thread::panicking(), "cannot unmount {}: {error:#}", self.0.display());
        }
    }
}

fn unmount(at: &Path) -> Result<()> {
    run_checked(Command::new("umount").arg(at), "").map(drop)
}

/// Unmounts the disks of dead test processes.
fn sweep() -> Result<()> {
    for at in mounts_of_dead_tests()? {
        // With a lazy unmount, processes of the dead test that still use the disk keep it until they exit.
        let unmounted = run_checked(Command::new("umount").args(["--lazy", &at]), "");
        // A failure is ignored if another test process has unmounted the disk first.
        if mounts_of_dead_tests()?.contains(&at) {
            unmounted?;
        }
    }
    Ok(())
}

/// Mount points of disks that dead test processes have left.
fn mounts_of_dead_tests() -> Result<Vec<String>> {
    let mounts = fs::read_to_string("/proc/self/mounts").context("cannot read the list of mounts")?;
    let abandoned_mount = |line: &str| {
        let (source, rest) = line.split_once(' ')?;
        owner_is_dead(source).then(|| rest.split(' ').next().unwrap_or_default().to_owned())
    };
    Ok(mounts.lines().filter_map(abandoned_mount).collect())
}
