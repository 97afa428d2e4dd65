//! Decides what comes next in a sweep: which trials start, which are stopped, and when it ends.

use super::stopping::{Curve, Goal, Poor, StoppingPolicy};
use crate::job::Ending;
use crate::mutants::{self, Mutant};
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// The state of the trial at one position of a sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrialPhase {
    /// It was not submitted.
    Absent,
    /// It has ended, and a retry of the sweep has asked for it again.
    Again,
    Open,
    /// It was cancelled or stopped, and has not ended yet.
    Stopping,
    /// Its sweep has stopped it, which is no failure.
    Stopped,
    Ended(Ending),
}

impl TrialPhase {
    /// Whether it counts for the limit on concurrency.
    pub fn is_open(self) -> bool {
        matches!(self, TrialPhase::Open | TrialPhase::Stopping)
    }
}

/// Which of a trial's reports ranks it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrialScore {
    #[default]
    Best,
    Last,
}

impl TrialScore {
    /// The score of a trial with these reports; `None` if it has no finite one.
    pub fn of(self, curve: &Curve) -> Option<f64> {
        match self {
            TrialScore::Best => curve.best(),
            TrialScore::Last => curve.last(),
        }
    }

    fn is_best(&self) -> bool {
        *self == TrialScore::Best
    }
}

/// The limits of a sweep, and how it judges trials. Plans store this as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SweepRules {
    /// The maximum number of trials; no more than the search space has points.
    pub trials: u32,
    pub concurrent: u32,
    pub timeout: Option<Millis>,
    /// In millionths of a dollar.
    pub max_cost: Option<u64>,
    pub goal: Goal,
    #[serde(default, skip_serializing_if = "TrialScore::is_best")]
    pub score: TrialScore,
    /// The sweep ends once a completed trial has reached this value.
    pub target: Option<f64>,
    pub policy: Option<StoppingPolicy>,
}

/// What is known of a sweep now.
#[derive(Clone, Copy, Debug)]
pub struct SweepFacts<'a> {
    /// The phase of each trial, by position. Trials beyond the end have not been submitted.
    pub phases: &'a [TrialPhase],
    /// What the trials have reported, by position, as far as it was read.
    pub curves: &'a [Curve],
    /// A trial has reported other metrics than the objective's, and none has reported that.
    pub is_misnamed: bool,
    pub elapsed: Millis,
    pub cost: u64,
}

/// Why a sweep ends before its last trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SweepLimit {
    Time,
    Cost,
    Target,
    NoValue,
}

/// What a sweep does next. Trials are named by their positions.
#[derive(Clone, Debug, PartialEq)]
pub enum SweepAction {
    /// Submits those that are absent, and resumes the others.
    Start(Vec<u32>),
    StopPoor(Vec<(u32, Poor)>),
    StopAll(Vec<u32>, SweepLimit),
    End(Option<SweepLimit>),
}

/// Once this many trials have completed without reporting the objective, its name is assumed to be wrong.
pub const SILENT_TRIALS: usize = 3;

impl SweepRules {
    /// The next action, or `None` until a trial changes or reports, or time passes.
    pub fn next(&self, facts: &SweepFacts<'_>) -> Option<SweepAction> {
        let phase =
            |position: u32| facts.phases.get(position as usize).copied().unwrap_or(TrialPhase::Absent);
        let running: Vec<u32> =
            (0..facts.phases.len() as u32).filter(|position| phase(*position) == TrialPhase::Open).collect();
        let open = facts.phases.iter().filter(|phase| phase.is_open()).count();
        let due = (0..self.trials)
            .filter(|position| matches!(phase(*position), TrialPhase::Absent | TrialPhase::Again));
        if open == 0 && due.clone().next().is_none() {
            return Some(SweepAction::End(None));
        }
        if let Some(limit) = self.limit_reached(facts) {
            if !running.is_empty() {
                return Some(SweepAction::StopAll(running, limit));
            }
            return (open == 0).then_some(SweepAction::End(Some(limit)));
        }
        let poor = self.policy.map(|policy| policy.poor(self.goal, facts.curves, &running));
        if let Some(poor) = poor.filter(|poor| !poor.is_empty()) {
            return Some(SweepAction::StopPoor(poor));
        }
        let taken = if mutants::is(Mutant::StoppingTrialIsFree) { running.len() } else { open };
        let starting: Vec<u32> = due.take((self.concurrent as usize).saturating_sub(taken)).collect();
        (!starting.is_empty()).then_some(SweepAction::Start(starting))
    }

    /// The first limit that is reached.
    pub fn limit_reached(&self, facts: &SweepFacts<'_>) -> Option<SweepLimit> {
        let is_completed = |phase: &&TrialPhase| **phase == TrialPhase::Ended(Ending::Completed);
        let is_on_target = |target: f64| {
            let completed = facts.phases.iter().zip(facts.curves).filter(|(phase, _)| is_completed(phase));
            completed
                .filter_map(|(_, curve)| self.score.of(curve))
                .any(|value| !self.goal.prefers(target, value))
        };
        if self.timeout.is_some_and(|timeout| facts.elapsed >= timeout) {
            Some(SweepLimit::Time)
        } else if self.max_cost.is_some_and(|max| facts.cost >= max) && !mutants::is(Mutant::SweepOverspends)
        {
            Some(SweepLimit::Cost)
        } else if self.target.is_some_and(is_on_target) {
            Some(SweepLimit::Target)
        } else {
            let is_hopeless =
                facts.is_misnamed && facts.phases.iter().filter(is_completed).count() >= SILENT_TRIALS;
            is_hopeless.then_some(SweepLimit::NoValue)
        }
    }

    /// The position of the best trial, given the score of each. Completed trials are preferred because they have all
    /// their outputs, and stopped trials come next. The first trial wins a tie.
    pub fn best(&self, trials: impl IntoIterator<Item = (TrialPhase, Option<f64>)>) -> Option<u32> {
        let rank = |phase: TrialPhase| -> u8 {
            match phase {
                TrialPhase::Ended(Ending::Completed) => 0,
                TrialPhase::Stopped => 1,
                _ => 2,
            }
        };
        let with_value = (0..).zip(trials).filter(|(_, (_, value))| value.is_some());
        let best = with_value.min_by(|(_, (phase, value)), (_, (other_phase, other_value))| {
            rank(*phase).cmp(&rank(*other_phase)).then(self.goal.order(*value, *other_value))
        });
        best.map(|(position, _)| position)
    }
}
