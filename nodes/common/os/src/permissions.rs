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

/// Creates a temporary directory that only its owner can enter.
///
/// # Errors
/// If the system's directory for temporary files cannot be written.
pub fn create_temporary_directory(prefix: &str) -> std::io::Result<tempfile::TempDir> {
    let mut builder = tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(PermissionsExt::from_mode(0o700));
    builder.prefix(prefix).tempdir()
}

/// Returns `true` if the file at `path` is to be executable on the nodes.
#[cfg(unix)]
pub fn is_marked_executable(_path: &Path, metadata: &Metadata) -> bool {
    metadata.permissions().mode() & 0o100 != 0
}

/// Returns `true` if the file at `path` is to be executable on the nodes. Windows has no such bit.
#[cfg(windows)]
pub fn is_marked_executable(path: &Path, _metadata: &Metadata) -> bool {
    looks_executable(path)
}

/// Returns `true` if the content of the file is only in a cloud, such as OneDrive or iCloud, so that opening it would
/// download it.
pub fn is_only_in_cloud(metadata: &Metadata) -> bool {
    #[cfg(windows)]
    {
        // These are `FILE_ATTRIBUTE_OFFLINE`, `_RECALL_ON_OPEN` and `_RECALL_ON_DATA_ACCESS`.
        std::os::windows::fs::MetadataExt::file_attributes(metadata) & 0x0044_1000 != 0
    }
    #[cfg(target_os = "macos")]
    {
        // This is `SF_DATALESS`.
        std::os::macos::fs::MetadataExt::st_flags(metadata) & 0x4000_0000 != 0
    }
    #[cfg(not(any(windows, target_os = "macos")))]
    {
        let _has_no_such_flag = metadata;
        false
    }
}

/// Recognises scripts and Linux programs by their names and first bytes, as Cygwin does.
pub fn looks_executable(path: &Path) -> bool {
    use std::io::Read;
    let mut head = Vec::new();
    // An error is reported later, when the file's content is read.
    let _unreadable = std::fs::File::open(path).and_then(|file| file.take(4).read_to_end(&mut head));
    head.starts_with(b"#!")
        || head == b"\x7fELF"
        || path.extension().is_some_and(|extension| extension == "sh")
}
