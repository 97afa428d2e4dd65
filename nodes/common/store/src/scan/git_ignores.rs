//! Finds the files in a folder that git ignores.
//!
//! In a repository, git itself is run, so tracked files, `info/exclude` and the user's own excludes are taken into
//! account. Where git gives no result, the `.gitignore` files of subfolders and of the enclosing repository are
//! applied. If git has failed, its exclude files are applied too.
//!
//! The `ignore` crate matches the patterns. Its walker is not used, because it leaves out tracked files that match a
//! rule, and compares names without composing their accents.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ignore::gitignore::Gitignore;

use super::git_status::{GitStatus, describe_timeout};
use super::normal_form::compose_path;
use super::{ScanError, git_excludes};

pub(super) struct GitIgnores {
    /// The scanned folder, without links in its path.
    folder: PathBuf,
    /// The status of `folder`, if the caller of the scan has read it already.
    status: Option<Arc<GitStatus>>,
    known: RefCell<HashMap<PathBuf, FolderIgnores>>,
    /// The error, if any, because of which the scan could include files that git ignores.
    failure: RefCell<Option<ScanError>>,
    warnings: RefCell<Vec<String>>,
}

/// The ignore rules that one folder contributes for the paths below it.
struct FolderIgnores {
    is_repository: bool,
    is_link: bool,
    /// All paths that git ignores in the repository. `None` if git has given no list.
    listed: Option<HashSet<PathBuf>>,
    patterns: Gitignore,
    /// The repository's exclude files, if git has failed.
    excludes: Gitignore,
}

impl GitIgnores {
    pub(super) fn new(folder: PathBuf, status: Option<Arc<GitStatus>>) -> GitIgnores {
        GitIgnores {
            folder,
            status,
            known: RefCell::default(),
            failure: RefCell::default(),
            warnings: RefCell::default(),
        }
    }

    /// Returns a warning for each repository that git has failed in. Fails if git has timed out or an exclude file cannot be read,
    /// because the scan could then include files that git ignores.
    pub(super) fn finish(&self) -> Result<Vec<String>, ScanError> {
        self.failure.take().map_or_else(|| Ok(self.warnings.take()), Err)
    }

    /// Returns `true` if git ignores `path`. The parent folder of `path` must not be ignored.
    pub(super) fn has(&self, path: &str, is_folder: bool) -> bool {
        let path = self.folder.join(path);
        let composed = compose_path(&path);
        let mut known = self.known.borrow_mut();
        // Git knows nothing about the files behind a symlink, and never lists named pipes, sockets or devices.
        let mut is_unknown = path.symlink_metadata().is_ok_and(|found| {
            if found.is_symlink() { is_folder } else { !found.is_file() && !found.is_dir() }
        });
        let mut inside = None;
        let mut anywhere = None;
        for folder in path.ancestors().skip(1) {
            let rules = known.entry(folder.to_owned()).or_insert_with(|| self.read(folder));
            is_unknown |= rules.is_link;
            if !is_unknown && let Some(listed) = &rules.listed {
                return listed.contains(&composed);
            }
            let matched = rules.patterns.matched(&composed, is_folder);
            anywhere = anywhere.or((!matched.is_none()).then(|| matched.is_ignore()));
            if rules.is_repository {
                return anywhere.unwrap_or_else(|| rules.excludes.matched(&composed, is_folder).is_ignore());
            }
            if folder == self.folder {
                inside = anywhere;
            }
        }
        // Outside a repository, the ignore files of parent directories do not apply.
        inside == Some(true)
    }

    fn read(&self, folder: &Path) -> FolderIgnores {
        let is_repository = folder.join(".git").exists();
        // As in git, an unreadable file or an invalid pattern matches nothing.
        let mut patterns = super::ignore_file::build_patterns(folder);
        let text = std::fs::read(folder.join(".gitignore")).unwrap_or_default();
        git_excludes::add_patterns(&mut patterns, &String::from_utf8_lossy(&text));
        let patterns = patterns.build().unwrap_or_else(|_| Gitignore::empty());
        // Disregard an enclosing repository that ignores everything, such as one in a home directory: it is unrelated
        // to the scanned directory.
        let unless_foreign = |rules: Gitignore| {
            let is_foreign = !folder.starts_with(&self.folder) && rules.matched("\u{1}", false).is_ignore();
            if is_foreign { Gitignore::empty() } else { rules }
        };
        let (listed, excludes) = match is_repository.then(|| self.query_git(folder)) {
            Some(Err(reason)) => (None, self.read_excludes(folder, &reason)),
            Some(Ok(listed)) => (listed, Gitignore::empty()),
            None => (None, Gitignore::empty()),
        };
        FolderIgnores {
            is_repository,
            is_link: folder.is_symlink(),
            listed,
            patterns: unless_foreign(patterns),
            excludes: unless_foreign(excludes),
        }
    }

    fn read_excludes(&self, repository: &Path, reason: &io::Error) -> Gitignore {
        self.warnings.borrow_mut().push(format!(
            "git cannot say what it ignores in {} ({reason}), so its .gitignore and exclude files were read directly; tracked \
             files that they match are left out too",
            repository.display()
        ));
        git_excludes::read(repository).unwrap_or_else(|error| {
            self.failure.borrow_mut().get_or_insert(error);
            Gitignore::empty()
        })
    }

    /// Runs `git status` and returns the ignored paths of `repository`. Returns `None` if git has timed out, the scan
    /// has failed already, or the scanned folder is ignored as a whole. An error is the reason why git has failed.
    fn query_git(&self, repository: &Path) -> io::Result<Option<HashSet<PathBuf>>> {
        if self.failure.borrow().is_some() {
            return Ok(None);
        }
        let start = if repository.starts_with(&self.folder) { repository } else { &self.folder };
        let status = match &self.status {
            Some(status) if status.directory == start => status.clone(),
            _ => match GitStatus::read(start, "--ignore-submodules=all") {
                Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                    *self.failure.borrow_mut() = Some(describe_timeout(start, error));
                    return Ok(None);
                }
                status => Arc::new(status?),
            },
        };
        let ignored = status.list_ignored();
        #[cfg(unix)]
        let ignored = ignored.map(<std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes);
        #[cfg(windows)]
        let ignored = ignored.filter_map(|path| str::from_utf8(path).ok());
        let listed: HashSet<PathBuf> = ignored.map(|path| compose_path(&repository.join(path))).collect();
        // If the scanned directory is ignored as a whole, git lists none of its files, so the list is useless.
        Ok((!start.ancestors().any(|folder| listed.contains(&compose_path(folder)))).then_some(listed))
    }
}
