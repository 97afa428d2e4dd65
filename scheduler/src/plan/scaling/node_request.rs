//! Defines `NodeRequest`, a pool's request for more nodes.

use crate::ids::PoolId;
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
}

impl NodeRequest {
    /// Returns the number of vCPUs in one batch.
    pub(crate) fn batch_vcpu(&self) -> u64 {
        self.vcpu * self.batch
    }
}
