//! Starts trials: chooses their points, derives their jobs from one admitted job, and looks for earlier results.

use super::facts::SweepSnapshot;
use crate::error::{ReconcileResult, internal};
use crate::services::{Services, run_blocking};
use crate::trees::freshness::FreshnessCheck;
use crate::trees::installed_packages::InstalledPackages;
use crate::trees::pipeline::{OpenPipeline, send};
use crate::trees::reuse::{self, EarlierStep, ReuseVerdict};
use crate::trees::step;
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::time::{Duration, Instant};
use tidegate_admission::{AdmittedCommand, Submissions};
use tidegate_sampler::{Sampler, Sampling, TrialOutcome};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{RunResult, StepRecord, TreeCommand, TrialRecord, TrialVerdict};
use tidegate_scheduler::ids::{ContentId, RunId};
use tidegate_scheduler::job::{Ending, Submit};
use tidegate_scheduler::tree::stopping::Curve;
use tidegate_scheduler::tree::sweep::TrialPhase;
use tidegate_spec::{CommandJob, JobInput, PlannedStep, SweepSettings, TRIAL_LIMIT};
use tidegate_store::Digest;

/// The maximum number of trials that one decision starts, which share log entries. `BAYESIAN_AT_ONCE` is lower because
/// a Bayesian proposal takes longer.
const AT_ONCE: usize = 256;
const BAYESIAN_AT_ONCE: usize = 16;
/// How long one admission is reused for new trials, which differ only in literals.
const ADMISSION_HOLDS: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct TrialStarter {
    sampler: Option<Sampler>,
    admitted: Option<AdmittedTrial>,
    /// Whether a limit on queued runs held back trials at the last start.
    pub(super) is_throttled: bool,
}

struct AdmittedTrial {
    at: Instant,
    job: Box<Submit>,
    pinned: Box<CommandJob>,
    /// Everything other than the job that determines a trial's result.
    circumstances: Value,
    /// The reason why no trial of this job is ever reused, if there is one.
    why_never: Option<String>,
    /// A cache key that is shared by sweeps that differ only in their limits and policies.
    family: ContentId,
    /// A cache key that is shared by sweeps that stop the same trials.
    policy: ContentId,
}

/// The earlier trials whose results a sweep takes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReuseScope {
    Nothing,
    /// The trials of the sweep that this one continues.
    Sweep(RunId),
    Workspace,
}

impl ReuseScope {
    fn of(parent: &OpenPipeline<'_>, planned: &PlannedStep, state: &State) -> ReuseScope {
        if planned.asks_for_reuse && !parent.plan.force_rerun {
            return ReuseScope::Workspace;
        }
        let name = planned.completed_run.as_ref();
        let continued = name.and_then(|name| state.find_run(&parent.submit.workspace, name));
        continued.map_or(ReuseScope::Nothing, |(sweep, _)| ReuseScope::Sweep(sweep))
    }

    fn contains(self, state: &State, trial: RunId) -> bool {
        match self {
            ReuseScope::Nothing => false,
            ReuseScope::Sweep(sweep) => state.trees().parent(trial) == Some(sweep),
            ReuseScope::Workspace => true,
        }
    }
}

