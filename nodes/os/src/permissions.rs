//! Sets and reads the permissions of files in the way of each system.
//!
//! Windows has no modes. A new file there inherits the access list of its directory, which in a user's profile admits
//! only that user and the administrators.

use std::fs::{DirBuilder, Metadata, OpenOptions};
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Returns options that give a new file the Unix permissions `mode`.
pub fn open_with_mode(#[cfg_attr(windows, expect(unused_variables))] mode: u32) -> OpenOptions {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    options.mode(mode);
    options.write(true);
    options
}

/// Returns a builder of directories that only their owner can enter.
pub fn build_private_directory() -> DirBuilder {
    #[cfg_attr(windows, expect(unused_mut))]
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    builder.mode(0o700);
    builder
}

/// Returns `true` if the file at `path` is to be executable on the nodes.
#[cfg(unix)]
pub fn is_marked_executable(_path: &Path, metadata: &Metadata) -> bool {
    metadata.permissions().mode() & 0o100 != 0
}

/// Returns `true` if the file at `path` is to be executable on the nodes. Windows has no such bit, so scripts and Linux
/// programs are recognised by their names and first bytes, as in Cygwin.
#[cfg(windows)]
pub fn is_marked_executable(path: &Path, _metadata: &Metadata) -> bool {
    use std::io::Read;
    let mut head = Vec::new();
    // An error is reported later, when the file's content is read.
    let _unreadable = std::fs::File::open(path).and_then(|file| file.take(4).read_to_end(&mut head));
    head.starts_with(b"#!")
        || head == b"\x7fELF"
        || path.extension().is_some_and(|extension| extension == "sh")
}
