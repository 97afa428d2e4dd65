//! Keeps `download --update` from mixing two experiments: the saves of another one are set aside.

use super::local_files::SubmittedFiles;
use super::outputs::{DownloadOutput, OutputFiles};
use anyhow::Context as _;
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::{fs, io};
use tidegate_console::run_files::brought_home::BroughtHome;
use tidegate_console::run_files::rivals::{ProjectFiles, list_directory};
use tidegate_store::{
    DOWNLOAD_MARKER, FolderVisitor, LocalPaths, UnreadableFolder, WalkOrder, WalkedEntry, is_backup_name,
    is_placeholder, open_root, walk_folder,
};

/// The local paths at which a download has files or directories.
pub(super) struct DeliveredPaths(HashSet<PathBuf>);

impl DeliveredPaths {
    pub(super) fn list(found: &[DownloadOutput], trees: &[OutputFiles]) -> DeliveredPaths {
        let mut paths = HashSet::new();
        for (output, files) in found.iter().zip(trees) {
            let local = LocalPaths::of(&files.tree);
            paths.extend(output.place.ancestors().map(fold_case));
            paths.extend(
                files
                    .tree
                    .entries()
                    .iter()
                    .map(|entry| fold_case(&output.place.join(local.get(&entry.path)))),
            );
        }
        DeliveredPaths(paths)
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        self.0.contains(&fold_case(path))
    }
}

/// On these systems, names that differ only in case are one file.
fn fold_case(path: &Path) -> PathBuf {
    if cfg!(any(windows, target_os = "macos")) {
        path.to_string_lossy().to_lowercase().into()
    } else {
        path.to_owned()
    }
}

/// The entries of a local directory that are another experiment's.
pub(super) struct Leftovers {
    pub(super) directory: PathBuf,
    /// Their paths in `directory`.
    pub(super) paths: Vec<PathBuf>,
    /// The new directory that keeps them. Within `directory`, a program could take them for its latest save.
    pub(super) backup: PathBuf,
}

impl Leftovers {
    /// Finds all that a checkpoint's directory has besides it, and the rivals of the other files.
    pub(super) fn find_all(
        found: &[DownloadOutput],
        trees: &[OutputFiles],
        submitted: &SubmittedFiles,
        delivered: &DeliveredPaths,
    ) -> anyhow::Result<Vec<Leftovers>> {
        let results = BroughtHome::load(&submitted.folder).list();
        let results: HashSet<PathBuf> = results.iter().map(|path| submitted.folder.join(path)).collect();
        let mut all = Vec::new();
        for (output, files) in found.iter().zip(trees) {
            let place = &output.place;
            if output.is_checkpoint && place.is_dir() {
                let paths = LeftoverSearch::run(place, delivered)
                    .with_context(|| format!("cannot list {}; nothing was replaced", place.display()))?;
                all.push(Leftovers {
                    backup: choose_backup(place, delivered)?,
                    directory: place.clone(),
                    paths,
                });
            } else if output.is_written() {
                let replaced: HashSet<&PathBuf> = output.replaced.iter().collect();
                let project = ProjectFiles {
                    list: &|directory| list_directory(&place.join(directory)),
                    is_result: &|path| results.contains(&place.join(path)),
                    is_replaced: &|path| replaced.contains(&place.join(path)),
                };
                for (inner, names) in project.find_rivals(&files.tree, &submitted.started) {
                    // The empty name makes the backup of the top directory a hidden one within it.
                    let directory = place.join(inner);
                    let paths = names
                        .into_iter()
                        .map(PathBuf::from)
                        .filter(|name| !delivered.contains(&directory.join(name)));
                    all.push(Leftovers {
                        backup: choose_backup(&directory, delivered)?,
                        paths: paths.collect(),
                        directory,
                    });
                }
            }
        }

        all.retain(|leftovers| !leftovers.paths.is_empty());
        for leftovers in &mut all {
            leftovers.paths.sort();
        }
        Ok(all)
    }

    pub(super) fn covers(&self, path: &Path) -> bool {
        path.strip_prefix(&self.directory)
            .is_ok_and(|inner| self.paths.iter().any(|moved| inner.starts_with(moved)))
    }

    pub(super) fn move_aside(&self) -> anyhow::Result<()> {
        for path in &self.paths {
            let from = self.directory.join(path);
            let to = self.backup.join(path);
            let moved = fs::create_dir_all(to.with_file_name("")).and_then(|()| fs::rename(&from, &to));
            moved.with_context(|| format!("cannot move {} to {}", from.display(), to.display()))?;
        }
        Ok(())
    }
}

/// Finds the paths in `top` that a download does not deliver.
struct LeftoverSearch<'a> {
    top: &'a Path,
    delivered: &'a DeliveredPaths,
    paths: Vec<PathBuf>,
}

impl LeftoverSearch<'_> {
    fn run(top: &Path, delivered: &DeliveredPaths) -> io::Result<Vec<PathBuf>> {
        let mut search = LeftoverSearch { top, delivered, paths: Vec::new() };
        walk_folder(&open_root(top)?, WalkOrder::DepthFirst, (), &mut search)?;
        Ok(search.paths)
    }
}

impl FolderVisitor for LeftoverSearch<'_> {
    type Context = ();
    type Error = io::Error;

    fn visit(&mut self, entry: &WalkedEntry<'_>, _above: &()) -> io::Result<Option<()>> {
        let path = entry.exact_path();
        if self.delivered.contains(&self.top.join(&path)) {
            return Ok(entry.inspect()?.is_dir().then_some(()));
        }
        let name = entry.name.to_string_lossy();
        if !is_backup_name(&name) && !is_placeholder(&name) && ![DOWNLOAD_MARKER, ".git"].contains(&&*name) {
            self.paths.push(path);
        }
        Ok(None)
    }

    fn fail(&mut self, folder: UnreadableFolder<'_>, _context: &()) -> io::Result<()> {
        Err(folder.error)
    }
}

fn choose_backup(directory: &Path, delivered: &DeliveredPaths) -> anyhow::Result<PathBuf> {
    // A link may lead to another file system, to which nothing can be renamed from here.
    let real = if directory.is_symlink() { directory.canonicalize()? } else { directory.to_owned() };
    let mut candidates = (1_u64..).map(|number| super::local_files::name_backup(&real, number));
    let is_free = |path: &PathBuf| fs::symlink_metadata(path).is_err() && !delivered.contains(path);
    Ok(candidates.find(is_free).expect("a directory has fewer entries than there are numbers"))
}
