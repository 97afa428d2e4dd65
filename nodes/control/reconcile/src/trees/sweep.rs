//! Carries out the decisions of the core's rules for one sweep.

pub mod caveats;
pub mod facts;
pub(crate) mod messages;
pub mod resolve;
mod start;

use super::models;
use super::pipeline::{OpenPipeline, send};
use crate::error::{ReconcileResult, internal};
use crate::runs::{costs, history};
use crate::services::Services;
use facts::{SweepSnapshot, TrialCurves};
use start::TrialStarter;
pub(super) use start::count_reusable_trials;
use std::time::Duration;
use tidegate_scheduler::command::{RunResult, TreeCommand, TrialVerdict};
use tidegate_scheduler::ids::{RunId, Slot};
use tidegate_scheduler::job::Ending;
use tidegate_scheduler::tree::sweep::{
    SweepAction, SweepFacts, SweepLimit, TrialPhase, choose_action, find_reached_limit,
};
use tidegate_spec::SweepSettings;
use tidegate_wire::artifacts::Artifacts;

/// The interval at which a sweep's reports, time and cost are checked, since they change no revision.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// The number of trials waiting for nodes from which the sweep pauses between decisions, so that each decision starts
/// many trials at once.
const LONG_QUEUE: usize = 512;
const LONG_QUEUE_PAUSE: Duration = Duration::from_millis(50);

/// The leader's cache for one sweep. A new leader computes it again.
#[derive(Default)]
pub(super) struct SweepMemory {
    curves: TrialCurves,
    starter: TrialStarter,
}

impl SweepMemory {
    /// Returns whether trials wait for room in the queue, which appears without a new revision.
    pub(super) fn is_throttled(&self) -> bool {
        self.starter.is_throttled
    }
}

/// Returns `true` if the sweep must be checked periodically, even while its revision is unchanged. The revision of a
/// held sweep does not even change when trials end.
pub(super) fn ticks(sweep: &SweepSettings) -> bool {
    let rules = &sweep.rules;
    rules.policy.is_some() || rules.timeout.is_some() || rules.max_cost.is_some() || rules.target.is_some()
}

pub(super) async fn advance(parent: &OpenPipeline<'_>, memory: &mut SweepMemory) -> ReconcileResult<()> {
    let now = SweepSnapshot::take(parent.app, parent.id).await?;
    act(parent, memory, &now).await?;
    if now.count_queued() >= LONG_QUEUE {
        tokio::time::sleep(LONG_QUEUE_PAUSE).await;
    }
    Ok(())
}

async fn act(
    parent: &OpenPipeline<'_>,
    memory: &mut SweepMemory,
    now: &SweepSnapshot,
) -> ReconcileResult<()> {
    let app = parent.app;
    let id = parent.id;
    let (sweep, _) = parent.plan.sweep().ok_or_else(|| internal("the plan has no sweep"))?;
    let revision = now.state.steered_revision(id);
    if revision.is_none() && !now.phases.contains(&TrialPhase::Open) {
        return Ok(());
    }
    memory.curves.refresh(app, sweep, now).await?;
    let cost = if sweep.rules.max_cost.is_some() { costs::load_for_run(app, id).await? } else { None };
    let facts = SweepFacts {
        phases: &now.phases,
        curves: &memory.curves.curves,
        is_misnamed: memory.curves.is_misnamed,
        elapsed: now.elapsed,
        cost: cost.map_or(0, |cost| (cost.total * 1e6).round() as u64),
    };
    let command = match (choose_action(&sweep.rules, &facts), revision) {
        // A held sweep may stop trials, but must not start any or end.
        (None, _) | (Some(SweepAction::Start(_) | SweepAction::End(_)), None) => return Ok(()),
        (Some(SweepAction::Start(positions)), Some(revision)) => {
            match memory.starter.start(parent, now, facts.curves, positions).await {
                // Every further trial would be refused the same way, so just let the running trials finish.
                Err(problem) if !problem.is_transient() && now.phases.iter().any(|phase| phase.is_open()) => {
                    tracing::debug!(reason = %problem, "a trial was refused; waiting for the open ones");
                    return Ok(());
                }
                Err(problem) if !problem.is_transient() => {
                    let why = format!(
                        "a trial could not be submitted: {problem}; `tidegate run retry` resumes the sweep"
                    );
                    TreeCommand::End { parent: id, revision, result: RunResult::new(Ending::Failed, why) }
                }
                done => return done,
            }
        }
        (Some(SweepAction::StopPoor(poor)), _) => {
            let trials = poor.iter().map(|(at, poor)| (*at, TrialVerdict::Poor(messages::poor(sweep, poor))));
            TreeCommand::Stop { parent: id, trials: trials.collect() }
        }
        (Some(SweepAction::StopAll(positions, limit)), _) => {
            let verdict =
                TrialVerdict::OverLimit(format!("stopped, since {}", messages::limit(sweep, limit)));
            TreeCommand::Stop {
                parent: id,
                trials: positions.into_iter().map(|at| (at, verdict.clone())).collect(),
            }
        }
        (Some(SweepAction::End(limit)), Some(revision)) => {
            // If a limit stopped the last trials, report that limit as the reason why the sweep ended.
            let limit =
                limit.or(find_reached_limit(&sweep.rules, &facts).filter(|_| now.has_stopped_at_limit()));
            TreeCommand::End { parent: id, revision, result: build_result(parent, sweep, now, limit).await? }
        }
    };
    send(app, command).await
}

