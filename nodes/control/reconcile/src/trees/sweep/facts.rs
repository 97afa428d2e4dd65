//! Reads the trials of a sweep from the state, and what they have reported from history.

use super::messages;
use crate::error::ReconcileResult;
use crate::runs::history;
use crate::services::Services;
use std::collections::BTreeSet;
use tidegate_api::{TrialCounts, TrialState};
use tidegate_controller::wall;
use tidegate_history::RunHistory;
use tidegate_history::tracking::{ItemKind, LoggedPoint, PointSummary};
use tidegate_sampler::Sampling;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{TrialRecord, TrialVerdict};
use tidegate_scheduler::ids::{NodeId, RunId, Slot};
use tidegate_scheduler::job::Ending;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::tree::stopping::{Curve, Goal};
use tidegate_scheduler::tree::sweep::{SILENT_TRIALS, TrialPhase, TrialScore, find_best_trial};
use tidegate_spec::{SweepSettings, hide_passwords};
use tidegate_store::tracking::job_run_id;

/// The maximum number of metrics that a note names.
const NAMED_METRICS: usize = 12;
/// The maximum number of a trial's notes that its sweep repeats.
const REPEATED_NOTES: usize = 3;

/// A summary of the values that a trial has reported for the objective's metric.
#[derive(Clone, Copy, Default)]
pub struct TrialValue {
    /// The finite value by which the trial is ranked, if it has one.
    pub score: Option<f64>,
    pub last: Option<LoggedPoint>,
    pub reports: u64,
}

impl TrialValue {
    /// Returns the last reported value, if it is finite.
    pub fn last_value(&self) -> Option<f64> {
        self.last.map(|point| point.value).filter(|value| value.is_finite())
    }
}

/// A snapshot of a sweep and its trials. It is read from a fork, so that many trials do not block the core.
pub struct SweepSnapshot {
    pub state: State,
    pub workspace: String,
    /// The phase of each trial. Like `runs`, it is indexed by the trial's position.
    pub phases: Vec<TrialPhase>,
    pub runs: Vec<Option<RunId>>,
    /// The time since the sweep's first trial, or since the sweep was retried.
    pub elapsed: Millis,
    is_open: bool,
}

impl SweepSnapshot {
    pub async fn take(app: &Services, sweep: RunId) -> ReconcileResult<SweepSnapshot> {
        let (state, now) = app.read(|core| (core.state().fork(), core.cluster_now())).await?;
        let (phases, runs): (Vec<_>, Vec<_>) = state.trials(sweep).into_iter().unzip();
        let run = state.run(sweep);
        let first = runs.iter().flatten().next().and_then(|trial| state.run(*trial));
        let elapsed = run.zip(first).map_or(Millis(0), |(run, first)| {
            now.since(run.waits_since).min(Millis(wall().0.saturating_sub(first.submitted.0) / 1000))
        });
        let workspace = run.map(|run| state.workspace_name(run.workspace).to_owned()).unwrap_or_default();
        let is_open = run.is_some_and(Run::takes_children);
        Ok(SweepSnapshot { state, workspace, phases, runs, elapsed, is_open })
    }

    fn run(&self, position: u32) -> Option<&Run> {
        self.state.run((*self.runs.get(position as usize)?)?)
    }

    pub fn name(&self, position: u32) -> String {
        self.run(position).map(|run| run.name.to_string()).unwrap_or_default()
    }

    pub fn record(&self, position: u32) -> Option<&TrialRecord> {
        self.state.trees().trial((*self.runs.get(position as usize)?)?)
    }

    pub(super) fn has_stopped_at_limit(&self) -> bool {
        let mut records = (0..self.runs.len() as u32).filter_map(|at| self.record(at));
        records.any(|record| matches!(record.verdict, Some(TrialVerdict::OverLimit(_))))
    }

    /// Returns the state of the trial at `position`, or `None` if it has not been started.
    pub fn trial_state(&self, position: u32) -> Option<TrialState> {
        let ended = |ending| match ending {
            Ending::Completed => TrialState::Completed,
            Ending::Failed => TrialState::Failed,
            Ending::Canceled => TrialState::Canceled,
        };
        Some(match self.phases[position as usize] {
            TrialPhase::Absent => return None,
            TrialPhase::Again if self.is_open => TrialState::Queued,
            TrialPhase::Again => ended(self.run(position)?.ending()?),
            TrialPhase::Open if self.run(position)?.elements.counts().waiting > 0 => TrialState::Queued,
            TrialPhase::Open | TrialPhase::Stopping => TrialState::Running,
            TrialPhase::Stopped => TrialState::Stopped,
            TrialPhase::Ended(ending) => ended(ending),
        })
    }

