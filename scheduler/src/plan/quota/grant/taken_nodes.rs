//! Tracks the nodes that one pass takes for each pool. They are chosen batch by batch, so a large node taken for a later
//! batch may cover the earlier batches too. The nodes taken for those are then spared.

use crate::command::PlanCommand;
use crate::ids::{NodeId, PoolId};
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::quota::projected_quota::{ProjectedQuota, count};
use crate::plan::scaling::node_request::NodeRequest;
use crate::state::quota::Quota;
use std::collections::BTreeMap;

/// A class of nodes that are interchangeable for quota: those of one pool that are either all reclaimed or all drained.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TakenNodeKind {
    /// Whether the nodes are drained, as opposed to reclaimed. This field is first in the sort order so that reclaimed
    /// nodes, which lose work, are spared first.
    is_drained: bool,
    pool: PoolId,
}

/// The nodes that one pass has taken, by the pool that gets their quota and by kind. The cheapest node of each kind is
/// the first.
#[derive(Debug, Default)]
pub(super) struct NodesTakenInPass(BTreeMap<PoolId, BTreeMap<TakenNodeKind, Vec<NodeId>>>);

/// Returns the node that `command` takes, and whether the node is only drained. Returns `None` for a command that takes
/// no node.
fn taken_node(command: &PlanCommand) -> Option<(NodeId, bool)> {
    match command {
        PlanCommand::ReclaimNode { node, .. } => Some((*node, false)),
        PlanCommand::GiveWay { node, .. } => Some((*node, true)),
        _ => None,
    }
}

impl NodesTakenInPass {
    /// Adds the nodes that the plan's commands from index `first` on take for a batch, and spares each earlier node
    /// without which the batch still fits. Returns `true` if any node was spared.
    pub(super) fn add(
        &mut self,
        input: &PlanInput<'_>,
        request: &NodeRequest,
        projected: &mut ProjectedQuota,
        plan: &mut Plan,
        first: usize,
    ) -> bool {
        let state = input.state;
        let now = input.moment();
        let new: Vec<(NodeId, bool)> = plan.commands[first..].iter().filter_map(taken_node).collect();
        if new.is_empty() {
            return false;
        }

        // Spare the earlier nodes of each kind, the most expensive first, while the batch still fits.
        let kinds = self.0.entry(request.pool).or_default();
        let mut spared = Vec::new();
        for (kind, nodes) in kinds.iter_mut() {
            let Some(pool) = state.pool(kind.pool) else { continue };
            while let Some(node) = nodes.last().copied() {
                // Reclaimed quota is available immediately, so a reclaimed node cannot be spared in exchange for a
                // slower drain.
                let quota = if kind.is_drained { &mut projected.later } else { &mut projected.soon };
                count(quota, pool, Quota::charge, now);
                let fits = quota.room(&request.account, request.batch_vcpu(), now) > 0;
                count(quota, pool, Quota::refund, now);
                if !fits {
                    break;
                }

                if !kind.is_drained {
                    count(&mut projected.soon, pool, Quota::charge, now);
                }
                // A spared node that was already in a fair-share drain keeps draining.
                if !projected.draining.contains(&node) {
                    projected.count_kept(pool);
                }
                projected.gone.remove(&node);
                spared.extend(nodes.pop());
            }
        }

        for (node, is_drained) in new {
            let Some(pool) = state.node(node).map(|node| node.pool) else { continue };
            kinds.entry(TakenNodeKind { is_drained, pool }).or_default().push(node);
        }

        if !spared.is_empty() {
            plan.commands
                .retain(|command| taken_node(command).is_none_or(|(node, _)| !spared.contains(&node)));
        }
        !spared.is_empty()
    }
}
