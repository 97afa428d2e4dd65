//! L1: a controller of the healed quorum becomes leader within a few election timeouts.

use super::LivenessDemand;
use crate::world::SimulatedWorld;
use tidegate_sim_base::Micros;

#[derive(Default)]
pub(super) struct ALeaderIsElected {
    /// The time since which there has been no leader, or `None` while there is one. On a slow network a leader may lose
    /// its role now and then.
    since: Option<Micros>,
}

impl LivenessDemand for ALeaderIsElected {
    fn within(&self) -> Micros {
        // A slow disk may still be writing a snapshot that a controller needs.
        Micros::seconds(30)
    }

    fn since(&self) -> Micros {
        self.since.unwrap_or_default()
    }

    fn find_missing(&mut self, world: &SimulatedWorld, _: Micros) -> Option<String> {
        let leads = world.leader().is_some_and(|id| world.healed_quorum.contains(&id));
        self.since = (!leads).then(|| self.since.unwrap_or(world.now()));
        let standing = || {
            let core = world.healed_quorum.iter().filter_map(|id| world.controllers.get(id));
            let each = core.map(|controller| match &controller.core {
                Some(core) => format!("{} in term {} follows {:?}", core.id(), core.term(), core.leader()),
                None => format!("controller {} is {:?}", controller.member.id, controller.status),
            });
            each.collect::<Vec<_>>().join("; ")
        };
        (!leads).then(|| {
            format!("L1 leader: none of the controllers {:?} leads: {}", world.healed_quorum, standing())
        })
    }

    /// A change of members that begins just as the others freeze may leave the healed controllers without a majority.
    fn justified(&self, world: &SimulatedWorld) -> Option<String> {
        let decides = world.is_quorum(&world.healed_quorum);
        (!decides).then(|| "the healed controllers are no quorum any more".to_owned())
    }
}
