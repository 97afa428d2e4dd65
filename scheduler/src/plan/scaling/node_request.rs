//! Requests of pools for nodes.

use crate::ids::PoolId;
use crate::state::quota::Account;

#[derive(Clone, Debug)]
pub(crate) struct NodeRequest {
    pub(crate) pool: PoolId,
    pub(crate) account: Account,
    /// vCPU of one node.
    pub(crate) vcpu: u64,
    /// How many nodes must be granted together: 1, or all that a gang lacks.
    pub(crate) batch: u64,
    /// How many nodes, in whole batches.
    pub(crate) nodes: u64,
    /// vCPU that the pool has already: among pools of one owner the one with the least comes first.
    pub(crate) has: u64,
    /// Whether other accounts may lose nodes for this request.
    pub(crate) may_take: bool,
}

impl NodeRequest {
    /// vCPU of one batch.
    pub(crate) fn batch_vcpu(&self) -> u64 {
        self.vcpu * self.batch
    }
}
