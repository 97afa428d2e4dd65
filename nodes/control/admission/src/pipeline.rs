//! Admits a pipeline: compiles it, admits each of its steps, and stores the plan.

mod step_check;
mod summary;

use crate::admission::run_blocking;
use crate::data::job_paths::REMOTE_MODEL;
use crate::earlier_job::load_body;
use crate::error::{AdmissionError, AdmissionFault, PathError};
use crate::job::{self, CheckedSubmission};
use crate::obvious_pool::keep_chosen_pool;
use crate::request::CommandRequest;
use crate::submissions::{AdmittedCommand, AdmittedJob, Submissions, SubmitPurpose};
use crate::try_out::try_out;
use serde_json::json;
use step_check::StepCheck;
use summary::DocumentSummary;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::command::{AssetChange, AssetCommand, ClientCommand, Submit};
use tidegate_scheduler::limits::agreed::BODY_BYTES;
use tidegate_scheduler::{Refusal, State};
use tidegate_spec::{
    CommandJob, CompiledPipeline, DataAddress, DataKind, PipelineBody, PipelineDocument, PipelinePlan,
    PlannedStep, SpecError, SpecProblem,
};
use tidegate_store::Digest;
use tidegate_store::cancellation::is_cancelled;

/// The maximum length of the name of a step's run: that of any run, less the space for a number that avoids a name that
/// is taken.
const STEP_NAME_LIMIT: usize = 255 - 3;

