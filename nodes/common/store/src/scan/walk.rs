//! Lists the files, folders and links in a folder.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::default_ignores::{RESULTS, default_ignore};
use super::error::LargestFiles;
use super::ignore_file::{IgnoreFile, IgnoreVerdict, IgnoredPath};
use super::{ScanError, UnsupportedFiles};
use crate::beneath::{OpenFolder, read_link, split};
use crate::tree::{MAX_ENTRIES, TreeEntry, TreeError, TreeKind, check_path};
use crate::{FolderVisitor, FoundKind, UnreadableFolder, WalkOrder, WalkedEntry, walk_folder};
use tidegate_os::permissions::looks_executable;
use tidegate_types::sorting::CompactSort;

/// A regular file whose content has not been read yet.
pub(super) struct FoundFile {
    pub(super) path: String,
    pub(super) size: u64,
    pub(super) executable: bool,
    /// Whether the file was reached through a link that leaves the folder.
    pub(super) followed: bool,
}

/// The files, folders and links in a folder.
#[derive(Default)]
pub(super) struct FolderContents {
    pub(super) files: Vec<FoundFile>,
    /// Folders and symbolic links.
    pub(super) others: Vec<TreeEntry>,
    pub(super) left_out: Vec<(String, &'static str)>,
    /// Files and folders that ignore rules leave out.
    pub(super) ignored: Vec<IgnoredPath>,
}

struct Walk<'a> {
    folder: &'a Path,
    /// The folder's path without symbolic links, to recognise absolute links into the folder.
    real: PathBuf,
    /// The path of `folder` relative to the scanned folder, to which the ignore rules apply. Empty for the scanned
    /// folder itself.
    at: &'a str,
    ignored: &'a IgnoreFile,
    unsupported: UnsupportedFiles,
    found: FolderContents,
}

/// Lists everything in `folder`, which is open as `root`. `at` is its path in the scanned folder, and `verdict` the result of
/// the ignore rules for it.
pub(super) fn walk(
    root: &OpenFolder,
    folder: &Path,
    at: &str,
    ignored: &IgnoreFile,
    verdict: IgnoreVerdict,
    unsupported: UnsupportedFiles,
) -> Result<FolderContents, ScanError> {
    let real = folder.canonicalize().map_err(|error| ScanError::io("resolve", folder, "", error))?;
    let mut walk = Walk { folder, real, at, ignored, unsupported, found: FolderContents::default() };
    walk_folder(root, WalkOrder::DepthFirst, walk.enter(verdict), &mut walk)?;
    Ok(walk.found)
}

/// A folder that is being listed, with the counts of what had been found before it.
struct EnteredFolder {
    verdict: IgnoreVerdict,
    kept: usize,
    ignored: usize,
}

impl FolderVisitor for Walk<'_> {
    type Context = EnteredFolder;
    type Error = ScanError;

    fn visit(
        &mut self,
        entry: &WalkedEntry<'_>,
        above: &EnteredFolder,
    ) -> Result<Option<EnteredFolder>, ScanError> {
        let path = entry.path.clone();
        let found = entry.inspect().map_err(|error| ScanError::io("look at", self.folder, &path, error))?;
        let verdict =
            self.judge(entry.parent, &entry.name.to_string_lossy(), &path, found.is_dir(), above.verdict);
        if verdict.left_out && (verdict.wholly || !found.is_dir()) {
            return Ok(None);
        }
        let Some(name) = entry.name.to_str() else {
            return self.bad_name(split(&path).0, entry.name).map(|()| None);
        };

        self.check(&path)?;
        match found.kind {
            FoundKind::Folder => return Ok(Some(self.enter(verdict))),
            FoundKind::File => {
                // This opens the file, which makes OneDrive download it, so it must come after the ignore rules.
                let executable =
                    found.is_executable() || cfg!(windows) && looks_executable(&self.folder.join(&path));
                self.found.files.push(FoundFile {
                    path,
                    size: found.version.size,
                    executable,
                    followed: false,
                });
            }
            FoundKind::Link => self.link(entry.parent, name, path)?,
            FoundKind::Socket => self.handle_unsupported(path, "a socket cannot be kept")?,
            FoundKind::Pipe => self.handle_unsupported(path, "a named pipe cannot be kept")?,
            FoundKind::Device => self.handle_unsupported(path, "a device cannot be kept")?,
        }
        Ok(None)
    }

    fn fail(&mut self, folder: UnreadableFolder<'_>, entered: &EnteredFolder) -> Result<(), ScanError> {
        if entered.verdict.left_out && !folder.is_open {
            return Ok(());
        }
        let doing = if folder.is_open { "list" } else { "open the directory" };
        Err(ScanError::io(doing, self.folder, folder.path, folder.error))
    }

    /// Adds a subfolder. An ignored one is kept if a rule includes something in it again.
    fn leave(&mut self, path: &str, entered: EnteredFolder) {
        if path.is_empty() {
            return;
        }
        if entered.verdict.left_out {
            if self.count_kept() == entered.kept {
                // Everything in the directory is ignored, so record only the directory itself.
                self.found.ignored.truncate(entered.ignored);
                return;
            }
            self.found.ignored.remove(entered.ignored - 1);
        }
        self.found.others.push(TreeEntry { path: path.to_owned(), kind: TreeKind::Dir });
    }
}

