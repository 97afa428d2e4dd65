//! Takes a backup of the running cluster: the state and history at one log entry, the keys, and the blobs that they
//! refer to.

mod content;
pub(crate) mod copied_folder;
pub(crate) mod lost_majority;
pub(crate) mod restore;
pub(crate) mod schedule;
pub(crate) mod takeover;

use crate::blobs::{asset_roots, code_times};
use crate::controller::{Controller, IncompleteHistory};
use crate::core_handle::Stopping;
use crate::damage::repair::find_users;
use crate::damage::{acknowledged, to_subject};
use crate::handles::Handles;
use crate::messages::PinHistory;
use crate::transfer_error::{BlobError, TransferError, run_blocking};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use thiserror::Error;
use tidegate_history::BlobRoot;
use tidegate_scheduler::{Core, State};
use tidegate_store::{BackupLoss, BackupRepair, BackupSource, BackupSubject, Digest, StoreError};
use tidegate_transport::tls::{CaCert, ClusterCa};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The reason why this controller cannot take a backup now.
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

/// The keys that a restored cluster needs besides its state. The key of the cluster's secrets is in the state,
/// encrypted for this CA.
#[derive(Serialize, Deserialize)]
struct ClusterKeys {
    ca: String,
    ca_key: String,
    /// The clients' token.
    token: String,
}

impl Controller {
    /// Takes a backup of everything that this controller has applied. `token` is the clients' token, which is stored in
    /// the backup.
    pub async fn backup(&self, token: String) -> Result<BackupSource, NoBackup> {
        // Read the CA before the state. A controller can catch up on a CA renewal that only its state contains, but not
        // on one that only its CA contains.
        let ca = self.authority();
        let kept = self.blobs().local().keep_for_backup();
        let writer = self.0.handles.history_writer.clone();
        let (reply, pinned) = oneshot::channel();
        // Send `PinHistory` from the core's thread, so that history receives it after the last event of the fork and
        // before any later event.
        let controller = self.clone();
        let fork = move |core: &Core| {
            writer.do_send(PinHistory(reply));
            (core.state().fork(), controller.settings().acknowledged_losses())
        };
        let (state, acknowledged) = self.read(fork).await?;
        let pinned = pinned.await.map_err(|_| Stopping)??;
        // History that was copied from another controller can be ahead of this controller's state.
        if pinned.index > state.applied() {
            return Err(IncompleteHistory::Copying.into());
        }
        let subject = subject(&state, &ca);
        let copy = move || {
            let history = pinned.copy()?;
            let mut roots = asset_roots::list_roots(state.assets());
            roots.extend(code_times::list_roots(&state));
            roots.extend(acknowledged.map(BlobRoot::File));
            Ok::<_, StoreError>((state.encode(), history, pinned.into_view(roots)?))
        };
        let (state, history, view) = run_blocking(copy).await?;
        let content::BackupContent { blobs, lost } = content::select(&self.0.handles, view).await?;
        let store = self.blobs().local().clone();
        let keys = ClusterKeys { ca: ca.certificates(), ca_key: ca.key_pem(), token };
        let keys = rmp_serde::to_vec(&keys).map_err(TransferError::from)?;
        let repair = Box::new(ClusterRepair { handles: self.0.handles.clone(), runtime: Handle::current() });
        Ok(BackupSource { subject, keys, state, history, store, blobs, lost, kept, repair })
    }
}

/// The `BackupRepair` implementation through which the thread that sends a backup fetches missing blobs from the
/// cluster.
struct ClusterRepair {
    handles: Arc<Handles>,
    runtime: Handle,
}

impl BackupRepair for ClusterRepair {
    fn fetch(&self, digest: Digest) -> bool {
        // A failed transfer is logged, and the backup reports the file as lost.
        matches!(self.runtime.block_on(self.handles.blobs.fetch(digest)), Ok(true))
    }

    fn select_losses(&self, mut digests: Vec<Digest>) -> io::Result<Vec<BackupLoss>> {
        let acknowledged = acknowledged::load(&self.handles).map_err(io::Error::other)?;
        digests.retain(|digest| !acknowledged.contains(digest));
        let users =
            self.runtime.block_on(find_users(&self.handles, digests.clone())).map_err(io::Error::other)?;
        let describe = |digest| {
            let users = users.get(&digest).filter(|users| !users.is_empty())?;
            Some(BackupLoss {
                digest,
                needed_by: users.iter().map(|user| to_subject(user).to_string()).collect(),
            })
        };
        let losses: Vec<BackupLoss> = digests.into_iter().filter_map(describe).collect();
        // A file that exists locally but was not backed up must be unreadable. The other losses are already in the
        // damage list.
        let is_here = |digest: &Digest| !matches!(self.handles.blobs.local().len(digest), Ok(None));
        self.handles.damage.note_unreadable(losses.iter().map(|loss| loss.digest).filter(is_here));
        Ok(losses)
    }
}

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
