//! The state of one attempt.

use std::sync::Arc;

use tidegate_keeper::protocol::FrozenTime;
use tidegate_types::{
    message::{Assignment, End, Phase, Progress, StopCause},
    time::{Millis, WallMicros},
};
use tidegate_wire::note::Note;
use tracing::Span;

use super::{
    Parcel, ToKeeper,
    action::{AttemptEnding, AttemptRecord},
    stalls::RuleTimes,
};
use crate::contract::NoticeReason;

/// The time after a thaw, in milliseconds, during which the failure of a gang is blamed on the freeze. PyTorch waits up
/// to half an hour for another rank.
const THAW_BLAME_MS: u64 = 3_600_000;

#[derive(Debug)]
pub(super) enum AttemptStage {
    /// The attempt is waiting until fewer other attempts are being prepared.
    Waiting,
    /// The attempt's folder is being created.
    Preparing,
    /// The start order has been sent to the keeper, or will be sent once the keeper is connected.
    Starting(Arc<ToKeeper>),
    /// The attempt was found on disk, and the keeper has yet to report whether it is running.
    Recovered,
    Running,
    /// The attempt's results are being stored.
    Finalizing,
    /// The attempt has a report, which is not acknowledged yet.
    Ended(ReportLocation),
    /// The attempt was acknowledged or never started, and its folder is being deleted. Holds the new assignment if the
    /// attempt was assigned again meanwhile, in which case it starts anew afterwards.
    Removing(Option<Arc<Assignment>>),
}

/// The place where a report is kept until it is acknowledged.
#[derive(Debug)]
pub(super) enum ReportLocation {
    Memory(Parcel),
    File,
}

/// Why an attempt is being stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopReason {
    /// A controller ordered the stop.
    Requested(StopCause),
    /// No message was received from a leader for a few seconds, and the run has `on_disconnect: stop`.
    Unheard,
    /// No leader has renewed the lease of this machine, and the run may soon start elsewhere.
    LeaseEnds,
    /// The machine is shutting down.
    Shutdown,
}

#[derive(Debug)]
pub(super) struct AgentAttempt {
    pub(super) assignment: Arc<Assignment>,
    pub(super) stage: AttemptStage,
    /// The time at which the attempt entered its current phase.
    pub(super) since: WallMicros,
    pub(super) stopping: Option<StopReason>,
    /// The reason in the attempt's notice file and the time at which the file was written, or `None` if no notice was
    /// given.
    pub(super) noticed: Option<(NoticeReason, WallMicros)>,
    /// The progress that the attempt's command reported last.
    pub(super) progress: Option<Progress>,
    /// The attempt's newest checkpoint. Reset to `None` once a leader has acknowledged it.
    pub(super) saved: Option<crate::checkpoint::CheckpointNews>,
    /// Whether the controllers have given up on the attempt, and so accept no checkpoint from it.
    pub(super) is_superseded: bool,
    /// Whether the agent has reported the attempt's end without results, because it is stuck.
    pub(super) is_given_up: bool,
    /// The time at which the command started.
    pub(super) started: Option<WallMicros>,
    pub(super) record: Option<Arc<AttemptRecord>>,
    pub(super) rule_times: RuleTimes,
    pub(super) disk_full: bool,
    /// How long the attempt was frozen. The keeper reports this when the command has ended.
    pub(super) frozen: Option<FrozenTime>,
    /// The process id of the attempt's command, or `None` until the command has started.
    pub(super) pid: Option<u32>,
    /// The tracing span that adds the run and the fence to each log line about the attempt.
    pub(super) span: Span,
}

/// Creates a tracing span that adds the run's name and the fence to each log line about an attempt.
pub(crate) fn attempt_span(assignment: &Assignment) -> Span {
    // Use the error level, or the log filter could drop the span from warnings and errors.
    tracing::error_span!(parent: None, "attempt", run = %assignment.run, fence = %assignment.fence)
}

impl AgentAttempt {
    pub(super) fn new(assignment: Arc<Assignment>, stage: AttemptStage, now: WallMicros) -> Self {
        Self {
            span: attempt_span(&assignment),
            assignment,
            stage,
            since: now,
            stopping: None,
            noticed: None,
            progress: None,
            saved: None,
            is_superseded: false,
            is_given_up: false,
            started: None,
            record: None,
            rule_times: RuleTimes::default(),
            disk_full: false,
            frozen: None,
            pid: None,
        }
    }

    /// Enters a stage that starts a new phase, and records `now` as the start time that is reported to the controllers.
    pub(super) fn enter(&mut self, stage: AttemptStage, now: WallMicros) {
        self.set_stage(stage);
        self.since = now;
    }

    pub(super) fn set_stage(&mut self, stage: AttemptStage) {
        tracing::debug!(parent: &self.span, "stage {} -> {}", self.stage.name(), stage.name());
        self.stage = stage;
    }

