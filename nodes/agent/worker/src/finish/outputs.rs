//! Collects what a command wrote, as trees: its working directory, and the outputs that its job names.

use std::{fs, io, path::Path};

use tidegate_store::{CodeFiles, Digest, FolderTree, TreeError, leave_out_code_files};
use tidegate_wire::note::Note;

use super::tree_collector::TreeCollector;
use crate::{
    folder::{AttemptFolder, KEPT_FOLDERS, remove_beneath},
    link::{ContentSource, UploadContents},
    workdir::{WorkdirScan, is_output},
};

/// The error for a folder whose files do not form a valid tree.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FolderNotKept {
    #[error("the working directory was not kept: {0}")]
    Default(TreeError),
    #[error("`{shown}` was not kept: {error}")]
    Named { shown: String, error: TreeError },
}

/// Returns those of `outputs` and `logs` that exist, and are not empty folders.
pub(super) fn not_empty(folder: &AttemptFolder) -> Vec<&'static str> {
    let mut rest = Vec::new();
    for kept in KEPT_FOLDERS {
        match folder.is_empty(kept) {
            Ok(true) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // Keep the folder on any other error, which the later scan reports.
            Ok(false) | Err(_) => rest.push(kept),
        }
    }
    rest
}

/// A folder whose files are among the contents to store.
pub(super) struct CollectedTree {
    pub(super) tree: FolderTree,
    pub(super) has_lost_files: bool,
}

/// Adds the folders `rest`, which are `outputs` and `logs` unless they are empty, to the contents to store, as one tree
/// with the other `changes`.
pub(super) fn collect_default(
    folder: &AttemptFolder,
    rest: &[&str],
    changes: &WorkdirScan,
    code: &CodeFiles,
    contents: &mut UploadContents,
    notes: &mut Vec<Note>,
) -> Result<CollectedTree, FolderNotKept> {
    let mut collector = TreeCollector::default();
    for kept in rest {
        let place = folder.work().join(kept);
        if fs::symlink_metadata(&place).is_ok_and(|found| !found.is_dir()) {
            collector.add_files(&folder.work(), &[(*kept).to_owned()], contents);
        } else {
            collector.add_folder(kept);
            collector.add(&place, kept, contents);
        }
    }
    let paths = changes.written.iter().map(|entry| &entry.path);
    let beside: Vec<String> = paths.filter(|path| !is_output(path)).cloned().collect();
    collector.add_files(&folder.work(), &beside, contents);
    collector.add_links_between_folders(&folder.work());
    for (path, reason) in &changes.lost {
        if !is_output(path.trim_start_matches("./")) {
            collector.lose(path, reason);
        }
    }
    for path in &changes.mounts {
        collector.leave_out(path, "it is a mount of a remote file system");
    }

    let has_lost_files = collector.has_lost_files();
    let mut entries = collector.finish("", notes);
    let brought = leave_out_code_files(code, &folder.work(), &mut entries);
    if brought > 0 {
        notes.push(Note::detail(format!(
            "{brought} files of outputs/ and logs/ came with the code and have not changed: they are not part of the results"
        )));
    }
    notes.extend(entries.iter().find_map(|entry| mlflow_store(&entry.path)).map(|store| {
        Note::detail(format!(
            "`{store}` is an MLflow store of the script's own, so its metrics are not in Tidegate; download the run, and \
             import the store in Python with `tidegate.Client().import_mlflow(PATH)`"
        ))
    }));
    Ok(CollectedTree { tree: FolderTree::new(entries).map_err(FolderNotKept::Default)?, has_lost_files })
}

/// Deletes the `scratch` paths that are in `outputs` or `logs`, since those two are collected whole.
pub(super) fn remove_scratch(folder: &AttemptFolder, scratch: &[String]) -> io::Result<()> {
    for path in scratch.iter().filter(|path| is_output(path)) {
        remove_beneath(&folder.work(), path)?;
    }
    Ok(())
}

/// Returns the path of the MLflow store that contains the file at `path`, if the file describes a run there or is the
/// store's database.
fn mlflow_store(path: &str) -> Option<&str> {
    let Some(run) = path.strip_suffix("/meta.yaml") else {
        return Path::new(path).ends_with("mlflow.db").then_some(path);
    };
    run.rsplitn(3, '/').nth(2).filter(|store| Path::new(store).ends_with("mlruns"))
}

