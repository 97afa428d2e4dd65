//! Defines `NodeRequest`, a pool's request for more nodes.

use crate::ids::{PoolId, RunId};
use crate::state::quota::Account;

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
    /// How many of the nodes only single or elastic runs need, which have no claim on them.
    pub(crate) unclaimed: u64,
    /// The gang that a trial has started on the batch, and that claims it.
    pub(crate) gang: Option<RunId>,
    /// Whether the nodes help only together with runs that are stopped once they are ready.
    pub(crate) is_for_stops: bool,
}

impl NodeRequest {
    /// Returns the number of vCPUs in one batch.
    pub(crate) fn batch_vcpu(&self) -> u64 {
        self.vcpu * self.batch
    }
}
