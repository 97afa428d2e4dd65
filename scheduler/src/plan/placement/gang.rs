//! Chooses the nodes for the members of a gang.

use super::topology::share_out;
use crate::demand::Demand;
use crate::ids::NodeId;
use crate::index::PoolNodes;
use crate::mutants::{self, Mutant};
use crate::policy::Topology;
use crate::resources::Need;
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the nodes outside `without` that have free capacity for `need`, each with the number of members that fit.
pub(crate) fn hosts(nodes: &PoolNodes, need: &Need, without: &BTreeSet<NodeId>) -> Vec<(NodeId, u32)> {
    let mut hosts = nodes.hosts(need);
    hosts.retain(|(node, _)| !without.contains(node));
    hosts
}

/// Groups `hosts` by the domain of their nodes.
fn by_domain(state: &State, hosts: Vec<(NodeId, u32)>) -> Vec<Vec<(NodeId, u32)>> {
    let mut domains: BTreeMap<&str, Vec<(NodeId, u32)>> = BTreeMap::new();
    for host in hosts {
        let domain = state.node(host.0).map_or("", |node| &node.domain);
        domains.entry(domain).or_default().push(host);
    }
    domains.into_values().collect()
}

/// Returns the total number of members that fit on `hosts`.
pub(crate) fn members_that_fit(hosts: &[(NodeId, u32)]) -> u32 {
    hosts.iter().fold(0, |sum, (_, times)| sum.saturating_add(*times))
}

/// Returns the nodes with free capacity for `need` in the domain where the most members fit.
pub(crate) fn nearest(
    state: &State,
    nodes: &PoolNodes,
    need: &Need,
    without: &BTreeSet<NodeId>,
) -> Vec<NodeId> {
    let max =
        by_domain(state, hosts(nodes, need, without)).into_iter().max_by_key(|hosts| members_that_fit(hosts));
    max.into_iter().flatten().map(|(node, _)| node).collect()
}

/// Returns the number of members that do not fit in the best domain, for a gang that fits only across several domains.
/// The result is capped so that the total free capacity grows to at most twice the gang's size.
pub(crate) fn count_missing_nearby(
    state: &State,
    nodes: &PoolNodes,
    demand: &Demand,
    without: &BTreeSet<NodeId>,
) -> u32 {
    let hosts = hosts(nodes, &demand.need, without);
    let max = (2 * demand.members).saturating_sub(members_that_fit(&hosts));
    let domains = by_domain(state, hosts);
    let nearby = domains.iter().map(|hosts| members_that_fit(hosts)).max().unwrap_or(0);
    demand.members.saturating_sub(nearby).min(max)
}

/// Chooses a node for each member of a gang; one node may host several. Returns `None` if not all members fit, or if
/// they would not be near enough to each other.
pub(crate) fn choose(
    state: &State,
    nodes: &PoolNodes,
    demand: &Demand,
    without: &BTreeSet<NodeId>,
) -> Option<Vec<NodeId>> {
    choose_among(state, nodes, demand, hosts(nodes, &demand.need, without))
}

/// Chooses a node for each member like [`choose`], but among `hosts`, each given with the number of members that it may
/// take.
pub(crate) fn choose_among(
    state: &State,
    nodes: &PoolNodes,
    demand: &Demand,
    hosts: Vec<(NodeId, u32)>,
) -> Option<Vec<NodeId>> {
    let all: u64 = hosts.iter().map(|(_, times)| u64::from(*times)).sum();
    if all < demand.members.into() {
        return None;
    }

    let mut topology = demand.topology;
    if mutants::is(Mutant::ScatterGang) {
        topology = Topology::Any;
    }

    // Divide the members among the domains, and then each domain's share among its nodes.
    let domains = by_domain(state, hosts);
    let capacities: Vec<u32> = domains.iter().map(|hosts| members_that_fit(hosts)).collect();
    let shares = share_out(&capacities, demand.members, topology)?;

    let mut chosen = Vec::with_capacity(demand.members as usize);
    for (mut hosts, mut share) in domains.into_iter().zip(shares) {
        // Use the fullest nodes first. The sort is stable, so equal nodes keep their order.
        hosts.sort_by_key(|(_, times)| *times);
        if nodes.are_unequal() {
            // Use machines with more GPUs only when the smaller machines are full.
            hosts.sort_by_cached_key(|(node, _)| state.node(*node).map(|node| node.gpus.free().len()));
        }

        let begins = chosen.len();
        for (node, times) in hosts {
            let taken = times.min(share);
            chosen.extend(std::iter::repeat_n(node, taken as usize));
            share -= taken;
        }

        // Assign ranks in order of node ID, so that neighbouring ranks stay neighbours when the gang restarts.
        chosen[begins..].sort_unstable();
    }

    debug_assert_eq!(chosen.len(), demand.members as usize, "every member needs a node");
    Some(chosen)
}
