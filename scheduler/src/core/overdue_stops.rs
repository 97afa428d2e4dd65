//! Expects the command of a stopped attempt to end, and treats a node on which it does not as unhealthy.
//!
//! An agent reports stuck attempts itself, sooner and with the cause. This covers an agent that does not, such as one
//! of an earlier release. The attempt keeps its resources, because its processes may still hold them.

use super::Core;
use crate::ids::{Fence, NodeId};
use crate::message::{EVICTION_LEAD, Phase, StopCause};
use crate::mutants::{self, Mutant};
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The time after its grace period within which a command must have ended.
const KILL_TIME: Millis = Millis::seconds(90);

#[derive(Default)]
pub(super) struct StopWatchdog {
    /// The latest health report of each node. Nodes that send none, such as those of an embedded scheduler, cannot kill
    /// what they execute, and are not watched.
    pub(super) reported: BTreeMap<NodeId, Option<String>>,
    /// The time by which each stopped command must end, on the leader's clock, or `Millis::NEVER` if it has ended.
    deadlines: BTreeMap<Fence, Millis>,
    /// The first overdue attempt of each node.
    overdue: BTreeMap<NodeId, Fence>,
}

impl StopWatchdog {
    pub(super) fn note_exit(&mut self, fence: Fence) {
        self.deadlines.insert(fence, Millis::NEVER);
    }
}

impl Core {
    pub(super) fn review_stops(&mut self) {
        let now = self.moment.elapsed;
        let StopWatchdog { reported, deadlines, overdue } = &mut self.stop_watch;
        reported.retain(|node, _| self.state.node(*node).is_some());
        deadlines.retain(|fence, _| self.state.attempt(*fence).is_some());
        let before = std::mem::take(overdue);
        for (fence, attempt) in self.state.attempts().filter(|(_, attempt)| attempt.stopping.is_some()) {
            let has_exited = self.watch.seen(fence).is_some_and(|seen| seen.phase == Phase::Finalizing);
            if has_exited || !reported.contains_key(&attempt.node) || mutants::is(Mutant::TrustHeartbeats) {
                continue;
            }

            // A command may use all of an eviction's notice. The node is usually gone by then, but a cloud may keep it.
            let mut grace = self.state.run(attempt.slot.run).map_or(Millis(0), |run| run.grace);
            if attempt.stopping == Some(StopCause::Evicted) {
                grace = grace.max(EVICTION_LEAD);
            }
            let from_now = now.after(grace).after(KILL_TIME);
            let deadline = deadlines.entry(fence).or_insert(from_now);
            if *deadline <= now {
                overdue.entry(attempt.node).or_insert(fence);
            } else if self.watch.silent().contains(&attempt.node) {
                // A silent node may not have received the order.
                *deadline = from_now.max(*deadline);
            }
        }
        let nodes = before.keys().chain(overdue.keys()).copied();
        let changed: BTreeSet<NodeId> = nodes
            .filter(|node| before.get(node) != overdue.get(node) && reported.contains_key(node))
            .collect();
        for node in changed {
            self.log_health(node);
        }
    }

    pub(super) fn describe_overdue_stop(&self, node: NodeId) -> Option<String> {
        let attempt = self.state.attempt(*self.stop_watch.overdue.get(&node)?)?;
        let (number, run) = (attempt.tries.next_attempt(), &self.state.run(attempt.slot.run)?.name);
        Some(format!("attempt {number} of run {run} was stopped, and waits for its processes to end"))
    }
}
