//! Reads what is installed in an existing virtual or conda environment, without executing anything in it.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::{Digest, FolderTree, is_recreated};

/// The maximum number of files and directories in a fingerprint.
const MAX_ENTRIES: usize = 100_000;
const MAX_TEXT_BYTES: u64 = 64 << 10;
/// The directories at the top of a project that hold results. `tidegate_checkout.py` gives a run none of them.
const RESULTS: [&str; 6] = ["outputs", "logs", "multirun", "mlruns", "wandb", "lightning_logs"];
const IGNORED_ENDINGS: [&str; 4] = [".pyc", ".log", ".out", ".swp"];

/// Why it is not known whether the packages of an environment have changed.
#[derive(Debug, thiserror::Error)]
pub enum UnknownPackages {
    #[error("{} cannot be read: {error}", path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("it has more than {MAX_ENTRIES} files with those in {}", .0.display())]
    TooMany(PathBuf),
    #[error("it also uses the system's packages")]
    SystemPackages,
}

/// The packages of an existing virtual or conda environment.
#[derive(Debug)]
pub struct PythonEnvironment {
    root: PathBuf,
    /// The entries of `site-packages` and `conda-meta`.
    entries: Vec<PathBuf>,
    /// The real paths of the projects that are installed in editable mode, and of the directories in `.pth` files.
    editables: BTreeSet<PathBuf>,
}

impl PythonEnvironment {
    /// Lists the packages of the environment at `root`.
    ///
    /// # Errors
    /// When the environment cannot be read.
    pub fn read(root: &Path) -> Result<PythonEnvironment, UnknownPackages> {
        let root = root.canonicalize().map_err(to_unreadable(root))?;
        let mut entries = list_entries(&root.join("conda-meta"))?;
        for python in list_entries(&root.join("lib"))?.iter().filter(|path| !path.is_symlink()) {
            entries.extend(list_entries(&python.join("site-packages"))?);
        }
        let (mut projects, mut sources) = (Vec::new(), Vec::new());
        for entry in &entries {
            match entry.extension().and_then(|ending| ending.to_str()) {
                Some("dist-info") => {
                    projects.extend(parse_editable(&read_text(&entry.join("direct_url.json"))?))
                }
                // The first line has the sources, and the second one the way from there to the project.
                Some("egg-link") => projects.push(read_text(entry)?.lines().collect()),
                // Comments and imports name no directory, and so drop out below.
                Some("pth") => sources
                    .extend(read_text(entry)?.lines().map(|line| entry.with_file_name(line.trim_end()))),
                _ => {}
            }
        }
        let mut editables: BTreeSet<PathBuf> =
            projects.iter().filter_map(|path| path.canonicalize().ok()).collect();
        for source in sources.iter().filter_map(|path| path.canonicalize().ok()) {
            if !source.starts_with(&root) && !editables.iter().any(|project| source.starts_with(project)) {
                editables.insert(source);
            }
        }
        Ok(PythonEnvironment { root, entries, editables })
    }

    /// Returns `true` if an editable project is in the real path `checkout`, but not in the environment itself.
    pub fn has_editable_in(&self, checkout: &Path) -> bool {
        self.editables.iter().any(|project| self.is_in_checkout(project, checkout))
    }

    fn is_in_checkout(&self, project: &Path, checkout: &Path) -> bool {
        project.starts_with(checkout) && !project.starts_with(&self.root)
    }

    /// Returns a digest that changes with every install, and with every write to a file of an editable project. `uploaded`
    /// is a checkout with its upload, whose files a run reads from its own copy.
    ///
    /// The digest covers change times instead of contents. A queued run imports a library as it is when the run starts, so
    /// undoing an edit must not bring back the digest under which that run's result is stored.
    ///
    /// # Errors
    /// When a change could go unnoticed.
    pub fn compute_fingerprint(
        &self,
        uploaded: Option<(&Path, &FolderTree)>,
    ) -> Result<Digest, UnknownPackages> {
        let settings = read_text(&self.root.join("pyvenv.cfg"))?;
        if settings.to_lowercase().replace(' ', "").contains("include-system-site-packages=true") {
            return Err(UnknownPackages::SystemPackages);
        }
        let mut stamps = PackageStamps { bytes: settings.into_bytes(), ..PackageStamps::default() };
        for entry in self.entries.iter().filter(|entry| !entry.ends_with("__pycache__")) {
            // An install rewrites a package's `RECORD`. The time of a directory also changes with Python's caches.
            let file = if entry.is_dir() { entry.join("RECORD") } else { entry.clone() };
            stamps.add(&file, file.metadata().ok().as_ref());
        }
        for project in &self.editables {
            if uploaded.is_none_or(|(checkout, _)| !self.is_in_checkout(project, checkout)) {
                stamps.add_project(project, &FolderTree::default())?;
            }
        }
        uploaded.into_iter().try_for_each(|(checkout, tree)| stamps.add_project(checkout, tree))?;
        Ok(Digest::of(&stamps.bytes))
    }
}

