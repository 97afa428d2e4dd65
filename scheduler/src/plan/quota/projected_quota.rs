//! Projects quota to the time when departing nodes are gone. Quota that becomes free anyway need not be taken from any
//! account, and is kept for the first request instead of going to others piecemeal.

use crate::command::PlanCommand;
use crate::ids::{NodeId, PoolId};
use crate::index::Index;
use crate::plan::pass::{Plan, PlanInput};
use crate::state::nodes::Node;
use crate::state::pools::Pool;
use crate::state::quota::{Account, Now, Quota, Stage};
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum time to count on a node that is leaving. A node that takes longer may never be gone.
const LEAVE_TIMEOUT: Millis = Millis::seconds(300);

/// Projections of the quota into the near future, which are updated during a pass.
pub(crate) struct ProjectedQuota {
    now: Now,
    /// The quota once the stopped and released nodes are gone.
    pub(crate) soon: Quota,
    /// Like `soon`, but also without the nodes in fair-share drain, which wait for their runs to end.
    pub(crate) later: Quota,
    /// Like `later`, but also without the released nodes that are overdue. Shares are compared using this projection.
    pub(crate) held: Quota,
    /// Nodes in fair-share drain that a request may still need.
    pub(crate) draining: Vec<NodeId>,
    /// The nodes whose fair-share drain takes too long, by pool. Their drain is cancelled if another node can be
    /// drained.
    pub(crate) slow: BTreeMap<PoolId, Vec<NodeId>>,
    /// Nodes that this pass releases or drains.
    pub(crate) gone: BTreeSet<NodeId>,
}

impl ProjectedQuota {
    /// Creates the projections from the current `quota`, which includes all grants of this pass.
    pub(crate) fn of(input: &PlanInput<'_>, index: &Index, quota: &Quota, plan: &mut Plan) -> ProjectedQuota {
        let [soon, later, held] = [quota, quota, quota].map(Quota::clone);
        let released = plan.commands.iter().filter_map(|command| match command {
            PlanCommand::ReleaseNode { node, .. } => Some(*node),
            _ => None,
        });
        let gone: BTreeSet<NodeId> = released.collect();
        let now = input.moment();
        let draining = Vec::new();
        let slow = BTreeMap::new();
        let mut projected = ProjectedQuota { now, soon, later, held, draining, slow, gone };
        let serves = |node: &&NodeId| input.state.node(**node).is_some_and(Node::serves);
        let nodes: Vec<NodeId> =
            projected.gone.iter().filter(serves).copied().chain(index.leaving_nodes()).collect();
        for node in nodes {
            projected.count_leaving(input, node, plan);
        }
        projected
    }

    /// Refunds a node that is on its way out in each projection that can count on its end.
    fn count_leaving(&mut self, input: &PlanInput<'_>, id: NodeId, plan: &mut Plan) {
        let Some(node) = input.state.node(id) else { return };
        let Some(pool) = input.state.pool(node.pool) else { return };

        // Find the time until which the node is expected to go.
        let until = if node.serves() {
            Millis::NEVER
        } else if node.gives_way() && node.clears < Millis::NEVER {
            // All runs on the node have an `expected_time`, so wait until the last run is expected to end.
            node.since.after(LEAVE_TIMEOUT).max(node.clears)
        } else {
            node.since.after(LEAVE_TIMEOUT)
        };
        let is_late = until <= self.now.time;
        let gives_way = node.gives_way() && !self.gone.contains(&id);

        let account = pool.account();
        let stage = node.stage();
        let vcpu = node.capacity(pool).vcpu.into();
        let refund = |quota: &mut Quota| quota.refund(&account, stage, vcpu, self.now);

        // The surer the node's end is, the more projections count on it.
        if gives_way && is_late {
            self.slow.entry(node.pool).or_default().push(id);
            return;
        }
        refund(&mut self.held);
        if is_late {
            return;
        }
        refund(&mut self.later);
        if gives_way {
            self.draining.push(id);
            plan.look_again_at(until);
        } else {
            refund(&mut self.soon);
        }
    }

    /// Adds to the projections `vcpu` vCPUs that `account` gets, now or as soon as they are free.
    pub(crate) fn grant(&mut self, account: &Account, vcpu: u64) {
        // Quota that depends on a fair-share drain is left out of `soon`, so that no run is stopped to reclaim it.
        let soon = u64::try_from(self.soon.available(account, self.now)).unwrap_or(0).min(vcpu);
        self.soon.grant(account, soon, self.now);
        self.later.grant(account, vcpu, self.now);
        self.held.grant(account, vcpu, self.now);
    }

    /// Refunds one node of `pool` in the `later` and `held` projections, because the node is being drained.
    pub(crate) fn count_drained(&mut self, pool: &Pool) {
        count(&mut self.later, pool, Quota::refund, self.now);
        count(&mut self.held, pool, Quota::refund, self.now);
    }

    /// Reverts `count_drained` for a node.
    pub(crate) fn count_kept(&mut self, pool: &Pool) {
        count(&mut self.later, pool, Quota::charge, self.now);
        count(&mut self.held, pool, Quota::charge, self.now);
    }
}

/// Applies `how`, which is a charge or a refund, to `quota` for one node of `pool`.
pub(crate) fn count(
    quota: &mut Quota,
    pool: &Pool,
    how: fn(&mut Quota, &Account, Stage, u64, Now),
    now: Now,
) {
    how(quota, &pool.account(), Stage::Bound, pool.capacity().vcpu.into(), now);
}
