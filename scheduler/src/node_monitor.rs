//! Tracks when each node last sent a message, and the phase and progress of its attempts. None of this enters the log, so a
//! new leader trusts every node for a full lease. Followers copy the part that clients can see.

mod observed_attempts;

pub use observed_attempts::{AttemptChanges, ObservedAttempt, ObservedPhase};

use crate::ids::{Fence, NodeId};
use crate::limits::Limits;
use crate::message::Progress;
use crate::state::State;
use crate::time::Millis;
use observed_attempts::ObservedAttempts;
use std::collections::{BTreeMap, BTreeSet};

/// The leader's observations of nodes and attempts.
#[derive(Debug, Default)]
pub struct NodeMonitor {
    last_seen: BTreeMap<NodeId, Millis>,
    silent: BTreeSet<NodeId>,
    attempts: ObservedAttempts,
    /// Nodes that `expire` has already returned as lost or overdue.
    reported: BTreeSet<NodeId>,
    attached: BTreeSet<NodeId>,
    /// Nodes that have reported their stalls since they last connected.
    stalls_known: BTreeSet<NodeId>,
    /// Nodes whose latest report to this leader names a stall.
    with_stalls: BTreeSet<NodeId>,
    /// The failing health checks in the latest reports to this leader.
    problems: BTreeMap<NodeId, String>,
}

/// Nodes that reached a timeout.
#[derive(Debug, Default)]
pub struct NodeTimeouts {
    /// Silent for a lease: no run starts there any more.
    pub silent: Vec<NodeId>,
    /// Silent for `Limits::lost_after`: their runs are queued again.
    pub lost: Vec<NodeId>,
    /// Requested long ago, but no agent has attached.
    pub overdue: Vec<NodeId>,
}

impl NodeMonitor {
    /// The monitor of a new leader, which treats every node as if it had just sent a heartbeat.
    pub fn begin(state: &State, now: Millis) -> NodeMonitor {
        let last_seen = state.nodes().filter(|(_, node)| node.is_up()).map(|(id, _)| (id, now)).collect();
        NodeMonitor { last_seen, ..NodeMonitor::default() }
    }

    /// Records a message from a node. Returns whether the node had been silent.
    pub fn heard(&mut self, node: NodeId, now: Millis) -> bool {
        self.last_seen.insert(node, now);
        self.reported.remove(&node);
        self.silent.remove(&node)
    }

    /// Trusts all nodes for another lease, because this process was paused and could not receive their messages.
    pub fn trust_all(&mut self, now: Millis) {
        for last_seen in self.last_seen.values_mut() {
            *last_seen = now;
        }
    }

    /// Records that a node reported its attempts.
    pub fn attached(&mut self, node: NodeId) {
        self.attached.insert(node);
    }

    /// Records that a node must report its attempts again.
    pub fn detached(&mut self, node: NodeId) {
        self.attached.remove(&node);
    }

    /// Whether this leader knows the attempts on a node. Reports to an earlier leader are lost, so the agent
    /// must repeat them.
    pub fn has_attached(&self, node: NodeId) -> bool {
        self.attached.contains(&node)
    }

    /// Records that a node has connected, and has yet to report its stalls.
    pub(crate) fn expect_stalls(&mut self, node: NodeId) {
        self.stalls_known.remove(&node);
    }

    /// Records that a node has reported its stalls. Returns whether its previous report named any.
    pub(crate) fn record_stall_report(&mut self, node: NodeId, has_stalls: bool) -> bool {
        self.stalls_known.insert(node);
        if has_stalls { !self.with_stalls.insert(node) } else { self.with_stalls.remove(&node) }
    }

    /// Whether this leader would have heard if a stall on the node had ended.
    pub(crate) fn knows_stalls(&self, node: NodeId) -> bool {
        self.stalls_known.contains(&node) && !self.silent.contains(&node)
    }

