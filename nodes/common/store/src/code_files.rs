//! Separates a run's results from the files of its code, such as the outputs of an earlier run.
//!
//! Before the command starts, the version of each code file is noted. A file that the command writes, copies or
//! replaces has another, with one exception: `cp -p` onto a *twin*, a file with the same size and modification time. So the
//! content of small twins is noted too.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, Metadata};
use std::io::{self, Read};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::scan::is_placeholder;
use crate::tree::{FolderTree, TreeEntry, TreeKind};
use crate::{Digest, EntryMetadata, FileVersion, OpenFolder, beneath, has_vanished, hash_reader};

/// The size of the largest twin whose content is compared. Each scan of a running command may repeat that.
const MAX_TWIN_BYTES: u64 = 1 << 20;

/// The files and links of a run's code as they were before its command started, and its empty directories, whose paths
/// end with `/`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CodeFiles(BTreeMap<String, NotedFile>);

/// The inode, size and modification time of a file, whether it is executable, and the content of a twin. The last two are
/// missing in the lists of layers, and in those of 0.6.0.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct NotedFile(u64, u64, i64, i64, #[serde(default)] Option<bool>, #[serde(default)] Option<Digest>);

impl NotedFile {
    fn of(found: EntryMetadata) -> NotedFile {
        let FileVersion { inode, size, modified } = found.version;
        NotedFile(inode, size, modified.0, modified.1, Some(found.is_executable()), None)
    }

    fn version(self) -> FileVersion {
        FileVersion { inode: self.0, size: self.1, modified: (self.2, self.3) }
    }

    fn matches(self, found: EntryMetadata) -> bool {
        self.version() == found.version && self.4.is_none_or(|executable| executable == found.is_executable())
    }

    fn content(self) -> Option<Digest> {
        self.5
    }
}

impl CodeFiles {
    /// Records the files of `tree`, which was written to `work`. Their times must be in the past.
    ///
    /// # Errors
    /// When a file cannot be looked at.
    pub fn note(tree: &FolderTree, work: &Path) -> io::Result<CodeFiles> {
        let note = |entry: &TreeEntry| {
            let found = fs::symlink_metadata(work.join(&entry.path))?;
            Ok((entry.path.clone(), NotedFile::of((&found).into())))
        };
        let files = tree.entries().iter().filter(|entry| entry.kind != TreeKind::Dir);
        let mut code = files.map(note).collect::<io::Result<_>>().map(CodeFiles)?;
        for entry in tree.entries().iter().rev().filter(|entry| entry.kind == TreeKind::Dir) {
            code.add_directory(&entry.path);
        }
        code.note_twins(tree);
        Ok(code)
    }

    fn note_twins(&mut self, tree: &FolderTree) {
        let mut groups: HashMap<_, Vec<(&str, Digest)>> = HashMap::new();
        for entry in tree.entries() {
            if let TreeKind::File { digest, size: size @ ..=MAX_TWIN_BYTES, .. } = entry.kind {
                let modified = self.0[&entry.path].version().modified;
                groups.entry((size, modified)).or_default().push((&entry.path, digest));
            }
        }

        let differs = |group: &Vec<(&str, Digest)>| group.iter().any(|(_, digest)| *digest != group[0].1);
        for (path, digest) in groups.into_values().filter(differs).flatten() {
            self.0.entry(path.to_owned()).and_modify(|noted| noted.5 = Some(digest));
        }
    }

    /// Records that the file at `path` was replaced, even if the new one has got the inode, size and time of the old one.
    pub fn note_replaced(&mut self, path: &str) {
        if let Some(noted) = self.0.get_mut(path) {
            *noted = NotedFile::default();
        }
    }

