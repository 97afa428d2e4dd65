//! Converts the core's states and settings into the terms of the REST API.

use crate::machine_state::machine_state;
use tidegate_api::{BandName, DependsOnName, ElementCounts, NodeCounts, NodeState, RunState};
use tidegate_scheduler::Core;
use tidegate_scheduler::command::DependsOn;
use tidegate_scheduler::duration::span;
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::forecast::in_workspace;
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_scheduler::message::{Phase, StopCause};
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::state::elements::{Counts, ElementState};
use tidegate_scheduler::state::nodes::{Draining, Node, NodePhase};
use tidegate_scheduler::state::runs::{Band, Run};

/// The state of an array run is computed from at most this many placed elements.
const MAX_ELEMENTS: usize = 1000;

pub(crate) fn ending_state(ending: Ending) -> RunState {
    match ending {
        Ending::Completed => RunState::Completed,
        Ending::Failed => RunState::Failed,
        Ending::Canceled => RunState::Canceled,
    }
}

pub(crate) fn band(band: Band) -> BandName {
    match band {
        Band::Low => BandName::Low,
        Band::Medium => BandName::Medium,
        Band::High => BandName::High,
    }
}

pub(crate) fn depends_on(on: DependsOn) -> DependsOnName {
    match on {
        DependsOn::Completed => DependsOnName::Completed,
        DependsOn::Failed => DependsOnName::Failed,
        DependsOn::Ended => DependsOnName::Ended,
    }
}

pub(crate) fn counts(counts: Counts) -> ElementCounts {
    ElementCounts {
        queued: counts.waiting,
        running: counts.placed,
        completed: counts.completed,
        failed: counts.failed,
        canceled: counts.canceled,
    }
}

/// State of a run. For an array run, the most advanced state among elements that have not ended.
pub(crate) fn run_state(core: &Core, run: &Run) -> RunState {
    if let Some(ending) = run.ending() {
        return ending_state(ending);
    }
    // The failure of one member stops the others as a cancel does.
    if run.cancel_requested && run.gang().is_some() && run.elements.counts().failed > 0 {
        return RunState::Finalizing;
    }
    if run.cancel_requested {
        return RunState::CancelRequested;
    }
    // Only its children are left.
    if run.elements.is_over() {
        return if run.takes_children() { RunState::Running } else { RunState::Finalizing };
    }
    if !run.has_pool() {
        let id = core.state().runs().find(run.workspace, &run.name).map(|(id, _)| id);
        let steps = id.into_iter().flat_map(|id| core.state().trees().children(id));
        let has_started = |step: &Run| {
            let is_running_sweep = || step.ended.is_none() && run_state(core, step) != RunState::Queued;
            if step.has_pool() {
                step.elements.counts().waiting < step.elements.count()
            } else {
                is_running_sweep()
            }
        };
        let has_begun = steps.filter_map(|step| core.state().run(step)).any(has_started);
        return if has_begun { RunState::Running } else { RunState::Queued };
    }
    let placed = run.elements.placed().take(MAX_ELEMENTS).map(|(_, fence)| attempt_state(core, fence));
    placed.max_by_key(|state| rank(*state)).unwrap_or(RunState::Queued)
}

fn rank(state: RunState) -> u8 {
    match state {
        RunState::Running => 5,
        RunState::Finalizing => 4,
        RunState::Starting => 3,
        RunState::Preparing => 2,
        RunState::NotResponding => 1,
        _ => 0,
    }
}

pub(crate) fn element_state(core: &Core, state: ElementState) -> RunState {
    match state {
        ElementState::Waiting(_) => RunState::Queued,
        ElementState::Placed(fence) => attempt_state(core, fence),
        ElementState::Ended(ending) => ending_state(ending),
    }
}

/// State of an attempt that has not ended.
pub(crate) fn attempt_state(core: &Core, fence: Fence) -> RunState {
    let Some(attempt) = core.state().attempt(fence) else { return RunState::Preparing };
    match attempt.stopping {
        None => {}
        Some(StopCause::Canceled) => return RunState::CancelRequested,
        // The attempt is being stopped for another reason than a cancellation, usually to be queued again.
        Some(_) => return RunState::Finalizing,
    }
    if core.watch().silent().contains(&attempt.node) {
        return RunState::NotResponding;
    }
    match core.watch().seen(fence).map(|seen| seen.phase) {
        None | Some(Phase::Preparing) => RunState::Preparing,
        Some(Phase::Starting) => RunState::Starting,
        Some(Phase::Running) => RunState::Running,
        Some(Phase::Finalizing) => RunState::Finalizing,
    }
}

/// State of a node, and the reason if it is unusable or draining.
pub(crate) fn node_state(core: &Core, id: NodeId, node: &Node) -> (NodeState, Option<String>) {
    let machine = core.state().machines().node(id).filter(|_| core.state().is_own_machine(id));
    if let Some((state, why)) = machine.and_then(|machine| machine_state(id, &node.phase, machine)) {
        return (state, Some(why));
    }
    let state = match &node.phase {
        NodePhase::Requested => NodeState::Requested,
        NodePhase::Booting => NodeState::Booting,
        NodePhase::Ready if core.watch().silent().contains(&id) => NodeState::Silent,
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

/// How many nodes are machines that joined and have no run.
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

/// Number of GPUs from thousandths.
pub(crate) fn gpus(milli: u32) -> f64 {
    f64::from(milli) / 1000.0
}