/// Counts the trials of the sweep `planned`, whose job is `job`, that have a fresh result from an earlier sweep.
pub(in crate::trees) async fn count_reusable_trials(
    check: &FreshnessCheck<'_>,
    submissions: &Submissions<'_>,
    parent: &Submit,
    planned: &PlannedStep,
    job: CommandJob,
) -> ReconcileResult<u32> {
    let sweep = planned.sweep.as_ref().ok_or_else(|| internal("the step is no sweep"))?;
    let state = check.app.read(|core| core.state().fork()).await?;
    let admitted = AdmittedTrial::of(check.app, submissions, parent, planned, job, &state).await?;
    if admitted.why_never.is_some() {
        return Ok(0);
    }
    if sweep.sampling == Sampling::Bayesian {
        let points = admitted.find_earlier_points(ReuseScope::Workspace, check, &state, &[]).await?;
        return Ok(sweep.rules.trials.min(points.len() as u32));
    }

    let mut sampler = sweep.sampler();
    let mut runs = Vec::new();
    for position in 0..sweep.rules.trials {
        // Yield, because there may be thousands of trials and this thread also serves other requests.
        tokio::task::yield_now().await;
        let job = admitted.derive_job(parent.name.clone(), &sampler.propose(position, &[]))?;
        let earlier = admitted.list_earlier(ReuseScope::Workspace, &state, admitted.key_of(&job)?);
        runs.extend(earlier.first().map(|trial| trial.id));
    }
    let stale = Box::pin(check.explain_stale(&admitted.job, &admitted.pinned, runs)).await?;
    Ok(stale.iter().filter(|why| why.is_none()).count() as u32)
}

impl TrialStarter {
    pub(super) async fn start(
        &mut self,
        parent: &OpenPipeline<'_>,
        now: &SweepSnapshot,
        curves: &[Curve],
        mut positions: Vec<u32>,
    ) -> ReconcileResult<()> {
        let (sweep, planned) = parent.plan.sweep().ok_or_else(|| internal("the plan has no sweep"))?;
        let admitted = match self.admitted.take().filter(|admitted| admitted.at.elapsed() < ADMISSION_HOLDS) {
            Some(admitted) => Ok(admitted),
            None => {
                let submissions = Submissions::of_stored(&parent.app.admission, &parent.owner);
                let job = planned.job.clone();
                AdmittedTrial::of(parent.app, &submissions, &parent.submit, planned, job, &now.state).await
            }
        };
        // Trials that resume were admitted before, so only new ones depend on this admission.
        let admitted = admitted.map(|admitted| &*self.admitted.insert(admitted));
        let room = admitted.as_ref().ok().and_then(|trial| now.state.count_queue_room(parent.id, &trial.job));
        let room = room.and_then(|room| usize::try_from(room).ok()).unwrap_or(usize::MAX);
        self.is_throttled = room < positions.len();
        positions.truncate(room);
        let (again, mut new): (Vec<u32>, Vec<u32>) =
            positions.into_iter().partition(|at| now.phases.get(*at as usize) == Some(&TrialPhase::Again));
        if !again.is_empty() {
            return send(parent.app, TreeCommand::Resume { parent: parent.id, positions: again }).await;
        } else if new.is_empty() {
            return Ok(());
        }
        let admitted = admitted?;
        let check = &FreshnessCheck::new(parent.app);
        let scope = ReuseScope::of(parent, planned, &now.state);
        let mut sampler = self.sampler.take().unwrap_or_else(|| sweep.sampler());
        let points: Vec<Value> = if sweep.sampling == Sampling::Bayesian {
            new.truncate(BAYESIAN_AT_ONCE);
            let mut trials = outcomes(sweep, now, curves);
            let mut earlier =
                admitted.find_earlier_points(scope, check, &now.state, &trials).await?.into_iter();
            let positions = new.clone();
            let propose = move || {
                let point = |at| {
                    let point = earlier.next().unwrap_or_else(|| sampler.propose(at, &trials));
                    trials.push((point.clone(), None));
                    point
                };
                ReconcileResult::Ok(positions.into_iter().map(point).collect())
            };
            run_blocking(propose).await?
        } else {
            new.truncate(AT_ONCE);
            let sampler = self.sampler.insert(sampler);
            new.iter().map(|at| sampler.propose(*at, &[])).collect()
        };
        let submit = |(at, point)| async move {
            send(parent.app, admitted.build_trial(parent, check, scope, &now.state, at, point).await?).await
        };
        join_all(new.into_iter().zip(points).map(submit)).await.into_iter().collect()
    }
}

