//! Azure ML's three early termination policies, which stop poorly performing trials. Each policy compares trials after
//! the same number of reports.
//!
//! Floating-point arithmetic is safe here, since only the decisions enter the log.

use super::sweep::TrialScore;
use crate::mutants::{self, Mutant};
use crate::sorting::CompactSort;
use std::collections::BTreeMap;
pub use tidegate_types::sweep::{Goal, StoppingPolicy, StoppingRule};

/// The sequence of objective values that a trial has reported. NaN and infinity count as reports without a value.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Curve(Vec<TrialStanding>);

/// The statistics of a trial's reports up to one point of its curve.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct TrialStanding {
    last: Option<f64>,
    best: Option<f64>,
    mean: Option<f64>,
}

impl Curve {
    /// Builds a curve from a trial's reported values, which must be in step order.
    pub fn new(goal: Goal, reports: impl IntoIterator<Item = f64>) -> Curve {
        let mut best = None;
        let mut sum = 0.0;
        let mut count = 0.0;
        let standing = |value: f64| {
            let last = Some(value).filter(|value| value.is_finite() || mutants::is(Mutant::NanIsAValue));
            if last.is_some() {
                sum += value;
                count += 1.0;
                best = std::cmp::min_by(best, last, |one, other| goal.order(*one, *other));
            }
            TrialStanding { last, best, mean: best.map(|_| sum / count) }
        };
        Curve(reports.into_iter().map(standing).collect())
    }

    /// Returns the value of the last report, or `None` if there are no reports or the last one has no finite value.
    pub fn last(&self) -> Option<f64> {
        self.0.last()?.last
    }

    /// Returns the best value that the trial has reported, or `None` if it has reported no finite value.
    pub fn best(&self) -> Option<f64> {
        self.0.last()?.best
    }

    /// Returns the value by which the trial is ranked, or `None` if the trial has diverged: then the weights that
    /// it has saved last are worthless, however good it was before.
    pub fn score(&self, score: TrialScore) -> Option<f64> {
        match score {
            TrialScore::Best => self.last().and(self.best()),
            TrialScore::Last => self.last(),
        }
    }
}

/// The result of a comparison that causes a trial to be stopped.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Poor {
    pub reports: usize,
    /// The trial's own value after `reports` reports, or `None` if it had no finite value.
    pub value: Option<f64>,
    /// The worst value that would have passed.
    pub threshold: f64,
    /// The number of trials that were compared.
    pub among: usize,
}

/// Returns the running trials that should be stopped, each with the reason.
pub(super) fn find_poor_trials(
    policy: StoppingPolicy,
    goal: Goal,
    curves: &[Curve],
    running: &[u32],
) -> Vec<(u32, Poor)> {
    // The trial with the most reports has no peer at its last report, so it is judged at the length of the second
    // longest curve. Otherwise it could never be stopped.
    let mut longest = 0;
    let mut second_longest = 0;
    for curve in curves {
        second_longest = curve.0.len().min(longest).max(second_longest);
        longest = curve.0.len().max(longest);
    }
    let best = curves.iter().map(Curve::best).min_by(|one, other| goal.order(*one, *other)).flatten();
    let mut thresholds = BTreeMap::new();
    let judge = |position: &u32| {
        let curve = curves.get(*position as usize)?;
        let reports = curve.0.len().min(second_longest);
        let reports = reports - reports % policy.interval.max(1) as usize;
        if reports < policy.delay.max(1) as usize
            || (curve.best() == best && !mutants::is(Mutant::StopBestTrial))
        {
            return None;
        }
        let (threshold, among) = (*thresholds
            .entry(reports)
            .or_insert_with(|| compute_threshold(policy.rule, goal, curves, reports)))?;
        let own = curve.0[reports - 1];
        let value = if matches!(policy.rule, StoppingRule::Truncation(_)) { own.last } else { own.best };
        goal.order(value, Some(threshold))
            .is_gt()
            .then_some((*position, Poor { reports, value, threshold, among }))
    };
    running.iter().filter_map(judge).collect()
}

/// Returns the worst value that passes after `reports` reports, and the number of trials that have at least that
/// many reports. Returns `None` if the rule yields no threshold, for example because no trial has a value.
fn compute_threshold(
    rule: StoppingRule,
    goal: Goal,
    curves: &[Curve],
    reports: usize,
) -> Option<(f64, usize)> {
    let at = |curve: &Curve| {
        let last = curve.0.last().filter(|_| mutants::is(Mutant::CompareUnequalReports));
        last.or(curve.0.get(reports - 1)).copied()
    };
    let all: Vec<TrialStanding> = curves.iter().filter_map(at).collect();
    let sorted = |part: fn(&TrialStanding) -> Option<f64>| {
        let mut values: Vec<f64> = all.iter().filter_map(part).collect();
        values.compact_sort_by(|one, other| goal.order(Some(*one), Some(*other)));
        values
    };
    let best = || sorted(|standing| standing.best).first().copied();
    let threshold = match rule {
        StoppingRule::SlackAmount(amount) => best()? + goal.loss(amount),
        // The threshold must be worse than the best value, even if that value is negative.
        StoppingRule::SlackFactor(factor) => match best()? {
            best if goal.loss(best) >= 0.0 => best * (1.0 + factor),
            best => best / (1.0 + factor),
        },
        StoppingRule::Median => {
            let means = sorted(|standing| standing.mean);
            f64::midpoint(*means.get(means.len() / 2)?, means[(means.len() - 1) / 2])
        }
        StoppingRule::Truncation(percent) => {
            let values = sorted(|standing| standing.last);
            let stopped = all.len() * percent.min(99) as usize / 100;
            if stopped == 0 {
                return None;
            }
            // Trials without a value rank worst, and are missing from `values`.
            *values.get(all.len() - stopped - 1).or(values.last())?
        }
    };
    Some((threshold, all.len()))
}
