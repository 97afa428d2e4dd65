//! The waiting runs of a lane ordered by rank, regardless of their demands. This order gives a run's position in the
//! queue.

use super::Rank;
use crate::page_map::PageMap;

/// Runs by rank, each with its number of starts: one for a gang, and otherwise one for each element that may start.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LaneOrder {
    runs: PageMap<Rank, u32>,
    starts: u64,
}

impl LaneOrder {
    /// Sets the number of starts of the run with `rank`. A value of 0 removes the run.
    pub(super) fn set(&mut self, rank: Rank, starts: u32) {
        let before = if starts > 0 { self.runs.insert(rank, starts) } else { self.runs.remove(&rank) };
        self.starts = self.starts + u64::from(starts) - before.map_or(0, u64::from);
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

    /// Returns the number of starts of all runs ranked before `rank`. It counts from both ends, because users mostly
    /// query the newest and the oldest runs.
    pub(crate) fn starts_before(&self, rank: Rank) -> u64 {
        let mut runs = self.runs();
        let mut before = 0;
        let mut behind = 0;
        loop {
            match runs.next() {
                Some((other, starts)) if other < rank => before += starts,
                _ => return before,
            }
            match runs.next_back() {
                Some((other, starts)) if other >= rank => behind += starts,
                _ => return self.starts - behind,
            }
        }
    }
}
