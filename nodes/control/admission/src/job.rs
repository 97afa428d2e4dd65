//! Converts a submitted job into the command that the core queues.

use crate::error::{AdmissionError, AdmissionFault, TreeFault};
use crate::passwords::check_job_passwords;
use crate::reference::{ContentReference, list_references};
use crate::request::CommandRequest;
use std::collections::BTreeSet;
use tidegate_scheduler::command::{After, DependsOn, OnDisconnect, Scheduling, Submit};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::job::{AfterMilestone, DEFAULT_GRACE, JobSettings, Milestone};
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::policy::{Gang, Serverless};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::time::Millis;
use tidegate_spec::{CommandJob, DataPath, DedicatedAfter, RunPurpose, Tier, find_unsupported};
use tidegate_store::{ContentAddress, Digest};

/// The experiment of jobs that do not name one.
const DEFAULT_EXPERIMENT: &str = "Default";

/// A checked submission.
pub(crate) struct CheckedSubmission {
    pub(crate) submit: Submit,
    /// The job that the body of `submit` holds.
    pub(crate) job: Box<CommandJob>,
    pub(crate) references: Vec<Result<ContentReference, AdmissionError>>,
    /// The names of the secrets that the job's environment variables and package lists refer to.
    pub(crate) secrets: BTreeSet<String>,
}

/// Checks a request and converts it. `choices` selects VM sizes if the job names a size or tier but no pool.
pub(crate) fn convert(
    request: CommandRequest,
    choices: impl FnOnce(&CommandJob, Tier, &Need) -> Result<Serverless, AdmissionError>,
) -> Result<CheckedSubmission, AdmissionError> {
    let mut job = request.job;
    let errors = find_unsupported(&job);
    if !errors.is_empty() {
        return Err(AdmissionFault::Spec { prefix: "job.", errors }.into());
    }
    if let Some(address @ ContentAddress::Blob(_)) = job.code.as_ref().and_then(DataPath::content_address) {
        return Err(AdmissionError::new(TreeFault::CodeIsFile(address.to_string()), "job.code"));
    }
    let references = list_references(&job);
    let mut settings = job.tidegate.for_core();
    settings.starts_once = job.forbids_requeue;
    settings.elasticity = job.elasticity();
    settings.locality = crate::locality::keys(&job);
    settings.tree.parent = job.parent_job_name.take();
    settings.tree.has_own_priority = settings.tree.parent.is_some() && job.states_priority();
    settings.milestones = job.tidegate.after.iter().filter_map(to_milestone).collect();
    record_stated(&job, &mut settings);
    let code_times = job.tidegate.code_times.take().and_then(|address| ContentAddress::parse_blob(&address));
    settings.attempts.code_times = code_times.map(ContentId::from);
    let tier = job.serverless();
    leave_out_of_body(&mut job);
    settings.min_agent_protocol = job.find_min_agent_protocol();
    let elements = job.element_count(request.count).map_err(AdmissionError::in_job)?;
    if let Some(elements) = elements {
        job.is_array_of_one = elements == 1 && job.tidegate.array.is_none() && job.max_instance_count() == 1;
    }
    job.experiment_name = request.experiment.or(job.experiment_name.take());
    let experiment = job.experiment_name.clone().unwrap_or_else(|| DEFAULT_EXPERIMENT.to_owned());
    let body = serde_json::to_vec(&job).map_err(AdmissionError::internal)?;
    check_job_passwords(&job, &body)?;
    if body.len() > agreed::BODY_BYTES && job.command.len() > body.len() / 2 {
        return Err(AdmissionError::new(AdmissionFault::CommandTooLong(job.command.len()), "job.command"));
    }
    if body.len() > agreed::BODY_BYTES {
        return Err(AdmissionError::new(AdmissionFault::JobTooLarge(body.len()), "job"));
    }
    let need = need(&job);
    let serverless = tier.map(|tier| choices(&job, tier, &need)).transpose()?;
    let submit = Submit {
        name: request.name,
        workspace: request.workspace,
        experiment,
        pool: job.pool().map(str::to_owned),
        count: count(elements, &job)?,
        need,
        priority: job.priority(),
        scheduling: build_scheduling(&job, serverless),
        retries: u16::try_from(job.tidegate.retries).unwrap_or(u16::MAX),
        on_disconnect: match job.tidegate.on_disconnect {
            Some(tidegate_spec::OnDisconnect::Stop) => OnDisconnect::Stop,
            Some(tidegate_spec::OnDisconnect::Continue) | None => OnDisconnect::Continue,
        },
        grace: job.tidegate.grace_period.map_or(DEFAULT_GRACE, |seconds| Millis::seconds(seconds.into())),
        digest: ContentId(*Digest::of(&body).as_bytes()),
        body,
        settings,
    };
    let mut secrets = job.secrets();
    secrets.extend(job.environment.secrets());
    Ok(CheckedSubmission { submit, job, references, secrets })
}

