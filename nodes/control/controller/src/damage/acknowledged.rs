//! The lost files that an operator has acknowledged, so that backups and `tidegate doctor` no longer fail because of
//! them.
//!
//! A failed disk can lose a great many files, so their digests are stored in a blob, to which the shared configuration
//! refers.

use super::repair::repair;
use crate::configuration::{ACKNOWLEDGED_LOSSES, LiveSettings};
use crate::controller::Controller;
use crate::handles::Handles;
use crate::transfer_error::{TransferError, run_blocking};
use std::collections::BTreeSet;
use std::sync::Arc;
use thiserror::Error;
use tidegate_history::{BlobRoot, RunHistory};
use tidegate_scheduler::command::{ClientCommand, ConfigCommand};
use tidegate_store::{Digest, StoreError};

/// The reason why a loss cannot be acknowledged.
#[derive(Debug, Error)]
pub enum AcknowledgeError {
    #[error(
        "{} is not lost, or a controller that may have it cannot be asked; `tidegate doctor` lists the lost files",
        .0.hex()
    )]
    NotLost(Digest),
    #[error(transparent)]
    Transfer(#[from] TransferError),
}

pub(crate) fn keep_acknowledged_losses(history: &RunHistory, settings: Arc<LiveSettings>) {
    let read_roots =
        move || Some(settings.now().acknowledged_losses().map(BlobRoot::File).into_iter().collect());
    history.add_blob_roots("the acknowledged losses", Box::new(read_roots));
}

/// Loads the digests of the acknowledged losses. Returns an empty set while the list itself is damaged or missing on
/// this controller. Blocks on disk I/O.
pub(crate) fn load(handles: &Handles) -> Result<BTreeSet<Digest>, StoreError> {
    let Some(list) = handles.settings.now().acknowledged_losses() else { return Ok(BTreeSet::new()) };
    let bytes = match handles.blobs.local().get(&list) {
        Err(StoreError::Damaged { .. }) => Vec::new(),
        read => read?.unwrap_or_default(),
    };
    Ok(bytes.as_chunks().0.iter().copied().map(Digest::from_bytes).collect())
}

impl Controller {
    /// Returns the command that acknowledges the loss of `digests`, or all current losses if `digests` is `None`, and
    /// the number of files that the command covers.
    pub async fn prepare_acknowledgement(
        &self,
        digests: Option<Vec<Digest>>,
    ) -> Result<(ClientCommand, u64), AcknowledgeError> {
        let handles = self.0.handles.clone();
        let missing = repair(&handles).await?;
        let lost = missing.iter().filter(|(_, file)| file.is_lost && !file.users.is_empty());
        let digests = digests.unwrap_or_else(|| lost.map(|(digest, _)| *digest).collect());
        if let Some(digest) =
            digests.iter().find(|digest| missing.get(digest).is_none_or(|file| !file.is_lost))
        {
            return Err(AcknowledgeError::NotLost(*digest));
        }
        let mut all = run_blocking(move || load(&handles)).await?;
        // Drop the acknowledgements of recovered files, so that a second loss is reported again.
        all.retain(|digest| missing.contains_key(digest));
        all.extend(&digests);
        let list: Vec<u8> = all.iter().flat_map(|digest| *digest.as_bytes()).collect();
        let value = Some(serde_json::Value::from(Digest::of(&list).hex()).to_string());
        self.blobs().put_many(vec![list]).await.map_err(TransferError::from)?;
        let command = ConfigCommand::Set { key: ACKNOWLEDGED_LOSSES.to_owned(), value };
        Ok((ClientCommand::Configure(Box::new(command)), digests.len() as u64))
    }
}
