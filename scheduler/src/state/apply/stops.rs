//! The one path by which attempts are requested to stop, whatever the cause.

mod rearrangement;

use super::{ApplyContext, State};
use crate::event::What;
use crate::ids::{Fence, RunId};
use crate::message::{StopCause, ToWorker};
use crate::mutants::{self, Mutant};
use crate::state::migration;
use std::collections::BTreeSet;

/// Why attempts are stopped, and for whom.
pub(super) struct StopRequest {
    pub(super) cause: StopCause,
    /// The waiting run that gets the attempts' resources.
    pub(super) by: Option<RunId>,
    /// The reason for history, if there is more to say than the cause.
    pub(super) reason: Option<String>,
    /// Whether the attempts have vanished with their node. Their gangs can then no longer save together, so the same
    /// command tells the other members that their gang is broken.
    pub(super) is_node_gone: bool,
}

impl StopRequest {
    pub(super) fn new(cause: StopCause) -> StopRequest {
        StopRequest { cause, by: None, reason: None, is_node_gone: false }
    }

    pub(super) fn with_reason(self, reason: String) -> StopRequest {
        StopRequest { reason: Some(reason), ..self }
    }

    /// Returns whether the request extends to whole gangs. Under earlier rules, only some causes did.
    fn covers_gangs(&self, state: &State) -> bool {
        use StopCause::{Capped, Evicted, NodeLeaving, Preempted};
        let was_partial = matches!(self.cause, Capped | Evicted | NodeLeaving | Preempted);
        !self.is_node_gone && (state.has_reached(migration::REARRANGEMENTS) || !was_partial)
    }
}

impl State {
    /// Requests attempts to stop, together with the other members of their gangs. A member without a notice would fail
    /// when its peer leaves, and use up one of the run's retries.
    ///
    /// Returns the number of attempts for which this is the first request to stop, or the first cancel.
    pub(super) fn stop_attempts(
        &mut self,
        fences: &[Fence],
        request: &StopRequest,
        context: &mut ApplyContext<'_>,
    ) -> u64 {
        let fences = if request.covers_gangs(self) { self.add_peers(fences) } else { fences.to_vec() };

        let mut stopped = 0;
        for fence in fences {
            stopped += u64::from(self.give_notice(fence, request, context));
            if mutants::is(Mutant::KillAtOnce)
                && request.cause == StopCause::Preempted
                && request.by.is_some()
            {
                self.attempt_lost(fence, "it was preempted", context);
            }
        }
        stopped
    }

    /// Returns whether the attempt `fence` exists and has not been requested to stop.
    pub(super) fn is_running(&self, fence: Fence) -> bool {
        self.attempt(fence).is_some_and(|attempt| attempt.stopping.is_none())
    }

    /// Returns `fences` and the running members of their gangs, in ascending order.
    fn add_peers(&self, fences: &[Fence]) -> Vec<Fence> {
        let mut all: BTreeSet<Fence> = fences.iter().copied().collect();
        let mut seen_runs = BTreeSet::new();
        for fence in fences {
            if self.attempt(*fence).is_some_and(|attempt| seen_runs.insert(attempt.slot.run)) {
                let members = self.gang_members(*fence).map(|(member, _)| member);
                all.extend(members.filter(|member| self.is_running(*member)));
            }
        }
        all.into_iter().collect()
    }

    /// Requests the attempt `fence` to stop, and returns whether that has set or changed the cause for which it stops.
    fn give_notice(&mut self, fence: Fence, request: &StopRequest, context: &mut ApplyContext<'_>) -> bool {
        let Some(attempt) = self.attempts.get_mut(&fence) else { return false };
        let cause = request.cause;
        let node = attempt.node;
        let slot = attempt.slot;
        let is_first = attempt.stopping.is_none();

        // A cancellation overrides any other stop cause, and is never overridden itself.
        let is_cancel = cause == StopCause::Canceled && !mutants::is(Mutant::ForgetCancel);
        let is_new = is_first || (is_cancel && attempt.stopping != Some(cause));

        if is_new {
            attempt.stopping = Some(cause);
        }
        context.send(node, ToWorker::Stop { fence, cause: cause.for_agent() });

        // Only the first notice starts the grace period, and is recorded in history.
        if !is_first {
            return is_new;
        }
        let Some(run) = self.run(slot.run) else { return is_new };
        // History records for which run the attempt gives way. When an elastic run shrinks, the members within its minimum size
        // only restart, so they do not count as preempted.
        let keeps_place = cause == StopCause::Shrinking && slot.element < run.submitted_count();
        if !keeps_place && let Some(by) = request.by {
            context.event(What::Preempted { slot, fence, by });
        }
        // Older logs replay without the reason, and without noting the nodes that this entry has notified.
        if self.has_reached(migration::REARRANGEMENTS) {
            context.changes.notified_nodes.insert(node);
            if let Some(reason) = request.reason.clone() {
                context.event(What::StopRequested { slot, fence, reason });
            }
        }

        // The planner can count on the resources once the grace period is over.
        let end = self.now.after(run.grace);
        self.expect_end(fence, end, context);
        true
    }
}
