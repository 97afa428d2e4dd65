//! Keeps what runs share within the limits of the node's disk.

use std::sync::Arc;

use super::Preparer;
use crate::threads::spawn_blocking;

impl Preparer {
    /// Deletes what no run uses, if fetched contents, environments and images have grown past a limit.
    pub(crate) async fn shrink(self: Arc<Self>) {
        if let Err(error) = self.cache.shrink().await {
            tracing::warn!(%error, "cannot shrink the cache");
        }
        // The run need not wait until large environments are deleted.
        drop(spawn_blocking(move || {
            if let Err(error) = self.environments.shrink(self.cache.opened()) {
                tracing::warn!(%error, "cannot delete old environments");
            }
        }));
    }
}
