//! The actions that `Attempts` requests from its driver, and the types of their results.

use std::{path::PathBuf, sync::Arc};

use serde::{Deserialize, Serialize};
use tidegate_keeper::protocol::ToKeeper;
use tidegate_types::{
    ids::Fence,
    message::{Assignment, End, FromWorker, Report},
    time::{Millis, WallMicros},
};
use tidegate_wire::note::{Note, NoteKinds};

use super::LinkId;
use crate::{contract::Notice, folder::AttemptFolder};

/// An action that the driver of `Attempts` must carry out.
#[derive(Debug)]
pub(crate) enum Action {
    /// Create an attempt's folder, with everything that its command needs. The driver must always call `on_prepared`
    /// with the result.
    Prepare(Arc<Assignment>),
    /// Cancel a preparation. The driver must still call `on_prepared` for it.
    CancelPreparing(Fence),
    /// Send an order to the keeper.
    Order(Arc<ToKeeper>),
    /// Write the notice file that requests an attempt's command to stop.
    Notify(Fence, Notice),
    /// Read the stacks of a stalled attempt, and keep them with its logs.
    KeepStacks(Fence),
    /// Store an attempt's results, and make its report. The driver must always call `on_finished` with the report.
    Finish(Box<Finish>),
    /// Send all further messages on this link, because its controller is the leader.
    Follow(LinkId),
    /// Send a message to the leader.
    Send(FromWorker),
    /// Send a report with its small contents to the leader.
    Deliver(Parcel),
    /// Send the report that is stored in the attempt's folder to the leader.
    DeliverFile(Fence),
    /// Call `on_report_phases` after a short delay.
    ReportPhasesSoon,
    /// Call `on_lease_check` after this time.
    CheckLease { after: Millis },
    /// Delete an attempt's folder, then call `on_removed`.
    Remove(Fence),
    /// Stop everything and end this process.
    Leave {
        /// Whether unacknowledged results stay on disk for a later agent. Set if no controller ordered the node to
        /// leave.
        keep_results: bool,
    },
}

/// The result of a preparation that succeeded.
#[derive(Debug)]
pub(crate) struct Prepared {
    /// The order to start the command.
    pub(crate) start: Arc<ToKeeper>,
    /// The record that was written to the attempt's folder.
    pub(crate) record: Arc<AttemptRecord>,
}

/// Why an attempt could not be prepared.
#[derive(Debug)]
pub(crate) struct PreparationFailure {
    /// The end that is reported for the attempt as a result of the failure.
    pub(crate) end: End,
    /// The attempt's record, or `None` if the preparation failed before creating it.
    pub(crate) record: Option<Arc<AttemptRecord>>,
}

/// How an attempt ended, before its results are stored.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct AttemptEnding {
    pub(crate) end: End,
    /// Whether the command exited with a code, even after a stop request. If not, it may have been killed mid-write.
    pub(crate) returned: bool,
    /// The time at which the command started, or zero if it never started.
    pub(crate) started: WallMicros,
    pub(crate) ended: WallMicros,
    pub(crate) cpu_micros: u64,
    pub(crate) max_rss_kib: u64,
    /// Whether a log grew past its size limit, so that its middle was dropped.
    pub(crate) log_cut: bool,
    /// Whether the kernel's out-of-memory killer has killed a process of the attempt.
    pub(crate) oom_killed: bool,
    /// Whether the same report can be made again from the keeper and the attempt's folder.
    pub(crate) is_reproducible: bool,
}

impl AttemptEnding {
    pub(crate) fn has_started(&self) -> bool {
        self.started.0 > 0
    }

    /// Creates the ending of an attempt whose command never ran.
    pub(super) fn early(end: End, now: WallMicros) -> Self {
        Self {
            end,
            returned: false,
            started: WallMicros(0),
            ended: now,
            cpu_micros: 0,
            max_rss_kib: 0,
            log_cut: false,
            oom_killed: false,
            is_reproducible: false,
        }
    }
}

/// How much space a run with large files has left on the disk that its node shares with a controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpaceAtEnd {
    /// There is enough, or the run is not the cause, or the node has a disk of its own.
    Enough,
    /// There is too little to copy the results.
    Low,
    Exhausted,
}

