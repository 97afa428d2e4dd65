//! All members of the healed quorum reach the same entry.

use super::LivenessDemand;
use crate::world::SimulatedWorld;
use tidegate_sim_base::Micros;

pub(super) struct ReplicasCatchUp;

impl LivenessDemand for ReplicasCatchUp {
    fn within(&self) -> Micros {
        Micros::seconds(120)
    }

    fn find_missing(&mut self, world: &SimulatedWorld, _: Micros) -> Option<String> {
        let newest = world.reference.index();
        let members = world.healed_quorum.iter().filter(|id| world.members.contains(**id));
        let behind = members.filter_map(|id| {
            let applied = world.controllers.get(id)?.core.as_ref()?.state().applied();
            // Allow some lag, because the log keeps growing while a controller catches up.
            (applied + 50 < newest).then(|| format!("controller {id} is at entry {applied} of {newest}"))
        });
        behind.into_iter().next().map(|what| format!("replicas catch up: {what}"))
    }
}
