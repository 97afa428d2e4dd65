//! Computes the differences between two states, by object, and classifies the effect of a request.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{QuotaKey, RunLimits};
use tidegate_scheduler::ids::{ControllerId, Fence, NodeId, PoolId, RunId};
use tidegate_scheduler::state::nodes::Node;
use tidegate_scheduler::state::quota::Allowance;

/// The effect of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestEffect {
    /// The request changed nothing.
    Nothing,
    /// The request made this run.
    Made(RunId),
    /// The request cancelled, stopped or requeued this many elements.
    Touched(u64),
    /// The request allowed this controller to join.
    Joins(ControllerId),
    /// The requested setting holds.
    Set,
}

pub(super) type Judged = Result<RequestEffect, String>;

/// The objects that differ between two states, or that only one of the states has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) runs: BTreeSet<RunId>,
    pub(super) pools: BTreeSet<PoolId>,
    pub(super) nodes: BTreeSet<NodeId>,
    pub(super) attempts: BTreeSet<Fence>,
    pub(super) controllers: BTreeSet<ControllerId>,
    pub(super) allowances: BTreeSet<QuotaKey>,
    pub(super) used: BTreeSet<QuotaKey>,
    /// The workspaces that differ. Only their limits are compared.
    pub(super) workspaces: BTreeSet<String>,
}

fn differ<K: Ord, V: PartialEq>(
    before: impl Iterator<Item = (K, V)>,
    after: impl Iterator<Item = (K, V)>,
) -> BTreeSet<K> {
    let mut before: BTreeMap<K, V> = before.collect();
    let mut differ = BTreeSet::new();
    for (key, value) in after {
        if before.remove(&key).is_none_or(|was| was != value) {
            differ.insert(key);
        }
    }
    differ.extend(before.into_keys());
    differ
}

impl Difference {
    /// Compares everything in `before` and `after` that is visible from outside, except remembered responses.
    pub(super) fn between(before: &State, after: &State) -> Difference {
        fn allowances(state: &State) -> impl Iterator<Item = (QuotaKey, Allowance)> + '_ {
            let granted = |key: QuotaKey| Some((key.clone(), state.quota().allowance(&key)?));
            state.quota().keys().filter_map(granted)
        }
        fn quota_usage(state: &State) -> impl Iterator<Item = (QuotaKey, u64)> + '_ {
            let used = |key: QuotaKey| (key.clone(), state.quota().usage(&key).total());
            state.quota().keys().map(used).filter(|(_, used)| *used > 0)
        }
        fn workspaces(state: &State) -> impl Iterator<Item = (String, RunLimits)> + '_ {
            state.workspaces().map(|workspace| (workspace.name.to_string(), workspace.limits))
        }
        // Ignore the expected end of a node's attempts, which changes whenever an attempt is asked to stop.
        fn nodes(state: &State) -> impl Iterator<Item = (NodeId, impl PartialEq + '_)> + '_ {
            let seen = |node: &'_ Node| (node.pool, node.since, node.requested, node.free, node.incarnation);
            state.nodes().map(move |(id, node)| (id, (seen(node), &node.phase, &node.attempts, &node.domain)))
        }
        Difference {
            runs: differ(before.runs().iter(), after.runs().iter()),
            pools: differ(before.pools(), after.pools()),
            nodes: differ(nodes(before), nodes(after)),
            attempts: differ(before.attempts(), after.attempts()),
            controllers: differ(before.controllers(), after.controllers()),
            allowances: differ(allowances(before), allowances(after)),
            workspaces: differ(workspaces(before), workspaces(after)),
            used: differ(quota_usage(before), quota_usage(after)),
        }
    }

    pub(super) fn is_none(&self) -> bool {
        *self == Difference::default()
    }

    /// Returns an error if anything differs that is not allowed to.
    pub(super) fn no_more_than(&self, allowed: &Difference) -> Result<(), String> {
        let within = self.runs.is_subset(&allowed.runs)
            && self.pools.is_subset(&allowed.pools)
            && self.nodes.is_subset(&allowed.nodes)
            && self.attempts.is_subset(&allowed.attempts)
            && self.controllers.is_subset(&allowed.controllers)
            && self.allowances.is_subset(&allowed.allowances)
            && self.workspaces.is_subset(&allowed.workspaces)
            && self.used.is_subset(&allowed.used);
        if within { Ok(()) } else { Err(format!("the request changed more than it may: {self:?}")) }
    }
}
