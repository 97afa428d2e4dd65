//! Explains why a run cannot use nodes that confine no runs.

use super::blocker::Blocker;
use crate::ids::{NodeId, RunId};
use crate::state::State;
use crate::state::configuration::TRUST_USERS;
use std::collections::BTreeSet;

/// The number of machines that a reason names.
const NAMED: usize = 3;

/// Returns the reasons why the run `id` cannot start on some of `nodes`: they have another user's runs, or are kept for
/// the cluster's owners.
pub(super) fn find_isolation_blockers(state: &State, id: RunId, nodes: &[NodeId]) -> Vec<Blocker> {
    let closed = nodes.iter().copied().filter(|node| !state.admits_user(*node, id));
    let (for_owners, taken): (Vec<NodeId>, _) = closed.partition(|node| state.is_kept_for_owners(*node, id));

    let mut rules = Vec::new();
    if !taken.is_empty() {
        rules.push(format!(
            "another user has runs on {}, where runs cannot be confined, so only one user's execute at a time",
            name_machines(state, &taken)
        ));
    }
    if !for_owners.is_empty() {
        rules.push(format!(
            "only the cluster's owners may use {}, where runs cannot be confined and could read the server's data; an \
             owner can add a machine, or set `{TRUST_USERS}`",
            name_machines(state, &for_owners)
        ));
    }
    rules.into_iter().map(|rule| Blocker::LimitRule { rule }).collect()
}

/// Returns the reason if the pool of the run `id` has nodes, and all of them are kept for the cluster's owners.
pub(super) fn find_isolation_misfit(state: &State, id: RunId) -> Option<Blocker> {
    let pool = state.run(id)?.pool;
    let mut closed = Vec::from_iter(state.list_unconfined_nodes(pool));
    closed.retain(|node| state.is_kept_for_owners(*node, id));
    if closed.len() < state.pool(pool)?.nodes as usize {
        return None;
    }
    find_isolation_blockers(state, id, &closed).pop()
}

pub(super) fn name_machines(state: &State, nodes: &[NodeId]) -> String {
    let name = |node: &NodeId| state.find_machine_name(*node).map_or_else(|| node.to_string(), str::to_owned);
    let names = Vec::from_iter(BTreeSet::from_iter(nodes.iter().map(name)));
    if names.len() > NAMED {
        format!("{} and {} more", names[..NAMED].join(", "), names.len() - NAMED)
    } else {
        names.join(", ")
    }
}