/// The input from which an ended attempt's report is made.
#[derive(Debug, Clone)]
pub(crate) struct Finish {
    pub(crate) assignment: Arc<Assignment>,
    /// The attempt's record, or `None` if the attempt was not prepared.
    pub(crate) record: Option<Arc<AttemptRecord>>,
    pub(crate) ending: AttemptEnding,
    /// Whether the attempt's last checkpoint is to be stored.
    pub(crate) keeps_checkpoint: bool,
    /// Whether the last snapshot has put the whole working directory into the job's `checkpoint_store`. Filled in while the
    /// attempt is being finished.
    pub(crate) is_workdir_in_store: bool,
    /// Whether a check found the node's disk full during the attempt. If so, `notes` already has a note about it.
    pub(crate) disk_was_full: bool,
    /// The disk space left at the attempt's end. Filled in while the attempt is being finished.
    pub(crate) space: SpaceAtEnd,
    /// Whether the attempt was stopped by the shutdown of its machine, as far as this agent knows.
    pub(crate) was_shut_down: bool,
    /// Notes for the user. More are added while the attempt is being finished.
    pub(crate) notes: Vec<Note>,
    /// The outputs that could not be uploaded to their datastores. Filled in while the attempt is finished.
    pub(crate) unsent: Vec<crate::data::UnsentOutput>,
    /// The inputs that the attempt has read from datastores. Filled in while the attempt is being finished.
    pub(crate) inputs: Vec<tidegate_wire::artifacts::ObservedInput>,
}

/// A report on its way to the controller, with the small contents that it refers to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Parcel {
    pub(crate) report: Box<Report>,
    pub(crate) blobs: Vec<serde_bytes::ByteBuf>,
}

/// The record that is written to disk before an attempt's command starts. It has all that a later agent needs to finish
/// the attempt.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct AttemptRecord {
    pub(crate) assignment: Assignment,
    /// The outputs that the job names.
    #[serde(default)]
    pub(crate) outputs: Vec<String>,
    /// The environment of the command, for display.
    #[serde(default)]
    pub(crate) environment: String,
    /// Notes for the user about the preparation.
    #[serde(default)]
    pub(crate) notes: Vec<String>,
    #[serde(default)]
    pub(crate) note_kinds: NoteKinds,
    /// A warning about the path of the checkpoint directory, which is shown to the user once the command saves there.
    #[serde(default)]
    pub(crate) checkpoint_caveat: Option<String>,
    /// The purpose of the run. `None` if an earlier release prepared the attempt, in which case it is not watched for
    /// stalls.
    #[serde(default)]
    pub(crate) purpose: Option<tidegate_spec::RunPurpose>,
    /// Whether the directories at the run's stable path were lent to the attempt, and not moved there from its folder.
    #[serde(default)]
    pub(crate) has_lent_directory: bool,
    /// The value of the job's `stall_ignores_output` key.
    #[serde(default)]
    pub(crate) stall_ignores_output: bool,
    /// Whether the job has no `grace_period`, and so gets all the time that an eviction allows.
    #[serde(default)]
    pub(crate) has_default_grace: bool,
    /// The value of the job's `checkpoint_dir` key.
    #[serde(default)]
    pub(crate) checkpoint_dir: Option<String>,
    /// Whether the working directory had files when the command started, which it may have deleted.
    #[serde(default)]
    pub(crate) has_code_files: bool,
    /// The path at which the command finds its working directory, if that has moved to the stable path. A session has its
    /// own files there instead.
    #[serde(default)]
    pub(crate) stable_work: Option<PathBuf>,
    /// The value of the job's `scratch` key.
    #[serde(default)]
    pub(crate) scratch: Vec<String>,
    /// When the agent had made its last change to the attempt's files.
    #[serde(default)]
    pub(crate) prepared_at: Option<std::time::SystemTime>,
}

impl AttemptRecord {
    /// Returns the path at which the agent finds the attempt's own checkpoint directory.
    pub(crate) fn find_checkpoint_directory(&self, folder: &AttemptFolder) -> PathBuf {
        match (&self.checkpoint_dir, &self.stable_work) {
            (Some(path), _) => folder.work().join(path),
            (None, Some(_)) => folder.checkpoint_beside_work(),
            (None, None) => folder.checkpoint(),
        }
    }

    pub(crate) fn add_notes(&mut self, notes: impl IntoIterator<Item = Note>) {
        self.notes.extend(notes.into_iter().map(|note| self.note_kinds.record(note)));
    }

    pub(crate) fn restore_notes(&self) -> Vec<Note> {
        self.notes.iter().map(|text| self.note_kinds.restore(text.clone())).collect()
    }
}
