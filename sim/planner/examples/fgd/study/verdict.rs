//! Compares the results with the published ones.

use super::{Fill, PodPolicy, PublishedResults};

/// Results are compared at this load, in percent of the cluster's GPUs.
pub(crate) const JUDGED_AT: u32 = 100;

/// The results of a policy, over all seeds.
pub(crate) struct PolicyResult {
    pub(crate) policy: PodPolicy,
    pub(crate) fills: Vec<Fill>,
}

impl PolicyResult {
    /// Mean of the allocated GPUs at this load, in percent.
    pub(crate) fn mean(&self, arrived: u32) -> f64 {
        let all = self.fills.iter().filter_map(|fill| fill.allocated.get(&arrived));
        all.sum::<f64>() / self.fills.len() as f64
    }

    /// Placements per second.
    pub(crate) fn rate(&self) -> f64 {
        let placed: u64 = self.fills.iter().map(|fill| fill.placed).sum();
        placed as f64 / self.fills.iter().map(|fill| fill.took.as_secs_f64()).sum::<f64>()
    }

    /// Whether the result is as published; `None` if the policy was not published.
    pub(crate) fn is_as_published(&self, expected: &PublishedResults) -> Option<bool> {
        let published = expected.at(self.policy, JUDGED_AT)?;
        Some((self.mean(JUDGED_AT) - published).abs() <= self.policy.tolerance()?)
    }
}

/// Whether, among the policies that were simulated, FGD packs better than BestFit, and BestFit better than Random.
pub(crate) fn order_is_kept(outcomes: &[PolicyResult]) -> bool {
    let mean = |policy| {
        let outcome = outcomes.iter().find(|outcome| outcome.policy == policy);
        outcome.map(|outcome| outcome.mean(JUDGED_AT))
    };
    let means: Vec<f64> =
        [PodPolicy::Random, PodPolicy::BestFit, PodPolicy::Fgd].into_iter().filter_map(mean).collect();
    means.is_sorted_by(|worse, better| worse < better)
}
