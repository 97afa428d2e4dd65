//! Checks that a leader declares a node lost only after it has been leader, and has received nothing from the node, for
//! `lost_after`. Clocks may run at double speed, so half of that time is enough here.

use std::collections::BTreeMap;
use tidegate_scheduler::Limits;
use tidegate_scheduler::command::{Command, Entry, Observation};
use tidegate_scheduler::consensus::LogEntry;
use tidegate_scheduler::ids::NodeId;
use tidegate_sim_base::Micros;

/// Tracks when each leader last received a message from each node, and since when each controller has been leader.
#[derive(Default)]
pub(crate) struct LostNodesWereSilent {
    last_seen: BTreeMap<(u64, NodeId), Micros>,
    leads_since: BTreeMap<u64, Micros>,
}

impl LostNodesWereSilent {
    /// Records that a message from the agent of `node` reached the leader `controller` at `now`.
    pub(crate) fn record_seen(&mut self, controller: u64, node: NodeId, now: Micros) {
        self.last_seen.insert((controller, node), now);
    }

    pub(crate) fn leads(&mut self, controller: u64, now: Micros) {
        self.leads_since.insert(controller, now);
    }

    /// Returns `true` if no message from `node` has reached `controller` for so long that a leader may avoid the node.
    /// Half a lease is enough, because clocks may run at double speed.
    pub(crate) fn is_silent(&self, controller: u64, node: NodeId, now: Micros, limits: &Limits) -> bool {
        let last_seen = self.last_seen.get(&(controller, node));
        last_seen.is_none_or(|last_seen| now.since(*last_seen) > Micros::millis(limits.lease.0 / 2))
    }

    /// Checks that `entry`, which `controller` proposes as leader, declares no node lost too early.
    pub(crate) fn check_proposal(
        &self,
        controller: u64,
        entry: &LogEntry,
        limits: &Limits,
        now: Micros,
        problems: &mut Vec<String>,
    ) {
        let Ok(content) = Entry::decode(&entry.data) else { return };
        for command in &content.commands {
            let Command::Observed(Observation::NodeLost { node }) = command else { continue };
            let led = self.leads_since.get(&controller).copied().unwrap_or_default();
            let last_seen = self.last_seen.get(&(controller, *node)).copied().unwrap_or_default();
            let silent = now.since(led.max(last_seen));
            if silent < Micros::millis(limits.lost_after.0 / 2) {
                problems.push(format!(
                    "lost nodes were silent: controller {controller} gives up {node} in entry {} after {silent:?} of silence, instead of {}",
                    entry.index, limits.lost_after
                ));
            }
        }
    }
}
