//! A histogram of recent durations, which provide estimates where no `expected_time` is given.

use crate::demand::rounded;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The total count at which all counts are halved, so that recent durations weigh more.
const FULL: u32 = 1024;

/// A histogram of durations, each rounded up by an eighth at most.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Durations {
    seen: u32,
    ever: u64,
    counts: BTreeMap<Millis, u32>,
}

impl Durations {
    /// Adds one duration.
    pub fn add(&mut self, duration: Millis) {
        if self.seen >= FULL {
            self.counts.retain(|_, count| {
                *count /= 2;
                *count > 0
            });
            self.seen = self.counts.values().sum();
        }
        *self.counts.entry(rounded(duration)).or_default() += 1;
        self.seen += 1;
        self.ever += 1;
    }

    /// Returns the number of durations that the histogram currently counts, and the number that were ever added.
    pub fn remembered(&self) -> (u64, u64) {
        (self.seen.into(), self.ever)
    }

    /// Returns each duration with the number of times that it occurred, the shortest first.
    pub fn iter(&self) -> impl Iterator<Item = (Millis, u32)> + '_ {
        self.counts.iter().map(|(span, count)| (*span, *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_duration_history_is_bounded_and_favours_recent_durations() {
        let mut spans = Durations::default();
        for _ in 0..5000 {
            spans.add(Millis::seconds(10));
        }
        for at in 0..5000 {
            spans.add(Millis::seconds(100 + at % 7));
        }
        let all: Vec<(Millis, u32)> = spans.iter().collect();
        assert!(all.len() < 5 && all.iter().map(|(_, count)| count).sum::<u32>() <= FULL, "{all:?}");
        let long: u32 =
            all.iter().filter(|(span, _)| *span > Millis::seconds(50)).map(|(_, count)| count).sum();
        assert!(long * 10 > spans.seen * 9, "{all:?}");
    }
}
