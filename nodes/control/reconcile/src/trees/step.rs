//! Submits one step: fills its inputs, admits it as the pipeline's owner, and looks for an earlier result.

use super::freshness::FreshnessCheck;
use super::pipeline::{OpenPipeline, send};
use super::results::require_output;
use super::reuse;
use crate::assets::data::source::find_remote_output;
use crate::error::{ReconcileResult, internal, not_found};
use crate::runs::credentials::FileAudience;
use crate::services::Services;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_admission::{AdmittedCommand, CommandRequest, Submissions};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{RunResult, Scheduling, StepRecord, Submit, TreeCommand};
use tidegate_scheduler::job::Ending;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::tree::ChildState;
use tidegate_spec::{CommandJob, PipelineBody, PipelinePlan, PlannedStep, StepOutput};
use tidegate_store::{ContentAddress, Digest, FolderTree};
use tidegate_wire::artifacts::Artifacts;

/// Submits the step at `position`. A step that is refused becomes a failed run, whose result gives the reason.
pub(super) async fn submit(
    pipeline: &OpenPipeline<'_>,
    check: &FreshnessCheck<'_>,
    children: &[ChildState],
    position: u32,
) -> ReconcileResult<()> {
    let step = &pipeline.plan.steps[position as usize];
    let name = free_name(pipeline.app, &pipeline.submit, step).await?;
    let problem = match admit_and_send(pipeline, check, children, position, &name).await {
        Err(problem) if !problem.is_transient() => problem,
        done => return done,
    };
    let body = serde_json::to_vec(&step.job).map_err(internal)?;
    let Submit { workspace, experiment, .. } = pipeline.submit.clone();
    let digest = Digest::of(&body).into();
    let job = Box::new(Submit { workspace, experiment, body, ..Submit::new(name, Need::WholeNode, digest) });
    let result = Some(RunResult::new(Ending::Failed, format!("could not be submitted: {problem}")));
    let record = StepRecord { position, ..StepRecord::default() };
    send(pipeline.app, TreeCommand::Step { parent: pipeline.id, job, record, result }).await
}

pub(super) async fn free_name(
    app: &Services,
    parent: &Submit,
    step: &PlannedStep,
) -> ReconcileResult<String> {
    let parent = parent.clone();
    let step = step.name.clone();
    app.read(move |core| pick_unused_name(core.state(), &parent, &step)).await
}

/// Returns the run name `PARENT-STEP`, with a number appended if another run has that name.
pub(super) fn pick_unused_name(state: &State, parent: &Submit, step: &str) -> String {
    let base = format!("{}-{step}", parent.name);
    let mut name = base.clone();
    let mut number = 1;
    while state.find_run(&parent.workspace, &name).is_some() {
        number += 1;
        name = format!("{base}-{number}");
    }
    name
}

async fn admit_and_send(
    pipeline: &OpenPipeline<'_>,
    check: &FreshnessCheck<'_>,
    children: &[ChildState],
    position: u32,
    name: &str,
) -> ReconcileResult<()> {
    let app = pipeline.app;
    let step = &pipeline.plan.steps[position as usize];
    let job = fill_job(pipeline, step).await?;
    if step.sweep.is_some() {
        let job = sweep_run(pipeline, step, name, job).await?;
        let record = StepRecord { position, ..StepRecord::default() };
        return send(app, TreeCommand::Step { parent: pipeline.id, job, record, result: None }).await;
    }
    let submissions = Submissions::of_stored(&app.admission, &pipeline.owner);
    let (job, mut record, result) =
        admit(check, &submissions, &pipeline.submit, &pipeline.plan, position, name, job).await?;
    record.is_provisional =
        step.needs().iter().any(|need| children[*need] == ChildState::Ended(Ending::Failed));
    send(app, TreeCommand::Step { parent: pipeline.id, job, record, result }).await
}

