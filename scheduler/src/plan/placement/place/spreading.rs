//! Keeps the runs of a [`NodeSpread`] group on different nodes, as far as the pool allows it.

use super::PoolPlacement;
use crate::ids::{NodeId, RunId};
use crate::job::NodeSpread;
use crate::resources::Need;
use crate::time::Millis;
use std::collections::BTreeSet;

/// The time in the queue after which a run shares a node, even if the pool still expects a new one.
const LONGEST_WAIT: Millis = Millis::seconds(600);

/// The decision on where a run of a spread group is placed.
pub(super) enum SpreadChoice {
    /// The run may go to any node except these, which are barred or have more runs of the group than other nodes.
    Without(BTreeSet<NodeId>),
    NewNode,
}

impl PoolPlacement<'_, '_> {
    pub(super) fn spread_choice(
        &self,
        run: RunId,
        spread: NodeSpread,
        need: &Need,
        barred: &BTreeSet<NodeId>,
    ) -> SpreadChoice {
        let hosts = self.nodes.pool(self.id).map(|nodes| nodes.hosts(need)).unwrap_or_default();
        let hosts = hosts.into_iter().map(|(node, _)| node).filter(|node| !barred.contains(node));
        let counts: Vec<_> = hosts.map(|node| (node, self.group_members_on(node, spread.group))).collect();

        let fewest = counts.iter().map(|(_, count)| *count).min().unwrap_or(0);
        if fewest > 0 && spread.grows_pool && self.expects_node_for(run) {
            return SpreadChoice::NewNode;
        }

        let crowded = counts.iter().filter(|(_, count)| *count > fewest).map(|(node, _)| node);
        SpreadChoice::Without(crowded.chain(barred).copied().collect())
    }

    fn group_members_on(&self, node: NodeId, group: u64) -> usize {
        let state = self.input.state;
        let fences = state.node(node).into_iter().flat_map(|node| node.attempts.iter());
        let staying =
            fences.filter_map(|fence| state.attempt(*fence)).filter(|attempt| attempt.stopping.is_none());
        let spreads = staying.filter_map(|attempt| state.settings(attempt.slot.run)?.spread);
        let planned = self.spread.get(&(group, node)).copied().unwrap_or(0);
        planned + spreads.filter(|spread| spread.group == group).count()
    }

    /// Returns `true` if the pool will soon have another node that `run` should wait for. All runs wait for that node,
    /// since an earlier run may still be cancelled.
    fn expects_node_for(&self, run: RunId) -> bool {
        let state = self.input.state;
        let Some(nodes) = self.nodes.pool(self.id) else { return false };
        // An evicted node counts against the pool's maximum until it is gone, and is then replaced.
        let changing = nodes.coming().len() + nodes.draining().count() + nodes.leaving();
        (self.growth > 0 || changing > 0)
            && !state.machines().has_pool(self.id)
            && !state.has_failed(self.pool)
            && state.run(run).is_some_and(|run| self.input.now < run.queued.after(LONGEST_WAIT))
    }
}
