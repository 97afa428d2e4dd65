//! The steps of admission, in their order.

mod notifications;
mod unhonoured;

use crate::admission::Admission;
use crate::data::job_paths;
use crate::earlier_job::EarlierJob;
use crate::environment::{KnownEnvironments, complete_environment};
use crate::error::{AdmissionError, AdmissionFault, PathError};
use crate::gpu_numbers::{find_unheld_gpu, gpu_warning, warn_if_no_gpu, warn_if_training_alone};
use crate::image_digest::ImageDigests;
use crate::job::{self, CheckedSubmission};
use crate::limit_warnings::{KnownLimits, check_limits, load_limits};
use crate::obvious_pool::{ObviousPools, PoolProbe};
use crate::once_cache::OnceCache;
use crate::optional_gpu::{OptionalGpuPools, has_optional_gpu};
use crate::passwords::find_exposed_password;
use crate::pool_fit::{
    RequestedMachines, choose_machines, choose_partitions, needs_whole_nodes, raise_script_cpus,
    reserve_whole_nodes,
};
use crate::pool_preparation::{PoolPreparations, require_build_tools};
use crate::reference::ContentReference;
use crate::request::{CommandRequest, JobRequest};
use crate::shares::{TakenShare, budgets};
use crate::this_machine::{MachineChoices, choose_this_machine, load_choice};
use crate::unmet_requirements::{MachineSearches, warn_if_unmet};
use crate::vm_gpus::match_vm_gpus;
use crate::{local_inputs, model_inputs, programs, serverless};
use std::sync::{Arc, Mutex};
use tidegate_api::SubmitRequest;
use tidegate_history::HeldContent;
use tidegate_os::locked;
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::job::AttemptSettings;
use tidegate_scheduler::policy::Serverless;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::{Refusal, State};
use tidegate_spec::{CommandJob, PipelinePlan};

/// The job key of a project's lock file. The command line uploads a long lock file with a real run, and sends only its
/// address with a dry run.
const LOCK_KEY: &str = "job.environment.project.lock";
/// The prefix of the job keys of package lists. A long list is uploaded in the same way as the lock file at `LOCK_KEY`.
const FILES_KEY: &str = "job.environment.files.";

/// What the jobs are admitted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubmitPurpose {
    Run,
    /// A dry run, in which nothing new is stored. A dry run comes before the upload, so local paths pass, and content
    /// that is missing or that the user may not read is a warning. All else is refused as for a run.
    DryRun,
}

/// Where the jobs come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum JobProvenance {
    Request,
    /// The request to store a schedule.
    Schedule,
    /// A pipeline, sweep, schedule or deployment, which an earlier release may have accepted under its own rules.
    Stored,
}

/// A job that only the core can still refuse.
#[derive(Debug)]
pub struct AdmittedJob {
    pub job: Box<Submit>,
    /// The warnings about the job, for the user.
    pub warnings: Vec<String>,
    /// The plan with the steps, if the job is a pipeline. `job` is then their parent.
    pub plan: Option<Box<PipelinePlan>>,
}

/// A command job that only the core can still refuse.
#[derive(Debug)]
pub struct AdmittedCommand {
    pub job: Box<Submit>,
    /// The parsed body of `job`, so that no caller has to parse it.
    pub pinned: Box<CommandJob>,
    pub warnings: Vec<String>,
}

/// What the jobs of one request share: the checks of their images and their content, and their reads of the state. In a batch,
/// each read waits in the core's mailbox behind the runs that were already submitted.
#[derive(Default)]
pub struct SharedLookups {
    images: ImageDigests,
    contents: OnceCache<HeldContent, ()>,
    environments: KnownEnvironments,
    preparations: PoolPreparations,
    machine_choices: MachineChoices,
    machine_searches: MachineSearches,
    limits: KnownLimits,
    rental_state: OnceCache<(), Arc<State>>,
    obvious_pools: ObviousPools,
    optional_gpu_pools: OptionalGpuPools,
    pool_mounts: job_paths::KnownPoolMounts,
    /// Whether each workspace has reached its storage limit.
    full_storage: OnceCache<String, bool>,
}

