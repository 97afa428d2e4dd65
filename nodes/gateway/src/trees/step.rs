//! Submits one step: fills its inputs, admits it as the pipeline's owner, and looks for an earlier result.

use super::pipeline::{OpenPipeline, send};
use super::results::output_of;
use super::{is_passing, reuse};
use crate::app::App;
use crate::problem::{ApiResult, internal, not_found};
use serde_json::Value;
use std::collections::BTreeMap;
use tidegate_admission::{Submissions, SubmitPurpose};
use tidegate_api::SubmitRequest;
use tidegate_scheduler::Core;
use tidegate_scheduler::command::{RunResult, Scheduling, StepRecord, Submit, TreeCommand};
use tidegate_scheduler::job::{Ending, Job};
use tidegate_scheduler::resources::Need;
use tidegate_spec::{PipelinePlan, PlannedStep, StepOutput};
use tidegate_store::{Digest, FolderTree};
use tidegate_wire::artifacts::Artifacts;

/// A step that is refused becomes a failed run, which says why.
pub(super) async fn submit(pipeline: &OpenPipeline<'_>, position: u32) -> ApiResult<()> {
    let step = &pipeline.plan.steps[position as usize];
    let name = free_name(pipeline.app, &pipeline.submit, step).await?;
    let problem = match admit_and_send(pipeline, position, &name).await {
        Err(problem) if !is_passing(&problem) => problem,
        done => return done,
    };
    let body = serde_json::to_vec(&step.job).map_err(internal)?;
    let Submit { workspace, experiment, .. } = pipeline.submit.clone();
    let digest = Digest::of(&body).into();
    let job =
        Box::new(Submit { workspace, experiment, body, ..Submit::new(name, Need::WholeNode, digest) }.into());
    let result = Some(RunResult::new(Ending::Failed, format!("could not be submitted: {}", problem.detail)));
    let record = StepRecord { position, ..StepRecord::default() };
    send(pipeline.app, TreeCommand::Step { parent: pipeline.id, job, record, result }).await
}

/// `PARENT-STEP`, with a number if another run has that name.
pub(super) async fn free_name(app: &App, parent: &Submit, step: &PlannedStep) -> ApiResult<String> {
    let (workspace, usual) = (parent.workspace.clone(), format!("{}-{}", parent.name, step.name));
    let find = move |core: &Core| {
        let (mut name, mut number) = (usual.clone(), 1);
        while core.state().find_run(&workspace, &name).is_some() {
            number += 1;
            name = format!("{usual}-{number}");
        }
        name
    };
    app.read(find).await
}

async fn admit_and_send(pipeline: &OpenPipeline<'_>, position: u32, name: &str) -> ApiResult<()> {
    let (app, step) = (pipeline.app, &pipeline.plan.steps[position as usize]);
    let job = (name, filled(pipeline, step).await?);
    let submissions = Submissions::new(&app.admission, &pipeline.owner, SubmitPurpose::Run);
    let (job, record, result) =
        admit(app, &submissions, (&pipeline.submit, &pipeline.plan), position, job).await?;
    send(app, TreeCommand::Step { parent: pipeline.id, job, record, result }).await
}

/// The step as the core gets it, and the earlier result that stands for it if there is one.
pub(super) async fn admit(
    app: &App,
    submissions: &Submissions<'_>,
    (parent, plan): (&Submit, &PipelinePlan),
    position: u32,
    (name, mut job): (&str, Value),
) -> ApiResult<(Box<Job>, StepRecord, Option<RunResult>)> {
    tidegate_admission::fill_name(&mut job, name);
    job["parent_job_name"] = parent.name.as_str().into();
    let (workspace, experiment) = (Some(parent.workspace.clone()), Some(parent.experiment.clone()));
    let request = SubmitRequest { name: Some(name.to_owned()), job, count: None, experiment, workspace };
    let mut job = submissions.admit(request, || name.to_owned()).await?.job;
    let (record, result) = reuse::look_up(app, plan, position, &job.submit).await?;
    if result.is_some() {
        let submit = &mut job.submit;
        submit.scheduling = Scheduling { team: submit.scheduling.team.take(), ..Scheduling::default() };
        (submit.count, submit.pool) = (1, None);
    }
    Ok((job, record, result))
}

/// The step's job with the addresses of the outputs that it reads. No file is copied.
async fn filled(pipeline: &OpenPipeline<'_>, step: &PlannedStep) -> ApiResult<Value> {
    let (job, needs_empty) = fill(&pipeline.plan, step, &pipeline.results(step.needs()).await?)?;
    if needs_empty {
        let (app, workspace) = (pipeline.app, &pipeline.submit.workspace);
        let stored = app.controller.blobs().put_many(vec![FolderTree::default().encode()]).await?;
        app.admission.note_upload(&pipeline.owner, Some(workspace), stored).await?;
    }
    Ok(job)
}

/// Also returns whether the job reads the empty folder, which may not be stored.
pub(super) fn fill(
    plan: &PipelinePlan,
    step: &PlannedStep,
    results: &BTreeMap<usize, Artifacts>,
) -> ApiResult<(Value, bool)> {
    let (empty, mut needs_empty) = (FolderTree::default(), false);
    let job = step.fill(|StepOutput { step, output }| {
        if let Some(address) = output.as_ref().and_then(|output| plan.steps[*step].remote_output(output)) {
            return Ok(address.to_owned());
        }
        match (results.get(step).and_then(|result| output_of(result, output.as_deref())), output) {
            (Some(tree), Some(output))
                if tree == empty.digest()
                    && plan.steps[*step].job["outputs"][output]["type"] == "uri_file" =>
            {
                let step = &plan.steps[*step].name;
                Err(not_found(format!(
                    "step {step} did not write its output `{output}`; mend it, and submit again"
                )))
            }
            (Some(tree), _) => Ok(format!("tree:{tree}")),
            // Nodes store nothing for a command that leaves `outputs/` and `logs/` empty.
            (None, None) => {
                needs_empty = true;
                Ok(format!("tree:{}", empty.digest()))
            }
            (None, Some(output)) => {
                let step = &plan.steps[*step].name;
                Err(not_found(format!(
                    "the output `{output}` of step {step} was not kept; its notes say why"
                )))
            }
        }
    })?;
    Ok((job, needs_empty))
}
