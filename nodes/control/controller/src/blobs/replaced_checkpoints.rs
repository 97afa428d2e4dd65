//! Frees the files of replaced checkpoints at once. The periodic sweep would leave them for a day, in which a training
//! run writes terabytes. On a disk that is short of space, the results of deleted runs are freed in the same way.

use crate::replicate::blobs::ReplicatedBlobs;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_history::{HistoryError, RunHistory};
use tidegate_scheduler::event::{Event, What};
use tidegate_store::Digest;
use tokio::sync::mpsc::UnboundedReceiver;

/// The interval at which files are checked again if they could not be freed because a client had requested them.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
/// The length of the pause after a round of freeing, as a multiple of the round's duration. A round reads the
/// references of all runs, so a large history is read less often.
const PAUSE_FACTOR: u32 = 10;

/// Files that may no longer be needed.
pub(crate) enum ReleasedFiles {
    /// The files of the checkpoint `old` that are not in the checkpoint `new`, which has replaced it.
    Replaced {
        old: Digest,
        new: Digest,
    },
    OfDeletedRuns(HashSet<Digest>),
}

/// Returns the files that `events` replace or delete. Must be called before the events are written to `history`.
pub(crate) fn find_replaced(
    events: &[Arc<Event>],
    history: &RunHistory,
) -> Result<Vec<ReleasedFiles>, HistoryError> {
    let mut newest = BTreeMap::new();
    let mut replaced = Vec::new();
    for event in events {
        if let What::Forgotten { runs } = &event.what {
            match history.release_results(runs) {
                Ok(files) if files.is_empty() => {}
                Ok(files) => replaced.push(ReleasedFiles::OfDeletedRuns(files)),
                Err(error) => tracing::warn!(%error, "the files of deleted runs are left to the sweep"),
            }
        }
        let What::Checkpointed { slot, content, .. } = &event.what else { continue };
        let new = Digest::from(*content);
        let old = match newest.insert(*slot, new) {
            None => history.checkpoint(*slot)?.map(|row| row.tree),
            old => old,
        };
        let departed = history.list_departed_checkpoints(slot.run)?;
        replaced.extend(old.into_iter().chain(departed).map(|old| ReleasedFiles::Replaced { old, new }));
    }
    Ok(replaced)
}

/// Frees the files that arrive on the channel `arriving`, until its sender is dropped. Files that are still pending at
/// a restart are left to the periodic sweep.
pub(crate) async fn free(
    mut arriving: UnboundedReceiver<ReleasedFiles>,
    history: RunHistory,
    blobs: ReplicatedBlobs,
) {
    let mut candidates = HashSet::new();
    loop {
        let mut replaced = Vec::new();
        if tokio::time::timeout(REPEAT_AFTER, arriving.recv_many(&mut replaced, usize::MAX)).await == Ok(0) {
            return;
        }
        let mut known = Vec::new();
        for files in replaced {
            match files {
                ReleasedFiles::OfDeletedRuns(files) => candidates.extend(files),
                ReleasedFiles::Replaced { old, new } => {
                    // If the new checkpoint's tree is unavailable, the files that it shares with the old tree would
                    // seem unused.
                    if blobs.open_blob(new).await.is_ok_and(|tree| tree.is_some()) {
                        known.push((old, new));
                    }
                }
            }
        }
        let history = history.clone();
        let started = Instant::now();
        let round = move || (free_once(&known, &mut candidates, &history), candidates);
        let Ok((freed, left)) = actix_rt::task::spawn_blocking(round).await else { return };
        candidates = left;
        match freed {
            Ok(freed) => blobs.forget(&freed),
            Err(error) => tracing::warn!(%error, "replaced checkpoints cannot be freed yet"),
        }
        tokio::time::sleep(started.elapsed() * PAUSE_FACTOR).await;
    }
}

fn free_once(
    replaced: &[(Digest, Digest)],
    candidates: &mut HashSet<Digest>,
    history: &RunHistory,
) -> Result<Vec<Digest>, HistoryError> {
    for (old, new) in replaced {
        candidates.extend(history.find_large_files(&[*old])?.difference(&history.find_large_files(&[*new])?));
    }
    history.free_blobs(candidates)
}
