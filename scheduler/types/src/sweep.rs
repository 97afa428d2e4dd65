//! The settings of a sweep: its limits, its objective and its early termination policy.

use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// The limits of a sweep, and the rules by which it ranks and stops trials. Plans store this type as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SweepRules {
    /// The maximum number of trials, which is at most the number of points in the search space.
    pub trials: u32,
    pub concurrent: u32,
    pub timeout: Option<Millis>,
    /// The cost limit of the sweep in millionths of a dollar, or `None` for no limit.
    pub max_cost: Option<u64>,
    pub goal: Goal,
    #[serde(default, skip_serializing_if = "TrialScore::is_best")]
    pub score: TrialScore,
    /// The objective value that ends the sweep once a completed trial reaches it, or `None` for no target.
    pub target: Option<f64>,
    pub policy: Option<StoppingPolicy>,
}

/// Which of a trial's reported values is used to rank the trial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrialScore {
    #[default]
    Best,
    Last,
}

impl TrialScore {
    fn is_best(&self) -> bool {
        *self == TrialScore::Best
    }
}

/// Whether lower or higher values of the objective are better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    #[default]
    Minimize,
    Maximize,
}

impl Goal {
    /// Converts a value to a loss, for which lower is always better. The conversion is its own inverse.
    pub fn loss(self, value: f64) -> f64 {
        if self == Goal::Minimize { value } else { -value }
    }

    /// Returns `true` if the value `one` is strictly better than `other`.
    pub fn prefers(self, one: f64, other: f64) -> bool {
        self.loss(one) < self.loss(other)
    }

    /// Compares two values so that better values sort first and missing values sort last.
    pub fn order(self, one: Option<f64>, other: Option<f64>) -> Ordering {
        let loss = |value: Option<f64>| value.map_or(f64::INFINITY, |value| self.loss(value));
        loss(one).total_cmp(&loss(other))
    }
}

/// An early termination policy: the rule by which trials are compared, and when they are compared.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoppingPolicy {
    pub rule: StoppingRule,
    /// The number of reports between comparisons. Trials are compared whenever their report count is a multiple of this
    /// value.
    pub interval: u32,
    /// The minimum number of reports before a trial is compared.
    pub delay: u32,
}

/// The criterion by which a trial counts as poorly performing and is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoppingRule {
    /// The trial's best value differs from the overall best by more than this fraction of the smaller of the two.
    SlackFactor(f64),
    /// The trial's best value differs from the overall best by more than this amount.
    SlackAmount(f64),
    /// The trial's best value is worse than the median of all trials' means.
    Median,
    /// The trial's last value is among the worst values, which make up this percentage of the trials.
    Truncation(u32),
}
