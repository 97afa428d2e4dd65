//! Machines that joined. Each is one or more nodes of a pool, which exist until the machine is removed: the planner neither
//! requests nor releases them.

use crate::ids::{ContentId, NodeId, PoolId};
use crate::limits::agreed;
pub use crate::machine::MACHINES_REGION;
use crate::machine::{JoinToken, Labels};
use crate::page_map::PageMap;
use crate::resources::Resources;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The machines that joined, their pools, and the join tokens.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Machines {
    /// The pools whose nodes are machines that joined.
    pools: BTreeSet<PoolId>,
    /// The join tokens, by the digest of their secrets.
    tokens: BTreeMap<ContentId, JoinToken>,
    nodes: PageMap<NodeId, MachineNode>,
    /// The nodes of machines whose agents have not attached since the cluster was restored.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) absent: BTreeSet<NodeId>,
}

/// The record of the machine that a node is on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineNode {
    /// The name of the machine, which is the same for all its nodes.
    pub name: Box<str>,
    /// Digest of the machine's public key.
    pub key: ContentId,
    pub labels: Arc<Labels>,
    /// The reason for which a client drained the node, or `None` if it is not drained. The node stays drained while the
    /// machine is disconnected, and when it returns.
    pub drained: Option<String>,
    /// Whether a client has removed the machine. If so, its certificate is refused, and the node is removed once its
    /// runs are lost.
    pub is_revoked: bool,
    /// The reason why a health check of the machine fails, or `None` if all checks pass. No run starts on the machine
    /// while this is set.
    #[serde(default)]
    pub problem: Option<String>,
}

impl Machines {
    pub(crate) fn is_empty(&self) -> bool {
        self.pools.is_empty() && self.tokens.is_empty() && self.nodes.is_empty()
    }

    /// Returns `true` if the nodes of `pool` are machines that joined.
    pub fn has_pool(&self, pool: PoolId) -> bool {
        self.pools.contains(&pool)
    }

    pub(crate) fn add_pool(&mut self, pool: PoolId) {
        self.pools.insert(pool);
    }

    pub(crate) fn remove_pool(&mut self, pool: PoolId) {
        self.pools.remove(&pool);
    }

    /// Returns the machine that `node` is on, or `None` if the node is not on a machine that joined.
    pub fn node(&self, node: NodeId) -> Option<&MachineNode> {
        self.nodes.get(&node)
    }

    pub(crate) fn node_mut(&mut self, node: NodeId) -> Option<&mut MachineNode> {
        self.nodes.get_mut(&node)
    }

    pub(crate) fn add_node(&mut self, node: NodeId, machine: MachineNode) {
        self.nodes.insert(node, machine);
    }

    pub(crate) fn remove_node(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.absent.remove(&node);
    }

    /// Returns `true` if `node` is on a member machine whose agent has not attached since the cluster was restored. It may
    /// not know the new controller's address.
    pub fn is_absent_since_restore(&self, node: NodeId) -> bool {
        self.absent.contains(&node) && self.node(node).is_some_and(|machine| !machine.is_revoked)
    }

    /// Returns all nodes of machines, ordered by id.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &MachineNode)> {
        self.nodes.iter()
    }

    /// Returns the nodes of the machine whose public key has the digest `key`. The list is empty if the machine was
    /// revoked.
    pub fn nodes_with_key(&self, key: ContentId) -> Vec<NodeId> {
        let nodes = self.nodes.iter().filter(|(_, machine)| machine.key == key && !machine.is_revoked);
        nodes.map(|(node, _)| node).collect()
    }

    /// Returns the nodes of the machine that `node` is on, including itself. They joined together, so no node of another
    /// machine has an id between theirs.
    pub(crate) fn list_nodes_beside(&self, node: NodeId) -> Vec<NodeId> {
        let Some(own) = self.node(node) else { return Vec::new() };
        let mut first = node;
        while let Some(before) = first.0.checked_sub(1)
            && let Some((earlier, machine)) = self.nodes.at_or_before(NodeId(before))
            && machine.key == own.key
        {
            first = earlier;
        }

        self.nodes
            .range(first..)
            .take_while(|(_, machine)| machine.key == own.key)
            .map(|(id, _)| id)
            .collect()
    }

    /// Returns the nodes of the machine called `name`. The list is empty if the machine was revoked.
    pub fn nodes_with_name(&self, name: &str) -> Vec<NodeId> {
        let nodes = self.nodes.iter().filter(|(_, machine)| *machine.name == *name && !machine.is_revoked);
        nodes.map(|(node, _)| node).collect()
    }

    /// Returns the join tokens, each with the digest of its secret.
    pub fn tokens(&self) -> impl Iterator<Item = (&ContentId, &JoinToken)> {
        self.tokens.iter()
    }

    /// Returns the join token whose secret has the digest `id`, or `None` if there is none.
    pub fn token(&self, id: &ContentId) -> Option<&JoinToken> {
        self.tokens.get(id)
    }

    pub(crate) fn token_mut(&mut self, id: &ContentId) -> Option<&mut JoinToken> {
        self.tokens.get_mut(id)
    }

    pub(crate) fn add_token(&mut self, id: ContentId, token: JoinToken) {
        self.tokens.insert(id, token);
    }

    pub(crate) fn remove_token(&mut self, id: &ContentId) -> bool {
        self.tokens.remove(id).is_some()
    }

    pub(crate) fn drop_expired_tokens(&mut self, now: crate::time::WallMicros) {
        self.tokens.retain(|_, token| token.expires > now && token.uses > 0);
    }
}

/// Returns the number of nodes of the size `node` that fit on `machine`. A little memory may be missing, because the
/// operating system reserves some.
pub(crate) fn nodes_on(machine: &Resources, node: &Resources) -> u32 {
    let memory = machine.memory_mib.saturating_mul(100) / (100 - agreed::MISSING_MEMORY_PERCENT);
    let parts = [
        (u64::from(machine.vcpu), u64::from(node.vcpu)),
        (memory, node.memory_mib),
        (u64::from(machine.gpu_milli), u64::from(node.gpu_milli)),
    ];
    let times = parts.into_iter().filter(|(_, need)| *need > 0).map(|(has, need)| has / need).min();
    u32::try_from(times.unwrap_or(0)).unwrap_or(u32::MAX).min(agreed::NODES_PER_MACHINE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_split_into_as_many_nodes_as_fit() {
        let offers = |vcpu, memory_mib, gpus: u32| Resources { vcpu, memory_mib, gpu_milli: 1000 * gpus };
        let node = offers(8, 32_768, 1);
        assert_eq!(nodes_on(&offers(8, 32_768, 1), &node), 1);
        assert_eq!(nodes_on(&offers(8, 31_800, 1), &node), 1, "the system keeps some memory");
        assert_eq!(nodes_on(&offers(8, 24_000, 1), &node), 0);
        assert_eq!(nodes_on(&offers(32, 131_000, 4), &node), 4);
        assert_eq!(nodes_on(&offers(32, 131_000, 3), &node), 3);
        assert_eq!(nodes_on(&offers(4, 131_000, 4), &node), 0);
        assert_eq!(nodes_on(&offers(32, 131_000, 0), &offers(8, 32_768, 0)), 4);
    }
}
