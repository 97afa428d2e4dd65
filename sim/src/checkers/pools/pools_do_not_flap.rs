//! L8: checks that no pool flaps. While clients change nothing and no provider fails, a pool does not keep creating
//! nodes that are released without having run anything.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::demand::NaiveDemand;
use crate::naive::runs::startable;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, Observation, ReleaseReason};
use tidegate_scheduler::event::{NodeChange, What};
use tidegate_scheduler::ids::{NodeId, PoolId, RunId};
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::state::runs::Run;

#[derive(Default)]
pub(crate) struct PoolsDoNotFlap {
    /// Nodes on which an attempt has started.
    served: BTreeSet<NodeId>,
    /// The number of nodes of each pool that were released unused since the last disturbance.
    useless: BTreeMap<PoolId, u32>,
}

/// Returns `true` if `command` may change which nodes are needed, or which exist.
fn disturbs(command: &Command) -> bool {
    match command {
        Command::Client { .. } => true,
        Command::Plan(_) => false,
        Command::Observed(observation) => matches!(
            observation,
            Observation::NodeFailed { .. }
                | Observation::NodeRefused { .. }
                | Observation::NodeEvicted { .. }
                | Observation::NodeLost { .. }
        ),
    }
}

/// Returns `true` if the gang `run` is waiting and its nodes may be requested again at once.
fn may_request_at_once(state: &State, run: RunId) -> bool {
    state.run(run).is_some_and(|run| startable(run) > 0 && run.gang_at() <= state.now())
}

impl PoolsDoNotFlap {
    /// Records the release of `node`, and returns how many nodes of `pool` have been released unused.
    fn on_released(&mut self, node: NodeId, pool: PoolId, reason: ReleaseReason) -> u32 {
        let idle = matches!(reason, ReleaseReason::Idle | ReleaseReason::Incomplete { .. });
        let count = self.useless.entry(pool).or_default();
        *count += u32::from(idle && !self.served.contains(&node));
        *count
    }
}

impl Checker for PoolsDoNotFlap {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        // The provider decides which domain a node lands in, so a gang that needs a single domain may need several
        // rounds of nodes.
        let is_choosy =
            |run: &Run| NaiveDemand::of(run).topology == Topology::Required && run.ended.is_none();
        let choosy = || at.after.runs().iter().any(|(_, run)| is_choosy(run));
        if at.commands.iter().any(disturbs) || choosy() {
            self.useless.clear();
        }
        for event in &at.changes.events {
            match &event.what {
                What::Started { node, .. } => {
                    self.served.insert(*node);
                    self.useless.clear();
                }
                What::Node { node, change: NodeChange::Released { reason }, .. } => {
                    let Some(pool) = at.before.node(*node).map(|node| node.pool) else { continue };
                    let max = at.before.pool(pool).map_or(0, |pool| pool.settings.max_instances);
                    let count = self.on_released(*node, pool, *reason);
                    if count > 2 * max {
                        problems.push(format!(
                            "L8 flapping: entry {}: {count} nodes of {pool} were released one after another, and \
                             none had run anything",
                            at.index
                        ));
                    }
                }
                What::Node { node, change: NodeChange::Gone, .. } => drop(self.served.remove(node)),
                What::Incomplete { run, .. } if may_request_at_once(at.after, *run) => {
                    problems.push(format!(
                        "L8 flapping: entry {}: gang {run} did not get all its nodes, and may request them again without a pause",
                        at.index
                    ));
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_released_without_being_used_count_as_flapping() {
        let mut nodes = PoolsDoNotFlap { served: [NodeId(1)].into(), ..PoolsDoNotFlap::default() };
        let pool = PoolId(1);
        assert_eq!(nodes.on_released(NodeId(1), pool, ReleaseReason::Idle), 0);
        assert_eq!(nodes.on_released(NodeId(2), pool, ReleaseReason::Unusable), 0);
        assert_eq!(nodes.on_released(NodeId(3), pool, ReleaseReason::Incomplete { run: RunId(1) }), 1);
        assert_eq!(nodes.on_released(NodeId(4), pool, ReleaseReason::Idle), 2);
    }
}
