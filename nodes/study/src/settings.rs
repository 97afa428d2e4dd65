//! How a study is simulated, and who watches it.

use std::ops::ControlFlow;
use tidegate_planner::scenario::Seeds;

/// Learns how far the simulations are, and may stop them.
pub trait StudyProgress: Sync {
    /// `done` is a part from 0 to 1. `Break` ends the simulations, and keeps the results so far.
    fn report(&self, done: f64) -> ControlFlow<()>;

    /// A batch of simulations has ended. Another one may follow.
    fn end(&self);

    fn is_interrupted(&self) -> bool;
}

pub struct StudySettings<'a> {
    pub seed_count: Option<u32>,
    pub first_seed: Option<u64>,
    /// One for each CPU core when absent.
    pub threads: Option<usize>,
    pub progress: &'a dyn StudyProgress,
}

impl StudySettings<'_> {
    /// The settings override what the scenario says.
    pub(crate) fn seeds(&self, of_scenario: Seeds) -> Seeds {
        Seeds {
            first: self.first_seed.unwrap_or(of_scenario.first),
            count: self.seed_count.unwrap_or(of_scenario.count),
        }
    }

    pub(crate) fn threads(&self) -> usize {
        self.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from))
    }
}
