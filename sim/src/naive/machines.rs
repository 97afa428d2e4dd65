//! What a run's choice of machines allows on a node.

use tidegate_scheduler::State;
use tidegate_scheduler::ids::{NodeId, RunId};

/// Returns how many elements of a run may start together on a node, however much is free there.
pub(crate) fn count_allowed(state: &State, run: RunId, node: NodeId) -> u32 {
    let Some(choice) = state.settings(run).map(|settings| &settings.machines) else { return u32::MAX };
    let Some(machine) = state.machines().node(node) else {
        return if choice.only.is_empty() { u32::MAX } else { 0 };
    };
    let name = &*machine.name;
    if choice.except.contains(name) || (!choice.only.is_empty() && !choice.only.contains(name)) {
        0
    } else if choice.is_distinct {
        1
    } else {
        u32::MAX
    }
}
