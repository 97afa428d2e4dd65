//! Finds the files that a command has written for a datastore, and that have not arrived there.

use std::{io, path::PathBuf};

use tidegate_remote::unsent_files;

use super::files::TransferFolder;

/// What is left on the node of one output or mount.
#[derive(Debug, Clone)]
pub(crate) struct UnsentOutput {
    /// Its name among the outputs of the run.
    pub(crate) name: String,
    pub(crate) folder: PathBuf,
    /// If the folder is a mount's cache: its files that are whole. It also has what was only read, perhaps in parts.
    pub(crate) cached: Option<Vec<String>>,
}

/// Of all items but those whose keys are in `arrived`. Blocks.
pub(super) fn find(transfer: &TransferFolder, arrived: &[String]) -> io::Result<Vec<UnsentOutput>> {
    let mut found = Vec::new();
    for item in transfer.plan()?.items.iter().filter(|item| item.is_written && !arrived.contains(&item.key()))
    {
        let (name, folder) = (format!("unsent-{}", item.key().to_lowercase()), transfer.place(item));
        let cache = transfer.cache(item);
        let files = unsent_files(&cache).map_err(io::Error::other)?;
        // The cache has one folder for the remote.
        let whole =
            || files.iter().filter(|(_, is_whole)| *is_whole).filter_map(|(path, _)| path.split_once('/'));
        if let Some((remote, _)) = whole().next() {
            let cached = Some(whole().map(|(_, path)| path.to_owned()).collect());
            found.push(UnsentOutput { name, folder: cache.join("vfs").join(remote), cached });
        } else if folder.read_dir().is_ok_and(|mut files| files.next().is_some()) {
            found.push(UnsentOutput { name, folder, cached: None });
        }
    }
    Ok(found)
}