    /// Returns `true` if the file at `path` below `work` is a twin and no longer has its content. One that cannot be read
    /// could not be stored either, so it counts as unchanged.
    pub fn has_overwritten_twin(&self, work: &OpenFolder, path: &str) -> bool {
        let Some(content) = self.0.get(path).and_then(|noted| noted.content()) else { return false };
        let hashed =
            beneath::open_file_at(work, path).and_then(|file| hash_reader(&mut file.take(MAX_TWIN_BYTES)));
        hashed.is_ok_and(|(digest, _)| digest != content)
    }

    /// Records that the directory at `path` came with the code, even if it is empty.
    pub fn add_directory(&mut self, path: &str) {
        if !self.has_directory(path) {
            self.0.insert(format!("{path}/"), Default::default());
        }
    }

    /// Returns `true` if the directory at `path` came with the code.
    pub fn has_directory(&self, path: &str) -> bool {
        self.list_below(path).next().is_some()
    }

    /// Returns the paths of the files and empty directories at or below the directory `path`.
    pub fn list_below(&self, path: &str) -> impl Iterator<Item = &str> {
        let prefix = format!("{path}/");
        let from_prefix = self.0.range(prefix.clone()..).map(|(known, _)| known.as_str());
        from_prefix.take_while(move |known| known.starts_with(&prefix))
    }

    pub fn contains(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    /// Returns the number of files and empty directories.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Records one more file that does not count as a result unless it changes.
    pub fn add(&mut self, path: &str, found: &Metadata) {
        self.0.insert(path.to_owned(), NotedFile::of(found.into()));
    }

    /// Forgets the files at or below `path`, which the command will not see.
    pub fn remove(&mut self, path: &str) {
        if self.0.remove(path).is_none() {
            self.0.retain(|known, _| !Path::new(known).starts_with(path));
        }
    }

    /// Returns the paths of the files that `work` no longer has, and, with a trailing `/`, of their directories that are
    /// gone too. Git's own files are left out, because git repacks them at will.
    pub fn find_deleted(&self, work: &Path) -> BTreeSet<String> {
        let inspect = |path: &str| fs::symlink_metadata(work.join(path));
        let is_absent = |error: io::Error| has_vanished(&error);
        let mut deleted = BTreeSet::new();
        for path in self.0.keys().filter(|path| !path.split('/').any(|name| name == ".git")) {
            let bare = path.trim_end_matches('/');
            let was_directory = bare != path;
            if !inspect(bare).map_or_else(is_absent, |found| found.is_dir() != was_directory) {
                continue;
            }
            deleted.insert(path.clone());
            for (end, _) in bare.rmatch_indices('/') {
                let is_gone = inspect(&path[..end]).map_or_else(is_absent, |found| found.is_file());
                if !is_gone || !deleted.insert(path[..=end].to_owned()) {
                    break;
                }
            }
        }
        deleted
    }

    /// Returns the files of both records.
    #[must_use]
    pub fn merge(mut self, other: CodeFiles) -> CodeFiles {
        self.0.extend(other.0);
        self
    }

    /// Returns `true` if the file at `path`, with the metadata `found`, came with the code and shows no change.
    pub fn has_unchanged(&self, path: &str, found: impl Into<EntryMetadata>) -> bool {
        let found = found.into();
        // Before a run writes into a linked directory of the checkout, its layer replaces that link with one for each entry.
        let is_below_link = || path.match_indices('/').any(|(end, _)| self.0.contains_key(&path[..end]));
        self.0.get(path).is_some_and(|noted| noted.matches(found)) || (found.is_symlink() && is_below_link())
    }
}

/// Removes unchanged code files, and folders that have only such files, from `entries`. Returns the number of these files,
/// without placeholders that only make git keep a directory.
pub fn leave_out_code_files(code: &CodeFiles, work: &Path, entries: &mut Vec<TreeEntry>) -> usize {
    let is_unchanged = |entry: &TreeEntry| {
        let has_content = |content| matches!(entry.kind, TreeKind::File { digest, .. } if digest == content);
        code.0.get(&entry.path).is_some_and(|noted| noted.content().is_none_or(has_content))
            && fs::symlink_metadata(work.join(&entry.path))
                .is_ok_and(|found| code.has_unchanged(&entry.path, &found))
    };
    let mut code_only = BTreeSet::new();
    let mut with_results = BTreeSet::new();
    let mut unchanged = BTreeSet::new();
    for entry in entries.iter().filter(|entry| entry.kind != TreeKind::Dir) {
        let folders = if is_unchanged(entry) {
            unchanged.insert(entry.path.clone());
            &mut code_only
        } else {
            &mut with_results
        };
        add_parents(folders, &entry.path);
    }
    // Empty folders and their parents are kept.
    for entry in entries.iter().filter(|entry| entry.kind == TreeKind::Dir) {
        if !code_only.contains(&entry.path) {
            add_parents(&mut with_results, &entry.path);
        }
    }
    entries.retain(|entry| {
        let has_only_code = code_only.contains(&entry.path) && !with_results.contains(&entry.path);
        !unchanged.contains(&entry.path) && !has_only_code
    });
    unchanged.iter().filter(|path| !is_placeholder(beneath::split(path).1)).count()
}

/// Adds all parent folders of a path.
fn add_parents(folders: &mut BTreeSet<String>, path: &str) {
    let mut folder = beneath::split(path).0;
    while !folder.is_empty() && folders.insert(folder.to_owned()) {
        folder = beneath::split(folder).0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FileTimes, ScanOptions, scan_folder};

    #[test]
    fn a_list_with_only_inodes_sizes_and_times_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let found = file.as_file().metadata().unwrap();
        let FileVersion { inode, size, modified } = FileVersion::of(&found);
        let list = BTreeMap::from([
            ("same", (inode, size, modified.0, modified.1)),
            ("other", (inode, size + 1, modified.0, modified.1)),
        ]);

        let code: CodeFiles = rmp_serde::from_slice(&rmp_serde::to_vec_named(&list).unwrap()).unwrap();
        assert!(code.has_unchanged("same", &found) && !code.has_unchanged("other", &found));
    }

