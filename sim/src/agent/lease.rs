//! Simulates how a real agent and its keeper maintain the lease of a machine that joined. Commands use all the time
//! that they get: when the lease ends, they are frozen if the lease names them, and killed otherwise.

use super::{AgentAction, SimulatedAgent, SimulatedAttempt};
use tidegate_scheduler::command::OnDisconnect;
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::message::{FromWorker, Phase};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;

/// The divisor of the safety margin: a lease ends `lost_after / MARGIN` before `lost_after` has elapsed.
const MARGIN: u64 = 20;
/// The divisor of the period before a lease's end in which no attempt begins: `lost_after / GRACE`.
const GRACE: u64 = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct MachineLease {
    /// The time at which the lease ends and the last process is killed.
    pub(super) end: Micros,
    last_start: Micros,
}

impl SimulatedAgent {
    fn leased(&self) -> impl Iterator<Item = Fence> + '_ {
        let needs =
            self.attempts.iter().filter(|(_, one)| one.assignment.is_leased && one.phase < Phase::Finalizing);
        needs.map(|(fence, _)| *fence)
    }

    /// Returns `true` if the agent has a lease under which attempts may begin at `now`.
    pub(super) fn has_lease(&self, now: Micros) -> bool {
        self.knows_lease && self.lease.is_some_and(|lease| now < lease.last_start)
    }

    /// Returns the number of times that the agent has thawed an attempt.
    pub fn thaws(&self) -> u64 {
        self.thaws
    }

    /// Freezes or ends the leased attempt `fence` if the lease is over. Also ends the attempt if it has just been
    /// prepared and there is no lease under which it could begin.
    pub(super) fn end_with_lease(&mut self, now: Micros, fence: Fence) {
        let is_over = self.lease.is_some_and(|lease| now >= lease.end);
        let has_lease = self.has_lease(now);
        let leased = |attempt: &&mut SimulatedAttempt| {
            attempt.assignment.is_leased && attempt.phase < Phase::Finalizing && !attempt.waits
        };
        let Some(attempt) = self.attempts.get_mut(&fence).filter(leased) else { return };
        let cannot_begin = attempt.phase == Phase::Preparing && attempt.due <= now && !has_lease;
        // Every fourth machine lacks a cgroup freezer.
        let freezes = !self.node.0.is_multiple_of(4)
            && self.named.contains(&fence)
            && attempt.assignment.on_disconnect != OnDisconnect::Stop;
        if is_over && freezes && attempt.phase == Phase::Running && !attempt.stopped {
            attempt.frozen.get_or_insert(now);
        } else if is_over || cannot_begin {
            attempt.stopped = true;
            attempt.due = now;
        }
    }

    /// Returns a request to renew the lease, or `None` if no attempt needs one.
    pub(super) fn lease_request(&self, now: Micros) -> Option<FromWorker> {
        self.leased().next().map(|_| FromWorker::Renew { sent: Millis(now.0 / 1000) })
    }

    pub(super) fn on_renewed(&mut self, now: Micros, sent: Millis, lost_after: Millis) -> Vec<AgentAction> {
        let end = Micros::millis(sent.0 + lost_after.0 - lost_after.0 / MARGIN);
        self.lease = Some(MachineLease { end, last_start: end.since(Micros::millis(lost_after.0 / GRACE)) });
        self.knows_lease = true;
        self.named = std::mem::take(&mut self.valid);
        let has_lease = self.has_lease(now);
        let fences: Vec<Fence> = self.leased().collect();
        let mut actions = Vec::new();
        for fence in fences {
            let Some(attempt) = self.attempts.get_mut(&fence) else { continue };
            if has_lease && std::mem::take(&mut attempt.waits) {
                attempt.due = now.after(attempt.script.prepare);
                actions.push(AgentAction::Wake { at: attempt.due, fence });
            }
            if let Some(since) = attempt.frozen {
                if !self.named.contains(&fence) {
                    attempt.stopped = true;
                    attempt.due = now;
                } else if now < end {
                    attempt.frozen = None;
                    attempt.due = attempt.due.after(now.since(since));
                    self.thaws += 1;
                }
                actions.push(AgentAction::Wake { at: attempt.due.max(now), fence });
            }
            actions.push(AgentAction::Wake { at: end, fence });
        }
        actions
    }
}
