//! Keeps `download --update` from destroying work that was done after the run was submitted.

use anyhow::Context as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use tidegate_api::Timestamp;

/// Copies the file at `path` to a numbered backup if it has changed since `submitted`, and returns the backup's path.
pub(super) fn back_up_if_edited(
    path: &Path,
    submitted: Option<&Timestamp>,
) -> anyhow::Result<Option<PathBuf>> {
    let failure = || format!("cannot keep a copy of {}; nothing was replaced", path.display());
    let metadata = fs::symlink_metadata(path).with_context(failure)?;
    let modified = metadata.modified().with_context(failure)?;
    let submitted = submitted.and_then(Timestamp::micros).map(Duration::from_micros);
    let is_edited = submitted.is_some_and(|submitted| modified > UNIX_EPOCH + submitted);
    if !metadata.is_file() || !is_edited {
        return Ok(None);
    }
    let mut names = (1..u32::MAX).map(|number| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".~{number}~"));
        PathBuf::from(name)
    });
    let backup = names.find(|name| fs::symlink_metadata(name).is_err()).with_context(failure)?;
    fs::copy(path, &backup).with_context(failure)?;
    Ok(Some(backup))
}
