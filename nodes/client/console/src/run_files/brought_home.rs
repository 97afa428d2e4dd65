//! Remembers the results that `download --update` has written into a project, so that a new training does not resume
//! from them. The list is kept outside the project, which gets nothing but the run's files.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tidegate_client::user_folder;
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_os::env_vars::XDG_CACHE_HOME;
use tidegate_store::{Digest, is_backup_name};

/// The size and the modification time of a file or link, or `None` for a directory.
type Stamp = Option<(u64, SystemTime)>;

/// The endings of the words by which a command names the program that it executes.
const SCRIPT_EXTENSIONS: [&str; 5] = [".py", ".sh", ".ipynb", ".R", ".jl"];

/// The results in one project, by their relative paths.
#[derive(Default, Serialize, Deserialize)]
pub struct BroughtHome {
    #[serde(skip)]
    project: PathBuf,
    stamps: BTreeMap<String, Stamp>,
    /// The program that has written each result that is a save.
    saved_by: BTreeMap<String, String>,
}

impl BroughtHome {
    /// Reads the list of `project`, without the files that have been edited or deleted since.
    pub fn load(project: &Path) -> BroughtHome {
        let stored = locate(project).ok().and_then(|list| fs::read(list).ok());
        let BroughtHome { mut stamps, mut saved_by, .. } =
            stored.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        stamps.retain(|path, stamp| read_stamp(&project.join(path)) == Some(*stamp));
        saved_by.retain(|path, _| stamps.contains_key(path));
        BroughtHome { project: project.to_owned(), stamps, saved_by }
    }

    pub fn contains(&self, path: &str) -> bool {
        self.stamps.contains_key(path)
    }

    /// Adds what the project has at `path` now. `saved_by` is the program that has written it, if it is a save.
    pub fn add(&mut self, path: &str, saved_by: Option<&str>) {
        let Some(stamp) = read_stamp(&self.project.join(path)) else { return };
        self.stamps.insert(path.to_owned(), stamp);
        match saved_by {
            Some(program) => self.saved_by.insert(path.to_owned(), program.to_owned()),
            None => self.saved_by.remove(path),
        };
    }

    /// Returns the saves from which `job` would resume, because its own program has written them.
    pub fn list_saves(&self, job: &Value) -> BTreeSet<String> {
        let Some(program) = find_program(job) else { return BTreeSet::new() };
        let mut saves = self.list();
        saves.retain(|path| self.saved_by.get(path).is_some_and(|writer| writer == program));
        saves
    }

    pub fn save(&self) -> anyhow::Result<()> {
        let list = locate(&self.project)?;
        fs::create_dir_all(list.with_file_name(""))?;
        Ok(atomic_file::write(&list, serde_json::to_vec(self)?, PRIVATE, Durability::Unsynced)?)
    }

    /// Returns `true` if the user has a file at `path` that is no result, so that a run which has only written its code back
    /// must not replace it.
    pub fn has_own_file(&self, path: &str) -> bool {
        !self.contains(path) && self.project.join(path).is_file()
    }

    /// Returns the files, and the directories that have nothing else.
    pub fn list(&self) -> BTreeSet<String> {
        let mut results = BTreeSet::new();
        // In this order, a directory comes after its entries.
        for (path, stamp) in self.stamps.iter().rev() {
            let is_result = |entry: fs::DirEntry| {
                let name = entry.file_name().to_string_lossy().into_owned();
                is_backup_name(&name) || results.contains(&format!("{path}/{name}"))
            };
            let entries = || fs::read_dir(self.project.join(path));
            if stamp.is_some() || entries().is_ok_and(|entries| entries.flatten().all(is_result)) {
                results.insert(path.clone());
            }
        }
        results
    }
}

/// Returns the first script or module in the command of a job or of a sweep's trials, or else its first word.
pub fn find_program(job: &Value) -> Option<&str> {
    let command = job["command"].as_str().or(job["trial"]["command"].as_str())?;
    let words: Vec<&str> =
        command.split_whitespace().map(|word| word.trim_matches(['"', '\'', ';'])).collect();
    let script = words.iter().find(|word| SCRIPT_EXTENSIONS.iter().any(|ending| word.ends_with(ending)));
    let module = words.windows(2).find(|pair| pair[0] == "-m").map(|pair| &pair[1]);
    script.or(module).or(words.first()).map(|word| word.trim_start_matches("./"))
}

fn locate(project: &Path) -> anyhow::Result<PathBuf> {
    let name = Digest::of(project.canonicalize()?.as_os_str().as_encoded_bytes());
    Ok(user_folder(XDG_CACHE_HOME, ".cache")?.join("updates").join(format!("{name}.json")))
}

fn read_stamp(path: &Path) -> Option<Stamp> {
    let found = fs::symlink_metadata(path).ok()?;
    if found.is_dir() { Some(None) } else { Some(Some((found.len(), found.modified().ok()?))) }
}
