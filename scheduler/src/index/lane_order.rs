//! The waiting runs of a lane ordered by rank, regardless of their demands. This order gives a run's position in the
//! queue.

use super::Rank;
use crate::page_map::PageMap;

/// Runs by rank, each with its number of starts: one for a gang, and otherwise one for each element that may start.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LaneOrder {
    runs: PageMap<Rank, u32>,
    /// The runs with several starts, each with the number beyond the first.
    arrays: PageMap<Rank, u32>,
    starts: u64,
}

impl LaneOrder {
    /// Sets the number of starts of the run with `rank`. A value of 0 removes the run.
    pub(super) fn set(&mut self, rank: Rank, starts: u32) {
        let before = if starts > 0 { self.runs.insert(rank, starts) } else { self.runs.remove(&rank) };
        self.starts = self.starts + u64::from(starts) - before.map_or(0, u64::from);

        if starts > 1 {
            self.arrays.insert(rank, starts - 1);
        } else if before > Some(1) {
            self.arrays.remove(&rank);
        }
    }

    /// Returns the rank and the number of starts of each run, beginning with the run that is next.
    pub(crate) fn runs(&self) -> impl DoubleEndedIterator<Item = (Rank, u64)> {
        self.runs.iter().map(|(rank, starts)| (rank, u64::from(*starts)))
    }

    /// Returns the total number of starts of all runs.
    pub(crate) fn starts(&self) -> u64 {
        self.starts
    }

    /// Returns the number of starts of the run with `rank`, or 0 if there is no such run.
    pub(crate) fn starts_of(&self, rank: Rank) -> u64 {
        self.runs.get(&rank).map_or(0, |starts| u64::from(*starts))
    }

    /// Returns the number of starts of all runs ranked before `rank`. A listing asks this for every run, so only arrays are
    /// visited one by one.
    pub(crate) fn starts_before(&self, rank: Rank) -> u64 {
        let further: u64 = self.arrays.range(..rank).map(|(_, further)| u64::from(*further)).sum();
        self.runs.count_before(&rank) as u64 + further
    }
}

#[cfg(test)]
mod tests {
    use super::{LaneOrder, Rank};
    use crate::ids::RunId;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_position_is_the_sum_of_all_earlier_starts(changes in prop::collection::vec((0..300u64, 0..4u32), 0..900)) {
            let mut order = LaneOrder::default();
            let mut model = BTreeMap::new();
            for (run, starts) in changes {
                order.set(Rank::of_run(RunId(run)), starts);
                model.insert(run, u64::from(starts));
            }

            for run in 0..=300 {
                let earlier: u64 = model.range(..run).map(|(_, starts)| starts).sum();
                prop_assert_eq!(order.starts_before(Rank::of_run(RunId(run))), earlier);
            }
        }
    }
}
