//! The lease of this machine, without which leased attempts must not run.
//!
//! They start elsewhere once the leader has not heard this machine for `lost_after`. Its messages prove nothing about that,
//! because a network may fail in one direction. So the lease counts from when the last request was sent that the leader has
//! answered. The keeper gets each new lease. It freezes the attempts that the lease names, and ends the others if this agent
//! does not.

use std::sync::Arc;

use tidegate_keeper::protocol::Lease;

use super::{
    Action, AttemptStage, Attempts, Fence, FromWorker, Millis, Moment, OnDisconnect, StopReason, ToKeeper,
};

/// The part of `lost_after` that is left at the end: killed processes take a moment to die, and clocks differ a little.
const MARGIN: u64 = 20;
/// The part of `lost_after` that a grace period takes at most.
const GRACE: u64 = 4;
/// A first attempt begins under an earlier lease if that has room for so many grace periods.
const FRESH: u64 = 3;

impl Attempts {
    fn needs_lease(&self) -> bool {
        self.known.values().any(|attempt| attempt.assignment.is_leased && attempt.stage.is_live())
    }

    /// Whether leased attempts may begin. That leaves time for the longest grace period.
    pub(super) fn has_lease(&self) -> bool {
        self.lease.is_some_and(|lease| self.now.elapsed.0 < lease.stop_ms(u64::MAX))
    }

    /// Asks the leader to renew the lease, if an attempt needs one.
    pub(super) fn ask_for_lease(&mut self) {
        if self.needs_lease() {
            self.say(FromWorker::Renew { sent: self.now.elapsed });
        }
    }

    /// A leased attempt was assigned. If others were there before, a request is on its way or follows with the next tick.
    pub(super) fn ask_for_first_lease(&mut self) {
        if self.needs_lease() {
            return;
        }
        // Nothing has renewed the lease since the last attempt. The rest of an old one may end before the next answer.
        self.lease =
            self.lease.filter(|lease| self.now.elapsed.0 + FRESH * lease.grace_max_ms < lease.end_ms);
        if self.lease.is_none() {
            self.say(FromWorker::Renew { sent: self.now.elapsed });
        }
    }

    pub(super) fn on_renewed(&mut self, sent: Millis, lost_after: Millis) {
        let end = sent.after(Millis(lost_after.0 - lost_after.0 / MARGIN));
        self.lease = Some(Lease { end_ms: end.0, grace_max_ms: lost_after.0 / GRACE });
        // A leader of an earlier release names none.
        let (asked, mut named) = std::mem::take(&mut self.valid);
        let may_freeze = |fence: &Fence| {
            self.known
                .get(fence)
                .is_some_and(|attempt| attempt.assignment.on_disconnect != OnDisconnect::Stop)
        };
        named.retain(|fence| asked == sent && may_freeze(fence));
        self.named = named;
        self.order_lease();
        self.prepare_next();
        self.check_lease();
    }

    /// Passes the lease on to the keeper, which must have it before it starts a leased attempt.
    pub(super) fn order_lease(&mut self) {
        if let Some(lease) = self.lease.filter(|_| self.keeper_ready) {
            let order = if self.keeper_freezes {
                ToKeeper::NamingLease { lease, fences: self.named.iter().map(|fence| fence.0).collect() }
            } else {
                ToKeeper::Lease(lease)
            };
            self.actions.push(Action::Order(Arc::new(order)));
        }
    }

    /// Says whether the keeper can freeze attempts. Call it before `on_keeper_up`.
    pub(crate) fn set_keeper_freezes(&mut self, can: bool) {
        self.keeper_freezes = can;
    }

    /// [`Action::CheckLease`] has asked for this call.
    pub(crate) fn on_lease_check(&mut self, now: Moment) {
        self.now = now;
        self.next_lease_check = None;
        self.check_lease();
    }

    /// Stops the attempts whose grace period must begin now to end with the lease.
    pub(super) fn check_lease(&mut self) {
        let Some(lease) = self.lease else { return };
        let mut due = Vec::new();
        let mut next: Option<Millis> = None;
        for (fence, attempt) in &self.known {
            // An attempt that waits has no process, and may begin once the lease is renewed.
            let may_run = attempt.stage.is_live() && !matches!(attempt.stage, AttemptStage::Waiting);
            let has_command = !matches!(attempt.stage, AttemptStage::Preparing | AttemptStage::Removing(_));
            let freezes = self.keeper_freezes && has_command && self.named.contains(fence);
            if !attempt.assignment.is_leased || !may_run || freezes || attempt.stopping.is_some() {
                continue;
            }
            let stop_at = Millis(lease.stop_ms(attempt.assignment.grace.0));
            if stop_at <= self.now.elapsed {
                due.push(*fence)
            } else {
                next = Some(next.map_or(stop_at, |next| next.min(stop_at)));
            }
        }
        self.stop_at_end_of_lease(due);
        self.log_freeze(lease);
        if let Some(next) = next.filter(|next| self.next_lease_check.is_none_or(|known| known > *next)) {
            self.next_lease_check = Some(next);
            self.actions.push(Action::CheckLease { after: next.since(self.now.elapsed) });
        }
    }

    /// The keeper has a log of its own, but operators read this one.
    fn log_freeze(&mut self, lease: Lease) {
        let is_live = |fence: &Fence| self.known.get(fence).is_some_and(|attempt| attempt.stage.is_live());
        let is_frozen =
            self.keeper_freezes && lease.freeze_ms() <= self.now.elapsed.0 && self.named.iter().any(is_live);
        match (std::mem::replace(&mut self.was_frozen, is_frozen), is_frozen) {
            (false, true) => tracing::warn!("no controller is heard, and the lease ends: runs are frozen"),
            (true, false) => tracing::info!("the freeze is over: runs resume, unless they were replaced"),
            _ => {}
        }
    }

    fn stop_at_end_of_lease(&mut self, fences: Vec<Fence>) {
        if !fences.is_empty() {
            tracing::warn!(
                attempts = fences.len(),
                "no controller is heard, and the lease ends: stopping attempts"
            );
        }
        for fence in fences {
            self.stop(fence, StopReason::LeaseEnds);
        }
    }
}
