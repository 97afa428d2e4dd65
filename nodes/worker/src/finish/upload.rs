//! Stores results that are too large to go with the report.

use std::time::{Duration, Instant};

use tidegate_wire::bulk::BulkRefusal;

use super::{disk_filled, report::CollectedResults};
use crate::{
    folder::WorkerFolder,
    link::{BlobTransferError, LeaderClient, UploadContents},
};

/// How long the results of a run wait for controllers that have disk space.
const SPACE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Stores contents that are too large to go with the report.
pub(crate) async fn store(
    mut found: CollectedResults,
    node: &WorkerFolder,
    remote: &LeaderClient,
) -> CollectedResults {
    match put_when_there_is_space(&found.contents, found.has_filled_disk, remote).await {
        Ok(()) => found.contents = UploadContents::default(),
        Err(BlobTransferError::Refused(reason)) if found.has_filled_disk => {
            let folder = node.attempt(found.finish.assignment.fence);
            disk_filled::keep_ends_of_logs(&mut found, &folder, &reason.to_string());
        }
        Err(error) => found.fail(format!("cannot store the results of the run: {error}")),
    }
    found
}

/// If the disks of the controllers are full, the results wait for space: the run has done its work, and another attempt
/// would leave as much. A run that has filled the disk itself waits only for a short time.
async fn put_when_there_is_space(
    contents: &UploadContents,
    has_filled_disk: bool,
    remote: &LeaderClient,
) -> Result<(), BlobTransferError> {
    let since = Instant::now();
    loop {
        match remote.put(contents).await {
            Err(BlobTransferError::Refused(BulkRefusal::DiskFull(reason)))
                if !has_filled_disk && since.elapsed() < SPACE_TIMEOUT =>
            {
                tracing::warn!(%reason, "the results of a run wait until the controllers have disk space");
            }
            done => return done,
        }
    }
}