/// Admits `job` as the step at `position`. Returns the job and the record for the core, and the earlier result to reuse
/// if there is one.
pub(super) async fn admit(
    check: &FreshnessCheck<'_>,
    submissions: &Submissions<'_>,
    parent: &Submit,
    plan: &PipelinePlan,
    position: u32,
    name: &str,
    mut job: CommandJob,
) -> ReconcileResult<(Box<Submit>, StepRecord, Option<RunResult>)> {
    job.fill_name(name);
    let AdmittedCommand { mut job, pinned, .. } = admit_below(submissions, parent, name, job).await?;
    // The dry run of a sweep shows one trial.
    let planned = &plan.steps[position as usize];
    if planned.sweep.is_some() {
        let why_run =
            planned.asks_for_reuse.then(|| "it is a sweep, whose trials are reused one by one".to_owned());
        return Ok((job, StepRecord { position, why_run, ..StepRecord::default() }, None));
    }
    let (record, result) = reuse::look_up(check, submissions.user(), plan, position, &job, &pinned).await?;
    if result.is_some() {
        take_off_queue(&mut job);
    }
    Ok((job, record, result))
}

pub(super) async fn admit_below(
    submissions: &Submissions<'_>,
    parent: &Submit,
    name: &str,
    mut job: CommandJob,
) -> ReconcileResult<AdmittedCommand> {
    job.parent_job_name = Some(parent.name.clone());
    let mut request = CommandRequest::new(&parent.workspace, name, job);
    request.experiment = Some(parent.experiment.clone());
    request.parent_team.clone_from(&parent.scheduling.team);
    Ok(submissions.admit_command(request).await?)
}

/// Removes the pool and the scheduling requirements from `submit`, because a run that is reused needs no node.
pub(super) fn take_off_queue(submit: &mut Submit) {
    submit.settings.elasticity = None;
    submit.scheduling = Scheduling::default().with_team(submit.scheduling.team.take());
    submit.count = 1;
    submit.pool = None;
}

/// Builds the job for a step that is a sweep. It has a plan of its own, as any sweep has, and the pipeline registers
/// its models.
async fn sweep_run(
    pipeline: &OpenPipeline<'_>,
    step: &PlannedStep,
    name: &str,
    trial: CommandJob,
) -> ReconcileResult<Box<Submit>> {
    let mut shown = step.sweep.as_ref().map(|sweep| sweep.shown.clone()).unwrap_or_default();
    shown.extend(trial_display_fields(&trial));
    shown.insert("type".to_owned(), "sweep".into());
    let is_deterministic = step.is_deterministic && step.explain_difference().is_none();
    let steps = vec![PlannedStep {
        job: trial,
        holes: Default::default(),
        depends_on: Default::default(),
        models: Vec::new(),
        is_deterministic,
        ..step.clone()
    }];
    let force_rerun = pipeline.plan.force_rerun;
    let plan = PipelinePlan {
        steps,
        outputs: Default::default(),
        continue_on_step_failure: true,
        force_rerun,
        is_sweep: true,
        timeout: None,
    };
    let plan = serde_json::to_vec(&plan).map_err(internal)?;
    let body = PipelineBody { shown, submitted: None, document: None, plan: Digest::of(&plan).to_string() };
    pipeline.app.controller.blobs().put_many(vec![plan]).await?;
    let body = serde_json::to_vec(&body).map_err(internal)?;
    let parent = &pipeline.submit;
    let workspace = parent.workspace.clone();
    let experiment = parent.experiment.clone();
    let digest = Digest::of(&body).into();
    let mut job = Submit { workspace, experiment, body, ..Submit::new(name, Need::WholeNode, digest) };
    job.settings.tree.parent = Some(parent.name.clone());
    job.settings.tree.has_steps = true;
    Ok(Box::new(job))
}

