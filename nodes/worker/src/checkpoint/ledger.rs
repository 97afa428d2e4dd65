//! What an attempt has stored so far. It is in the attempt's folder, so a later agent goes on from it.

use std::{fs, io};

use serde::{Deserialize, Serialize};
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_scheduler::ids::ContentId;
use tidegate_store::checkpoint::CheckpointRecord;
use tidegate_wire::usage::SaveTimes;

use super::{datastore::CheckpointDatastore, snapshot::FileStamps, working_copy::WorkingCopy};
use crate::folder::AttemptFolder;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct CheckpointLedger {
    pub(super) record: CheckpointRecord,
    /// The record as the controllers know it; `None` until the attempt has stored one.
    pub(super) content: Option<ContentId>,
    /// The files of the record's newest save. One that still has its stamp is not read again.
    pub(super) stamps: FileStamps,
    pub(super) datastore: Option<CheckpointDatastore>,
    #[serde(default)]
    pub(super) working_copy: Option<WorkingCopy>,
    #[serde(default)]
    pub(super) times: SaveTimes,
}

impl CheckpointLedger {
    pub(super) fn read(folder: &AttemptFolder) -> io::Result<Self> {
        match fs::read(folder.ledger()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            bytes => rmp_serde::from_slice(&bytes?).map_err(io::Error::other),
        }
    }

    pub(super) fn write(&self, folder: &AttemptFolder) -> io::Result<()> {
        let bytes = rmp_serde::to_vec_named(self).map_err(io::Error::other)?;
        atomic_file::write(&folder.ledger(), bytes, PRIVATE, Durability::Unsynced)
    }
}
