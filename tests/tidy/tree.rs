//! Reads the repository's files, without those that git ignores.

use std::{
    fs,
    path::{Path, PathBuf},
};

use ignore::WalkBuilder;

pub(crate) struct File {
    /// Relative to the repository's root, with `/`.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl File {
    /// Whether the file is code that users run, not a test, benchmark or example.
    pub(crate) fn is_production(&self) -> bool {
        let folders = ["tests/", "test/", "benches/", "examples/"];
        let auxiliary = folders
            .iter()
            .any(|folder| self.path.starts_with(folder) || self.path.contains(&format!("/{folder}")));
        !auxiliary && !self.path.ends_with("_test.rs")
    }

    /// Whether the file is source code of the core or of its types, which must both be pure.
    pub(crate) fn is_in_core(&self) -> bool {
        self.path.starts_with("scheduler/src/") || self.path.starts_with("scheduler/types/src/")
    }

    pub(crate) fn lines(&self) -> usize {
        self.text.lines().count()
    }

    /// Line numbers and text of all lines that are not comments.
    pub(crate) fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.text.lines().enumerate().map(|(index, line)| (index + 1, line));
        lines.filter(|(_, line)| !line.trim_start().starts_with("//"))
    }
}

pub(crate) fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    root.expect("the tests are a directory of the repository").to_owned()
}

/// All text files whose path has this ending, sorted by path.
pub(crate) fn files(ending: &str) -> Vec<File> {
    all().into_iter().filter(|file| file.path.ends_with(ending)).collect()
}

/// All text files, sorted by path.
pub(crate) fn all() -> Vec<File> {
    let root = root();
    let hidden_by_git = |name: &std::ffi::OsStr| name == ".git";
    let walk = WalkBuilder::new(&root)
        .hidden(false)
        .require_git(false)
        .git_global(false)
        .filter_entry(move |entry| !hidden_by_git(entry.file_name()))
        .build();
    let mut files: Vec<File> = walk
        .map(|entry| entry.expect("the repository's directories can be read"))
        .filter(|entry| entry.file_type().is_some_and(|kind| kind.is_file()))
        .filter_map(|entry| read(&root, entry.path()))
        .collect();
    assert!(
        files.len() > 100,
        "found only {} files: {} is not the repository's root",
        files.len(),
        root.display()
    );
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

/// `None` if the file is not text or was deleted meanwhile.
fn read(root: &Path, path: &Path) -> Option<File> {
    let text = String::from_utf8(fs::read(path).ok()?).ok()?;
    let path = path.strip_prefix(root).expect("it was found below the root").to_str()?.to_owned();
    Some(File { path, text })
}