impl Submissions<'_> {
    pub(crate) async fn admit_pipeline(
        &self,
        mut head: CommandRequest,
        mut document: PipelineDocument,
    ) -> Result<AdmittedJob, AdmissionError> {
        let notices = self.check_notifications(&mut head.job, false).await?;
        let no_size = |_: &_, _, _: &_| Err(AdmissionError::internal("a pipeline has no VM size"));
        let CheckedSubmission { mut submit, job: head, .. } = job::convert(head, no_size)?;
        // The core rejects a long name too, but only after every `${{name}}` has been expanded to it, so check early.
        if submit.name.len() > STEP_NAME_LIMIT {
            let why = format!(
                "the names of a pipeline and of a step may have {STEP_NAME_LIMIT} characters together; shorten this one"
            );
            return Err(AdmissionError::new(AdmissionFault::Definition(why), "name"));
        }
        submit.settings.tree.has_steps = true;
        submit.settings.owner = Some(self.user.to_owned());
        let DocumentSummary { mut shown, submitted } = DocumentSummary::of(&head, &document)?;

        let state = self.admission.controller.read(|core| core.state().fork()).await?;
        let (plan, warnings) = match state.find_run(&submit.workspace, &submit.name).map(|(run, _)| run) {
            // A repeated request reuses the stored plan, so that it resolves to the same components and environments as
            // the first.
            Some(run) => {
                let earlier = load_body(self.admission, run).await?;
                let body = serde_json::from_slice::<PipelineBody>(&earlier).ok();
                let Some(body) = body.filter(|body| body.submitted.as_ref() == Some(&submitted)) else {
                    return Err(Refusal::NameConflict { name: submit.name, run }.into());
                };
                submit.body = earlier;
                (self.load_plan(&body).await?, Vec::new())
            }
            None => {
                let written = document.json.to_string().into_bytes();
                document.fill_name(&submit.name);
                let (plan, warnings) = self.plan(document, &submit, state).await?;
                let encode = move || {
                    let text = serde_json::to_vec(&plan).map_err(AdmissionError::internal)?;
                    Ok((plan, Digest::of(&text), text))
                };
                let (plan, digest, text) = run_blocking(encode).await?;
                // Clients expect the timeout in seconds, but the document may have a duration such as `6h`.
                shown.extend(plan.timeout.map(|seconds| ("limits".to_owned(), json!({"timeout": seconds}))));
                let body = PipelineBody {
                    shown,
                    submitted: Some(submitted),
                    document: Some(Digest::of(&written).to_string()),
                    plan: digest.to_string(),
                };
                submit.body = serde_json::to_vec(&body).map_err(AdmissionError::internal)?;
                if submit.body.len() > BODY_BYTES {
                    return Err(AdmissionError::new(
                        AdmissionFault::JobTooLarge(submit.body.len()),
                        "job.inputs",
                    ));
                }
                if self.purpose == SubmitPurpose::Run {
                    self.admission.controller.blobs().put_many(vec![text, written]).await?;
                }
                (plan, warnings)
            }
        };
        submit.digest = Digest::of(&submit.body).into();
        tracing::debug!(run = submit.name, purpose = ?self.purpose, steps = plan.steps.len(), "admitted a pipeline");
        let warnings = [warnings, notices].concat();
        Ok(AdmittedJob { job: Box::new(submit), warnings, plan: Some(Box::new(plan)) })
    }

    async fn load_plan(&self, body: &PipelineBody) -> Result<PipelinePlan, AdmissionError> {
        let digest = body.plan.parse::<Digest>().map_err(AdmissionError::internal)?;
        let text = self.admission.controller.blobs().get(digest).await?;
        serde_json::from_slice(&text.unwrap_or_default()).map_err(AdmissionError::internal)
    }

    /// Compiles `document`, and returns the plan with pinned steps, and the warnings. Whatever the core would refuse
    /// later is refused now.
    async fn plan(
        &self,
        document: PipelineDocument,
        parent: &Submit,
        state: State,
    ) -> Result<(PipelinePlan, Vec<String>), AdmissionError> {
        let assets = state.assets().clone();
        let workspace = parent.workspace.clone();
        let is_run = self.purpose == SubmitPurpose::Run;
        let compile = move || {
            if let Some(part) = document.parts().iter().find(|part| is_run && !part.includes.is_empty()) {
                let key = format!("job.{}.additional_includes", part.key);
                return Err(AdmissionError::new(PathError::Local(part.includes[0].clone()), key));
            }
            let mut find = |name: &str, version: &str| {
                let found =
                    assets.find(&AssetKey::new(&workspace, AssetKind::COMPONENT, name))?.version(version)?;
                Some((found.version.clone(), serde_json::from_slice(&found.definition).ok()?))
            };
            document.compile_until(&mut find, is_cancelled).map_err(AdmissionError::in_job)
        };
        let mut compiled = run_blocking(compile).await?;
        self.check_compiled(&compiled.warnings)?;
        let mut warnings: Vec<String> = compiled.warnings.iter().map(ToString::to_string).collect();
        let mut check = StepCheck::new(&state, parent);
        for position in 0..compiled.plan.steps.len() {
            // Yield between steps: there may be thousands, and this thread also serves other requests.
            tokio::task::yield_now().await;
            check_names(&compiled, position, parent, &state)?;
            warnings.extend(warn_taken_versions(&compiled.plan.steps[position], parent, &state));
            // Check the step under the parent's name. No run has that name yet, so no pins are reused from an earlier
            // submission.
            let request = CommandRequest {
                experiment: Some(parent.experiment.clone()),
                parent_team: parent.scheduling.team.clone(),
                ..CommandRequest::new(
                    &parent.workspace,
                    &parent.name,
                    compiled.plan.steps[position].job.clone(),
                )
            };
            let admitted = self.pin_and_check(request, true).await;
            let AdmittedCommand { job, mut pinned, warnings: mut more } =
                admitted.map_err(|error| in_step(&compiled, position, error))?;
            let overwrites = self.check_step_outputs(&compiled.plan.steps[position], &pinned, &parent.name);
            more.extend(overwrites.map_err(|error| in_step(&compiled, position, error))?);
            warnings.extend(cost_is_not_counted(&compiled.plan.steps[position], &job, &state));
            keep_chosen_pool(&state, &job, &mut pinned);
            let key = if job.pool.is_some() { "job.compute" } else { "job" };
            let refused = |refusal| in_step(&compiled, position, AdmissionError::new(refusal, key));
            check.check(job, position + 1 == compiled.plan.steps.len()).map_err(refused)?;
            let step = &mut compiled.plan.steps[position];
            // Restore the step's `tidegate` settings, because the pinned body omits those that only the core stores.
            if !step.job.tidegate.is_default() {
                pinned.tidegate = step.job.tidegate.clone();
            }
            step.job = *pinned;
            if step.sweep.is_some() {
                separate_trials(&mut step.job);
            } else {
                name_remote_outputs(step, &parent.name);
            }
            let new: Vec<String> = more.into_iter().filter(|warning| !warnings.contains(warning)).collect();
            warnings.extend(new);
        }
        Ok((compiled.plan, warnings))
    }

    /// Checks that the outputs of `step`, whose job is `pinned`, replace no results. Returns warnings.
    fn check_step_outputs(
        &self,
        step: &PlannedStep,
        pinned: &CommandJob,
        parent: &str,
    ) -> Result<Vec<String>, AdmissionError> {
        // Each trial gets a directory of its own.
        if step.sweep.is_some() {
            return Ok(Vec::new());
        }
        for output in step.models.iter().filter_map(|model| model.output.as_ref()) {
            self.check_registered_output(pinned, output, parent)?;
        }
        self.check_overwrites(pinned, parent, step.job.tidegate.array.is_some())
    }
}

/// Puts `${{name}}` into each path of an output that lacks it, so that no trial replaces the files of another.
fn separate_trials(trial: &mut CommandJob) {
    for output in trial.outputs.values_mut() {
        if let Some(address) = output.path.as_ref().filter(|address| !address.contains("${{name}}")) {
            output.path = Some(in_own_folder(address, output.kind() == DataKind::UriFile));
        }
    }
}

