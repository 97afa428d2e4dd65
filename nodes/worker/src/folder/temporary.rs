//! A short path for the `TMPDIR` of a run.
//!
//! The path of a Unix socket has at most 107 bytes, of which Ray takes 68 below `TMPDIR`. So a link with a short name leads to
//! the run's temporary folder, which stays on the node's disk. The name follows from the folder, so a later agent finds it.

use std::{
    fs, io,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use tidegate_store::Digest;

use super::{AttemptFolder, plain::PlainLink};

const PLACES: [&str; 2] = ["/tmp", "/var/tmp"];

impl AttemptFolder {
    fn temporary_links(&self) -> impl Iterator<Item = PlainLink> {
        let target = self.temporary();
        let digest = Digest::of(target.as_os_str().as_bytes());
        let digits: String = digest.as_bytes().iter().take(6).map(|byte| format!("{byte:02x}")).collect();
        PLACES
            .into_iter()
            .map(move |place| PlainLink::new(Path::new(place).join(format!("tg-{digits}")), target.clone()))
    }

    /// Makes the link, unless it exists. Returns whether it does now.
    pub(crate) fn link_temporary(&self) -> bool {
        self.temporary_links().any(|link| link.make().is_ok())
    }

    /// The link to the temporary folder, if one could be made.
    pub(crate) fn temporary_link(&self) -> Option<PathBuf> {
        self.temporary_links().find_map(|link| link.existing().map(Path::to_owned))
    }

    pub(super) fn unlink_temporary(&self) -> io::Result<()> {
        super::remove::ignore_absent(self.temporary_link().map_or(Ok(()), fs::remove_file))
    }
}

/// Removes this user's links to folders that are gone: a node that is taken away cannot remove its own.
pub(super) fn remove_dangling_links() {
    let user = rustix::process::geteuid().as_raw();
    for entry in PLACES.into_iter().filter_map(|place| fs::read_dir(place).ok()).flatten().flatten() {
        let name = entry.file_name();
        let digits = name.as_bytes().strip_prefix(b"tg-");
        if digits.is_some_and(|digits| digits.len() == 12 && digits.iter().all(u8::is_ascii_hexdigit))
            && entry.metadata().is_ok_and(|found| found.is_symlink() && found.uid() == user)
            && entry.path().try_exists().is_ok_and(|exists| !exists)
            && let Err(error) = super::remove::ignore_absent(fs::remove_file(entry.path()))
        {
            tracing::debug!(%error, "cannot remove the link to a temporary folder that is gone");
        }
    }
}
