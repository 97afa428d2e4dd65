//! Finds the nodes that take no runs now, and names those that a waiting run could otherwise use.

use crate::forecast::blocker::Blocker;
use crate::forecast::fork::IndexedFork;
use crate::forecast::usable_capacity::UsableCapacity;
use crate::ids::{NodeId, PoolId};
use crate::index::PoolNodes;
use crate::state::State;
use crate::state::nodes::NodePhase;

/// The nodes of a pool that are out of service.
#[derive(Default)]
pub(super) struct UnavailableNodes<'a> {
    pub(super) silent: Vec<NodeId>,
    pub(super) drained: Vec<NodeId>,
    /// Each node with the name of its machine, and its problem.
    pub(super) unfit: Vec<(NodeId, &'a str, &'a str)>,
}

pub(super) fn list_unavailable_nodes(present: &IndexedFork, pool: PoolId) -> UnavailableNodes<'_> {
    let Some(nodes) = present.index.pool_nodes(pool) else { return UnavailableNodes::default() };
    let silent =
        nodes.free().map(|(_, node)| node).filter(|node| present.fork.silent.contains(node)).collect();

    let unfit = list_unfit_machines(present.state(), nodes);
    let is_drained = |id: &NodeId| !unfit.iter().any(|(unfit, _, _)| unfit == id);
    let drained = nodes.cordoned().map(|(_, id)| id).filter(is_drained).collect();
    UnavailableNodes { silent, drained, unfit }
}

/// Adds the silent, drained, unhealthy and booting nodes that could hold an element of the run of `capacity`.
pub(super) fn add_unavailable_nodes(
    present: &IndexedFork,
    capacity: &UsableCapacity<'_>,
    reasons: &mut Vec<Blocker>,
) {
    let name = &capacity.view.pool.settings.name;
    let UnavailableNodes { mut silent, mut drained, mut unfit } =
        list_unavailable_nodes(present, capacity.view.id);

    // Of joined machines, only those count that the run could use. In a pool of VMs all count, since even an unsuitable VM
    // takes a place under `max_instances`.
    if present.state().machines().has_pool(capacity.view.id) {
        silent.retain(|node| capacity.could_use(*node));
        drained.retain(|node| capacity.could_use(*node));
        unfit.retain(|(node, ..)| capacity.could_use(*node));
    }

    if !silent.is_empty() {
        reasons.push(Blocker::Silent { pool: name.clone(), nodes: silent.len() as u64 });
    }
    if !drained.is_empty() {
        reasons.push(Blocker::NodesDrained { pool: name.clone(), nodes: drained.len() as u64 });
    }
    // The first unhealthy node serves as an example.
    if let Some((node, machine, why)) = unfit.first() {
        let node = node.to_string();
        let machine = (*machine).to_owned();
        let why = (*why).to_owned();
        reasons.push(Blocker::Unfit { pool: name.clone(), nodes: unfit.len() as u64, node, machine, why });
    }

    // The coming nodes are those that boot. The first has been booting longest.
    if let Some(nodes) = present.index.pool_nodes(capacity.view.id)
        && let Some((since, _)) = nodes.coming().next()
    {
        let count = nodes.coming().len() as u64;
        let for_ms = present.now().since(since).0;
        reasons.push(Blocker::Booting { pool: name.clone(), nodes: count, for_ms });
    }
}

/// Returns the nodes whose machines are disconnected or fail a health check, each with the machine's name and the
/// problem.
fn list_unfit_machines<'a>(state: &'a State, nodes: &PoolNodes) -> Vec<(NodeId, &'a str, &'a str)> {
    let mut unfit = Vec::new();
    for id in nodes.unusable().chain(nodes.cordoned().map(|(_, id)| id)) {
        let Some(machine) = state.machines().node(id) else {
            if let Some(problem) = state.cordoning_problem(id) {
                unfit.push((id, "localhost", problem));
            }
            continue;
        };
        let Some(node) = state.node(id) else { continue };

        // A machine that a client has drained is reported as drained, even if it fails a health check.
        if let NodePhase::Unusable { reason } = &node.phase {
            unfit.push((id, &*machine.name, reason.as_str()));
        } else if let Some(problem) = &machine.problem
            && machine.drained.is_none()
        {
            unfit.push((id, &*machine.name, problem.as_str()));
        }
    }
    unfit
}