/// The jobs of one request of a user.
pub struct Submissions<'a> {
    pub(crate) admission: &'a Admission,
    pub(crate) user: &'a str,
    pub(crate) purpose: SubmitPurpose,
    provenance: JobProvenance,
    lookups: Arc<SharedLookups>,
    /// The share of `budgets::EXPANSIONS` that a pipeline's dry run keeps, because its caller continues to work with
    /// the plan.
    expansion: Mutex<Option<TakenShare>>,
}

impl<'a> Submissions<'a> {
    pub fn new(admission: &'a Admission, user: &'a str, purpose: SubmitPurpose) -> Submissions<'a> {
        Submissions::with_lookups(admission, user, purpose, Arc::default())
    }

    /// Returns the user who will own the runs.
    pub fn user(&self) -> &str {
        self.user
    }

    /// Creates the runs of a stored pipeline, sweep, schedule or deployment.
    pub fn of_stored(admission: &'a Admission, user: &'a str) -> Submissions<'a> {
        Submissions {
            provenance: JobProvenance::Stored,
            ..Submissions::new(admission, user, SubmitPurpose::Run)
        }
    }

    /// Creates the dry run of a schedule that is about to be stored.
    pub fn of_new_schedule(admission: &'a Admission, user: &'a str) -> Submissions<'a> {
        Submissions {
            provenance: JobProvenance::Schedule,
            ..Submissions::new(admission, user, SubmitPurpose::DryRun)
        }
    }

    /// Creates one of several parts of a request. All parts with the same `lookups` must have the same user and purpose.
    pub fn with_lookups(
        admission: &'a Admission,
        user: &'a str,
        purpose: SubmitPurpose,
        lookups: Arc<SharedLookups>,
    ) -> Submissions<'a> {
        Submissions {
            admission,
            user,
            purpose,
            provenance: JobProvenance::Request,
            lookups,
            expansion: Mutex::default(),
        }
    }

    /// Parses the job of a request. `default_name` names a run that has no name.
    pub fn parse(
        &self,
        request: SubmitRequest,
        default_name: &dyn Fn() -> String,
    ) -> Result<JobRequest, AdmissionError> {
        self.check_role(request.workspace.as_deref().unwrap_or(DEFAULT_WORKSPACE))?;
        JobRequest::parse(request, default_name)
    }

    /// Returns whether `workspace` had reached its storage limit when this request first checked it.
    pub async fn is_storage_full(&self, workspace: &str) -> Result<bool, AdmissionError> {
        let fetch = || {
            let workspace = workspace.to_owned();
            self.admission.controller.read(move |core| {
                core.state().storage_limit(&workspace).is_some_and(|limit| limit.is_reached())
            })
        };
        Ok(self.lookups.full_storage.get(workspace.to_owned(), fetch).await?)
    }

    /// Checks a job, and pins what it refers to.
    pub async fn admit(&self, request: JobRequest) -> Result<AdmittedJob, AdmissionError> {
        match request {
            JobRequest::Command(request) => {
                let AdmittedCommand { job, warnings, .. } = self.admit_command(request).await?;
                Ok(AdmittedJob { job, warnings, plan: None })
            }
            JobRequest::Pipeline { head, document } => {
                self.check_role(&head.workspace)?;
                locked(&self.expansion).take();
                let slot = Box::pin(budgets::EXPANSIONS.take_midway(1)).await?;
                let admitted = Box::pin(self.admit_pipeline(head, document)).await?;
                *locked(&self.expansion) = (self.purpose == SubmitPurpose::DryRun).then_some(slot);
                Ok(admitted)
            }
        }
    }

    /// Checks and pins a job that is known to be a command job, such as a step, a trial or an instance of a deployment.
    pub async fn admit_command(&self, request: CommandRequest) -> Result<AdmittedCommand, AdmissionError> {
        self.check_role(&request.workspace)?;
        tracing::debug!(
            workspace = request.workspace,
            run = request.name,
            user = self.user,
            "admitting a job"
        );
        request.job.check_input_paths().map_err(AdmissionError::in_job)?;
        request.job.check_checkpoint_dir().map_err(AdmissionError::in_job)?;
        let mut admitted = self.pin_and_check(request, false).await?;
        let submit = &admitted.job;
        tracing::debug!(run = submit.name, purpose = ?self.purpose, pool = submit.pool.as_deref(), "admitted a job");
        admitted.job.settings.owner = Some(self.user.to_owned());
        Ok(admitted)
    }

    /// Replaces the names in a job with what they currently refer to. Returns warnings.
    async fn pin(&self, request: &mut CommandRequest, is_step: bool) -> Result<Vec<String>, AdmissionError> {
        if self.provenance != JobProvenance::Stored {
            request.job.check_purpose().map_err(AdmissionError::in_job)?;
        }
        let admission = self.admission;
        let uploader = (self.purpose == SubmitPurpose::Run).then_some(self.user);
        let mut earlier = EarlierJob::default();
        // Box the futures of rarely used steps, or they would enlarge the future of every run in a batch.
        if !admission.config.outside.mirrors.is_empty() {
            Box::pin(local_inputs::fill(admission, uploader, &mut request.job)).await?;
        }
        if model_inputs::may_have_models(&request.job) {
            Box::pin(model_inputs::pin(admission, request, &mut earlier)).await?;
        }
        if programs::are_wanted(&request.job) {
            Box::pin(programs::fill(admission, self.user, &mut request.job)).await?;
        }
        let mut warnings = Vec::new();
        if job_paths::may_have_data(&request.job) {
            warnings = Box::pin(job_paths::pin(admission, request, &mut earlier, uploader, is_step)).await?;
            if !is_step {
                let is_array =
                    request.count.is_some_and(|count| count > 1) || request.job.tidegate.array.is_some();
                warnings.extend(self.check_overwrites(&request.job, &request.name, is_array)?);
            }
        }
        warnings.extend(self.check_notifications(&mut request.job, is_step).await?);
        warnings.extend(self.refuse_if_new("job.environment", find_exposed_password(&request.job))?);
        warnings.extend(
            complete_environment(
                admission,
                self.user,
                request,
                &mut earlier,
                &self.lookups.environments,
                &self.lookups.images,
                self.purpose,
            )
            .await?,
        );
        warnings.extend(self.check_environment(&request.job.environment)?);
        let alone = warn_if_training_alone(&request.job);
        if request.job.tidegate.slurm.is_some() {
            // A batch script runs on its first node only, so its `torchrun` may be just one of its steps.
            warnings.extend(alone);
        } else {
            let fault = alone
                .map(|why| format!("{why}. To train on each node separately, set the variable PET_NNODES=1"));
            warnings.extend(self.refuse_if_new("job.command", fault)?);
        }
        Ok(warnings)
    }

    /// Pins a request's references, resolves where it runs, and checks its secrets, content and settings.
    ///
    /// A pipeline step gets no warning about missing content: its dry run precedes the upload, to look for reuse.
    pub(crate) async fn pin_and_check(
        &self,
        mut request: CommandRequest,
        is_step: bool,
    ) -> Result<AdmittedCommand, AdmissionError> {
        let admission = self.admission;
        let controller = &admission.controller;
        let mut warnings = self.pin(&mut request, is_step).await?;
        let machines = RequestedMachines::take(&mut request.job);
        let CheckedSubmission { mut submit, job: mut pinned, references, secrets } =
            self.convert(request, &mut warnings).await?;
        let references = references.into_iter().filter(|found| !self.is_uploaded_later(found));
        let references = references.collect::<Result<Vec<_>, _>>()?;
        let checked = admission.check_secrets(Some(self.user), &submit.workspace, secrets).await;
        checked.map_err(|error| error.at("job.environment_variables"))?;
        if pinned.sealed_variables().next().is_some() {
            Box::pin(admission.check_sealed_values(self.user, &submit.workspace, &pinned)).await?;
        }
        if let Some((state, _)) = load_limits(controller, &self.lookups.limits).await? {
            warnings.extend(choose_partitions(&state, self.user, &mut submit));
        }
        if submit.pool.is_none()
            && submit.scheduling.serverless.is_none()
            && load_choice(controller, &self.lookups.machine_choices, &submit, submit.need).await?.1
        {
            let (machines, has_parent) =
                (machines.as_ref(), is_step || submit.settings.tree.parent.is_some());
            let probe =
                PoolProbe { submissions: self, submit: &submit, pinned: &pinned, machines, has_parent };
            submit.pool = Box::pin(probe.choose(&self.lookups.obvious_pools, &mut warnings)).await?;
        }
        let (imitated, of_pool) = self.fit_to_pool(&pinned, machines, &mut submit).await?;
        warnings.extend(of_pool);
        warnings.extend(self.refuse_if_new("job.environment_variables", find_unheld_gpu(&pinned, &submit))?);
        warnings.extend(gpu_warning(&pinned, &submit));
        if let Some(data) =
            job_paths::resolve_pool_data(admission, &self.lookups.pool_mounts, &submit).await?
        {
            Box::pin(job_paths::add_pool_mounts(admission, data, &mut submit, &mut pinned)).await?;
        }
        // Clear the pool only here, because imitated nodes take their GPUs and mounts from the pool of the server's
        // machine.
        if imitated.is_some() {
            submit.pool = None;
            submit.scheduling.serverless = imitated.map(Box::new);
        }
        for reference in &references {
            warnings.extend(self.check_content(reference).await?.filter(|_| !is_step));
        }
        if submit.settings.attempts.code_times.is_some() {
            warnings.extend(Box::pin(self.check_attempt_settings(&mut submit.settings.attempts)).await?);
        }
        let job = Box::new(submit);
        warnings.extend(check_limits(self, &self.lookups.limits, &job, &pinned).await?);
        Ok(AdmittedCommand { job, pinned, warnings })
    }

    /// Converts a request, with the VMs that its run may get.
    async fn convert(
        &self,
        request: CommandRequest,
        warnings: &mut Vec<String>,
    ) -> Result<CheckedSubmission, AdmissionError> {
        if !serverless::has_rental_keys(&request.job) {
            return job::convert(request, |_, _, _| Err(AdmissionError::internal("the job names no VMs")));
        }

        let controller = &self.admission.controller;
        let read = || controller.read(|core| Arc::new(core.state().fork()));
        let state = self.lookups.rental_state.get((), read).await?;
        Box::pin(serverless::convert(controller, &state, self.user, request, warnings)).await
    }

    /// Adapts a run to the nodes of its pool. Returns the imitated nodes that it gets instead, if any, and warnings.
    pub(crate) async fn fit_to_pool(
        &self,
        pinned: &CommandJob,
        machines: Option<RequestedMachines>,
        submit: &mut Submit,
    ) -> Result<(Option<Serverless>, Vec<String>), AdmissionError> {
        let controller = &self.admission.controller;
        let mut warnings = Vec::new();
        let mut is_whole = pinned.tidegate.slurm.as_ref().is_some_and(|slurm| slurm.exclusive);
        if machines.as_ref().is_some_and(|request| request.is_distinct) {
            is_whole |= Box::pin(needs_whole_nodes(controller, submit)).await?;
        }
        if is_whole {
            Box::pin(reserve_whole_nodes(controller, submit)).await?;
        }
        let imitated = choose_this_machine(controller, &self.lookups.machine_choices, pinned, submit).await?;
        if pinned.tidegate.slurm.is_some() && !is_whole {
            Box::pin(raise_script_cpus(controller, self.user, pinned, submit)).await?;
        }
        if let Some(request) = machines {
            let has_pool = imitated.is_none() && submit.scheduling.serverless.is_none();
            warnings.extend(Box::pin(choose_machines(controller, request, submit, has_pool)).await?);
        }
        if !submit.settings.require.is_empty() || !submit.settings.gpus.is_empty() {
            warnings.extend(Box::pin(self.check_requirements(submit)).await?);
        }
        if !pinned.environment.is_preinstalled() {
            let known = &self.lookups.preparations;
            Box::pin(require_build_tools(
                self.admission,
                known,
                &pinned.environment,
                imitated.as_ref(),
                submit,
            ))
            .await?;
        }
        if imitated.is_none() {
            let known = &self.lookups.optional_gpu_pools;
            submit.settings.has_optional_gpu = has_optional_gpu(controller, known, pinned, submit).await?;
        }
        Ok((imitated, warnings))
    }

    /// Finds out where a run gets the labels and the GPUs that it requires. Returns warnings.
    async fn check_requirements(&self, submit: &mut Submit) -> Result<Vec<String>, AdmissionError> {
        let mut warnings = Vec::from_iter(self.refuse_if_new("job.resources.gpus", warn_if_no_gpu(submit))?);
        warnings.extend(match_vm_gpus(self.admission, submit).await?);
        let controller = &self.admission.controller;
        warnings.extend(warn_if_unmet(controller, &self.lookups.machine_searches, submit).await?);
        Ok(warnings)
    }

    /// Checks the `settings` for attempts, and drops those that cannot be used, in which case it returns a warning. A
    /// run can do without these settings.
    async fn check_attempt_settings(
        &self,
        settings: &mut AttemptSettings,
    ) -> Result<Option<String>, AdmissionError> {
        let Some(times) = settings.code_times.filter(|_| self.purpose == SubmitPurpose::Run) else {
            return Ok(None);
        };
        let key = "job.tidegate.code_times".to_owned();
        match self.check_content(&ContentReference { key, digest: times.into(), tree: false }).await {
            Err(error) if matches!(*error.cause, AdmissionFault::MissingBlob(_)) => {
                settings.code_times = None;
                Ok(Some(
                    "the file times of the code are not stored, so all its files get the same time"
                        .to_owned(),
                ))
            }
            checked => checked,
        }
    }

    /// Checks that the user is at least a contributor in `workspace`. This must come before all other checks, because a
    /// refusal must not reveal what the workspace has.
    fn check_role(&self, workspace: &str) -> Result<(), Refusal> {
        let role = AccessRole::Contributor;
        if self.admission.controller.users().role(self.user, Some(workspace)) >= Some(role) {
            return Ok(());
        }
        Err(Refusal::NotAllowed { user: self.user.to_owned(), role, workspace: Some(workspace.to_owned()) })
    }

    fn is_uploaded_later(&self, found: &Result<ContentReference, AdmissionError>) -> bool {
        self.purpose == SubmitPurpose::DryRun
            && match found {
                Ok(reference) => reference.key == LOCK_KEY || reference.key.starts_with(FILES_KEY),
                Err(error) => matches!(*error.cause, AdmissionFault::Path(PathError::Local(_))),
            }
    }

    /// Checks each piece of content once for the whole request. In a dry run, missing content is only a warning.
    async fn check_content(&self, reference: &ContentReference) -> Result<Option<String>, AdmissionError> {
        match self
            .lookups
            .contents
            .get(reference.content(), || self.admission.check_content(self.user, reference))
            .await
        {
            Err(error)
                if self.purpose == SubmitPurpose::DryRun
                    && matches!(
                        *error.cause,
                        AdmissionFault::MissingBlob(_) | AdmissionFault::DamagedFile(_)
                    ) =>
            {
                Ok(Some(format!("a submission would be refused now. {}: {error}", reference.key)))
            }
            checked => checked.map(|()| None),
        }
    }
}
