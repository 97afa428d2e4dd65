//! Simulates a reboot: programs see another boot id of the kernel.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use super::requirements::{has, run_checked};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Mounts the file in the first argument over the boot id, then replaces itself with the program in
/// the other arguments.
const MOUNT_AND_EXEC: &str = r#"mount --bind "$1" /proc/sys/kernel/random/boot_id && shift && exec "$@""#;
/// Has the same format as the kernel's boot ids.
const OTHER_BOOT_ID: &str = "0b5c1f6e-2d3a-4e47-9a68-7f10c2d4e5b6\n";

/// A different boot id for processes started with it and their children. It is mounted in a separate mount namespace,
/// so other processes do not see it.
#[derive(Debug, Clone)]
pub struct OtherBoot(PathBuf);

impl OtherBoot {
    /// Writes the boot id to `folder`. Returns `None` and reports the test as skipped if mounting is not allowed.
    pub fn new(test: &str, folder: &Path) -> Result<Option<OtherBoot>> {
        if !has(test, &["unshare", "mount"], "unshare and mount")? {
            return Ok(None);
        }
        let file = folder.join("boot_id");
        fs::write(&file, OTHER_BOOT_ID).with_context(|| format!("cannot write {}", file.display()))?;
        let boot = OtherBoot(file);
        let (program, arguments) = boot.launcher();
        match run_checked(Command::new(program).args(arguments).args(["cat", BOOT_ID]), "") {
            Ok(seen) => ensure!(seen == OTHER_BOOT_ID, "the boot id is {seen:?}, not {OTHER_BOOT_ID:?}"),
            // In a container, even root may lack the permission to mount.
            Err(error) => {
                tidegate_skip::report_skipped(test, &format!("{error:#}"));
                return Ok(None);
            }
        }
        Ok(Some(boot))
    }

    /// The launcher and its arguments, which come before the command to start. The command gets the
    /// launcher's process id.
    pub(crate) fn launcher(&self) -> (&'static str, Vec<OsString>) {
        let args = ["--mount", "--propagation", "private", "sh", "-c", MOUNT_AND_EXEC, "sh"];
        let args = args.into_iter().map(OsString::from);
        ("unshare", args.chain([self.0.clone().into_os_string()]).collect())
    }
}
