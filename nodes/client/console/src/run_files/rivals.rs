//! Finds the files of a project that a program would confuse with a run's results, because they are another experiment's
//! version of them. All others stay beside the results, as they would on one disk.

use super::StartingFiles;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use tidegate_store::checkpoint::{has_tensor_extension, step_directory};
use tidegate_store::{FolderTree, TreeEntry, TreeKind, is_backup_name, is_placeholder};

/// The extensions of models, besides those of a training's saves.
const MODEL_EXTENSIONS: [&str; 4] = ["bin", "h5", "onnx", "gguf"];

/// A project into which the files of a run are laid. Its paths are relative to the run's working directory.
pub struct ProjectFiles<'a> {
    /// Returns the names in a directory, each with whether it is a directory.
    pub list: &'a dyn Fn(&str) -> Vec<(String, bool)>,
    /// Tells whether an update has written a path.
    pub is_result: &'a dyn Fn(&str) -> bool,
    /// Tells whether the run's version of a file takes the place of another.
    pub is_replaced: &'a dyn Fn(&str) -> bool,
}

impl ProjectFiles<'_> {
    /// Returns the names of the rivals of `written`, by directory. What the run has `started` with is never one.
    pub fn find_rivals(
        &self,
        written: &FolderTree,
        started: &StartingFiles,
    ) -> BTreeMap<String, Vec<String>> {
        let mut directories: BTreeMap<&str, Vec<&TreeEntry>> = BTreeMap::new();
        for entry in written.entries() {
            directories.entry(split(&entry.path).0).or_default().push(entry);
        }

        let mut rivals: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (directory, entries) in directories {
            let name_series =
                |entry: &&TreeEntry| name_series(split(&entry.path).1, entry.kind == TreeKind::Dir);
            let series: BTreeSet<String> = entries.iter().filter_map(name_series).collect();
            let is_step = step_directory(&format!("{directory}/")).is_some();
            let overwrites = |entry: &&TreeEntry| {
                entry.kind != TreeKind::Dir
                    && (self.is_result)(&entry.path)
                    && (self.is_replaced)(&entry.path)
            };
            let is_taken_over = !directory.is_empty() && entries.iter().any(overwrites);

            for (name, is_directory) in (self.list)(directory) {
                let path = join(directory, &name);
                let is_known = written.get(&path).is_some() || started.may_have(&path);
                let is_version =
                    self::name_series(&name, is_directory).is_some_and(|own| series.contains(&own));
                let is_rival = is_step || is_version || is_taken_over && (self.is_result)(&path);
                if is_rival && !is_known && !is_backup_name(&name) && !is_placeholder(&name) {
                    rivals.entry(directory.to_owned()).or_default().push(name);
                }
            }
        }
        rivals
    }
}

/// Returns `true` if `path` is a model or a step directory, or lies in one.
pub fn is_save(path: &str, is_directory: bool) -> bool {
    name_series(split(path).1, is_directory).is_some() || step_directory(path).is_some()
}

/// Returns what the versions of a save or a model have in common: their name without numbers and extension. Returns `None`
/// for other files.
fn name_series(name: &str, is_directory: bool) -> Option<String> {
    let stem = if is_directory {
        step_directory(&format!("{name}/")).map(|_| name)
    } else {
        let (stem, extension) = name.rsplit_once('.')?;
        (has_tensor_extension(name) || MODEL_EXTENSIONS.contains(&extension)).then_some(stem)
    };
    Some(stem?.replace(|letter: char| letter.is_ascii_digit(), ""))
}

/// Lists a local directory for [`ProjectFiles::list`].
pub fn list_directory(directory: &Path) -> Vec<(String, bool)> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path().is_dir()))).collect()
}

pub fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

pub fn join(directory: &str, name: &str) -> String {
    format!("{directory}/{name}").trim_matches('/').to_owned()
}