    pub(super) fn count_queued(&self) -> usize {
        let open = (0..).zip(&self.phases).filter(|(_, phase)| **phase == TrialPhase::Open);
        open.filter(|(at, _)| self.trial_state(*at) == Some(TrialState::Queued)).count()
    }

    pub fn counts(&self) -> TrialCounts {
        let mut counts = TrialCounts::default();
        for state in (0..self.phases.len() as u32).filter_map(|at| self.trial_state(at)) {
            match state {
                TrialState::Queued => counts.queued += 1,
                TrialState::Running => counts.running += 1,
                TrialState::Completed => counts.completed += 1,
                TrialState::Stopped => counts.stopped += 1,
                TrialState::Failed => counts.failed += 1,
                TrialState::Canceled => counts.canceled += 1,
            }
        }
        let steps = self.runs.iter().flatten().filter_map(|run| self.state.trees().step(*run));
        TrialCounts { reused: steps.filter(|step| step.reused_from.is_some()).count() as u32, ..counts }
    }

    /// Loads the reported values of all trials, indexed by position. Without an objective no trial has a value.
    pub async fn load_values(
        &self,
        app: &Services,
        sweep: &SweepSettings,
    ) -> ReconcileResult<Vec<TrialValue>> {
        let Some(metric) = ObjectiveMetric::of(self, sweep) else {
            return Ok(vec![TrialValue::default(); self.runs.len()]);
        };
        let runs: Vec<RunId> = self.runs.iter().map(|run| run.unwrap_or_default()).collect();
        history::query(app, move |history| {
            let summaries = runs.iter().zip(metric.summaries(history, &runs)?);
            summaries
                .map(|(run, summary)| {
                    Ok(TrialValue {
                        score: metric.compute_value(history, *run, summary)?,
                        last: summary.map(|summary| summary.last),
                        reports: summary.map_or(0, |summary| summary.count),
                    })
                })
                .collect()
        })
        .await
    }

    /// Returns the position of the best trial, if there is one.
    ///
    /// A failed trial is never the best. A trial that is still running ranks with the stopped ones, because otherwise
    /// the worst would lead for having been stopped first.
    pub fn best(&self, sweep: &SweepSettings, values: &[TrialValue]) -> Option<u32> {
        find_best_trial(
            &sweep.rules,
            self.phases.iter().zip(values).map(|(phase, value)| match *phase {
                TrialPhase::Ended(Ending::Failed) => (*phase, None),
                phase if phase.is_open() => (TrialPhase::Stopped, value.score),
                phase => (phase, value.score),
            }),
        )
    }

