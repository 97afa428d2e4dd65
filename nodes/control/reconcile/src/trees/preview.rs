//! Admits the steps of a pipeline for a dry run, as the leader would.

use super::freshness::FreshnessCheck;
use super::pipeline::format_step_names;
use super::results::store_workdir;
use super::{reuse, step};
use crate::error::{ReconcileResult, internal};
use crate::runs::credentials::FileAudience;
use crate::services::Services;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_admission::{RequestScope, Submissions};
use tidegate_api::StepPreview;
use tidegate_scheduler::command::{RunResult, Submit};
use tidegate_scheduler::time::Millis;
use tidegate_spec::{CommandJob, DataAddress, JobInput, PipelinePlan, PlannedStep};
use tidegate_wire::artifacts::Artifacts;

/// The duration with which a step of unknown duration is simulated. It gives the earliest possible end.
const MIN_DURATION: Millis = Millis::seconds(1);

/// Returns the trials of a sweep as one array job, which has the same forecast as the trials if none is stopped or
/// reused.
///
/// Returns `None` for a pipeline, for trials on several nodes, and for a sweep that was submitted before.
pub async fn as_array(
    app: &Services,
    submissions: &Submissions<'_>,
    (parent, plan): (&Submit, &PipelinePlan),
    warnings: &mut Vec<String>,
) -> ReconcileResult<Option<Box<Submit>>> {
    let Some((sweep, trial)) = plan.sweep() else { return Ok(None) };
    let workspace = parent.workspace.clone();
    let name = parent.name.clone();
    let mut job = step::admit_below(submissions, parent, &name, trial.job.clone()).await?.job;
    if job.count > 1
        || job.scheduling.gang.is_some()
        || app.read(move |core| core.state().find_run(&workspace, &name).is_some()).await?
    {
        return Ok(None);
    }
    job.count = sweep.rules.trials;
    job.scheduling.max_concurrent = Some(sweep.rules.concurrent);
    job.priority = parent.priority;
    job.scheduling.team.clone_from(&parent.scheduling.team);
    job.scheduling.after.clone_from(&parent.scheduling.after);
    job.settings.tree.parent = parent.settings.tree.parent.clone();
    job.settings.class.clone_from(&parent.settings.class);
    if job.settings.partitions.is_none() {
        job.settings.reset_partitions(parent.settings.list_named_partitions());
    }
    job.settings.starts_held = parent.settings.starts_held;
    job.settings.begin = parent.settings.begin;
    warnings.push(format!(
        "this counts {} whole trials, each with its `tidegate.expected_time` or `limits.trial_timeout`; stopping and reuse make it less",
        job.count
    ));
    Ok(Some(job))
}

/// Admits each step of `plan` as the leader would, as far as the outputs that the step reads are known. Returns the
/// previews of the steps, and their jobs with any reused results.
pub async fn admit_steps(
    app: &Services,
    submissions: &Submissions<'_>,
    parent: &Submit,
    plan: &PipelinePlan,
) -> ReconcileResult<(Vec<StepPreview>, Vec<(Submit, Option<RunResult>)>)> {
    let mut views = Vec::new();
    let mut jobs = Vec::new();
    let mut reused = BTreeMap::new();
    let check = FreshnessCheck::new(app);
    let read_whole: BTreeSet<usize> = plan.steps.iter().flat_map(step::list_read_workdirs).collect();
    for (position, planned) in plan.steps.iter().enumerate() {
        // Yield, because there may be thousands of steps and this thread also serves other requests.
        tokio::task::yield_now().await;
        let unknown = planned.needs().into_iter().filter(|need| !reused.contains_key(need));
        let unknown: Vec<&str> = unknown.map(|need| plan.steps[need].name.as_str()).collect();
        let job =
            if unknown.is_empty() { step::fill(plan, planned, &reused)?.0 } else { before_its_turn(planned) };
        let name = step::free_name(app, parent, planned).await?;
        let (mut job, record, result) =
            step::admit(&check, submissions, parent, plan, position as u32, &name, job).await?;
        let mut view = StepPreview { step: planned.name.clone(), ..StepPreview::default() };
        if let Some(result) = &result {
            let mut artifacts = Artifacts::decode(&result.artifacts).map_err(internal)?;
            if read_whole.contains(&position) {
                add_checkpoint(app, parent, record.reused_from.clone(), &mut artifacts).await?;
            }
            reused.insert(position, artifacts);
        } else {
            // If the job states no expected time, this field holds its time limit instead.
            let time = &mut job.scheduling.expected_time;
            let stated = time.filter(|_| planned.job.tidegate.expected_time.is_some());
            let takes = stated.or(reuse::find_last_duration(app, &record).await?).or(*time);
            view.takes_ms = takes.map(|time| time.0);
            *time = takes.or(Some(MIN_DURATION));
        }
        view.reused_from = record.reused_from;
        view.not_reused = record.why_run;
        if !unknown.is_empty() && planned.asks_for_reuse && planned.is_deterministic && !plan.force_rerun {
            view.not_reused = Some(format!("it reads new outputs of {}", format_step_names(&unknown)));
        }
        views.push(view);
        jobs.push((*job, result));
    }
    Ok((views, jobs))
}

/// Makes the default output in `result` the whole directory of the run `original`, as a later step would get it.
pub(super) async fn add_checkpoint(
    app: &Services,
    parent: &Submit,
    original: Option<String>,
    result: &mut Artifacts,
) -> ReconcileResult<()> {
    let workspace = parent.workspace.clone();
    let run = app.read(move |core| Some(core.state().find_run(&workspace, &original?)?.0)).await?;
    if let Some((run, user)) = run.zip(RequestScope::current().and_then(|scope| scope.user)) {
        result.default = store_workdir(app, &user, run, FileAudience::Job).await?;
    }
    Ok(())
}

/// Returns the job of `step` with its input paths in the workspace's own datastore turned into plain text, since those
/// paths may not be written yet.
fn before_its_turn(step: &PlannedStep) -> CommandJob {
    let mut job = step.job.clone();
    for (name, data) in job.data_inputs() {
        if DataAddress::own_path(data.path.as_str()).is_some() {
            job.inputs.insert(name, JobInput::from_text(data.path.as_str()));
        }
    }
    job
}
