//! Explains why the best trial of a sweep may not have the best model.

use super::facts::{SweepSnapshot, TrialValue};
use super::messages::number;
use crate::error::ReconcileResult;
use crate::services::Services;
use crate::trees::pipeline::plan_of_run;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::tree::sweep::TrialPhase;
use tidegate_spec::SweepSettings;

const BY_LAST_VALUE: &str = "`objective.score: last` or `--score last`";
/// The fraction of the score within which a last value counts as noise, and is not worth a note.
const NEGLIGIBLE_GAP: f64 = 0.01;

/// Returns the caveats of `run`, which has steps or trials. A pipeline has none.
pub async fn load_for_run(app: &Services, run: RunId) -> ReconcileResult<Vec<String>> {
    let plan = plan_of_run(app, run).await?;
    let Some((sweep, _)) = plan.sweep() else { return Ok(Vec::new()) };
    let now = SweepSnapshot::take(app, run).await?;
    Ok(now.caveats(sweep, &now.load_values(app, sweep).await?))
}

impl SweepSnapshot {
    /// Returns the notes that a user should read before using the outputs of the best trial.
    pub fn caveats(&self, sweep: &SweepSettings, values: &[TrialValue]) -> Vec<String> {
        let Some(best) = self.best(sweep, values) else { return Vec::new() };
        self.worse_end(sweep, values, best)
            .into_iter()
            .chain(self.better_stopped(sweep, values, best))
            .collect()
    }

    /// Returns a note if the `best` trial has ended with a worse value than its score. Most programs
    /// save their last weights, which are not those of their best value.
    fn worse_end(&self, sweep: &SweepSettings, values: &[TrialValue], best: u32) -> Option<String> {
        let metric = sweep.metric.as_ref()?;
        let name = self.name(best);
        let last = values[best as usize].last?.value;
        let score = values[best as usize].score?;
        if self.phases[best as usize].is_open() || (last - score).abs() <= NEGLIGIBLE_GAP * score.abs() {
            return None;
        }
        let by_last: Vec<_> =
            values.iter().map(|value| TrialValue { score: value.last_value(), ..*value }).collect();
        let other = self.best(sweep, &by_last)?;
        let of_other = by_last[other as usize].score?;
        let advice = sweep.rules.goal.prefers(of_other, last).then(|| {
            format!(", so {BY_LAST_VALUE} would choose {} with {}", self.name(other), number(Some(of_other)))
        });
        Some(format!("{name} ended with {metric} {}{}", number(Some(last)), advice.unwrap_or_default()))
    }

    fn better_stopped(&self, sweep: &SweepSettings, values: &[TrialValue], best: u32) -> Option<String> {
        let metric = sweep.metric.as_ref()?;
        let goal = sweep.rules.goal;
        let stopped = (0..values.len()).filter(|at| self.phases[*at] == TrialPhase::Stopped);
        let leader = stopped.min_by(|one, other| goal.order(values[*one].score, values[*other].score))?;
        let name = self.name(leader as u32);
        goal.prefers(values[leader].score?, values[best as usize].score?).then(|| {
            format!(
                "the stopped trial {name} was better, with {metric} {} (`tidegate run download {name} --all` fetches what it has saved)",
                number(values[leader].score)
            )
        })
    }
}
