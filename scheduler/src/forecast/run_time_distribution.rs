//! Estimates the distribution of run times in a pool, from both the runs that have ended and those that are still
//! running.
//!
//! Without the running ones, long runs would seem too rare: of runs that started together, the short ones end first.
//! The estimate is the product-limit one (Kaplan, Meier: Nonparametric Estimation from Incomplete Observations, 1958).

use crate::ids::PoolId;
use crate::state::State;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The reason why the duration of a run is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnknownDuration {
    /// The run has no `expected_time`, and too few runs have ended in its pool.
    NotStated,
    /// The run has been running longer than every earlier run in its pool.
    LongerThanAll,
    /// The run has been running longer than its `expected_time`.
    Late,
}

/// The fixed-point representation of probability 1. All probabilities in this module are fractions of this value.
const ALL: u64 = 1 << 32;

/// The number of ended runs that a 90th percentile needs: the next run outlasts all of them with probability `1 / (ended +
/// 1)`.
const ENOUGH: u64 = 9;

/// The probability distribution of the run times in one pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunTimeDistribution {
    /// Each observed duration with its probability, in ascending order of duration.
    ends: Vec<(Millis, u64)>,
    /// The minimum duration of a run that outlasts all of `ends`, and the probability of such a run.
    beyond: (Millis, u64),
    /// The number of runs that have ended.
    ended: u64,
}

impl RunTimeDistribution {
    /// Computes the distribution for each pool in which a run has ended.
    pub(super) fn of(state: &State, now: Millis) -> BTreeMap<PoolId, RunTimeDistribution> {
        let mut running: BTreeMap<PoolId, Vec<Millis>> = BTreeMap::new();
        for (_, attempt) in state.attempts() {
            let Some(node) = state.node(attempt.node) else { continue };
            running.entry(node.pool).or_default().push(now.since(attempt.placed));
        }

        // Recorded durations were rounded up by at most an eighth, so use roughly the middle of each bucket.
        let middle = |(span, count): (Millis, u32)| (Millis(span.0 - span.0 / 24), count);
        let found = state.pools().filter_map(|(id, pool)| {
            let ended = pool.run_times.iter().map(middle).collect();
            let running = running.remove(&id).unwrap_or_default();
            Some((id, RunTimeDistribution::from(ended, running, pool.run_times.remembered())?))
        });
        found.collect()
    }

    /// Computes the distribution from `ended`, which counts ended runs by duration in ascending order, and from the
    /// time for which each of the other runs has been `running`. Returns `None` if `ended` is empty.
    ///
    /// Only `seen` of the `ever` ended runs are remembered, so running runs are weighted by that fraction.
    fn from(
        ended: Vec<(Millis, u32)>,
        mut running: Vec<Millis>,
        (seen, ever): (u64, u64),
    ) -> Option<RunTimeDistribution> {
        let (longest, _) = *ended.last()?;
        running.sort_unstable();

        // Go through the durations in ascending order. `survival` is the probability that a run lasts at least `span`.
        let mut ended_later: u64 = ended.iter().map(|(_, count)| u64::from(*count)).sum();
        let mut survival = ALL;
        let mut ends = Vec::with_capacity(ended.len());
        for (span, count) in ended {
            // Of the runs that have lasted this long, `count` ended here. All counts are multiplied by `ever` to stay integers.
            let still_running = running.len() - running.partition_point(|ran| *ran < span);
            let at_risk =
                u128::from(ended_later) * u128::from(ever) + still_running as u128 * u128::from(seen);
            let chance = u128::from(survival) * u128::from(count) * u128::from(ever) / at_risk.max(1);
            let chance = u64::try_from(chance).unwrap_or(u64::MAX).min(survival);

            ends.push((span, chance));
            survival -= chance;
            ended_later -= u64::from(count);
        }

        // The remaining probability is that of a run which outlasts all that have ended.
        let min = running.last().map_or(longest, |ran| longest.max(*ran));
        Some(RunTimeDistribution { ends, beyond: (min, survival), ended: ever })
    }

