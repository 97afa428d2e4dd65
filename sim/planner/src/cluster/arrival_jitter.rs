//! Computes the random delay that each seed adds to the recorded submission time of each job.

use crate::scenario::Scenario;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// Returns a function that maps a job's index in the workload to the delay of its submission. All simulations with the
/// same `seed` get the same delays.
pub(crate) fn arrival_jitter(scenario: &Scenario, seed: u64) -> impl Fn(u64) -> Micros + use<> {
    let max = scenario.shake.0;
    let stream = Random::stream(seed, "submissions").next_u64();
    move |number| Micros::millis(Random::for_entity(stream, number).below(max))
}
