//! A drained cluster releases all nodes. Machines that joined stay, without runs.

use super::LivenessDemand;
use crate::world::SimulatedWorld;
use tidegate_sim_base::Micros;

pub(super) struct DrainedNodesAreReleased;

impl LivenessDemand for DrainedNodesAreReleased {
    fn within(&self) -> Micros {
        Micros::seconds(600)
    }

    fn find_missing(&mut self, world: &SimulatedWorld, _: Micros) -> Option<String> {
        let state = world.reference.state();
        let nodes = state
            .nodes()
            .filter(|(id, node)| !state.is_own_machine(*id) || !node.attempts.is_empty())
            .count();
        let vms = world.cloud.existing_vms().count();
        let drained = world
            .leader()
            .and_then(|id| world.controllers.get(&id)?.core.as_ref())
            .is_some_and(|core| core.is_drained());
        (nodes + vms > 0 || !drained).then(|| {
            format!(
                "drain: {nodes} nodes and {vms} VMs are left; the leader has finished draining: {drained}"
            )
        })
    }
}
