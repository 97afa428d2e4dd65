//! Takes a backup of the running cluster: the state and history at one log entry, the keys, and all blobs.

pub(crate) mod copied_folder;
pub(crate) mod lost_majority;
pub(crate) mod restore;

use crate::controller::{Controller, IncompleteHistory};
use crate::core_handle::Stopping;
use crate::messages::PinHistory;
use crate::transfer_error::{BlobError, TransferError, run_blocking};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use thiserror::Error;
use tidegate_scheduler::{Core, State};
use tidegate_store::{BackupSource, BackupSubject, Digest, StoreError};
use tidegate_transport::tls::{CaCert, ClusterCa};
use tokio::sync::oneshot;

/// Why this controller cannot give a backup now.
#[derive(Debug, Error)]
pub enum NoBackup {
    #[error(transparent)]
    History(#[from] IncompleteHistory),
    #[error(transparent)]
    Stopping(#[from] Stopping),
    #[error(transparent)]
    Blob(#[from] BlobError),
    #[error(transparent)]
    Copy(#[from] TransferError),
}

/// What a cluster needs beside its state. The key of its secrets is in the state, encrypted for this CA.
#[derive(Serialize, Deserialize)]
struct ClusterKeys {
    ca: String,
    ca_key: String,
    /// The clients' token.
    token: String,
}

impl Controller {
    /// A backup with all that this controller has applied. `token` is that of the clients.
    pub async fn backup(&self, token: String) -> Result<BackupSource, NoBackup> {
        // Before the state: a controller follows a renewal that its CA lacks, but not one that its state lacks.
        let ca = self.authority();
        let kept = self.blobs().local().keep_for_backup();
        let writer = self.0.handles.history_writer.clone();
        let (reply, pinned) = oneshot::channel();
        // From the core's thread, so that history gets this after the last event of the fork, and before any later one.
        let fork = move |core: &Core| {
            writer.do_send(PinHistory(reply));
            core.state().fork()
        };
        let state = self.read(fork).await?;
        let pinned = pinned.await.map_err(|_| Stopping)??;
        // A copy from another controller can be ahead of this one's state.
        if pinned.index > state.applied() {
            return Err(IncompleteHistory::Copying.into());
        }
        let subject = subject(&state, &ca);
        let (state, history) =
            run_blocking(move || pinned.copy().map(|history| (state.encode(), history))).await?;

        let lost = self.fetch_all_blobs().await?;
        let store = self.blobs().local().clone();
        // Also those that nothing refers to: uploads, and the content of runs that were deleted since the fork.
        let list = move || {
            let mut blobs = Vec::new();
            store.for_each(|blob| blobs.push(blob))?;
            Ok::<_, StoreError>((store, blobs))
        };
        let (store, blobs) = run_blocking(list).await?;
        let keys = ClusterKeys { ca: ca.certificates(), ca_key: ca.key_pem(), token };
        let keys = rmp_serde::to_vec(&keys).map_err(TransferError::from)?;
        Ok(BackupSource { subject, keys, state, history, store, blobs, lost, kept })
    }

    /// Fetches the blobs that only other controllers have, and returns those that none has.
    async fn fetch_all_blobs(&self) -> Result<Vec<Digest>, NoBackup> {
        let mut lost = HashSet::new();
        // A fetched folder names more files. Runs that end meanwhile must not keep this going.
        for _ in 0..MAX_NESTING {
            let history = self.history().clone();
            let mut has_fetched = false;
            for digest in run_blocking(move || history.find_missing_blobs()).await? {
                if !lost.contains(&digest) && self.blobs().fetch(digest).await? {
                    has_fetched = true;
                } else {
                    lost.insert(digest);
                }
            }
            if !has_fetched {
                break;
            }
        }
        Ok(lost.into_iter().collect())
    }
}

/// More than the longest chain of blobs: a job names a definition, which names a folder, which names files.
const MAX_NESTING: usize = 8;

fn subject(state: &State, ca: &ClusterCa) -> BackupSubject {
    let authorities = [Some(ca.cert()), ca.previous()].into_iter().flatten().map(CaCert::fingerprint);
    let ended_runs = state.runs().count_ended() as u64;
    BackupSubject {
        cluster: ca.cert().cluster().to_owned(),
        authorities: authorities.map(|fingerprint| fingerprint.to_string()).collect(),
        created: state.wall(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        entry: state.applied(),
        skipped: state.skipped_entries(),
        open_runs: state.runs().len() as u64 - ended_runs,
        ended_runs,
        nodes: state.nodes().count() as u64,
    }
}
