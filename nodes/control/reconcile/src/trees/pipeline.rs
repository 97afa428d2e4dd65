//! Carries out the decisions of the core's step graph for one pipeline.

use super::freshness::{self, CheckedRun, FreshnessCheck};
use super::partial_results::{excuse_shards, find_shards};
use super::results::{find_output, load_results, require_output, store_workdir};
use super::sweep::{self, SweepMemory};
use super::{models, step, time_limit};
use crate::error::{ReconcileResult, internal};
use crate::runs::credentials::FileAudience;
use crate::runs::history;
use crate::services::Services;
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::{Reconciliation, run_subject};
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidegate_scheduler::command::{ClientCommand, RunResult, Submit, TreeCommand};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::job::Ending;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::tree::{ChildState, StepGraph, TreeAction};
use tidegate_scheduler::{Core, Refusal, State};
use tidegate_spec::{ModelToRegister, PipelineBody, PipelinePlan};
use tidegate_store::Digest;
use tidegate_wire::artifacts::Artifacts;
use tokio::sync::watch;

/// The pause before a retry after a transient error, such as a full disk.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The number of steps that are submitted concurrently, so that they share log entries.
const AT_ONCE: usize = 32;
/// The maximum number of steps that a sentence names.
const NAMED_STEPS: usize = 5;

/// A pipeline or a sweep that has not ended.
pub(super) struct OpenPipeline<'a> {
    pub(super) app: &'a Services,
    pub(super) id: RunId,
    pub(super) submit: Submit,
    pub(super) owner: String,
    pub(super) plan: Arc<PipelinePlan>,
    graph: StepGraph,
    body: PipelineBody,
    /// The message about each model that is known to be registered, keyed by the position of its step and its index in
    /// that step.
    registered: BTreeMap<(usize, usize), String>,
}

/// The leader's cache for one pipeline or sweep. All of it can be read or computed again.
#[derive(Default)]
struct ParentMemory<'a> {
    pipeline: Option<OpenPipeline<'a>>,
    sweep: SweepMemory,
}

/// Advances the pipeline or sweep `id` after each change, until the sender of `changes` is dropped.
pub(super) async fn follow(
    app: &Services,
    monitor: &LoopMonitor,
    id: RunId,
    mut changes: watch::Receiver<Option<u64>>,
) {
    let Ok(subject) = run_subject(app, id).await else { return };
    let mut reconciliation = Reconciliation::new(monitor, Some(subject));
    let mut memory = ParentMemory::default();
    while changes.has_changed().is_ok() {
        let revision = *changes.borrow_and_update();
        if reconciliation.attempt(Box::pin(advance_or_end(app, id, revision, &mut memory))).await.is_none() {
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        }
        let sweep = memory.pipeline.as_ref().and_then(|pipeline| pipeline.plan.sweep());
        let ticks = sweep.is_some_and(|(settings, _)| sweep::ticks(settings) || memory.sweep.is_throttled())
            || memory.pipeline.as_ref().is_some_and(|pipeline| pipeline.plan.timeout.is_some());
        tokio::select! {
            _ = changes.changed() => {}
            () = tokio::time::sleep(sweep::TICK), if ticks => {}
        }
    }
}

async fn advance_or_end<'a>(
    app: &'a Services,
    id: RunId,
    revision: Option<u64>,
    kept: &mut ParentMemory<'a>,
) -> ReconcileResult<()> {
    // Take the cached state out, so that a panic cannot leave it half updated.
    let mut memory = std::mem::take(kept);
    let done = advance(app, id, &mut memory.pipeline, &mut memory.sweep).await;
    *kept = memory;
    match (done, revision) {
        // Fail the pipeline on a permanent error, because every accepted pipeline must end.
        (Err(problem), Some(revision)) if !problem.is_transient() => {
            tracing::warn!(reason = %problem, "a pipeline cannot be continued, so it fails");
            let result = RunResult::new(Ending::Failed, problem.to_string());
            send(app, TreeCommand::End { parent: id, revision, result }).await
        }
        (done, _) => done,
    }
}