/// Returns the point and the loss of each started trial. A trial that is still running has no loss yet, however good
/// its first reports are.
fn outcomes(sweep: &SweepSettings, now: &SweepSnapshot, curves: &[Curve]) -> Vec<TrialOutcome> {
    let outcome = |(at, (phase, curve)): (u32, (&TrialPhase, &Curve))| {
        let is_final = matches!(phase, TrialPhase::Ended(Ending::Completed) | TrialPhase::Stopped);
        let loss =
            curve.score(sweep.rules.score).filter(|_| is_final).map(|value| sweep.rules.goal.loss(value));
        Some((now.record(at)?.values.parse().ok()?, loss))
    };
    (0..).zip(now.phases.iter().zip(curves)).filter_map(outcome).collect()
}

impl AdmittedTrial {
    async fn of(
        app: &Services,
        submissions: &Submissions<'_>,
        parent: &Submit,
        planned: &PlannedStep,
        mut job: CommandJob,
        state: &State,
    ) -> ReconcileResult<AdmittedTrial> {
        let sweep = planned.sweep.as_ref().ok_or_else(|| internal("the step is no sweep"))?;
        let workspace = &parent.workspace;
        job.display_name = None;
        let name = step::pick_unused_name(state, parent, &planned.name);
        let AdmittedCommand { job, pinned, .. } = step::admit_below(submissions, parent, &name, job).await?;
        let packages = InstalledPackages::inspect(app, &job, &pinned).await?;
        let why_never = reuse::explain_never_reused(app, planned, &pinned).or(packages.why_unknown);
        let secrets = Vec::from_iter(pinned.secrets().iter().map(|name| {
            state.secrets().resolve(submissions.user(), workspace, name).map(|secret| secret.set)
        }));
        let circumstances = json!([workspace, packages.identity, secrets]);
        let objective = json!([sweep.metric, sweep.rules.goal]);
        Ok(AdmittedTrial {
            at: Instant::now(),
            family: reuse::cache_key(json!([
                circumstances,
                reuse::flatten_content(&job.body, &job.settings)?,
                sweep.space,
                sweep.seed,
                objective
            ])),
            policy: reuse::cache_key(json!([objective, sweep.rules.policy])),
            job,
            pinned,
            circumstances,
            why_never,
        })
    }

    /// Returns `true` if the earlier `run` is a finished point: it has completed, or the same policy has stopped it.
    fn is_finished(&self, state: &State, run: RunId) -> bool {
        let Some(step) = state.trees().step(run) else { return false };
        let is_poor =
            step.trial.as_ref().is_some_and(|trial| matches!(trial.verdict, Some(TrialVerdict::Poor(_))));
        let ending = state.run(run).and_then(|run| run.ending());
        ending.is_some_and(|ending| {
            ending == Ending::Completed || (is_poor && step.marks.contains(&self.policy))
        })
    }

    /// Returns the points with fresh results that the same search has tried under other limits, oldest first. A
    /// Bayesian sweep starts with these.
    async fn find_earlier_points(
        &self,
        scope: ReuseScope,
        check: &FreshnessCheck<'_>,
        state: &State,
        own: &[TrialOutcome],
    ) -> ReconcileResult<Vec<Value>> {
        if scope == ReuseScope::Nothing || self.why_never.is_some() {
            return Ok(Vec::new());
        }
        let mut seen: HashSet<Value> = own.iter().map(|(point, _)| point.clone()).collect();
        let (runs, points): (Vec<RunId>, Vec<Value>) = state
            .trees()
            .marked(self.family)
            .take(TRIAL_LIMIT as usize)
            .filter(|run| scope.contains(state, *run) && self.is_finished(state, *run))
            .filter_map(|run| Some((run, state.trees().trial(run)?.values.parse::<Value>().ok()?)))
            .filter(|(_, point)| !seen.contains(point))
            .unzip();
        let stale = Box::pin(check.explain_stale(&self.job, &self.pinned, runs)).await?;
        let fresh = points.into_iter().zip(stale).filter_map(|(point, why)| why.is_none().then_some(point));
        Ok(fresh.rev().filter(|point| seen.insert(point.clone())).collect())
    }