impl Walk<'_> {
    fn enter(&self, verdict: IgnoreVerdict) -> EnteredFolder {
        EnteredFolder { verdict, kept: self.count_kept(), ignored: self.found.ignored.len() }
    }

    fn count_kept(&self) -> usize {
        self.found.files.len() + self.found.others.len()
    }

    /// Applies the ignore rules to an entry, and records it if it is left out.
    fn judge(
        &mut self,
        parent: &OpenFolder,
        name: &str,
        path: &str,
        is_folder: bool,
        above: IgnoreVerdict,
    ) -> IgnoreVerdict {
        if self.ignored.file().is_none() {
            return IgnoreVerdict::default();
        }
        let mut whole = if self.at.is_empty() { path.to_owned() } else { format!("{}/{path}", self.at) };
        let mut default_rule =
            default_ignore(parent, name, is_folder).filter(|why| !self.ignored.is_needed(&whole, why));
        let mut verdict = self.ignored.judge(&whole, is_folder, default_rule.is_some(), above);
        if !verdict.left_out && self.ignored.is_result(&whole) {
            verdict = IgnoreVerdict::LEFT_OUT;
            default_rule = Some(RESULTS);
        }
        if verdict.left_out {
            whole.push_str(if is_folder { "/" } else { "" });
            self.found.ignored.push(self.ignored.describe(whole, verdict, default_rule));
        }
        verdict
    }

    /// Checks the limits of a tree while walking, so that a huge folder is refused early.
    fn check(&self, path: &str) -> Result<(), ScanError> {
        let refuse = |source| Err(ScanError::Tree { folder: self.folder.to_owned(), source });
        let count = self.count_kept();
        if count >= MAX_ENTRIES {
            return refuse(TreeError::TooMany(count + 1));
        }
        check_path(path).or_else(refuse)
    }

    fn link(&mut self, folder: &OpenFolder, name: &str, path: String) -> Result<(), ScanError> {
        let target = read_link(folder, name)
            .map_err(|error| ScanError::io("read the link", self.folder, &path, error))?;
        let Some(target) = target else {
            return self.handle_unsupported(path, "the symbolic link's target is not UTF-8");
        };
        let target = self.relative(&path, &target).unwrap_or(target);
        self.found.others.push(TreeEntry { path, kind: TreeKind::Symlink { target } });
        Ok(())
    }

    /// Converts the absolute `target` of `link` to a relative one, so that it is valid wherever the tree is written.
    /// Returns `None` if the target is relative already or lies outside the folder.
    fn relative(&self, link: &str, target: &str) -> Option<String> {
        let target = Path::new(target);
        let inside = target.strip_prefix(&self.real).or_else(|_| target.strip_prefix(self.folder)).ok()?;
        if !target.is_absolute() {
            return None;
        }
        let up = "../".repeat(link.matches('/').count());
        let relative = format!("{up}{}", inside.to_str()?);
        Some(if relative.is_empty() { ".".into() } else { relative })
    }

    fn handle_unsupported(&mut self, path: String, reason: &'static str) -> Result<(), ScanError> {
        match self.unsupported {
            UnsupportedFiles::LeaveOut => {
                self.found.left_out.push((path, reason));
                Ok(())
            }
            UnsupportedFiles::Refuse => {
                Err(ScanError::Odd { path: self.folder.join(path), reason, ignore_file: self.ignored.file() })
            }
        }
    }

    fn bad_name(&mut self, prefix: &str, name: &OsStr) -> Result<(), ScanError> {
        match self.unsupported {
            UnsupportedFiles::LeaveOut => {
                let path = Path::new(prefix).join(name);
                self.found.left_out.push((path.to_string_lossy().into_owned(), "the name is not UTF-8"));
                Ok(())
            }
            UnsupportedFiles::Refuse => Err(ScanError::Name {
                folder: self.folder.join(prefix),
                name: name.to_owned(),
                ignore_file: self.ignored.file(),
            }),
        }
    }
}

/// Checks that the total size of `files` is at most `limit` bytes. The error lists the largest files.
pub(super) fn check_size(
    folder: &Path,
    files: &[FoundFile],
    limit: u64,
    ignore_file: Option<&'static str>,
) -> Result<(), ScanError> {
    let bytes = files.iter().fold(0_u64, |sum, file| sum.saturating_add(file.size));
    if bytes <= limit {
        return Ok(());
    }
    let mut largest: Vec<&FoundFile> = files.iter().collect();
    largest.compact_sort_by(|a, b| b.size.cmp(&a.size).then_with(|| a.path.cmp(&b.path)));
    largest.truncate(5);
    Err(ScanError::TooLarge {
        folder: folder.to_owned(),
        bytes,
        files: files.len(),
        limit,
        largest: LargestFiles(largest.into_iter().map(|file| (file.path.clone(), file.size)).collect()),
        ignore_file,
    })
}
