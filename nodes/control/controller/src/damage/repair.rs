//! Fetches the files that are damaged or missing on this controller from other controllers, and lists those that cannot
//! be fetched.

use super::{ContentReaders, MissingFile, MissingFiles};
use crate::handles::Handles;
use crate::transfer_error::{TransferError, run_blocking};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tidegate_history::{BlobUser, BlobUses, HistoryError, RunHistory};
use tidegate_os::locked;
use tidegate_scheduler::state::assets::Assets;
use tidegate_store::Digest;
use tokio::time::timeout;

/// The delay before the first repair, which gives the other controllers time to connect.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_secs(3600);
/// The delay between repairs while a controller that may have a needed file is unreachable.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// The maximum number of fetch rounds in one repair. It exceeds the longest chain of blobs: a job refers to a
/// definition, which refers to a folder, which refers to files.
const MAX_NESTING: usize = 8;

/// Runs a repair periodically, and whenever one is requested.
pub(crate) async fn run(handles: Arc<Handles>) {
    let mut pause = FIRST_PAUSE;
    loop {
        let _is_requested = timeout(pause, handles.damage.is_due.notified()).await;
        pause = match repair(&handles).await {
            Ok(files) if files.values().all(|file| file.is_lost || file.users.is_empty()) => PAUSE,
            Ok(_) => RETRY_PAUSE,
            Err(error) => {
                tracing::warn!(%error, "cannot find out which files are damaged or missing");
                RETRY_PAUSE
            }
        };
    }
}

/// Fetches as many damaged or missing files as possible, and returns the new list of those that remain.
pub(crate) async fn repair(handles: &Handles) -> Result<Arc<MissingFiles>, TransferError> {
    let _repairing = handles.damage.repairing.lock().await;
    // Maps each file that could not be fetched to whether it is lost.
    let mut remaining = BTreeMap::new();
    // Repeat, because a fetched folder tree references more files. The limit keeps runs that end meanwhile from
    // prolonging the loop forever.
    for _ in 0..MAX_NESTING {
        let mut fetched = 0;
        for digest in find_wanted(handles).await? {
            if remaining.contains_key(&digest) {
                continue;
            }
            let reached_all = handles.blobs.reaches_all();
            match handles.blobs.fetch(digest).await {
                Ok(true) => {
                    locked(&handles.damage.unreadable).remove(&digest);
                    fetched += 1;
                }
                result => {
                    remaining.insert(digest, result.is_ok() && reached_all && handles.blobs.reaches_all());
                }
            }
        }
        if fetched == 0 {
            break;
        }
        tracing::info!(fetched, "blobs that were damaged or missing here were fetched");
    }
    let mut users = find_users(handles, remaining.keys().copied().collect()).await?;
    let describe = |(digest, is_lost)| {
        (digest, MissingFile { is_lost, users: users.remove(&digest).unwrap_or_default() })
    };
    let files = Arc::new(remaining.into_iter().map(describe).collect::<MissingFiles>());
    *locked(&handles.damage.files) = files.clone();
    Ok(files)
}

/// Returns the blobs that are referred to but not stored on this controller, and those whose local copy is damaged or
/// unreadable.
async fn find_wanted(handles: &Handles) -> Result<BTreeSet<Digest>, TransferError> {
    let history = handles.history.clone();
    let store = handles.blobs.local().clone();
    let suspects = locked(&handles.damage.unreadable).clone();
    let find = move || {
        // Check again: the read error may have been transient, or the blob may have been rewritten or removed.
        let readable: Vec<Digest> =
            suspects.into_iter().filter(|digest| store.check(digest).is_ok()).collect();
        let mut wanted = BTreeSet::from_iter(history.find_missing_blobs()?);
        wanted.extend(store.all_quarantined()?);
        Ok::<_, HistoryError>((wanted, readable))
    };
    let (mut wanted, readable) = run_blocking(find).await?;
    let mut unreadable = locked(&handles.damage.unreadable);
    unreadable.retain(|digest| !readable.contains(digest));
    wanted.extend(unreadable.iter());
    Ok(wanted)
}

/// Returns, for each of `digests`, the first few runs and assets that need the blob.
pub(crate) async fn find_users(
    handles: &Handles,
    digests: Vec<Digest>,
) -> Result<HashMap<Digest, Vec<Arc<BlobUser>>>, TransferError> {
    if digests.is_empty() {
        return Ok(HashMap::new());
    }
    let unset = ContentReaders { of_job: |_| Vec::new(), of_version: |_, _| Vec::new() };
    let readers = handles.damage.readers.get().copied().unwrap_or(unset);
    let assets = handles.core.read(|core| core.state().assets().clone()).await?;
    let history = handles.history.clone();
    run_blocking(move || find_uses(&history, &assets, readers, &digests).map(|uses| uses.users)).await
}

/// Finds the uses of the blobs `digests` in `history` and `assets`. Blocks on disk I/O.
pub(crate) fn find_uses(
    history: &RunHistory,
    assets: &Assets,
    readers: ContentReaders,
    digests: &[Digest],
) -> Result<BlobUses, HistoryError> {
    let mut versions = Vec::new();
    for (key, asset) in assets.iter() {
        for version in asset.versions() {
            let name = format!("{}:{}", key.name, version.version);
            let user = BlobUser { workspace: key.workspace.clone(), kind: key.kind.name, name };
            versions.push((user, (readers.of_version)(key.kind, version)));
        }
    }
    history.find_blob_users(digests, versions, readers.of_job)
}
