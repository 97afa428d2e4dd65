//! The names that nodes and controllers have in their certificates.

use tidegate_scheduler::ids::{ControllerId, NodeId};

/// The name of a node.
pub(crate) fn node_name(node: NodeId) -> String {
    node.to_string()
}

/// The name of a controller.
pub(crate) fn controller_name(id: u64) -> String {
    format!("c{id}")
}

/// The controller that has this name.
pub(crate) fn controller_of(name: &str) -> Option<ControllerId> {
    name.strip_prefix('c')?.parse().ok().map(ControllerId)
}
