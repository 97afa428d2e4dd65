//! How much later than recorded each seed submits a job.

use crate::scenario::Scenario;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// The delay of each job, by its place in the workload. All simulations with this seed have the same.
pub(crate) fn arrival_jitter(scenario: &Scenario, seed: u64) -> impl Fn(u64) -> Micros + use<> {
    let max = scenario.shake.0;
    let stream = Random::stream(seed, "submissions").next_u64();
    move |number| Micros::millis(Random::for_entity(stream, number).below(max))
}
