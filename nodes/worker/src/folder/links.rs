//! Makes the targets of symbolic links relative, so that they hold wherever their directory is.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
};

/// The way from the link at `path` in `root` to what it leads to. `None` if that is outside `root`, or nothing.
pub(crate) fn relative_target(root: &Path, path: &Path) -> Option<PathBuf> {
    let target = root.join(path).canonicalize().ok()?;
    let inside = target.strip_prefix(root.canonicalize().ok()?).ok()?;
    way_to(inside, path)
}

/// The way to `inside` from a link at `path`. Both are relative to the same directory.
pub(crate) fn way_to(inside: &Path, path: &Path) -> Option<PathBuf> {
    let folder = path.parent()?;
    let shared = folder.iter().zip(inside).take_while(|(one, other)| one == other).count();
    let way: PathBuf =
        folder.iter().skip(shared).map(|_| OsStr::new("..")).chain(inside.iter().skip(shared)).collect();
    Some(if way.as_os_str().is_empty() { PathBuf::from(".") } else { way })
}
