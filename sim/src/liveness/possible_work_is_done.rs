//! L3 and L7: the scheduler does what is possible. The scan is in `checkers/placement/possible_work.rs`.

use super::LivenessDemand;
use crate::checkers::placement::possible_work::PossibleWork;
use crate::world::SimulatedWorld;
use tidegate_sim_base::Micros;

#[derive(Default)]
pub(super) struct PossibleWorkIsDone(PossibleWork);

impl LivenessDemand for PossibleWorkIsDone {
    fn within(&self) -> Micros {
        Micros::seconds(30)
    }

    fn find_missing(&mut self, world: &SimulatedWorld, _: Micros) -> Option<String> {
        world.scan_possible_work(&mut self.0)
    }
}