    /// Returns `true` if the attempt's last checkpoint should be stored after `end`: for a later attempt, for a retry,
    /// or as a result.
    pub(super) fn keeps_checkpoint(&self, end: &End) -> bool {
        !matches!(end, End::CannotStart { .. })
            && self.stopping != Some(StopReason::Requested(StopCause::Superseded))
    }

    /// Treats the failure of a gang member soon after a thaw as a system failure, which costs no retry: the freeze has
    /// probably made its ranks time out.
    pub(super) fn excuse_after_thaw(&self, end: &mut End) {
        let is_recent =
            self.frozen.and_then(|frozen| frozen.thawed_for_ms).is_some_and(|ms| ms < THAW_BLAME_MS);
        let has_failed = matches!(end, End::Exited { .. } | End::Signaled { out_of_memory: false, .. });
        if is_recent && has_failed && self.assignment.gang.is_some() {
            *end = End::System { reason: format!("the distributed run failed after it was frozen ({end})") };
        }
    }

    /// Returns the notes for the user about the attempt.
    pub(super) fn notes(&self, ending: &AttemptEnding) -> Vec<Note> {
        let mut notes = self.record.as_ref().map(|record| record.restore_notes()).unwrap_or_default();
        if self.stopping == Some(StopReason::Unheard) {
            notes.push(Note::detail("stopped because no controller was heard (on_disconnect: stop)"));
        }
        if let Some(FrozenTime { total_ms, .. }) = self.frozen {
            let time = Millis::seconds(total_ms.div_ceil(1000));
            notes.push(Note::detail(format!("frozen for {time} because its machine heard no controller")));
        }
        if self.stopping == Some(StopReason::LeaseEnds)
            && self.frozen.is_none_or(|frozen| frozen.thawed_for_ms.is_some())
        {
            let note = "stopped because its machine heard no controller for too long; with `on_disconnect: continue` it would have \
                        gone on";
            notes.push(Note::detail(note));
        }
        if ending.oom_killed && !matches!(ending.end, End::Signaled { out_of_memory: true, .. }) {
            let why = match self.assignment.resources.memory_mib {
                0 => "its machine was out of memory".to_owned(),
                mib => format!(
                    "it was out of memory (the run has reserved {mib} MiB; `resources.memory` changes that)"
                ),
            };
            notes.push(Note::incomplete(format!("a process of the run was killed because {why}")));
        }
        if self.disk_full {
            notes.push(Note::incomplete(
                "the node's disk was full during the run: its logs and outputs may be incomplete",
            ));
        }
        notes
    }
}

impl AttemptStage {
    /// Returns the stage's name for logs. `Debug` would also print a whole command or report.
    pub(super) fn name(&self) -> &'static str {
        match self {
            AttemptStage::Waiting => "waiting",
            AttemptStage::Preparing => "preparing",
            AttemptStage::Starting(_) => "starting",
            AttemptStage::Recovered => "recovered",
            AttemptStage::Running => "running",
            AttemptStage::Finalizing => "finalizing",
            AttemptStage::Ended(_) => "ended",
            AttemptStage::Removing(None) => "removing",
            AttemptStage::Removing(Some(_)) => "removing before a restart",
        }
    }

    /// Returns the phase to report to the controllers, or `None` once they have acknowledged the end.
    pub(super) fn phase(&self) -> Option<Phase> {
        match self {
            AttemptStage::Waiting | AttemptStage::Preparing => Some(Phase::Preparing),
            AttemptStage::Starting(_) | AttemptStage::Recovered => Some(Phase::Starting),
            AttemptStage::Running => Some(Phase::Running),
            AttemptStage::Finalizing | AttemptStage::Ended(_) => Some(Phase::Finalizing),
            AttemptStage::Removing(again) => again.is_some().then_some(Phase::Preparing),
        }
    }

    /// Returns `true` if the attempt's report has been made.
    pub(super) fn is_over(&self) -> bool {
        matches!(self, AttemptStage::Ended(_) | AttemptStage::Removing(_))
    }

    /// Returns `true` if the command is running or has yet to run.
    pub(super) fn is_live(&self) -> bool {
        match self {
            AttemptStage::Waiting
            | AttemptStage::Preparing
            | AttemptStage::Starting(_)
            | AttemptStage::Recovered
            | AttemptStage::Running => true,
            AttemptStage::Finalizing | AttemptStage::Ended(_) => false,
            AttemptStage::Removing(again) => again.is_some(),
        }
    }

    /// Returns `true` if the command may be writing files, or its results are being stored.
    pub(super) fn uses_disk(&self) -> bool {
        matches!(
            self,
            AttemptStage::Starting(_)
                | AttemptStage::Recovered
                | AttemptStage::Running
                | AttemptStage::Finalizing
        )
    }
}
