//! Keeps `download --update` from destroying what exists only on the user's disk.

use anyhow::Context as _;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use tidegate_console::run_files::{StartingFiles, stays_inside};
use tidegate_store::{Digest, find_ignored, hash_reader};

/// The files with which a run has started. The server has a copy of them, and on one disk the run would have replaced
/// them too.
#[derive(Default)]
pub(super) struct SubmittedFiles {
    /// The target folder of the download.
    pub(super) folder: PathBuf,
    pub(super) started: StartingFiles,
}

impl SubmittedFiles {
    /// Returns the path at which the content of `path` must be kept, or `None` if it needs no backup. No backup takes a
    /// path for which `is_taken` holds. A backup that already has the content is chosen again.
    pub(super) fn choose_backup(
        &self,
        path: &Path,
        is_taken: &dyn Fn(&Path) -> bool,
    ) -> anyhow::Result<Option<PathBuf>> {
        let failure = || format!("cannot read {}; nothing was replaced", path.display());
        let found = fs::symlink_metadata(path).with_context(failure)?;
        if !found.is_file() {
            return Ok(None);
        }
        if self.started.has_size(found.len())
            && self.started.has_content(hash_file(path).with_context(failure)?)
            && !self.may_be_ignored(path)
        {
            return Ok(None);
        }

        for number in 1_u64.. {
            let backup = name_backup(path, number);
            let is_usable = match fs::symlink_metadata(&backup) {
                _ if is_taken(&backup) => false,
                Ok(other) if other.is_file() && other.len() == found.len() => {
                    hash_file(&backup).ok() == Some(hash_file(path).with_context(failure)?)
                }
                other => other.is_err(),
            };
            if is_usable {
                return Ok(Some(backup));
            }
        }
        unreachable!("a directory has fewer entries than there are numbers")
    }

    /// Returns `true` unless the user's rules are known not to ignore `path`. Git has no copy of an ignored file, and the
    /// one from `--include` expires with the run.
    fn may_be_ignored(&self, path: &Path) -> bool {
        let Ok(relative) = path.strip_prefix(&self.folder) else { return true };
        let relative = relative.to_string_lossy().replace(std::path::MAIN_SEPARATOR, "/");
        let Ok((ignored, _)) = find_ignored(&self.folder, &[relative.as_str()]) else { return true };
        !ignored.is_empty()
    }
}

pub(super) fn hash_file(path: &Path) -> io::Result<Digest> {
    Ok(hash_reader(&mut File::open(path)?)?.0)
}

/// Returns a path such as `model.pt.~1~`.
pub(super) fn name_backup(path: &Path, number: u64) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".~{number}~"));
    name.into()
}

/// Keeps the content of `path` at `backup`, unless that exists already. A download replaces a file by a rename, so a
/// hard link is enough, and takes no space.
pub(super) fn back_up(path: &Path, backup: &Path) -> anyhow::Result<()> {
    if backup.exists() || fs::hard_link(path, backup).is_ok() {
        return Ok(());
    }
    let failure = || format!("cannot keep a copy of {}; nothing was replaced", path.display());
    fs::copy(path, backup).map(drop).with_context(failure)
}

/// Returns the local path of what a run has deleted at `path`, if `folder` has an entry of that kind there. A path
/// through a link is refused, because it may lead anywhere.
pub(super) fn find_deleted(folder: &Path, path: &str) -> Option<PathBuf> {
    if !stays_inside(path) || path.split('/').any(|name| name.eq_ignore_ascii_case(".git")) {
        return None;
    }
    let is_directory = |path: &Path| fs::symlink_metadata(path).ok().map(|found| found.is_dir());
    let relative = Path::new(path.trim_end_matches('/'));
    let mut parents = relative.ancestors().skip(1).filter(|parent| !parent.as_os_str().is_empty());
    let is_reachable = parents.all(|parent| is_directory(&folder.join(parent)) == Some(true));
    let local = folder.join(relative);
    (is_reachable && is_directory(&local) == Some(path.ends_with('/'))).then_some(local)
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_path_never_leads_out_of_the_folder_or_into_a_repository() {
        let temp = tempfile::tempdir().unwrap();
        let folder = temp.path().join("project");
        fs::create_dir_all(folder.join(".git")).unwrap();
        for file in ["outside", "project/inside", "project/.git/HEAD"] {
            fs::write(temp.path().join(file), "x").unwrap();
        }
        std::os::unix::fs::symlink(temp.path(), folder.join("link")).unwrap();
        let absolute = temp.path().join("outside").display().to_string();
        for path in ["../outside", "link/outside", &absolute, ".git/HEAD", "inside/", "", "./"] {
            assert_eq!(find_deleted(&folder, path), None, "{path}");
        }
        assert_eq!(find_deleted(&folder, "inside"), Some(folder.join("inside")));
    }

    #[test]
    fn a_backup_replaces_no_other_and_is_not_repeated() {
        let temp = tempfile::tempdir().unwrap();
        let at = |name: &str| temp.path().join(name);
        fs::write(at("model"), "new").unwrap();
        fs::write(at("model.~1~"), "old").unwrap();
        let choose = || {
            SubmittedFiles::default().choose_backup(&at("model"), &|path| path == at("model.~2~")).unwrap()
        };
        assert_eq!(choose(), Some(at("model.~3~")));
        back_up(&at("model"), &at("model.~3~")).unwrap();
        assert_eq!(choose(), Some(at("model.~3~")));
    }
}