/// Removes what only the core stores. None of it makes the job another run, so it must not reach the body's digest.
fn leave_out_of_body(job: &mut CommandJob) {
    if job.serverless().is_none() {
        job.tidegate.gpu_memory = None;
        job.tidegate.same_gpu_model = None;
    }
    job.clear_unstored_keys();
    job.tidegate.dedicated_after.take_if(|after| after.seconds().is_some());
    job.tidegate.on_disconnect.take_if(|choice| *choice == tidegate_spec::OnDisconnect::Continue);
}

/// Records in `settings` what the job states itself, which the defaults of a pool must not replace, and whether the run
/// is a session or a service.
fn record_stated(job: &CommandJob, settings: &mut JobSettings) {
    let purpose = job.resolve_purpose();
    // An endpoint instance serves until it is retired, so it must not inherit the pool's default time limit.
    let timeout =
        job.limits.and_then(|limits| limits.timeout).or((purpose == RunPurpose::Endpoint).then_some(0));
    settings.stated.time_limit = timeout.map(Millis::seconds);
    settings.stated.priority = job.states_priority();
    settings.stated.preemptible = job.tidegate.preemptible.is_some();
    settings.stated.grace = job.tidegate.grace_period.is_some();
    settings.is_session = job.is_session();
    settings.is_service = purpose == RunPurpose::Endpoint;
}

/// Returns the number of elements or instances of a run. Fails if the run has several of both.
fn count(elements: Option<u32>, job: &CommandJob) -> Result<u32, AdmissionError> {
    match (elements, job.max_instance_count()) {
        (None | Some(1), _) => Ok(job.instance_count()),
        (Some(elements), 1) => Ok(elements),
        (Some(elements), instances) => {
            Err(AdmissionError::new(AdmissionFault::ArrayOfGangs { instances, elements }, "count"))
        }
    }
}

/// Returns what the job needs: a whole node, unless it requests a part of one. Of a resource that the job does not
/// mention, nothing is reserved and its use is not limited.
fn need(job: &CommandJob) -> Need {
    let Some(resources) = job.resources.as_ref().filter(|resources| resources.is_part_of_node()) else {
        return Need::WholeNode;
    };
    Need::Part(Resources {
        vcpu: resources.cpus.unwrap_or(0),
        memory_mib: resources.memory.map_or(0, |memory| memory.mib()),
        gpu_milli: resources.gpus.unwrap_or_default().milli(),
    })
}

fn to_required_end(on: tidegate_spec::DependsOn) -> Option<DependsOn> {
    match on {
        tidegate_spec::DependsOn::Completed => Some(DependsOn::Completed),
        tidegate_spec::DependsOn::Failed => Some(DependsOn::Failed),
        tidegate_spec::DependsOn::Ended => Some(DependsOn::Ended),
        tidegate_spec::DependsOn::Started => None,
    }
}

/// Returns `None` for a dependency on the end of a whole run.
fn to_milestone(after: &tidegate_spec::After) -> Option<AfterMilestone> {
    let milestone = match to_required_end(after.on) {
        Some(on) => Milestone::ElementEnded { element: after.element?, on },
        None => Milestone::Started,
    };
    Some(AfterMilestone::new(&after.run, milestone))
}

fn build_scheduling(job: &CommandJob, serverless: Option<Serverless>) -> Scheduling {
    let settings = &job.tidegate;
    let of_whole_runs = settings.after.iter().filter(|after| after.element.is_none());
    let after = of_whole_runs.filter_map(|after| Some(After::new(&after.run, to_required_end(after.on)?)));
    Scheduling::default()
        .with_team(settings.team.clone())
        .with_after(after.collect())
        .with_max_concurrent(settings.max_concurrent)
        .with_gang((job.max_instance_count() > 1).then(|| Gang::new(settings.topology.unwrap_or_default())))
        .with_expected_time(job.expected_time().map(Millis::seconds))
        .with_protected(settings.preemptible == Some(false))
        .with_dedicated_after(settings.dedicated_after.and_then(DedicatedAfter::evictions))
        .with_deadline(settings.deadline.map(Millis::seconds))
        .with_serverless(serverless.map(Box::new))
}

#[cfg(test)]
#[path = "job_tests.rs"]
mod tests;