    fn completed(&self) -> impl Iterator<Item = RunId> + '_ {
        let trials = self.phases.iter().zip(&self.runs);
        trials.filter_map(|(phase, run)| run.filter(|_| *phase == TrialPhase::Ended(Ending::Completed)))
    }

    /// Loads the names of the metrics that the first completed trials have logged.
    async fn load_logged_names(&self, app: &Services) -> ReconcileResult<BTreeSet<String>> {
        let workspace = self.workspace.clone();
        let runs = Vec::from_iter(self.completed().take(SILENT_TRIALS));
        history::query(app, move |history| {
            let mut items = Vec::new();
            for run in runs {
                items.extend(history.find_tracked(&workspace, ItemKind::Run, &job_run_id(run, 0))?);
            }
            Ok(history
                .with_values(items)?
                .into_iter()
                .flat_map(|(_, all)| all.metrics)
                .map(|(name, _)| name)
                .collect())
        })
        .await
    }

    /// Returns a sentence that quotes the notes of the first completed trial, if it has any. They may name an MLflow
    /// store of the program's own, for example.
    async fn quote_first_trial(&self, app: &Services) -> ReconcileResult<Option<String>> {
        let Some(run) = self.completed().next() else { return Ok(None) };
        let attempts = history::load_attempts(app, Slot { run, element: 0 }).await?;
        // Skip the attempt of a reused trial, which has no node and whose only note is its result.
        let mut notes = attempts.into_iter().rfind(|last| last.node != NodeId::NONE).map(|last| last.notes);
        let Some(notes) = notes.as_mut().filter(|notes| !notes.is_empty()) else { return Ok(None) };
        notes.truncate(REPEATED_NOTES);
        let quote =
            |trial: &Run| format!("{} has the note: {}", trial.name, hide_passwords(&notes.join("; ")));
        Ok(self.state.run(run).map(quote))
    }

    /// Returns a sentence with the lines that the first completed trial has printed and that seem to hold `metric`, if any.
    async fn quote_metric_lines(&self, app: &Services, metric: &str) -> ReconcileResult<Option<String>> {
        let Some(run) = self.completed().next() else { return Ok(None) };
        let Some(last) = history::load_attempts(app, Slot { run, element: 0 }).await?.pop() else {
            return Ok(None);
        };
        // The sweep must end even if the log is unreadable.
        let lines = last.find_metric_lines(app, metric).await.unwrap_or_else(|error| {
            tracing::warn!(fence = %last.fence, %error, "a log cannot be read now");
            Vec::new()
        });
        Ok(self.state.run(run).and_then(|trial| messages::metric_lines(&trial.name, &lines)))
    }

    /// Returns advice for the user if trials have completed and none has a value.
    pub async fn explain_missing_values(
        &self,
        app: &Services,
        sweep: &SweepSettings,
        values: &[TrialValue],
    ) -> ReconcileResult<Option<String>> {
        let is_missing =
            self.completed().next().is_some() && values.iter().all(|value| value.score.is_none());
        let Some(metric) = sweep.metric.as_ref().filter(|_| is_missing) else { return Ok(None) };
        if values.iter().any(|value| value.reports > 0) {
            return Ok(Some(format!(
                "each trial's last value of `{metric}` is NaN or infinite; see whether training diverges, and narrow the search space"
            )));
        }
        let names = self.load_logged_names(app).await?;
        let named: Vec<String> =
            names.iter().take(NAMED_METRICS).map(|name| format!("`{name:.60}`")).collect();
        let more = if names.len() > NAMED_METRICS { " and more" } else { "" };
        let printed = self.quote_metric_lines(app, metric).await?;
        if !names.is_empty() {
            let printed = printed.map(|lines| format!("; {lines}")).unwrap_or_default();
            return Ok(Some(format!(
                "no trial has logged `{metric}`; trials have logged {}{more}, so make one of these the objective's metric{printed}",
                named.join(", ")
            )));
        }

        let cause = self.quote_first_trial(app).await?.map(|quote| quote + "; ").unwrap_or_default();
        let remedy = printed.unwrap_or_else(|| {
            format!(
                "read it from the program's output with --metric-pattern or --metric-file, or let the program call \
                 `mlflow.log_metric(\"{metric}\", value, step=step)`, and not `mlflow.set_tracking_uri`"
            )
        });
        Ok(Some(format!("no trial has logged `{metric}` or any other metric; {cause}{remedy}")))
    }
}

/// The metric of a sweep's objective, as logged in the trials' own tracked runs.
pub struct ObjectiveMetric {
    workspace: String,
    name: String,
    goal: Goal,
    /// Whether a trial is ranked by its best or its last value.
    score: TrialScore,
}

impl ObjectiveMetric {
    pub fn of(now: &SweepSnapshot, sweep: &SweepSettings) -> Option<ObjectiveMetric> {
        Some(ObjectiveMetric {
            workspace: now.workspace.clone(),
            name: sweep.metric.clone()?,
            goal: sweep.rules.goal,
            score: sweep.rules.score,
        })
    }

    fn summaries(&self, history: &RunHistory, runs: &[RunId]) -> ReconcileResult<Vec<Option<PointSummary>>> {
        Ok(history.load_job_metrics(&self.workspace, runs, &self.name)?)
    }

    /// Returns the step at which the trial `run` has logged `score`, if it has.
    pub fn find_step(&self, history: &RunHistory, run: RunId, score: f64) -> ReconcileResult<Option<i64>> {
        let mut points = self.load_points(history, run)?.into_iter().filter(|point| point.value == score);
        let point = if self.score == TrialScore::Last { points.next_back() } else { points.next() };
        Ok(point.map(|point| point.step))
    }