    #[test]
    fn unchanged_code_files_are_left_out_of_the_results() {
        let temp = tempfile::tempdir().unwrap();
        let at = |path: &str| temp.path().join(path);
        for folder in ["outputs/old", "outputs/both", "outputs/new"] {
            fs::create_dir_all(at(folder)).unwrap();
        }
        for file in [
            "outputs/same",
            "outputs/changed",
            "outputs/old/1",
            "outputs/both/1",
            "outputs/.gitkeep",
            "src.py",
        ] {
            fs::write(at(file), "x").unwrap();
        }
        let tree = scan_folder(temp.path(), &ScanOptions::output(1000)).unwrap().tree;
        FileTimes::just_before_now(&tree).apply(&tree, temp.path()).unwrap();
        let code = CodeFiles::note(&tree, temp.path()).unwrap();
        // A file that is rewritten with the same content still counts as a result.
        fs::write(at("outputs/changed"), "x").unwrap();
        fs::write(at("outputs/both/2"), "x").unwrap();
        let copied = fs::metadata(at("outputs/same")).unwrap().modified().unwrap();
        fs::write(at("outputs/copy"), "x").unwrap();
        fs::File::options().write(true).open(at("outputs/copy")).unwrap().set_modified(copied).unwrap();

        let scanned = scan_folder(temp.path(), &ScanOptions::output(1000)).unwrap();
        let mut entries = scanned.tree.entries().to_vec();
        assert_eq!(leave_out_code_files(&code, temp.path(), &mut entries), 4);
        let left: Vec<&str> = entries.iter().map(|entry| entry.path.as_str()).collect();
        let wanted =
            ["outputs", "outputs/both", "outputs/both/2", "outputs/changed", "outputs/copy", "outputs/new"];
        assert_eq!(left, wanted);
    }
}
