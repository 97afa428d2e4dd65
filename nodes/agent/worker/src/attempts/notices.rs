//! Stops attempts. Each command first gets a notice with the reason and the time it has left, which an eviction may shorten.

use std::sync::Arc;

use tidegate_keeper::protocol::{Cause, CommandOutcome, Exit};
use tidegate_spec::RunPurpose;
use tidegate_types::message::StopCause;

use super::{
    Action, AttemptEnding, AttemptStage, Attempts, End, Fence, FromWorker, Millis, Moment, StopReason,
    ToKeeper, WallMicros, stage::AgentAttempt,
};
use crate::contract::{Notice, NoticeReason};

/// The grace period of a gang's member when the node of another member is evicted. Its own node does not know that
/// notice, so this is what remains of two minutes, the longest notice of a spot VM.
const EVICTED_PEER_GRACE: Millis = Millis::seconds(90);

impl Attempts {
    /// Handles the notice that the provider evicts the node after the duration `notice`. Gives notice to all running
    /// attempts.
    pub(super) fn on_evicted(&mut self, notice: Millis) {
        let until = self.now.elapsed.after(notice);
        self.evicted_at = Some(self.evicted_at.map_or(until, |known| known.min(until)));
        tracing::warn!(%notice, "the provider takes this node away");
        let fences: Vec<Fence> = self.known.keys().copied().collect();
        for fence in fences {
            self.give_notice(fence, NoticeReason::Evicted);
            let Some(attempt) = self.known.get(&fence) else { continue };
            // Repeat the stop order, because an attempt that is already stopping may have a grace period longer than
            // the node has left.
            if attempt.stopping.is_some()
                && matches!(attempt.stage, AttemptStage::Starting(_) | AttemptStage::Running)
            {
                self.order_stop(fence);
            }
        }
    }

    /// Ends the grace period of an attempt that is being stopped.
    pub(super) fn on_kill(&mut self, fence: Fence) {
        let Some(attempt) = self.known.get_mut(&fence) else { return };
        Arc::make_mut(&mut attempt.assignment).grace = Millis(0);
        if matches!(attempt.stage, AttemptStage::Starting(_) | AttemptStage::Running) {
            self.order_stop(fence);
        }
    }

    /// Handles an eviction notice that came directly from the cloud. The runs are notified before the leader, whether
    /// or not a leader is connected.
    pub(crate) fn on_cloud_notice(&mut self, now: Moment, notice: Millis) {
        self.now = now;
        self.must_report_eviction = true;
        self.on_evicted(notice);
        self.report_eviction();
    }

    pub(super) fn report_eviction(&mut self) {
        if self.must_report_eviction
            && let Some(evicted_at) = self.evicted_at
        {
            let notice = evicted_at.since(self.now.elapsed);
            self.actions.push(Action::Send(FromWorker::Evicted { notice }));
        }
    }

    /// Returns the time between SIGTERM and SIGKILL for `attempt`. If the node is being evicted, a quarter of its
    /// remaining time is reserved for storing what the command saves until then.
    fn grace(&self, attempt: &AgentAttempt) -> Millis {
        let gone_at = self.evicted_at.into_iter().chain(self.shutdown_at).min();
        let evicted = gone_at.map(|at| Millis(at.since(self.now.elapsed).0 / 4 * 3));
        let own = if attempt.takes_whole_notice() {
            evicted.unwrap_or(EVICTED_PEER_GRACE)
        } else {
            attempt.assignment.grace
        };

        // Without a leader the lease may never be renewed, so cap the grace period at the lease's expiry.
        let is_disconnected = matches!(attempt.stopping, Some(StopReason::Unheard | StopReason::LeaseEnds));
        let lease = self.lease.filter(|_| is_disconnected && attempt.assignment.is_leased);
        let lease = lease.map(|lease| Millis(lease.end_ms).since(self.now.elapsed));
        evicted.into_iter().chain(lease).fold(own, Millis::min)
    }

    /// Writes the notice file of a running attempt, unless it has one.
    pub(super) fn give_notice(&mut self, fence: Fence, why: NoticeReason) {
        let Some(attempt) = self.known.get(&fence) else { return };
        if attempt.noticed.is_some()
            || !matches!(attempt.stage, AttemptStage::Starting(_) | AttemptStage::Running)
        {
            return;
        }
        let notice = Notice { why, left: self.grace(attempt) };
        tracing::debug!(parent: &attempt.span, ?why, left = %notice.left, "giving the command notice");
        self.actions.push(Action::Notify(fence, notice));
        let wall = self.now.wall;
        if let Some(attempt) = self.known.get_mut(&fence) {
            attempt.noticed = Some((why, wall));
        }
    }