    /// Loads the metric's points for the trial `run`, ordered by step. History leaves out the points that a later
    /// attempt has repeated.
    fn load_points(&self, history: &RunHistory, run: RunId) -> ReconcileResult<Vec<LoggedPoint>> {
        let Some(item) = history.find_tracked(&self.workspace, ItemKind::Run, &job_run_id(run, 0))? else {
            return Ok(Vec::new());
        };
        Ok(history.load_points(&item, &self.name, false)?.into_iter().map(|(point, _)| point).collect())
    }

    fn curve(&self, history: &RunHistory, run: RunId) -> ReconcileResult<Curve> {
        Ok(Curve::new(self.goal, self.load_points(history, run)?.iter().map(|point| point.value)))
    }

    /// Computes the score of the trial `run`. The result equals the score of its curve, but `summary` mostly makes
    /// reading the curve unnecessary.
    fn compute_value(
        &self,
        history: &RunHistory,
        run: RunId,
        summary: Option<PointSummary>,
    ) -> ReconcileResult<Option<f64>> {
        let last = summary.map(|summary| summary.last.value).filter(|value| value.is_finite());
        if last.is_none() || self.score == TrialScore::Last {
            return Ok(last);
        }
        match summary.map(|summary| if self.goal == Goal::Minimize { summary.min } else { summary.max }) {
            Some(value) if value.is_infinite() => Ok(self.curve(history, run)?.best()),
            value => Ok(value.filter(|value| !value.is_nan())),
        }
    }
}

/// The leader's cache of the trials' metric curves, indexed by position.
#[derive(Default)]
pub(super) struct TrialCurves {
    pub(super) curves: Vec<Curve>,
    pub(super) is_misnamed: bool,
    /// The end time and the summary that each trial had when its curve was read.
    read: Vec<(Option<Millis>, Option<PointSummary>)>,
    /// Whether the name of the metric was checked, and need not be checked again.
    is_checked: bool,
}

impl TrialCurves {
    /// Reloads the curves that the sweep's rules need and that may have changed.
    pub(super) async fn refresh(
        &mut self,
        app: &Services,
        sweep: &SweepSettings,
        now: &SweepSnapshot,
    ) -> ReconcileResult<()> {
        let Some(metric) = ObjectiveMetric::of(now, sweep) else { return Ok(()) };
        if !self.is_checked && now.completed().nth(SILENT_TRIALS - 1).is_some() {
            self.is_misnamed = now.load_values(app, sweep).await?.iter().all(|value| value.reports == 0);
            self.is_checked = !self.is_misnamed;
        }
        let has_policy = sweep.rules.policy.is_some();
        if !has_policy && sweep.sampling != Sampling::Bayesian && sweep.rules.target.is_none() {
            return Ok(());
        }
        self.curves.resize(now.runs.len(), Curve::default());
        self.read.resize(now.runs.len(), (None, None));
        let due = (0..).zip(&now.runs).zip(&self.read).filter_map(|((at, run), (ended, summary))| {
            let run = (*run)?;
            let trial = now.run(at)?;
            let is_due = trial.ended != *ended || (has_policy && trial.elements.counts().placed > 0);
            is_due.then_some((run, (at as usize, trial.ended, *summary)))
        });
        let (runs, due): (Vec<RunId>, Vec<_>) = due.unzip();
        if runs.is_empty() {
            return Ok(());
        }
        let read = history::query(app, move |history| {
            let mut read = Vec::new();
            for ((run, (at, ended, previous)), summary) in
                runs.iter().zip(due).zip(metric.summaries(history, &runs)?)
            {
                let curve = match summary {
                    _ if summary == previous => None,
                    _ if has_policy => Some(metric.curve(history, *run)?),
                    _ => Some(Curve::new(metric.goal, metric.compute_value(history, *run, summary)?)),
                };
                read.push((at, (ended, summary), curve));
            }
            Ok(read)
        });
        for (at, known, curve) in read.await? {
            self.read[at] = known;
            if let Some(curve) = curve {
                self.curves[at] = curve;
            }
        }
        Ok(())
    }
}