async fn advance<'a>(
    app: &'a Services,
    id: RunId,
    known: &mut Option<OpenPipeline<'a>>,
    memory: &mut SweepMemory,
) -> ReconcileResult<()> {
    let pipeline = match known {
        Some(pipeline) => pipeline,
        None => known.insert(OpenPipeline::load(app, id).await?),
    };
    if pipeline.plan.is_sweep {
        return sweep::advance(pipeline, memory).await;
    }
    let steps = pipeline.plan.steps.len();
    let limit = pipeline.plan.timeout.map(Millis::seconds);
    let look = move |core: &Core| {
        let state = core.state();
        let left =
            limit.map_or(Duration::MAX, |limit| time_limit::time_left(state, core.cluster_now(), id, limit));
        Some((state.steered_revision(id)?, state.child_states(id, steps), left))
    };
    let Some((revision, children, time_left)) = app.read(look).await? else { return Ok(()) };
    let mut faults = pipeline.register_models(&children, false).await?;
    match pipeline.graph.next(&excuse_shards(pipeline, &children).await?) {
        // The core cancels the steps of a failed parent, and ends the parent after its last step has ended.
        None | Some(TreeAction::Submit(_)) if time_left.is_zero() => {
            let faults = limit.map(time_limit::format_limit_reached).into_iter().chain(faults).collect();
            let result = pipeline.build_result(Ending::Failed, &children, faults).await?;
            send(app, TreeCommand::End { parent: id, revision, result }).await
        }
        None => Ok(()),
        Some(TreeAction::Submit(positions)) => {
            let check = FreshnessCheck::new(app).within(time_left);
            let submitted =
                stream::iter(positions).map(|position| step::submit(pipeline, &check, &children, position));
            submitted.buffered(AT_ONCE).collect::<Vec<_>>().await.into_iter().collect()
        }
        Some(TreeAction::Cancel(positions)) => {
            send(app, TreeCommand::Cancel { parent: id, revision, positions }).await
        }
        Some(TreeAction::End(ending)) => {
            if ending == Ending::Completed {
                faults.extend(pipeline.find_missing_outputs().await?);
            }
            if ending == Ending::Completed && faults.is_empty() {
                faults = pipeline.register_models(&children, true).await?;
            }
            let result = pipeline.build_result(ending, &children, faults).await?;
            send(app, TreeCommand::End { parent: id, revision, result }).await
        }
    }
}

/// Sends `command` to the core. Succeeds if the parent has already ended, since a parent that was cancelled meanwhile
/// needs nothing more.
pub(super) async fn send(app: &Services, command: TreeCommand) -> ReconcileResult<()> {
    log_decision(&command);
    match app.controller.execute(None, ClientCommand::Tree(Box::new(command))).await {
        Ok(_) | Err(Refusal::AlreadyEnded(_)) => Ok(()),
        // Report a name conflict as transient, because the retry chooses another name.
        Err(taken @ Refusal::NameConflict { .. }) => Err(Refusal::Unavailable(taken.to_string()).into()),
        Err(refusal) => Err(refusal.into()),
    }
}

/// Logs `command` at debug level. The parent is not named, because the span of the reconciliation has it.
fn log_decision(command: &TreeCommand) {
    match command {
        TreeCommand::Step { job, record, result: None, .. } => {
            tracing::debug!(run = job.name, not_reused = record.why_run.as_deref(), "submitting a step");
        }
        TreeCommand::Step { job, result: Some(result), .. } => {
            tracing::debug!(run = job.name, reason = result.why, "ending a step without running it");
        }
        TreeCommand::Cancel { positions, .. } => tracing::debug!(?positions, "cancelling steps"),
        TreeCommand::Stop { trials, .. } => tracing::debug!(?trials, "stopping trials"),
        TreeCommand::Resume { positions, .. } => tracing::debug!(?positions, "resuming trials"),
        TreeCommand::End { result, .. } => {
            tracing::debug!(ending = ?result.ending, reason = result.why, "ending a pipeline or sweep");
        }
    }
}

/// Loads the plan whose address is in `body`, the body of a run.
pub async fn load_plan(app: &Services, body: &[u8]) -> ReconcileResult<Arc<PipelinePlan>> {
    let address = PipelinePlan::address_in(body).ok_or_else(|| internal("the run names no plan"))?;
    let digest = address.parse().map_err(internal)?;
    if let Some(plan) = app.plans.get(digest) {
        return Ok(plan);
    }
    let stored = app.controller.blobs().get(digest).await?;
    let stored = stored.ok_or_else(|| internal(format!("the plan {address} is not stored")))?;
    Ok(app.plans.share(digest, serde_json::from_slice(&stored).map_err(internal)?))
}

pub async fn plan_of_run(app: &Services, run: RunId) -> ReconcileResult<Arc<PipelinePlan>> {
    load_plan(app, &history::run(app, run).await?.1).await
}

pub fn build_graph(plan: &PipelinePlan) -> StepGraph {
    let needs = plan.steps.iter().map(|step| step.needs().into_iter().map(|need| need as u32).collect());
    StepGraph { needs: needs.collect(), continues: plan.continue_on_step_failure }
}

