//! The checkpoint directory of a run: its path, and how its files are stored and come back.
//!
//! ```text
//! before the command   restore    chooses among the saves of all instances, and writes the files
//!                      paths      gives the directory the path that all attempts have
//! while it runs        snapshot   links the files at one moment
//! and after its end    unfinished finds those that are still being written
//!                      saver      makes a save of the rest, and notes it in the `ledger`
//!                      upload     sends what is new to the controllers, or to a `datastore`
//! ```
//!
//! [`tidegate_store::checkpoint`] says which saves are kept, and which are whole.

mod datastore;
mod ledger;
mod paths;
mod restore;
mod saver;
mod snapshot;
mod timing;
mod unfinished;
mod upload;
mod working_copy;

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, OnceLock},
};

use tidegate_os::locked;
use tidegate_remote::RemoteError;
use tidegate_scheduler::{
    ids::{ContentId, Fence},
    message::{Assignment, ToWorker},
    time::WallMicros,
};
use tidegate_store::{StoreError, TreeError, checkpoint::DamagedCheckpoint};
use tidegate_wire::usage::SaveTimes;
use tokio::sync::watch;

use crate::{
    link::{BlobTransferError, FinalDigests},
    prepare::Preparer,
};

use paths::CheckpointPaths;
pub(crate) use paths::CheckpointPlace;
pub(crate) use restore::FetchedCheckpoint;
pub(crate) use upload::{store_last, store_while_running, take_back};

/// Among the paths of an attempt's inputs, the key of its checkpoint directory. No input has this name.
pub(crate) const CHECKPOINT_PATH: &str = "checkpoint.";

/// Why a checkpoint was not stored or not fetched.
#[derive(Debug, thiserror::Error)]
enum CheckpointError {
    #[error(
        "`{0}` was overwritten before it was stored; save less often, or write under a new name and rename the file"
    )]
    Overwritten(String),
    #[error("the content of {0} is not what was stored")]
    WrongContent(String),
    #[error("its files are in {0}; set `tidegate.checkpoint_store` to that address")]
    OtherStore(String),
    #[error(transparent)]
    Datastore(#[from] RemoteError),
    #[error(transparent)]
    Transfer(#[from] BlobTransferError),
    #[error(transparent)]
    Cache(#[from] StoreError),
    #[error(transparent)]
    Damaged(#[from] DamagedCheckpoint),
    #[error(transparent)]
    Tree(#[from] TreeError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// What a node knows about the checkpoints of its attempts.
#[derive(Debug, Default)]
pub(crate) struct NodeCheckpoints {
    paths: OnceLock<CheckpointPaths>,
    attempts: Mutex<BTreeMap<Fence, Arc<SavingAttempt>>>,
}

#[derive(Debug, Default)]
struct SavingAttempt {
    /// Locked while a save is made and stored. `None` until it is first needed.
    saver: tokio::sync::Mutex<Option<Box<saver::CheckpointSaver>>>,
    /// The checkpoint that the controllers have acknowledged last.
    kept: watch::Sender<Option<ContentId>>,
    final_digests: FinalDigests,
    activity: Mutex<SaveActivity>,
}

/// The state of an attempt's saves, which can be read while its saver is locked.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SaveActivity {
    /// When the program last wrote to a checkpoint; 0 if it has not.
    pub(crate) last_write: WallMicros,
    /// A checkpoint is being uploaded. `last_write` is not updated until that ends.
    pub(crate) is_sending: bool,
    pub(crate) times: Option<SaveTimes>,
}

impl NodeCheckpoints {
    pub(crate) fn activity(&self, fence: Fence) -> SaveActivity {
        locked(&self.attempts).get(&fence).map(|attempt| *locked(&attempt.activity)).unwrap_or_default()
    }

    fn attempt(&self, fence: Fence) -> Arc<SavingAttempt> {
        locked(&self.attempts).entry(fence).or_default().clone()
    }

    /// What the save after the command's end has hashed. It includes outputs, which the results need again.
    pub(crate) fn final_digests(&self, fence: Fence) -> FinalDigests {
        locked(&self.attempts).get(&fence).map(|attempt| attempt.final_digests.clone()).unwrap_or_default()
    }

    pub(crate) fn on_controller(&self, message: &ToWorker) {
        if let ToWorker::CheckpointKept { fence, content } = message
            && let Some(attempt) = locked(&self.attempts).get(fence)
        {
            attempt.kept.send_replace(Some(*content));
        }
    }

    pub(crate) fn forget(&self, fence: Fence) {
        locked(&self.attempts).remove(&fence);
    }
}

impl Preparer {
    pub(crate) fn checkpoint_paths(&self) -> &CheckpointPaths {
        self.checkpoints.paths.get_or_init(|| {
            CheckpointPaths::open(&self.node, self.environments.folder(), &self.config.cluster)
        })
    }
}

/// The attempt's rank in its gang. The elements of an array share no checkpoint, so each has rank 0.
fn rank(assignment: &Assignment) -> u32 {
    if assignment.gang.is_some() { assignment.slot.element } else { 0 }
}

/// A directory name that is the same for all attempts and instances of a run, and unique across runs and clusters.
fn stable_name(cluster: &str, assignment: &Assignment) -> String {
    let Assignment { workspace, run, slot, body, .. } = assignment;
    let identity = format!("{cluster} {workspace} {run} {} {}", slot.run.0, slot.element - rank(assignment));
    let digest = tidegate_store::Digest::of(&[identity.as_bytes(), &body.0].concat());
    let shown: String = run.chars().filter(char::is_ascii).take(60).collect();
    format!("{}-{}", crate::folder::plain_name(&shown), &digest.hex()[..12])
}