/// Adds an output that the job names, as a tree.
pub(super) fn collect_named(
    name: &str,
    folder: &AttemptFolder,
    contents: &mut UploadContents,
    notes: &mut Vec<Note>,
) -> Result<CollectedTree, FolderNotKept> {
    let path = folder.output(name);
    let found = fs::symlink_metadata(&path);
    if !found.as_ref().is_ok_and(fs::Metadata::is_dir) {
        let has_lost_files = !found.is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        notes.extend(has_lost_files.then(|| {
            Note::incomplete(format!(
                "the command has replaced the directory of output `{name}`; write into it instead"
            ))
        }));
        return Ok(CollectedTree { tree: FolderTree::default(), has_lost_files });
    }
    let mut collector = TreeCollector::default();
    collector.add(&path, "", contents);
    let has_lost_files = collector.has_lost_files();
    let tree = FolderTree::new(collector.finish(&format!("{name}/"), notes));
    let tree = tree.map_err(|error| FolderNotKept::Named { shown: name.to_owned(), error })?;
    Ok(CollectedTree { tree, has_lost_files })
}

pub(super) fn add_blob(bytes: Vec<u8>, contents: &mut UploadContents) -> Digest {
    let digest = Digest::of(&bytes);
    contents.add(digest, bytes.len() as u64, ContentSource::Memory(bytes.into()));
    digest
}

#[cfg(test)]
mod tests {
    use std::os::unix::{
        fs::{PermissionsExt, symlink},
        net::UnixListener,
    };

    use tidegate_types::ids::Fence;

    use super::*;
    use crate::folder::WorkerFolder;

    fn folder(temp: &Path) -> AttemptFolder {
        let folder = WorkerFolder::open(temp).unwrap().attempt(Fence(1));
        folder.make().unwrap();
        folder.make_kept().unwrap();
        folder
    }

    #[test]
    fn empty_folders_are_not_stored() {
        let temp = tempfile::tempdir().unwrap();
        let folder = folder(temp.path());
        let (mut contents, mut notes) = (UploadContents::default(), Vec::new());
        for _ in 0..2 {
            assert!(not_empty(&folder).is_empty());
            let (changes, code) = Default::default();
            let found = collect_default(&folder, &[], &changes, &code, &mut contents, &mut notes).unwrap();
            assert!(found.tree.entries().is_empty());
        }
        assert!(contents.bytes() == 0 && notes.is_empty());
    }

    #[test]
    fn outputs_are_stored_as_one_tree_with_notes_for_skipped_files() {
        let temp = tempfile::tempdir().unwrap();
        let folder = folder(temp.path());
        let outputs = folder.work().join("outputs");
        fs::create_dir(outputs.join("deep")).unwrap();
        fs::write(outputs.join("deep/model"), "weights").unwrap();
        fs::write(outputs.join("closed"), "c").unwrap();
        fs::set_permissions(outputs.join("closed"), fs::Permissions::from_mode(0o000)).unwrap();
        symlink("deep/model", outputs.join("inside")).unwrap();
        symlink("/etc/passwd", outputs.join("outside")).unwrap();
        let _socket = UnixListener::bind(outputs.join("socket")).unwrap();
        fs::remove_dir(folder.work().join("logs")).unwrap();
        fs::write(folder.work().join("logs"), "a file").unwrap();
        let (mut contents, mut notes) = (UploadContents::default(), Vec::new());
        let rest = not_empty(&folder);
        let (changes, code) = Default::default();
        let CollectedTree { tree, has_lost_files } =
            collect_default(&folder, &rest, &changes, &code, &mut contents, &mut notes).unwrap();
        assert!(!has_lost_files);
        let blobs = contents.read_all().unwrap();
        let paths: Vec<&str> = tree.entries().iter().map(|entry| entry.path.as_str()).collect();
        assert_eq!(
            paths,
            ["logs", "outputs", "outputs/closed", "outputs/deep", "outputs/deep/model", "outputs/inside"]
        );
        assert!(blobs.iter().any(|blob| blob.as_ref() == b"weights"));
        let notes = notes.into_iter().map(|note| note.text).collect::<Vec<_>>().join("\n");
        for expected in ["outputs/outside", "outputs/socket"] {
            assert!(notes.contains(expected), "{notes}");
        }
    }

    #[test]
    fn each_named_output_is_a_tree_even_if_it_is_empty() {
        let temp = tempfile::tempdir().unwrap();
        let folder = folder(temp.path());
        fs::create_dir_all(folder.output("model")).unwrap();
        fs::create_dir_all(folder.output("none")).unwrap();
        fs::write(folder.output("model").join("w"), "1").unwrap();
        symlink("/etc", folder.output("stolen")).unwrap();
        let (mut contents, mut notes) = (UploadContents::default(), Vec::new());
        let mut named =
            |name: &str| collect_named(name, &folder, &mut contents, &mut notes).unwrap().tree.digest();
        let (model, none, stolen) = (named("model"), named("none"), named("stolen"));
        assert!(model != none && none == FolderTree::default().digest() && stolen == none);
        assert!(notes.len() == 1 && notes[0].text.contains("stolen"), "{notes:?}");
    }
}
