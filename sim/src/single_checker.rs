//! Simulates a seed for one checker alone. A bug often trips several checkers, and the first would hide whether the
//! others can find it.

use crate::options::SimulationOptions;
use crate::simulation::with_mutant;
use crate::world::SimulatedWorld;

/// Simulates the first phase of `seed`, and returns the first failure that starts with `title`. All other failures are
/// ignored.
pub fn find_failure(seed: u64, options: &SimulationOptions, title: &str) -> Option<String> {
    with_mutant(options, || {
        let mut world = SimulatedWorld::new(seed, options);
        world.begin();
        loop {
            world.run_until(world.swarm.safety);
            let problems = std::mem::take(&mut world.problems);
            problems.first()?;
            if let Some(problem) = problems.into_iter().find(|problem| problem.starts_with(title)) {
                return Some(problem);
            }
        }
    })
}