    /// Records a node's report of its health. Returns whether it differs from the previous one.
    pub(crate) fn record_health(&mut self, node: NodeId, problem: Option<&str>) -> bool {
        let previous = match problem {
            Some(problem) => self.problems.insert(node, problem.to_owned()),
            None => self.problems.remove(&node),
        };
        previous.as_deref() != problem
    }

    /// Records the phase of an attempt.
    pub fn set_phase(&mut self, fence: Fence, seen: ObservedPhase) {
        self.attempts.change(fence, |attempt| attempt.phase = Some(seen));
    }

    /// The phase of an attempt, if its agent reported one.
    pub fn seen(&self, fence: Fence) -> Option<ObservedPhase> {
        self.attempts.get(fence)?.phase
    }

    /// Records the progress that a program reported.
    pub fn set_progress(&mut self, fence: Fence, progress: Progress) {
        self.attempts.change(fence, |attempt| attempt.progress = Some(progress));
    }

    /// The progress that an attempt's program reported last.
    pub fn progress(&self, fence: Fence) -> Option<&Progress> {
        self.attempts.get(fence)?.progress.as_ref()
    }

    /// Nodes that have been silent for a lease.
    pub fn silent(&self) -> &BTreeSet<NodeId> {
        &self.silent
    }

    /// When a node was last heard, on the leader's clock.
    pub fn last_heard(&self, node: NodeId) -> Option<Millis> {
        self.last_seen.get(&node).copied()
    }

    /// Drops observations of attempts and nodes that no longer exist.
    pub fn forget_gone(&mut self, state: &State) {
        self.attempts.retain(|fence| state.attempt(fence).is_some());
        self.last_seen.retain(|node, _| state.node(*node).is_some());
        self.silent.retain(|node| state.node(*node).is_some());
        self.reported.retain(|node| state.node(*node).is_some());
        self.attached.retain(|node| state.node(*node).is_some());
        self.stalls_known.retain(|node| self.last_seen.contains_key(node));
        self.with_stalls.retain(|node| self.last_seen.contains_key(node));
        self.problems.retain(|node, _| state.node(*node).is_some());
    }

    /// Drops the observations of one attempt.
    pub fn forget(&mut self, fence: Fence) {
        self.attempts.forget(fence);
    }

    /// The attempts that have changed after change number `after` of this leader.
    pub fn changes_since(&self, after: u64) -> AttemptChanges {
        self.attempts.since(after)
    }

    /// Copies the leader's observations on a follower.
    pub fn follow(&mut self, silent: BTreeSet<NodeId>, attempts: Vec<(Fence, ObservedAttempt)>) {
        self.silent = silent;
        for (fence, observed) in attempts {
            self.attempts.change(fence, |attempt| *attempt = observed);
        }
    }

    /// Nodes that have reached a timeout by now. Each is returned once.
    pub fn expire(
        &mut self,
        state: &State,
        now: Millis,
        cluster_now: Millis,
        limits: &Limits,
    ) -> NodeTimeouts {
        let mut expired = NodeTimeouts::default();
        for (id, node) in state.nodes() {
            if node.is_coming() && node.requested.after(boot_timeout(state, id, limits)) <= cluster_now {
                if self.reported.insert(id) {
                    expired.overdue.push(id);
                }
                continue;
            }
            if !node.is_up() {
                continue;
            }
            let last_seen = *self.last_seen.entry(id).or_insert(now);
            if last_seen.after(limits.lease) <= now && self.silent.insert(id) {
                expired.silent.push(id);
            }
            if last_seen.after(limits.lost_after) <= now && self.reported.insert(id) {
                expired.lost.push(id);
            }
        }
        expired
    }
}

/// How long a node may take to attach. The reconciler gives up a rented VM earlier, because it can tell why from its boot log.
pub(crate) fn boot_timeout(state: &State, node: NodeId, limits: &Limits) -> Millis {
    let rented = state.node(node).and_then(|node| state.rentals().pool(node.pool));
    rented.map_or(limits.boot_timeout, |pool| pool.terms.boot_timeout.after(Millis::seconds(60)))
}
