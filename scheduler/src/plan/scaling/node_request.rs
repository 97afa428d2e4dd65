//! Defines `NodeRequest`, a pool's request for more nodes.

use crate::ids::{PoolId, RunId};
use crate::index::PoolNodes;
use crate::plan::pass::PlanInput;
use crate::state::pools::Pool;
use crate::state::quota::Account;
use crate::time::Millis;

/// The number of consecutive failures to get a node after which a pool may not take nodes from other accounts.
const MAX_FAILURES: u32 = 3;
/// The time after which a failing pool may take nodes from other accounts again, if it has made no retry since its next
/// retry was due.
const FAILURE_COOLDOWN: Millis = Millis::seconds(900);

#[derive(Clone, Debug)]
pub(crate) struct NodeRequest {
    pub(crate) pool: PoolId,
    pub(crate) account: Account,
    /// The number of vCPUs of one node.
    pub(crate) vcpu: u64,
    /// The number of nodes that must be granted together: 1, or all that a gang is missing.
    pub(crate) batch: u64,
    /// The number of nodes requested, which is a multiple of `batch`.
    pub(crate) nodes: u64,
    /// The number of vCPUs that the pool already has. Among the pools of one owner, the one with the fewest comes
    /// first.
    pub(crate) has: u64,
    /// Whether other accounts may lose nodes for this request.
    pub(crate) may_take: bool,
    /// How many of the nodes only single or elastic runs need, which have no claim on places.
    pub(crate) unclaimed: u64,
    /// The gang that a trial has started on the batch, and that claims it.
    pub(crate) gang: Option<RunId>,
    /// The runs that claim quota with the nodes, each with its number of elements.
    pub(crate) claimants: Vec<(RunId, u32)>,
    /// Whether the nodes help only together with runs that are stopped once they are ready.
    pub(crate) is_for_stops: bool,
    /// Whether all the nodes are for the further members of elastic runs.
    pub(crate) is_for_growth: bool,
}

impl NodeRequest {
    /// Creates a request for one node of `pool`, which keeps `serving` of its `nodes`.
    pub(crate) fn new(
        input: &PlanInput<'_>,
        id: PoolId,
        pool: &Pool,
        serving: u32,
        nodes: Option<&PoolNodes>,
    ) -> NodeRequest {
        let state = input.state;

        // Cordoned nodes still hold quota, so they count towards the pool's share, as they do towards its owner's.
        let vcpu = u64::from(pool.capacity().vcpu);
        let cordoned = nodes.map_or(0, |nodes| nodes.cordoned().count() as u64);
        let has = vcpu * (u64::from(serving) + cordoned);

        // A pool that keeps failing takes no nodes from other accounts for a while.
        let refusals = state.scarce().of(pool).map_or(0, |(_, scarce)| scarce.refusals);
        let may_take = pool.boot_failures.max(refusals) < MAX_FAILURES
            || state.retry_at(pool).after(FAILURE_COOLDOWN) <= input.now;

        NodeRequest {
            pool: id,
            account: pool.account(),
            vcpu,
            batch: 1,
            nodes: 1,
            has,
            may_take,
            unclaimed: 0,
            gang: None,
            claimants: Vec::new(),
            is_for_stops: false,
            is_for_growth: false,
        }
    }

    /// Lowers the request to the one batch of `nodes` with which a pool probes its provider. A gang claims it only if it needs
    /// no other.
    pub(crate) fn cut_to_probe(self, nodes: u64) -> NodeRequest {
        let gang = self.gang.filter(|_| self.batch == nodes);
        NodeRequest { gang, unclaimed: u64::from(self.unclaimed == self.nodes), batch: nodes, nodes, ..self }
    }

    /// Returns the number of vCPUs in one batch.
    pub(crate) fn batch_vcpu(&self) -> u64 {
        self.vcpu * self.batch
    }
}