/// Returns the fields of the `trial` job that the run of its sweep displays.
fn trial_display_fields(trial: &CommandJob) -> Vec<(String, Value)> {
    let keys = [
        ("display_name", json!(trial.display_name)),
        ("description", json!(trial.description)),
        ("tags", json!(trial.tags)),
        ("compute", json!(trial.compute)),
        ("outputs", json!(trial.outputs)),
        ("trial", json!({"command": trial.command})),
    ];
    let is_set = |value: &Value| !value.is_null() && *value != json!({});
    keys.into_iter().filter(|(_, value)| is_set(value)).map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Returns the step's job, filled in with the addresses of the outputs that it reads. No file is copied.
async fn fill_job(pipeline: &OpenPipeline<'_>, step: &PlannedStep) -> ReconcileResult<CommandJob> {
    let mut results = pipeline.load_results(step.needs()).await?;
    for source in list_read_workdirs(step) {
        results.entry(source).or_default().default =
            pipeline.store_workdir(source, FileAudience::Job).await?;
    }
    let (mut job, needs_empty) = fill(&pipeline.plan, step, &results)?;
    for (input, hole) in &step.holes {
        if let Some(address) = find_best_address(pipeline, &hole.from).await? {
            job.set_input_path(input, &address);
        }
    }
    if needs_empty {
        let app = pipeline.app;
        let workspace = &pipeline.submit.workspace;
        let stored = app.controller.blobs().put_many(vec![FolderTree::default().encode()]).await?;
        app.admission.note_upload(&pipeline.owner, Some(workspace), stored).await?;
    }
    Ok(job)
}

/// Returns the positions of the steps whose whole directory `step` reads.
pub(super) fn list_read_workdirs(step: &PlannedStep) -> BTreeSet<usize> {
    step.holes.values().filter(|hole| hole.from.output.is_none()).map(|hole| hole.from.step).collect()
}

/// Returns the address to which a sweep's best trial has written the output `from`. Returns `None` unless that is the
/// output of a sweep and goes to a datastore.
async fn find_best_address(
    pipeline: &OpenPipeline<'_>,
    from: &StepOutput,
) -> ReconcileResult<Option<String>> {
    let step = &pipeline.plan.steps[from.step];
    let parent = pipeline.id;
    let position = from.step as u32;
    let output =
        from.output.as_ref().filter(|output| step.sweep.is_some() && step.remote_output(output).is_some());
    let Some(output) = output else { return Ok(None) };
    let name =
        move |state: &State| Some(state.run(state.trees().step_at(parent, position)?)?.name.to_string());
    let sweep = pipeline.app.read(move |core| name(core.state())).await?.unwrap_or_default();
    let address = format!("azureml://jobs/{sweep}/outputs/{output}");
    match find_remote_output(pipeline.app, &pipeline.submit.workspace, &address).await? {
        Some((_, address)) => Ok(Some(address)),
        None => Err(not_found(format!(
            "step {} has no best trial whose output `{output}` could be read; give it an `objective`",
            step.name
        ))),
    }
}

/// Returns the step's job, filled in with the addresses of the outputs in `results`. Also returns whether the job reads
/// the empty folder, which may not be stored yet.
pub(super) fn fill(
    plan: &PipelinePlan,
    step: &PlannedStep,
    results: &BTreeMap<usize, Artifacts>,
) -> ReconcileResult<(CommandJob, bool)> {
    let empty = FolderTree::default();
    let mut needs_empty = false;
    let job = step.fill(|StepOutput { step, output }| {
        if let Some(address) = output.as_ref().and_then(|output| plan.steps[*step].remote_output(output)) {
            return Ok(address.to_owned());
        }
        let tree = match output {
            Some(output) => Some(require_output(&plan.steps[*step], results.get(step), output)?),
            None => results.get(step).and_then(|result| result.default),
        };
        // Nodes store nothing for a command that writes no file.
        needs_empty |= tree.is_none();
        ReconcileResult::Ok(ContentAddress::Tree(tree.unwrap_or_else(|| empty.digest())).to_string())
    })?;
    Ok((job, needs_empty))
}
