//! Converts the core's states and settings into the terms of the REST API.

use crate::machine_state::machine_state;
use crate::routes::pools::bookings::maintenance;
use tidegate_api::{DependsOnName, NodeCounts, NodeState, RunState};
pub(crate) use tidegate_reconcile::runs::states::{attempt_state, ending_state, run_state};
use tidegate_scheduler::Core;
use tidegate_scheduler::command::DependsOn;
use tidegate_scheduler::duration::span;
use tidegate_scheduler::forecast::in_workspace;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::state::nodes::{Draining, Node, NodePhase};

pub(crate) fn depends_on(on: DependsOn) -> DependsOnName {
    match on {
        DependsOn::Completed => DependsOnName::Completed,
        DependsOn::Failed => DependsOnName::Failed,
        DependsOn::Ended => DependsOnName::Ended,
    }
}

pub(crate) fn element_state(core: &Core, state: ElementState) -> RunState {
    match state {
        ElementState::Waiting(_) => RunState::Queued,
        ElementState::Placed(fence) => attempt_state(core, fence),
        ElementState::Ended(ending) => ending_state(ending),
    }
}

/// Returns the state of a node, and the reason if it is unusable or draining.
pub(crate) fn node_state(core: &Core, id: NodeId, node: &Node) -> (NodeState, Option<String>) {
    let machine = core.state().machines().node(id).filter(|_| core.state().is_own_machine(id));
    if let Some((state, why)) = machine.and_then(|machine| machine_state(id, &node.phase, machine)) {
        return (state, Some(why));
    }
    if let Some(problem) = core.state().cordoning_problem(id) {
        return (NodeState::Unusable, Some(format!("no run starts until this is solved: {problem}")));
    }
    let state = match &node.phase {
        NodePhase::Requested => NodeState::Requested,
        NodePhase::Booting => NodeState::Booting,
        NodePhase::Ready
            if let Some(why) =
                maintenance::describe_current(core.state(), id, tidegate_controller::wall()) =>
        {
            return (NodeState::Drained, Some(why));
        }
        NodePhase::Ready if core.watch().silent().contains(&id) => {
            let is_absent = core.state().machines().is_absent_since_restore(id);
            let why = "not connected since the restore; it may need `tidegate worker join`";
            return (NodeState::Silent, is_absent.then(|| why.to_owned()));
        }
        NodePhase::Ready if node.attempts.is_empty() => NodeState::Idle,
        NodePhase::Ready => NodeState::Running,
        NodePhase::Draining { why } => {
            let why = match why {
                Draining::Evicted => "evicted: its runs are stopped and queued again",
                Draining::Reclaimed => "reclaimed: the owner of its quota needs it back",
                Draining::GivesWay => "draining for fair share: released when its runs end",
            };
            return (NodeState::Draining, Some(why.to_owned()));
        }
        NodePhase::Unusable { reason } => return (NodeState::Unusable, Some(reason.clone())),
        NodePhase::Leaving => NodeState::Leaving,
        NodePhase::Cordoned { with_pool, reason } => {
            let pool = core.state().pool(node.pool).filter(|_| *with_pool);
            if pool.is_some_and(|pool| pool.is_pruned) {
                return (NodeState::Drained, Some(reason.clone()));
            }
            let ends = match pool {
                Some(pool) => {
                    let ends = format!("`tidegate pool resume {}` ends this", pool.settings.name);
                    in_workspace(&ends, &pool.settings.workspace)
                }
                None => format!("`tidegate node resume {id}` ends this"),
            };
            let ends = match node.drain_deadline.filter(|_| !node.attempts.is_empty()) {
                Some(at) => match at.0.saturating_sub(tidegate_controller::wall().0) {
                    0 => format!("its deadline has passed, and its runs are being stopped; {ends}"),
                    left => format!("its runs are stopped in {}; {ends}", span(left as f64 / 1e6)),
                },
                None => ends,
            };
            let why = if reason.is_empty() { ends } else { format!("{reason}; {ends}") };
            return (NodeState::Drained, Some(why));
        }
    };
    (state, None)
}

pub(crate) fn node_counts<'a>(core: &Core, nodes: impl Iterator<Item = (NodeId, &'a Node)>) -> NodeCounts {
    let mut counts = NodeCounts::default();
    for (id, node) in nodes {
        *match node_state(core, id, node).0 {
            NodeState::Requested | NodeState::Booting => &mut counts.coming,
            NodeState::Idle => &mut counts.idle,
            NodeState::Running => &mut counts.running,
            NodeState::Silent | NodeState::Unusable => &mut counts.unusable,
            NodeState::Draining | NodeState::Leaving => &mut counts.leaving,
            NodeState::Drained => &mut counts.drained,
        } += 1;
    }
    counts
}

/// Returns the number of nodes that are joined machines and have no run.
pub(crate) fn idle_machines(core: &Core) -> u64 {
    let state = core.state();
    let is_idle = |(id, node): &(NodeId, &Node)| state.is_own_machine(*id) && node.attempts.is_empty();
    state.nodes().filter(is_idle).count() as u64
}

pub(crate) fn topology(topology: Topology) -> String {
    match topology {
        Topology::Any => "any",
        Topology::Preferred => "preferred",
        Topology::Required => "required",
    }
    .to_owned()
}