fn in_own_folder(address: &str, is_file: bool) -> String {
    let address = address.trim_end_matches('/');
    let (folder, file) = match DataAddress::bucket(address).or_else(|| DataAddress::parse(address)) {
        // The address of a datastore's root may omit `paths`, so build the full form.
        Some(DataAddress::Datastore { name, path }) if path.is_empty() => {
            return format!("azureml://datastores/{name}/paths/${{{{name}}}}");
        }
        Some(DataAddress::Bucket { path, .. }) if path.is_empty() => (address, ""),
        _ => address.split_at(address.rfind('/').filter(|_| is_file).unwrap_or(address.len())),
    };
    format!("{folder}/${{{{name}}}}{file}")
}

/// Expands `${{name}}` in the addresses of a step's outputs in remote datastores. Later steps read these outputs by
/// their addresses, so the addresses are fixed now.
fn name_remote_outputs(step: &mut PlannedStep, parent: &str) {
    for path in step.job.outputs.values_mut().filter_map(|output| output.path.as_mut()) {
        if DataAddress::own_path(path).is_none() {
            *path = path.replace("${{name}}", &format!("{parent}-{}", step.name));
        }
    }
}

/// Warns of output versions that exist already. That is no error yet, because a reused step brings the same files again.
fn warn_taken_versions(step: &PlannedStep, parent: &Submit, state: &State) -> Vec<String> {
    let taken = step.models.iter().filter_map(|model| {
        let known = state.assets().find(&AssetKey::new(&parent.workspace, model.asset_kind(), &model.name))?;
        let version = &known.version(model.version.as_ref()?)?.version;
        Some(format!(
            "{} {}:{version} exists, so the pipeline will fail unless step {} writes the same files; without `version` the next one is used",
            model.asset_kind(), model.name, step.name
        ))
    });
    taken.collect()
}

/// Warns of a sweep whose `max_cost` has no effect, because only rented VMs have a cost.
fn cost_is_not_counted(step: &PlannedStep, trial: &Submit, state: &State) -> Option<String> {
    step.sweep.as_ref()?.rules.max_cost?;
    let pool = state.workspace(&trial.workspace).and_then(|workspace| match &trial.pool {
        Some(name) => state.find_pool(workspace, name),
        None => state.default_pool(workspace).filter(|_| trial.scheduling.serverless.is_none()),
    });
    let is_rented = pool
        .map_or(state.rentals().accounts().next().is_some(), |(id, _)| state.rentals().pool(id).is_some());
    let why =
        "`limits.max_cost` counts only rented VMs, and the pool of the trials has none; set `limits.timeout`";
    (!is_rented).then(|| why.to_owned())
}

/// Refuses a step whose run or whose models could not get their names.
fn check_names(
    compiled: &CompiledPipeline,
    position: usize,
    parent: &Submit,
    state: &State,
) -> Result<(), AdmissionError> {
    let step = &compiled.plan.steps[position];
    if parent.name.len() + 1 + step.name.len() > STEP_NAME_LIMIT {
        let what = format!(
            "the run of this step is named after the pipeline and the step, which may have {STEP_NAME_LIMIT} characters \
             together; shorten one of these names"
        );
        return Err(AdmissionError::in_job(SpecError::at_key(
            &compiled.key_of(position, ""),
            SpecProblem::Contradiction { what },
        )));
    }
    for (index, model) in step.models.iter().enumerate() {
        let key = AssetKey::new(&parent.workspace, model.asset_kind(), &model.name);
        let change = AssetChange::Put { version: None, definition: b"{}".to_vec(), blobs: Vec::new() };
        let at = format!("job.{}", compiled.key_of_model(position, index));
        let is_remote = model.output.as_ref().is_some_and(|output| step.remote_output(output).is_some());
        if is_remote && key.kind.properties().needs_stored_files {
            return Err(AdmissionError::new(AdmissionFault::Definition(REMOTE_MODEL.to_owned()), at));
        }
        try_out(state, ClientCommand::Asset(Box::new(AssetCommand::new(key, change))))
            .map_err(|refusal| AdmissionError::new(refusal, at))?;
    }
    Ok(())
}

/// Translates an error in the job of the step at `position` to the key of the pipeline from which that part of the job
/// comes.
fn in_step(compiled: &CompiledPipeline, position: usize, mut error: AdmissionError) -> AdmissionError {
    if let AdmissionFault::Spec { errors, .. } = &mut *error.cause {
        for error in errors {
            let key = compiled.key_of(position, error.place().key.as_deref().unwrap_or_default());
            *error = SpecError::at_key(&key, error.problem().clone());
        }
        return error;
    }
    let inner = error.key.as_deref().and_then(|key| key.strip_prefix("job.")).unwrap_or_default();
    let key = format!("job.{}", compiled.key_of(position, inner));
    error.at(key)
}
