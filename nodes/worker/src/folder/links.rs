//! Makes the targets of symbolic links relative, so that the links stay valid wherever their directory is.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
};

/// Returns the relative target for the link at `path` in `root`, or `None` if the link dangles or leads out of `root`.
pub(crate) fn relative_target(root: &Path, path: &Path) -> Option<PathBuf> {
    let target = root.join(path).canonicalize().ok()?;
    let inside = target.strip_prefix(root.canonicalize().ok()?).ok()?;
    relative_path(inside, path)
}

/// Returns the relative path from a link at `path` to `inside`. Both arguments are relative to the same directory.
pub(crate) fn relative_path(inside: &Path, path: &Path) -> Option<PathBuf> {
    let folder = path.parent()?;
    let shared = folder.iter().zip(inside).take_while(|(one, other)| one == other).count();
    let way: PathBuf =
        folder.iter().skip(shared).map(|_| OsStr::new("..")).chain(inside.iter().skip(shared)).collect();
    Some(if way.as_os_str().is_empty() { PathBuf::from(".") } else { way })
}
