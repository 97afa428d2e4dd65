//! The actions that the attempts ask for, and their results.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tidegate_keeper::protocol::ToKeeper;
use tidegate_scheduler::{
    ids::Fence,
    message::{Assignment, End, FromWorker, Report},
    time::{Millis, WallMicros},
};
use tidegate_wire::note::{Note, NoteKinds};

use super::LinkId;
use crate::contract::Notice;

/// What the driver must do.
#[derive(Debug)]
pub(crate) enum Action {
    /// Make an attempt's folder, with everything that its command needs. Always answered by `on_prepared`.
    Prepare(Arc<Assignment>),
    /// Cancel a preparation. It is answered nevertheless.
    CancelPreparing(Fence),
    /// Send an order to the keeper.
    Order(Arc<ToKeeper>),
    /// Write the notice file that tells an attempt's command to stop.
    Notify(Fence, Notice),
    /// Read the stacks of a stalled attempt, and keep them with its logs.
    KeepStacks(Fence),
    /// Store what an attempt left behind, and make its report. Always answered by `on_finished`.
    Finish(Box<Finish>),
    /// Send messages on this link from now on: its controller leads.
    Follow(LinkId),
    /// Send a message to the leader.
    Send(FromWorker),
    /// Send a report with its small contents to the leader.
    Deliver(Parcel),
    /// Send the report that is stored in the attempt's folder to the leader.
    DeliverFile(Fence),
    /// Call `on_report_phases` in a moment.
    ReportPhasesSoon,
    /// Call `on_lease_check` after this time.
    CheckLease { after: Millis },
    /// Delete an attempt's folder; answered by `on_removed`.
    Remove(Fence),
    /// Stop everything and end this process.
    Leave {
        /// No controller ordered this: ends that are not acknowledged stay on disk for a later agent.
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
    /// How the attempt ends because of that.
    pub(crate) end: End,
    /// The record, if the preparation came that far.
    pub(crate) record: Option<Arc<AttemptRecord>>,
}

/// How an attempt ended, before its results are stored.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct AttemptEnding {
    pub(crate) end: End,
    /// Whether the command exited with a code, even after a stop request. If not, it may have been killed mid-write.
    pub(crate) returned: bool,
    /// Zero if the command never started.
    pub(crate) started: WallMicros,
    pub(crate) ended: WallMicros,
    pub(crate) cpu_micros: u64,
    pub(crate) max_rss_kib: u64,
    /// Whether a log grew past its limit and lost its middle.
    pub(crate) log_cut: bool,
    /// The kernel has killed one of its processes for lack of memory.
    pub(crate) oom_killed: bool,
    /// Whether the same report can be made again from the keeper and the attempt's folder.
    pub(crate) is_reproducible: bool,
}

impl AttemptEnding {
    pub(crate) fn has_started(&self) -> bool {
        self.started.0 > 0
    }

    /// The end of an attempt whose command never ran.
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

/// What a report is made from.
#[derive(Debug, Clone)]
pub(crate) struct Finish {
    pub(crate) assignment: Arc<Assignment>,
    /// `None` if the attempt was not prepared.
    pub(crate) record: Option<Arc<AttemptRecord>>,
    pub(crate) ending: AttemptEnding,
    /// Whether its last checkpoint is stored.
    pub(crate) keeps_checkpoint: bool,
    /// Whether a check found the node's disk full during the attempt. If so, `notes` says that already.
    pub(crate) disk_was_full: bool,
    /// Filled in while the attempt is finished.
    pub(crate) space: SpaceAtEnd,
    /// Whether it was stopped by the shutdown of its machine, as far as this agent knows.
    pub(crate) was_shut_down: bool,
    /// Notes for the user. Finishing the attempt adds its own.
    pub(crate) notes: Vec<Note>,
    /// The outputs that could not be uploaded to their datastores. Filled in while the attempt is finished.
    pub(crate) unsent: Vec<crate::data::UnsentOutput>,
    /// What it has read from datastores. Also filled in while the attempt is finished.
    pub(crate) inputs: Vec<tidegate_wire::artifacts::ObservedInput>,
}

/// A report on its way to the controller, with the small contents that it refers to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Parcel {
    pub(crate) report: Box<Report>,
    pub(crate) blobs: Vec<serde_bytes::ByteBuf>,
}

/// What is written to disk before an attempt's command starts: all that a later agent needs to finish the attempt.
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
    /// False if an earlier release prepared it: then its code cannot be told from what it has written.
    #[serde(default)]
    pub(crate) knows_code_files: bool,
    /// What the user should know about the path of the checkpoint directory, once the command saves there.
    #[serde(default)]
    pub(crate) checkpoint_caveat: Option<String>,
    /// `None` if an earlier release prepared it: then it is not watched for stalls.
    #[serde(default)]
    pub(crate) purpose: Option<tidegate_spec::RunPurpose>,
    /// The checkpoint directory was lent to it at the run's stable path, and not moved there from its folder.
    #[serde(default)]
    pub(crate) has_lent_directory: bool,
    /// The job's key of this name.
    #[serde(default)]
    pub(crate) stall_ignores_output: bool,
}

impl AttemptRecord {
    pub(crate) fn add_notes(&mut self, notes: impl IntoIterator<Item = Note>) {
        self.notes.extend(notes.into_iter().map(|note| self.note_kinds.record(note)));
    }

    pub(crate) fn restore_notes(&self) -> Vec<Note> {
        self.notes.iter().map(|text| self.note_kinds.restore(text.clone())).collect()
    }
}