    /// Returns the job of the trial `name`, which has the values of `point`.
    fn derive_job(&self, name: String, point: &Value) -> ReconcileResult<Box<Submit>> {
        let mut job = self.job.clone();
        job.name = name;
        let mut command = self.pinned.clone();
        for (name, value) in SweepSettings::inputs(point) {
            command.inputs.insert(name.clone(), JobInput::Literal(value));
        }
        command.fill_name(&job.name);
        job.body = serde_json::to_vec(&command).map_err(internal)?;
        job.digest = Digest::of(&job.body).into();
        Ok(job)
    }

    /// Returns the cache key that is shared by the trials with the same result as `job`.
    fn key_of(&self, job: &Submit) -> ReconcileResult<ContentId> {
        Ok(reuse::cache_key(json!([self.circumstances, reuse::flatten_content(&job.body, &job.settings)?])))
    }

    /// Lists the finished trials in `scope` that have the cache key `same`, newest first.
    fn list_earlier(&self, scope: ReuseScope, state: &State, same: ContentId) -> Vec<EarlierStep> {
        let marked = state.trees().marked(same).take(reuse::SEARCHED);
        marked
            .filter(|run| scope.contains(state, *run) && self.is_finished(state, *run))
            .take(reuse::TRIED)
            .filter_map(|run| EarlierStep::of(state, run))
            .filter(|earlier| !earlier.has_children)
            .collect()
    }

    async fn build_trial(
        &self,
        parent: &OpenPipeline<'_>,
        check: &FreshnessCheck<'_>,
        scope: ReuseScope,
        state: &State,
        position: u32,
        point: Value,
    ) -> ReconcileResult<TreeCommand> {
        let (sweep, _) = parent.plan.sweep().ok_or_else(|| internal("the plan has no sweep"))?;
        let name = step::pick_unused_name(state, &parent.submit, &(position + 1).to_string());
        let mut job = self.derive_job(name, &point)?;
        let trial = Some(TrialRecord { values: point.to_string(), verdict: None });
        let mut record = StepRecord { position, trial, ..StepRecord::default() };
        let mut result = None;
        record.why_run = self.why_never.clone().filter(|_| scope != ReuseScope::Nothing);
        if self.why_never.is_none() {
            let same = self.key_of(&job)?;
            record.marks.push(same);
            record.marks.extend(sweep.rules.policy.map(|_| self.policy));
            record.marks.extend((sweep.sampling == Sampling::Bayesian).then_some(self.family));
            if scope != ReuseScope::Nothing {
                let earlier = self.list_earlier(scope, state, same);
                result = self.choose_result(check, state, earlier, &mut record).await?;
            }
        }
        if result.is_some() {
            step::take_off_queue(&mut job);
        }
        Ok(TreeCommand::Step { parent: parent.id, job, record, result })
    }

    async fn choose_result(
        &self,
        check: &FreshnessCheck<'_>,
        state: &State,
        earlier: Vec<EarlierStep>,
        record: &mut StepRecord,
    ) -> ReconcileResult<Option<RunResult>> {
        match reuse::choose(check, &self.job, &self.pinned, earlier).await? {
            Some(ReuseVerdict::Reused { original, result }) => {
                record.reused_from = Some(original);
                if let Some(trial) = record.trial.as_mut().filter(|_| result.ending != Ending::Completed) {
                    trial.verdict = result.reused.and_then(|run| state.trees().trial(run)?.verdict.clone());
                }
                Ok(Some(result))
            }
            Some(ReuseVerdict::Refused(why)) => {
                record.why_run = Some(why);
                Ok(None)
            }
            None => Ok(None),
        }
    }
}
