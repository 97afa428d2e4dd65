//! Selects the blobs of a backup: those that its state and history refer to, whatever has happened since.

use crate::damage::is_any_needed;
use crate::damage::repair::repair;
use crate::handles::Handles;
use crate::transfer_error::{TransferError, run_blocking};
use std::sync::Arc;
use tidegate_history::{HistoryError, PinnedView};
use tidegate_store::{BlobInfo, BlobStore, Digest};

pub(super) struct BackupContent {
    pub(super) blobs: Vec<BlobInfo>,
    /// The blobs that are referred to, but not stored here.
    pub(super) lost: Vec<Digest>,
}

/// What becomes of the blobs to which no reference is found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unreferenced {
    LeftOut,
    Included,
}

/// Selects the blobs for the history in `view`. Missing and damaged ones are first fetched from other controllers.
pub(super) async fn select(handles: &Handles, view: PinnedView) -> Result<BackupContent, TransferError> {
    let view = Arc::new(view);
    let list_on_thread = |unreferenced| {
        let view = view.clone();
        let store = handles.blobs.local().clone();
        run_blocking(move || list(&view, &store, unreferenced))
    };
    let store = handles.blobs.local().clone();
    // A repair reads all references again, so skip it if nothing is amiss.
    if handles.damage.is_empty() && run_blocking(move || store.all_quarantined()).await?.is_empty() {
        let content = list_on_thread(Unreferenced::LeftOut).await?;
        if content.lost.is_empty() {
            return Ok(content);
        }
    }

    let missing = repair(handles).await?;
    // The files of a lost tree seem unreferenced, but are needed again if the tree is found.
    let unreferenced = if is_any_needed(&missing) { Unreferenced::Included } else { Unreferenced::LeftOut };
    let mut content = list_on_thread(unreferenced).await?;
    content.lost.extend(missing.keys());
    content.lost.sort_unstable();
    content.lost.dedup();
    Ok(content)
}

fn list(
    view: &PinnedView,
    store: &BlobStore,
    unreferenced: Unreferenced,
) -> Result<BackupContent, HistoryError> {
    let referenced = view.list_referenced()?;
    let includes_all = referenced.is_none() || unreferenced == Unreferenced::Included;
    let mut wanted = referenced.unwrap_or_default();
    let mut blobs = Vec::new();
    store.for_each(|blob| {
        if wanted.remove(&blob.digest) || includes_all {
            blobs.push(blob);
        }
    })?;
    Ok(BackupContent { blobs, lost: wanted.into_iter().collect() })
}