/// Formats `names` for a message: lists the first steps, and counts the others.
pub(super) fn format_step_names(names: &[&str]) -> String {
    match names.len() {
        1 => format!("step {}", names[0]),
        ..=NAMED_STEPS => format!("steps {}", names.join(", ")),
        all => format!("steps {} and {} more", names[..NAMED_STEPS].join(", "), all - NAMED_STEPS),
    }
}

impl<'a> OpenPipeline<'a> {
    async fn load(app: &'a Services, id: RunId) -> ReconcileResult<OpenPipeline<'a>> {
        let (row, body) = history::run(app, id).await?;
        let plan = load_plan(app, &body).await?;
        let graph = build_graph(&plan);
        let owner = app.read(move |core| core.state().owner(id).to_owned()).await?;
        let body = serde_json::from_slice(&body).map_err(internal)?;
        Ok(OpenPipeline {
            app,
            id,
            submit: row.submit,
            owner,
            plan,
            graph,
            body,
            registered: BTreeMap::new(),
        })
    }

    /// Loads the results of `steps`, keyed by position.
    pub(super) async fn load_results(
        &self,
        steps: BTreeSet<usize>,
    ) -> ReconcileResult<BTreeMap<usize, Artifacts>> {
        let id = self.id;
        let find = move |core: &Core| {
            let run = |step: usize| Some((step, core.state().trees().step_at(id, step as u32)?));
            steps.into_iter().filter_map(run).unzip()
        };
        let (steps, runs): (Vec<usize>, Vec<RunId>) = self.app.read(find).await?;
        Ok(steps.into_iter().zip(load_results(self.app, runs).await?).collect())
    }

    /// Stores the directory of `step` as one tree on the controllers. Returns `None` if it is empty.
    pub(super) async fn store_workdir(
        &self,
        step: usize,
        audience: FileAudience,
    ) -> ReconcileResult<Option<Digest>> {
        let id = self.id;
        match self.app.read(move |core| core.state().trees().step_at(id, step as u32)).await? {
            Some(run) => store_workdir(self.app, &self.owner, run, audience).await,
            None => Ok(None),
        }
    }

    /// Returns a message for each of the pipeline's own outputs that its completed steps have not delivered, up to
    /// `NAMED_STEPS` of them.
    async fn find_missing_outputs(&self) -> ReconcileResult<Vec<String>> {
        let results = self.load_results(self.plan.outputs.values().map(|from| from.step).collect()).await?;
        let missing = self.plan.outputs.iter().filter_map(|(name, from)| {
            let step = &self.plan.steps[from.step];
            let output = from.output.as_ref().filter(|output| step.remote_output(output).is_none())?;
            let problem = require_output(step, results.get(&from.step), output).err()?;
            Some(format!("the output `{name}` is missing: {problem}"))
        });
        Ok(missing.take(NAMED_STEPS).collect())
    }

    /// Returns `true` if the pipeline names `model` in its own `outputs`. A later step can then be a gate for the
    /// model's registration.
    fn is_own(&self, step: usize, model: &ModelToRegister) -> bool {
        self.plan.outputs.iter().any(|(name, from)| {
            from.step == step
                && from.output == model.output
                && self.body.asset_of(name) == Some(model.name.as_str())
        })
    }

    /// Registers the models of completed steps: with `own` those that the pipeline names in its own outputs, and
    /// otherwise the others. Returns the reasons why some could not be registered.
    async fn register_models(&mut self, children: &[ChildState], own: bool) -> ReconcileResult<Vec<String>> {
        let mut refused = Vec::new();
        for (position, step) in self.plan.steps.iter().enumerate() {
            for (index, model) in step.models.iter().enumerate() {
                if children[position] != ChildState::Ended(Ending::Completed)
                    || self.registered.contains_key(&(position, index))
                    || self.is_own(position, model) != own
                {
                    continue;
                }
                match models::register(self, position as u32, model).await {
                    Err(problem) if !problem.is_transient() => {
                        refused.push(format!(
                            "{} {} was not registered: {problem}",
                            model.asset_kind(),
                            model.name
                        ));
                    }
                    done => {
                        self.registered.insert((position, index), done?);
                    }
                }
            }
        }
        Ok(refused)
    }

    /// Returns a sentence that names a step whose input changed while it ran, if there is one. The user may look only
    /// at the pipeline's result.
    async fn find_changed_input(&self) -> ReconcileResult<Option<String>> {
        let id = self.id;
        let look = move |core: &Core| {
            Vec::from_iter(core.state().trees().children(id).map(|step| CheckedRun::of(core.state(), step)))
        };
        freshness::find_changed_input(self.app, &self.app.read(look).await?).await
    }

    /// Builds the result of the pipeline, which fails if there are `faults`. A pipeline that has not completed still
    /// has the outputs of the steps that have, and the rows that a failed parallel step has merged.
    async fn build_result(
        &self,
        ending: Ending,
        children: &[ChildState],
        mut faults: Vec<String>,
    ) -> ReconcileResult<RunResult> {
        let has_outputs = |step: &usize| match children[*step] {
            ChildState::Ended(Ending::Completed) => true,
            ChildState::Ended(Ending::Failed) => find_shards(&self.plan.steps[*step]).is_some(),
            _ => false,
        };
        let sources = self.plan.outputs.values().map(|from| from.step).filter(has_outputs);
        let mut results = self.load_results(sources.collect()).await?;
        for (name, from) in self.plan.outputs.iter().filter(|(_, from)| from.output.is_none()) {
            let Some(result) = results.get_mut(&from.step) else { continue };
            result.default = match self.store_workdir(from.step, FileAudience::Workspace).await {
                Err(problem) if !problem.is_transient() => {
                    faults.push(format!("the output `{name}` is missing: {problem}"));
                    None
                }
                stored => stored?,
            };
        }
        let named = self.plan.outputs.iter().filter_map(|(name, from)| {
            Some((name.clone(), find_output(results.get(&from.step)?, from.output.as_deref())?))
        });
        let artifacts = Artifacts { named: named.collect(), ..Artifacts::default() }.encode();
        let those = |state, what: &str| {
            let steps = self.plan.steps.iter().zip(children).filter(|(_, is)| **is == state);
            let names: Vec<&str> = steps.map(|(step, _)| step.name.as_str()).collect();
            (!names.is_empty()).then(|| format!("{} {what}", format_step_names(&names)))
        };
        let ending = if faults.is_empty() { ending } else { Ending::Failed };
        let mut why: Vec<String> = those(ChildState::Ended(Ending::Failed), "failed").into_iter().collect();
        why.extend(faults);
        why.extend(those(ChildState::Ended(Ending::Canceled), "ended as Canceled"));
        why.extend(those(ChildState::Open, "had to be stopped"));
        why.extend(those(ChildState::Absent, "did not start"));
        let id = self.id;
        let (is_reused, failed_below) = self.app.read(move |core| below(core.state(), id)).await?;
        if why.is_empty() {
            why.push(if is_reused { "all steps were reused" } else { "all steps completed" }.to_owned());
        }
        why.extend(super::item_counts::of(self).await?);
        why.extend(self.find_changed_input().await?);
        why.extend(failed_below.iter().take(NAMED_STEPS).filter_map(|failed| failed.describe(&self.plan)));
        why.extend(self.registered.values().cloned());
        Ok(RunResult { artifacts, ..RunResult::new(ending, why.join("; ")) })
    }
}

/// A summary of the child runs of one step, of which some have failed.
struct FailedBelow {
    position: usize,
    first: String,
    failed: usize,
    all: usize,
}

impl FailedBelow {
    fn of(state: &State, step: RunId) -> Option<FailedBelow> {
        let runs = state.descendants(step);
        let failed = || {
            runs.iter().filter_map(|run| state.run(*run)).filter(|run| run.ending() == Some(Ending::Failed))
        };
        Some(FailedBelow {
            position: state.trees().step(step)?.position as usize,
            first: failed().next()?.name.to_string(),
            failed: failed().count(),
            all: runs.len(),
        })
    }

    fn describe(&self, plan: &PipelinePlan) -> Option<String> {
        let FailedBelow { position, first, failed, all } = self;
        if *failed == 1 {
            return Some(format!("run {first} below a step failed"));
        }
        let step = plan.steps.get(*position)?;
        let runs = if step.sweep.is_some() { "trials of" } else { "runs below" };
        Some(format!("{failed} of {all} {runs} step {} failed, such as run {first}", step.name))
    }
}

/// Returns whether all steps of `pipeline` were reused, and the steps with failed child runs, such as trials.
fn below(state: &State, pipeline: RunId) -> (bool, Vec<FailedBelow>) {
    let steps = || state.trees().children(pipeline);
    let is_reused =
        steps().all(|step| state.trees().step(step).is_some_and(|step| step.reused_from.is_some()));
    (is_reused, steps().filter_map(|step| FailedBelow::of(state, step)).collect())
}
