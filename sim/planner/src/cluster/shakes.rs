//! How much later than recorded each seed submits a job.

use crate::scenario::Scenario;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// The delay of each job, by its place in the workload. All simulations with this seed have the same.
pub(crate) fn shakes(scenario: &Scenario, seed: u64) -> impl Fn(u64) -> Micros + use<> {
    let most = scenario.shake.0;
    let shakes = Random::stream(seed, "submissions").bits();
    move |number| Micros::millis(Random::of_entity(shakes, number).below(most))
}
