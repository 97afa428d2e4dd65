//! The single list of the files that are damaged or missing on this controller, with the runs and assets that need
//! them.
//!
//! ```text
//! any read, the scrub ─▶ quarantine ─┐            ┌─ fetched from another controller
//! history, assets ─▶ missing files ──┴─▶ repair ──┴─ the list ─▶ doctor, /metrics, backups
//! ```
//!
//! Each repair rebuilds the list from what is on the disks. Only acknowledged losses are stored, for the whole cluster.

pub(crate) mod acknowledged;
pub(crate) mod repair;
pub(crate) mod scrub;

use crate::controller::Controller;
use crate::handles::Handles;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use tidegate_api::{BlockageSubject, DamageView, DamagedFileView, DamagedFiles, RepairState};
use tidegate_history::{BlobUser, ContentOfJob, HeldContent};
use tidegate_os::locked;
use tidegate_scheduler::asset::AssetKind;
use tidegate_scheduler::state::assets::AssetVersion;
use tidegate_store::{Digest, StoreError};
use tokio::sync::Notify;

/// The maximum number of files that a `DamageView` names for each group.
const NAMED_FILES: usize = 100;
/// The maximum number of listed files for which building a `DamageView` checks whether they have been stored again.
/// Above this number, the check is skipped.
const MAX_RECHECKED: usize = 1000;

/// Functions that find the content that jobs and assets refer to. They are supplied from outside because only
/// admission, which is layered above this crate, can parse jobs and assets.
#[derive(Clone, Copy)]
pub struct ContentReaders {
    pub of_job: ContentOfJob,
    pub of_version: fn(AssetKind, &AssetVersion) -> Vec<HeldContent>,
}

#[derive(Default)]
pub(crate) struct DamageList {
    /// The files that the last repair could not fetch.
    files: Mutex<Arc<MissingFiles>>,
    /// Blobs that are stored on this controller, but for which the disk has returned an error.
    unreadable: Mutex<BTreeSet<Digest>>,
    scrub: Mutex<scrub::ScrubStatus>,
    readers: OnceLock<ContentReaders>,
    is_due: Notify,
    /// Held during a repair, so that no file is fetched twice.
    repairing: tokio::sync::Mutex<()>,
}

pub(crate) type MissingFiles = BTreeMap<Digest, MissingFile>;

/// Returns `true` if a run or an asset needs one of `files`.
pub(crate) fn is_any_needed(files: &MissingFiles) -> bool {
    files.values().any(|file| !file.users.is_empty())
}

/// A blob that is referred to or damaged, and that could not be fetched.
#[derive(Clone, Default)]
pub(crate) struct MissingFile {
    /// Whether every other controller was queried and does not have the blob either.
    is_lost: bool,
    /// The runs and assets that need the blob. Empty for a digest that a job merely mentions.
    users: Vec<Arc<BlobUser>>,
}

impl DamageList {
    /// Returns `true` if no file is known to be missing or unreadable.
    pub(crate) fn is_empty(&self) -> bool {
        locked(&self.files).is_empty() && locked(&self.unreadable).is_empty()
    }

    /// Requests that a repair start soon.
    pub(crate) fn request_repair(&self) {
        self.is_due.notify_one();
    }

    pub(crate) fn note_unreadable(&self, digests: impl IntoIterator<Item = Digest>) {
        for digest in digests {
            locked(&self.unreadable).insert(digest);
            self.request_repair();
        }
    }
}

impl MissingFile {
    fn state(&self, is_acknowledged: bool) -> RepairState {
        match (self.is_lost, self.users.is_empty(), is_acknowledged) {
            (_, _, true) => RepairState::Acknowledged,
            (false, ..) => RepairState::Pending,
            (true, true, _) => RepairState::Unneeded,
            (true, false, _) => RepairState::Lost,
        }
    }
}

pub(crate) fn to_subject(user: &BlobUser) -> BlockageSubject {
    BlockageSubject { workspace: user.workspace.clone(), kind: user.kind.to_owned(), name: user.name.clone() }
}

/// Builds a view of the damage list, updated with the damage that reads have found and uploads have repaired since the
/// last repair. Blocks on disk I/O.
pub(crate) fn build_view(handles: &Handles) -> Result<DamageView, StoreError> {
    let store = handles.blobs.local();
    let listed = locked(&handles.damage.files).clone();
    let acknowledged = acknowledged::load(handles)?;
    let mut damaged = locked(&handles.damage.unreadable).clone();
    damaged.extend(store.all_quarantined()?);
    let mut gone: Vec<Digest> =
        listed.iter().filter(|(_, file)| !file.users.is_empty()).map(|(digest, _)| *digest).collect();
    gone.retain(|digest| !damaged.contains(digest));
    if gone.len() <= MAX_RECHECKED {
        gone = store.find_missing(&gone)?;
    }
    let unexamined = MissingFile::default();
    let mut groups = BTreeMap::new();
    for digest in damaged.iter().chain(&gone) {
        let file = listed.get(digest).unwrap_or(&unexamined);
        let (state, is_missing) = (file.state(acknowledged.contains(digest)), !damaged.contains(digest));
        let group = groups.entry((state, is_missing)).or_insert(DamagedFiles {
            state,
            is_missing,
            count: 0,
            files: Vec::new(),
        });
        group.count += 1;
        if group.files.len() < NAMED_FILES {
            let needed_by = file.users.iter().map(|user| to_subject(user)).collect();
            group.files.push(DamagedFileView { digest: digest.hex(), needed_by });
        }
    }
    let scrub = locked(&handles.damage.scrub).clone();
    Ok(DamageView {
        history: handles.history.damage().map(|error| error.to_string()),
        replaced_history: handles.history.find_replaced_file().map(|file| file.display().to_string()),
        scrub_error: scrub.error,
        scrubbed: scrub.finished,
        groups: groups.into_values().collect(),
    })
}

impl Controller {
    /// Sets the functions with which the damage list identifies affected assets, and runs with affected inputs. Later
    /// calls have no effect.
    pub fn set_content_readers(&self, readers: ContentReaders) {
        self.0.handles.damage.readers.get_or_init(|| readers);
    }
}
