//! Reads folder trees from the store, within the memory that requests may use.

use crate::app::{App, blocking};
use crate::problem::ApiError;
use crate::request_memory::TakenMemory;
use std::fmt::Display;
use tidegate_store::{Digest, FolderTree, MAX_TREE_BYTES};

/// The tree, and the memory that it takes; `None` if it is not stored.
pub(crate) async fn read(app: &App, digest: Digest) -> Result<Option<(FolderTree, TakenMemory)>, ApiError> {
    let not_a_tree = move |why: &dyn Display| {
        ApiError::new(422, "not-a-tree", "The content is no folder", format!("blob {digest}: {why}"))
    };
    let blobs = app.controller.blobs();
    let Some(length) = blobs.open_blob(digest).await?.map(|blob| blob.len()) else { return Ok(None) };
    // A client can name any blob as a folder.
    if length > MAX_TREE_BYTES as u64 {
        return Err(not_a_tree(&format_args!("the list of a folder has at most {MAX_TREE_BYTES} bytes")));
    }
    let memory = app.memory.decode(length as usize).await;
    let Some(bytes) = blobs.get(digest).await? else { return Ok(None) };
    let tree = blocking(move || FolderTree::decode(&bytes).map_err(|error| not_a_tree(&error))).await?;
    Ok(Some((tree, memory)))
}
