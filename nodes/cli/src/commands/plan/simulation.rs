//! The options that set how many times a plan is simulated, and on how many threads.

use clap::Args;
use tidegate_study::{StudyProgress, StudySettings};

#[derive(Debug, Default, Args)]
pub(super) struct StudyArgs {
    /// Number of simulations, each with different random boot times and evictions [default: 20]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    seeds: Option<u32>,
    /// First random seed; the same seeds give the same results [default: 1]
    #[arg(long, value_name = "SEED")]
    first_seed: Option<u64>,
    /// Number of simulations at the same time [default: one for each CPU core]
    #[arg(long, value_name = "T", value_parser = clap::value_parser!(u16).range(1..))]
    threads: Option<u16>,
}

impl StudyArgs {
    pub(super) fn settings<'a>(&self, progress: &'a dyn StudyProgress) -> StudySettings<'a> {
        StudySettings {
            seed_count: self.seeds,
            first_seed: self.first_seed,
            threads: self.threads.map(usize::from),
            progress,
        }
    }
}