/// Builds the result of a sweep that is ending. A sweep has the outputs of its best trial, and registers that trial's
/// models.
async fn build_result(
    parent: &OpenPipeline<'_>,
    sweep: &SweepSettings,
    now: &SweepSnapshot,
    limit: Option<SweepLimit>,
) -> ReconcileResult<RunResult> {
    let counts = now.counts();
    let app = parent.app;
    let mut why = vec![messages::counts(&counts)];
    why.extend(
        limit.filter(|limit| *limit != SweepLimit::NoValue).map(|limit| messages::limit(sweep, limit)),
    );
    let failed = now.phases.iter().position(|phase| *phase == TrialPhase::Ended(Ending::Failed));
    why.extend(
        failed.map(|at| format!("`tidegate run show {}` says why the first has failed", now.name(at as u32))),
    );
    let Some(metric) = &sweep.metric else {
        let ending = if counts.failed > 0 {
            Ending::Failed
        } else if counts.canceled > 0 {
            Ending::Canceled
        } else {
            Ending::Completed
        };
        return Ok(RunResult::new(ending, why.join("; ")));
    };
    let values = now.load_values(app, sweep).await?;
    let is_usable = |at: &u32| {
        matches!(now.phases[*at as usize], TrialPhase::Ended(Ending::Completed) | TrialPhase::Stopped)
    };
    let Some(best) = now.best(sweep, &values).filter(is_usable) else {
        let missing = now.explain_missing_values(app, sweep, &values).await?;
        why.insert(
            0,
            missing.unwrap_or_else(|| format!("no trial has completed with a value of `{metric}`")),
        );
        if let Some(trial) = failed.and_then(|at| now.runs[at]) {
            why.extend(explain_failure(app, trial).await?);
        }
        return Ok(RunResult::new(Ending::Failed, why.join("; ")));
    };
    let value = messages::number(values[best as usize].score);
    why.insert(0, format!("the best trial is {} with {metric} {value}", now.name(best)));
    why.extend(now.caveats(sweep, &values));
    for trial in &parent.plan.steps {
        for output in trial.job.outputs.keys() {
            let address =
                trial.remote_output(output).map(|address| address.replace("${{name}}", &now.name(best)));
            why.extend(address.map(|address| format!("the output `{output}` is at {address}")));
        }
    }
    let mut ending = Ending::Completed;
    for model in parent.plan.steps.iter().flat_map(|trial| &trial.models) {
        match models::register(parent, best, model).await {
            Err(problem) if !problem.is_transient() => {
                ending = Ending::Failed;
                let kind = model.asset_kind();
                why.insert(0, format!("{kind} {} was not registered: {problem}", model.name));
            }
            done => why.push(done?),
        }
    }
    let Artifacts { default, named, .. } =
        parent.load_results([best as usize].into()).await?.into_values().next().unwrap_or_default();
    let artifacts = Artifacts { default, named, ..Artifacts::default() }.encode();
    Ok(RunResult { artifacts, ..RunResult::new(ending, why.join("; ")) })
}

/// Returns a sentence about why `trial` has failed, from the last line of its standard error if there is one. If no
/// trial has a value, all have usually failed for the same reason as the first.
async fn explain_failure(app: &Services, trial: RunId) -> ReconcileResult<Option<String>> {
    let Some(last) = history::load_attempts(app, Slot { run: trial, element: 0 }).await?.pop() else {
        return Ok(None);
    };
    let why = last.read_last_error(app).await.or_else(|| last.result());
    Ok(why.map(|why| format!("it ended with: {why}")))
}
