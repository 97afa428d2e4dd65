//! L2: every request gets a response.

use super::LivenessDemand;
use crate::world::SimulatedWorld;
use tidegate_sim_base::Micros;

pub(super) struct RequestsComplete;

impl LivenessDemand for RequestsComplete {
    fn within(&self) -> Micros {
        // Clients pick controllers at random, and most of up to seven controllers may be dead, so allow many retries.
        Micros::seconds(180)
    }

    fn find_missing(&mut self, world: &SimulatedWorld, _: Micros) -> Option<String> {
        let open: Vec<_> = world.requests.iter().filter(|request| !request.has_response).collect();
        let first = open.first()?;
        Some(format!(
            "L2 answers: {} requests have no answer; the first is of {}",
            open.len(),
            first.describe()
        ))
    }
}
