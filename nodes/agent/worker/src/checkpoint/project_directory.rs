//! Moves the working directory to the run's [stable path](super::paths), and makes the job's `checkpoint_dir` in it.
//!
//! An unchanged program needs real directories, which it can list, delete, create again and rename files into. A library such
//! as Lightning also needs the same real path in every attempt. So while the command runs, the working directory is
//! `checkpoint/wd` in the attempt's folder, and `wd` is a link to it.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use tidegate_os::closed_folders::remove_folder;
use tidegate_store::is_placeholder;
use tidegate_types::message::End;

use crate::{
    folder::{AttemptFolder, KEPT_FOLDERS, LinkResolver, remove_beneath},
    prepare::{FolderFailure, folder_failure},
};

/// The name of the working directory below the stable path.
pub(super) const WORK: &str = "wd";
/// The name of the checkpoint directory below the stable path, unless the job names another.
pub(super) const CHECKPOINT: &str = "checkpoint";

/// Removes the code's files from the checkpoint directory `path`. They are an earlier experiment's save, from which a new
/// run must not resume unless an input asks for that.
pub(crate) fn remove_saves_from_code(folder: &AttemptFolder, path: &str) -> io::Result<()> {
    let mut code = folder.read_code_files()?;
    if !code.has_directory(path) {
        return Ok(());
    }
    clear(&folder.work().join(path))?;
    code.remove(path);
    folder.write_code_files(&code)
}

/// Creates the directory `path` in the working directory, unless it came with the code or an input.
pub(super) fn create(folder: &AttemptFolder, path: &str) -> Result<(), FolderFailure> {
    let ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
    for part in ends.map(|end| &path[..end]) {
        let place = folder.work().join(part);
        match fs::symlink_metadata(&place) {
            Ok(found) if found.is_dir() => {}
            Ok(_) => {
                let reason = format!(
                    "`{path}` cannot be the checkpoint directory, because `{part}` is a file or a link in the run's code \
                     or inputs; name a real directory"
                );
                return Err(End::CannotStart { reason }.into());
            }
            Err(_) => fs::create_dir(&place).map_err(|error| folder_failure(&place, &error))?,
        }
    }
    Ok(())
}

/// Removes what the code and the inputs have put into `directory`, so that a restored save is not mixed with it.
pub(super) fn clear(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_folder(&entry.path())?;
        } else if !is_placeholder(&entry.file_name().to_string_lossy()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Replaces the directory `path` by a link to the directory that all instances share.
pub(super) fn link_to_shared(folder: &AttemptFolder, path: &str, shared: &Path) -> io::Result<()> {
    let place = folder.work().join(path);
    remove_folder(&place)?;
    symlink(shared, place)?;

    let mut code = folder.read_code_files()?;
    code.remove(path);
    folder.write_code_files(&code)
}

/// Moves the working directory into the directory that goes to the stable path.
pub(super) fn move_work_in(folder: &AttemptFolder) -> io::Result<()> {
    // The links that give the working directory the project's name must stay beside it.
    for entry in fs::read_dir(folder.files())? {
        let entry = entry?;
        if fs::read_link(entry.path()).is_ok_and(|target| target == Path::new(WORK)) {
            symlink(WORK, folder.checkpoint().join(entry.file_name()))?;
        }
    }
    fs::rename(folder.work(), folder.checkpoint().join(WORK))?;
    link_work(folder)
}

/// Makes `wd` in the attempt's folder a link to the working directory at the stable path.
pub(super) fn link_work(folder: &AttemptFolder) -> io::Result<()> {
    remove_beneath(folder.files(), WORK)?;
    symlink(Path::new("checkpoint").join(WORK), folder.work())
}

/// Moves the working directory of an ended command back, once the stable path is released. The command has seen it
/// below one of `stable_paths`. `path` is the job's `checkpoint_dir`. A later agent may repeat this.
pub(super) fn move_work_back(
    folder: &AttemptFolder,
    path: Option<&str>,
    stable_paths: &[PathBuf],
) -> io::Result<()> {
    let _acting = folder.act_as_owner()?;
    let inner = folder.checkpoint().join(WORK);
    if fs::symlink_metadata(&inner).is_ok_and(|found| found.is_dir()) {
        remove_beneath(folder.files(), WORK)?;
        fs::rename(&inner, folder.work())?;
        // Links in named outputs may lead here.
        symlink(Path::new("..").join(WORK), &inner)?;
        let former: Vec<PathBuf> = stable_paths.iter().map(|stable| stable.join(WORK)).collect();
        retarget_links(&folder.work(), &former);
    } else if folder.work().is_symlink() {
        // The command has removed its working directory, or put a link in its place.
        fs::remove_file(folder.work())?;
    }

    match path {
        Some(path) => remove_link_among_outputs(folder, path),
        None => Ok(()),
    }
}

/// Removes the link to a shared directory from `outputs/` or `logs/`, where it would be reported as a lost result.
fn remove_link_among_outputs(folder: &AttemptFolder, path: &str) -> io::Result<()> {
    let place = folder.work().join(path);
    if KEPT_FOLDERS.iter().any(|kept| Path::new(path).starts_with(kept)) && place.is_symlink() {
        fs::remove_file(place)?;
    }
    Ok(())
}

/// Points the absolute links that name the working directory by a `former` path at `work`. Errors are ignored, because
/// storing the results reports each link that leads nowhere.
fn retarget_links(work: &Path, former: &[PathBuf]) {
    let Some(resolver) = LinkResolver::open(work) else { return };
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(work.join(&directory)).into_iter().flatten().flatten() {
            let path = directory.join(entry.file_name());
            let Ok(kind) = entry.file_type() else { continue };
            if kind.is_dir() && !resolver.is_remote_mount(&path.to_string_lossy()) {
                directories.push(path);
            } else if kind.is_symlink()
                && let Ok(target) = fs::read_link(entry.path())
                && let Some(inside) = former.iter().find_map(|former| target.strip_prefix(former).ok())
            {
                let _is_reported_later =
                    fs::remove_file(entry.path()).and_then(|()| symlink(work.join(inside), entry.path()));
            }
        }
    }
}