#[derive(Default)]
struct PackageStamps {
    bytes: Vec<u8>,
    entries: usize,
}

impl PackageStamps {
    fn add(&mut self, path: &Path, found: Option<&Metadata>) {
        let stamp = found.map(|found| {
            // uv links files from its cache, and each further link sets their change time.
            let changed = (found.nlink() == 1).then(|| (found.ctime(), found.ctime_nsec()));
            (found.len(), found.mtime(), found.mtime_nsec(), changed)
        });
        self.bytes.extend(Digest::of(format!("{} {stamp:?}", path.display()).as_bytes()).as_bytes());
    }

    fn add_project(&mut self, project: &Path, uploaded: &FolderTree) -> Result<(), UnknownPackages> {
        let found = project.metadata().map_err(to_unreadable(project))?;
        if !found.is_dir() {
            self.add(project, Some(&found));
            return Ok(());
        }
        let root = OwnedFd::from(File::open(project).map_err(to_unreadable(project))?);
        let mut visited = BTreeSet::from([(found.dev(), found.ino())]);
        let mut directories = vec![project.to_owned()];
        while let Some(directory) = directories.pop() {
            let entries = list_entries(&directory)?;
            self.entries += entries.len();
            if self.entries > MAX_ENTRIES {
                return Err(UnknownPackages::TooMany(project.to_owned()));
            }
            for entry in entries {
                let path = entry.strip_prefix(project).unwrap_or(&entry).to_string_lossy().into_owned();
                // A broken link has no metadata, and counts by its name.
                let found = entry.metadata().ok();
                if let Some(found) = found.as_ref().filter(|found| found.is_dir()) {
                    let is_result = RESULTS.contains(&path.as_str()) && !entry.join("__init__.py").exists();
                    if !is_result && !is_recreated(&root, &path) && visited.insert((found.dev(), found.ino()))
                    {
                        directories.push(entry);
                    }
                } else if uploaded.get(&path).is_none()
                    && !IGNORED_ENDINGS.iter().any(|end| path.ends_with(end))
                {
                    self.add(&entry, found.as_ref());
                }
            }
        }
        Ok(())
    }
}

fn to_unreadable(path: &Path) -> impl Fn(io::Error) -> UnknownPackages {
    move |error| UnknownPackages::Unreadable { path: path.to_owned(), error }
}

/// Returns the sorted entries of `directory`, or none if there is no such directory.
fn list_entries(directory: &Path) -> Result<Vec<PathBuf>, UnknownPackages> {
    let entries = match fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(Vec::new());
        }
        entries => entries.map_err(to_unreadable(directory))?,
    };
    let paths: io::Result<BTreeSet<PathBuf>> =
        entries.take(MAX_ENTRIES + 1).map(|entry| Ok(entry?.path())).collect();
    let paths = paths.map_err(to_unreadable(directory))?;
    if paths.len() > MAX_ENTRIES {
        return Err(UnknownPackages::TooMany(directory.to_owned()));
    }
    Ok(paths.into_iter().collect())
}

/// Returns the beginning of the file at `path`, or nothing if that is not a regular file.
fn read_text(path: &Path) -> Result<String, UnknownPackages> {
    let mut bytes = Vec::new();
    if path.is_file() {
        File::open(path)
            .and_then(|file| file.take(MAX_TEXT_BYTES).read_to_end(&mut bytes))
            .map_err(to_unreadable(path))?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the directory in the text of a `direct_url.json` (PEP 610), if the package is editable.
fn parse_editable(text: &str) -> Option<PathBuf> {
    let origin: serde_json::Value = serde_json::from_str(text).ok()?;
    let url = origin["url"].as_str().filter(|_| origin["dir_info"]["editable"] == true)?;
    let path = percent_encoding::percent_decode_str(url.strip_prefix("file://")?).collect();
    Some(std::ffi::OsString::from_vec(path).into())
}