    /// Forwards an attempt's new time limit to the keeper. Does nothing if the attempt is not running yet: the leader
    /// sends the limit again once it is.
    pub(super) fn on_time_limit(&mut self, fence: Fence, limit: Millis) {
        let runs =
            self.known.get(&fence).is_some_and(|attempt| matches!(attempt.stage, AttemptStage::Running));
        if runs && self.keeper_ready {
            tracing::debug!(parent: &self.span(fence), %limit, "changing the time limit");
            let order =
                ToKeeper::Timeout { fence: fence.0, timeout_ms: Some(limit.0).filter(|limit| *limit > 0) };
            self.actions.push(Action::Order(Arc::new(order)));
        }
    }

    /// Orders the keeper to stop an attempt. Without a keeper, this is done when the next one is connected.
    pub(crate) fn order_stop(&mut self, fence: Fence) {
        let Some(attempt) = self.known.get(&fence).filter(|_| self.keeper_ready) else { return };
        let grace_ms = self.grace(attempt).0;
        let cause = match attempt.stopping {
            Some(StopReason::LeaseEnds) => Cause::LeaseEnded,
            Some(StopReason::Requested(_) | StopReason::Unheard | StopReason::Shutdown) | None => {
                Cause::Stopped
            }
        };
        tracing::debug!(parent: &attempt.span, grace_ms, ?cause, "ordering the keeper to stop the command");
        let order = ToKeeper::Stop { fence: fence.0, grace_ms, cause };
        self.actions.push(Action::Order(Arc::new(order)));
    }
}

impl AgentAttempt {
    /// Returns whether an eviction decides how long the command may take to stop, in place of the default grace period.
    fn takes_whole_notice(&self) -> bool {
        // Only an eviction gives notice to an attempt that is not being stopped yet.
        let is_evicted = matches!(
            self.stopping,
            None | Some(StopReason::Shutdown | StopReason::Requested(StopCause::Evicted))
        );
        let is_killed = self.assignment.grace == Millis(0);
        is_evicted && !is_killed && self.record.as_ref().is_some_and(|record| record.has_default_grace)
    }
}

impl StopReason {
    /// Returns the reason to write to the notice file.
    pub(super) fn notice_reason(self) -> NoticeReason {
        match self {
            StopReason::Requested(cause) => cause.into(),
            StopReason::Unheard | StopReason::LeaseEnds => NoticeReason::Disconnected,
            StopReason::Shutdown => NoticeReason::Evicted,
        }
    }
}

/// Converts the exit status of a command into the ending of its attempt.
///
/// If the command exited by itself after a notice that another attempt will continue, it counts as stopped and not as
/// finished: it may have read the notice before the signal came. A batch command that has lost a process for lack of memory
/// has not done all its work, whatever it returns. In a session, the person has seen that.
pub(super) fn classify_exit(
    exit: Exit,
    noticed: Option<(NoticeReason, WallMicros)>,
    purpose: Option<RunPurpose>,
) -> AttemptEnding {
    let is_attended = purpose == Some(RunPurpose::Interactive);
    let killed = |signal| End::Signaled { signal, out_of_memory: true };
    let obeyed = noticed.is_some_and(|(why, at)| why.will_be_resumed() && exit.ended_unix_us >= at.0);
    let returned = matches!(exit.outcome, CommandOutcome::Code(_));
    let end = match (exit.outcome, exit.cause) {
        (CommandOutcome::Lost { reason }, _) => End::System { reason },
        (_, Cause::TimedOut) => End::TimedOut,
        (_, Cause::Stopped | Cause::LeaseEnded) => End::Stopped,
        (CommandOutcome::Code(_) | CommandOutcome::Signal(_), Cause::Natural)
            if obeyed && !exit.oom_killed =>
        {
            End::Stopped
        }
        (CommandOutcome::Code(0), Cause::Natural) if is_attended || !exit.oom_killed => End::Succeeded,
        // A shell survives the OOM kill of its child, and reports the signal as an exit code, or not at all.
        (CommandOutcome::Code(_), Cause::Natural) if exit.oom_killed => killed(libc::SIGKILL),
        (CommandOutcome::Code(code), Cause::Natural) => End::Exited { code },
        (CommandOutcome::Signal(signal), Cause::Natural) if exit.oom_killed => killed(signal),
        (CommandOutcome::Signal(signal), Cause::Natural) => End::Signaled { signal, out_of_memory: false },
    };
    AttemptEnding {
        end,
        returned,
        started: WallMicros(exit.started_unix_us),
        ended: WallMicros(exit.ended_unix_us),
        cpu_micros: exit.cpu_us,
        max_rss_kib: exit.max_rss_kib,
        log_cut: exit.log_truncated,
        oom_killed: exit.oom_killed,
        is_reproducible: true,
    }
}
