//! Handles what the keeper reports.

use std::{collections::BTreeMap, sync::Arc};

use tidegate_keeper::protocol::{AttemptStatus, FromKeeper, KeeperPhase};

use super::{
    Action, AttemptEnding, AttemptStage, Attempts, Cause, End, Fence, Moment, StopReason, ToKeeper,
    WallMicros, notices::classify_exit,
};

impl Attempts {
    /// Handles a new connection to the keeper. Reconciles the agent's attempts with `list`, which has all the keeper's
    /// attempts, to make up for messages lost between the two.
    pub(crate) fn on_keeper_up(&mut self, now: Moment, list: Vec<AttemptStatus>) {
        self.now = now;
        self.keeper_ready = true;
        self.order_lease();
        let mut list: BTreeMap<Fence, KeeperPhase> =
            list.into_iter().map(|status| (Fence(status.fence), status.phase)).collect();
        let fences: Vec<Fence> = self.known.keys().copied().collect();
        for fence in fences {
            match list.remove(&fence) {
                Some(phase) => self.on_phase(fence, phase),
                None => self.on_unknown_to_keeper(fence),
            }
            let Some(attempt) = self.known.get(&fence) else { continue };
            if let Some(stopping) = attempt.stopping
                && matches!(attempt.stage, AttemptStage::Starting(_) | AttemptStage::Running)
            {
                self.give_notice(fence, stopping.notice_reason());
                self.order_stop(fence);
            }
        }
        self.clear_unknown(list);
    }

    /// Handles the loss of the connection to the keeper. The driver reconnects, or starts another keeper.
    pub(crate) fn on_keeper_down(&mut self, now: Moment) {
        self.now = now;
        self.keeper_ready = false;
    }

    pub(crate) fn on_keeper(&mut self, now: Moment, message: FromKeeper) {
        self.now = now;
        match message {
            FromKeeper::Started { fence, pid, started_unix_us } => {
                self.on_phase(Fence(fence), KeeperPhase::Running { pid, started_unix_us });
            }
            FromKeeper::StartFailed { fence, error } => {
                self.on_phase(Fence(fence), KeeperPhase::StartFailed { error });
            }
            FromKeeper::Exited(exit) => self.on_phase(Fence(exit.fence), KeeperPhase::Exited(exit)),
            // The keeper sends these only at the start of a connection, and the driver passes the list to
            // `on_keeper_up`.
            FromKeeper::Welcome { .. } | FromKeeper::Attempts { .. } => {}
        }
    }

    fn on_phase(&mut self, fence: Fence, phase: KeeperPhase) {
        let Some(attempt) = self.known.get_mut(&fence) else {
            if phase.is_over() {
                self.forget(vec![fence]);
            }
            return;
        };
        let expected = matches!(
            attempt.stage,
            AttemptStage::Starting(_) | AttemptStage::Recovered | AttemptStage::Running
        );
        if !expected {
            return;
        }
        match phase {
            KeeperPhase::Starting => {
                if matches!(attempt.stage, AttemptStage::Recovered) {
                    attempt.set_stage(AttemptStage::Running);
                }
            }
            KeeperPhase::Running { pid, started_unix_us } => {
                attempt.pid = Some(pid);
                attempt.started = Some(WallMicros(started_unix_us));
                tracing::debug!(parent: &attempt.span, pid, "the command is running");
                if !matches!(attempt.stage, AttemptStage::Running) {
                    attempt.enter(AttemptStage::Running, WallMicros(started_unix_us));
                    self.report_phase(fence);
                }
            }
            // User errors are caught during preparation, so a failed start counts as a system failure.
            KeeperPhase::StartFailed { error } => {
                let end = End::System { reason: format!("the keeper could not start the command: {error}") };
                self.finish(
                    fence,
                    AttemptEnding { is_reproducible: true, ..AttemptEnding::early(end, self.now.wall) },
                );
            }
            KeeperPhase::Exited(exit) => {
                tracing::debug!(parent: &attempt.span, ?exit, "the command has exited");
                if exit.cause == Cause::LeaseEnded {
                    attempt.stopping.get_or_insert(StopReason::LeaseEnds);
                }
                // A keeper stops commands on its own only when it is shutting down.
                if exit.cause == Cause::Stopped && attempt.noticed.is_none() {
                    attempt.stopping.get_or_insert(StopReason::Shutdown);
                }
                attempt.frozen = exit.frozen;
                // A restarted agent has not seen the start, and a report without one would pass for a refusal.
                attempt.started = Some(WallMicros(exit.started_unix_us));
                let purpose = attempt.record.as_ref().and_then(|record| record.purpose);
                let mut ending = classify_exit(exit, attempt.noticed, purpose);
                attempt.excuse_after_thaw(&mut ending.end);
                self.finish(fence, ending);
            }
        }
    }

    fn on_unknown_to_keeper(&mut self, fence: Fence) {
        let Some(attempt) = self.known.get_mut(&fence) else { return };
        match &attempt.stage {
            AttemptStage::Starting(_) if attempt.stopping.is_some() => {
                self.finish(fence, AttemptEnding::early(End::Stopped, self.now.wall));
            }
            AttemptStage::Starting(start) => self.actions.push(Action::Order(start.clone())),
            // A previous agent prepared this attempt but never started it. The controller will not find it in our list
            // of attempts, and sends it again if it is still wanted.
            AttemptStage::Recovered => {
                attempt.set_stage(AttemptStage::Removing(None));
                self.actions.push(Action::Remove(fence));
            }
            AttemptStage::Running => {
                let reason = "the keeper does not know this attempt any more: its journal is gone".to_owned();
                self.finish(fence, AttemptEnding::early(End::System { reason }, self.now.wall));
            }
            AttemptStage::Waiting
            | AttemptStage::Preparing
            | AttemptStage::Finalizing
            | AttemptStage::Ended(_)
            | AttemptStage::Removing(_) => {}
        }
    }

    /// Handles attempts that the keeper still has although their folders are gone. Most were acknowledged.
    fn clear_unknown(&mut self, list: BTreeMap<Fence, KeeperPhase>) {
        let (over, live): (Vec<_>, Vec<_>) = list.into_iter().partition(|(_, phase)| phase.is_over());
        for (fence, _) in live {
            tracing::warn!(%fence, "the keeper runs an attempt whose directory is gone: stopping it");
            let order = ToKeeper::Stop { fence: fence.0, grace_ms: 0, cause: Cause::Stopped };
            self.actions.push(Action::Order(Arc::new(order)));
        }
        self.forget(over.into_iter().map(|(fence, _)| fence).collect());
    }
}
