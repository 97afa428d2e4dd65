//! Requests of pools for nodes.

use crate::ids::PoolId;
use crate::state::quota::Account;

#[derive(Clone, Debug)]
pub(super) struct NodeRequest {
    pub(super) pool: PoolId,
    pub(super) account: Account,
    /// vCPU of one node.
    pub(super) vcpu: u64,
    /// How many nodes must be granted together: 1, or all that a gang lacks.
    pub(super) batch: u64,
    /// How many nodes, in whole batches.
    pub(super) nodes: u64,
    /// vCPU that the pool has already: among pools of one owner the one with the least comes first.
    pub(super) has: u64,
    /// Whether other accounts may lose nodes for this request.
    pub(super) may_take: bool,
}

impl NodeRequest {
    /// vCPU of one batch.
    pub(super) fn batch_vcpu(&self) -> u64 {
        self.vcpu * self.batch
    }
}