    /// Returns the reason why the distribution cannot predict a run that has already run for `ran`, or `None` if it
    /// can.
    pub(super) fn unknown_after(&self, ran: Millis) -> Option<UnknownDuration> {
        let longest = self.ends.last().map_or(Millis(0), |(span, _)| *span);
        if ran > longest {
            Some(UnknownDuration::LongerThanAll)
        } else if self.ended < ENOUGH {
            Some(UnknownDuration::NotStated)
        } else {
            None
        }
    }

    /// Samples the total duration of a run that has already run for `ran`. `draw` must return a number less than its
    /// argument.
    pub(super) fn draw_duration(&self, ran: Millis, draw: impl FnOnce(u64) -> u64) -> Millis {
        let longer = &self.ends[self.ends.partition_point(|(span, _)| *span <= ran)..];
        let (min, beyond) = self.beyond;
        let all = longer.iter().map(|(_, chance)| chance).sum::<u64>() + beyond;

        // Draw a point among the probabilities, and find the duration to which it belongs.
        let mut at = draw(all.max(1));
        for (span, chance) in longer {
            match at.checked_sub(*chance) {
                Some(left) => at = left,
                None => return *span,
            }
        }

        if ran < min {
            min
        } else {
            // The attempt has outlasted all earlier ones, so assume that it is halfway done.
            Millis(ran.0.saturating_mul(2))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minutes(minutes: u64) -> Millis {
        Millis::seconds(60 * minutes)
    }

    /// Six runs ended after 1, 1, 2, 4, 4 and 5 minutes; two have been running for 3 and 6. By hand: 1/4 ends after
    /// one minute, 1/8 after two; of the rest 2 of 4 after four, and 1 of 2 after five.
    #[test]
    fn the_run_time_distribution_matches_a_worked_example() {
        let ended = [(1, 2), (2, 1), (4, 2), (5, 1)].map(|(span, count)| (minutes(span), count));
        let found = RunTimeDistribution::from(ended.to_vec(), vec![minutes(6), minutes(3)], (6, 6))
            .expect("six have ended");
        let of_32 = |chance: u64| chance as f64 * 32.0 / ALL as f64;
        let chances: Vec<f64> = found.ends.iter().map(|(_, chance)| of_32(*chance)).collect();
        assert_eq!(chances, [8.0, 4.0, 10.0, 5.0]);
        assert_eq!((found.beyond.0, of_32(found.beyond.1)), (minutes(6), 5.0));
    }

    #[test]
    fn a_sampled_duration_exceeds_the_elapsed_time() {
        let ended = vec![(minutes(1), 9), (minutes(10), 1)];
        let found = RunTimeDistribution::from(ended.clone(), Vec::new(), (10, 10)).expect("ten have ended");
        assert_eq!(found.draw_duration(Millis(0), |_| 0), minutes(1));
        assert_eq!(found.draw_duration(minutes(1), |_| 0), minutes(10));
        assert_eq!(found.draw_duration(minutes(20), |_| 0), minutes(40));
        let found = RunTimeDistribution::from(ended, vec![minutes(30)], (10, 10)).expect("ten have ended");
        assert_eq!(found.draw_duration(minutes(20), |_| 0), minutes(30));
        assert_eq!(RunTimeDistribution::from(Vec::new(), vec![minutes(1)], (0, 0)), None);
    }

    /// A thousand of a million ended runs are remembered, which all took ten minutes, and ten thousand runs are
    /// somewhere in their ten minutes: the next run should take ten minutes too.
    #[test]
    fn many_running_runs_do_not_skew_the_run_time_distribution() {
        let running = (0..10_000).map(|at| Millis(at * 60)).collect();
        let found = RunTimeDistribution::from(vec![(minutes(10), 1000)], running, (1000, 1_000_000))
            .expect("some have ended");
        assert!(found.beyond.1 < ALL / 50, "{found:?}");
    }
}
