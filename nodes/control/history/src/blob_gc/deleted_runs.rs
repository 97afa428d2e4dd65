//! Finds the large files that deleting runs can free at once, when the disk needs the space.

use std::collections::HashSet;
use std::time::{Duration, UNIX_EPOCH};

use tidegate_types::ids::RunId;

use super::{HistoryError, ReferencedBlobs, RunHistory};
use tidegate_store::Digest;

/// The free disk space below which the files of deleted runs are freed at once. With more, they are left to the sweep,
/// which is cheaper.
const SHORT_BYTES: u64 = 1 << 30;

impl RunHistory {
    /// Returns the candidates for [`free_blobs`](Self::free_blobs) among the results of runs that are about to be deleted.
    /// There are none unless the disk is short of space.
    ///
    /// # Errors
    /// When the database or the blob store cannot be read.
    pub fn release_results(&self, runs: &[RunId]) -> Result<HashSet<Digest>, HistoryError> {
        let blobs = &self.inner.blobs;
        let mut released = HashSet::new();
        if blobs.usage()?.free_bytes >= SHORT_BYTES {
            return Ok(released);
        }
        for run in runs {
            let Some(ended) = self.run(*run)?.and_then(|row| row.ended) else { continue };
            let age = (UNIX_EPOCH + Duration::from_micros(ended.0)).elapsed().unwrap_or_default();
            let mut found = ReferencedBlobs::new(self);
            found.add_results(run.0, run.0, &HashSet::new())?;
            found.add_tree_files()?;
            for digest in found.digests.into_iter().filter(|digest| blobs.file_of(digest).is_some()) {
                // Drop the upload's one-hour grace period, unless a client requested the blob after the run ended.
                blobs.forget_wanted(&digest, age);
                released.insert(digest);
            }
        }
        Ok(released)
    }
}
