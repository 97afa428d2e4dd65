//! Resolves the conditions of `--dependency` that name array tasks, or no job at all, into dependencies on runs.

use serde_json::json;
use tidegate_api::{RunState, SubmitAnswer, SubmitRequest};
use tidegate_client::{Client, ClientError, RunSelection};
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::paging::all_pages;
use tidegate_console::run_names::in_one_workspace;
use tidegate_slurm::{JobReference, MISSED_PROPERTY, find_job_references};
use tidegate_spec::{After, Converted, DependsOn, SbatchCall, SlurmDependency, SlurmOption};

/// The tasks of an array that `aftercorr` names.
#[derive(Debug)]
pub(crate) struct CorrespondingArray(pub(super) Vec<JobReference>);

#[derive(Default)]
pub(crate) struct ResolvedDependencies {
    after: Vec<After>,
    counterparts: Vec<CorrespondingArray>,
}

impl ResolvedDependencies {
    /// Adds the dependencies of the whole job to a script, and returns those that differ between its tasks.
    pub(crate) fn add_to(self, script: &mut Converted) -> Vec<CorrespondingArray> {
        if !self.after.is_empty() {
            script.keys["tidegate"]["after"] = json!(self.after);
        }
        self.counterparts
    }
}

/// Returns the dependencies on the whole of these jobs: one for each run.
pub(super) fn depend_on_runs(jobs: &[JobReference], on: DependsOn) -> Vec<After> {
    let mut after: Vec<After> =
        jobs.iter().map(|job| After { run: job.run.clone(), on, element: None }).collect();
    after.dedup();
    after
}

/// Looks up the jobs that a script depends on, and takes `--dependency` out of the call. A form without a counterpart stays, so
/// that the conversion reports it with its line.
pub(crate) fn resolve_dependencies(
    call: &mut SbatchCall,
    script: &Converted,
    global: &GlobalOptions,
) -> Result<ResolvedDependencies, CliError> {
    let mut resolved = ResolvedDependencies::default();
    let Some(value) = call.find_option(&super::text_of(script), "dependency")? else { return Ok(resolved) };
    let conditions = SlurmOption { name: "dependency", value }.parse_dependencies();
    let mut unsupported = Vec::new();
    for condition in conditions.map_err(|error| CliError::Usage(error.to_string()))? {
        match condition {
            SlurmDependency::Job { id, on } => {
                let on = DependsOn::named(on).unwrap_or_default();
                resolved.after.extend(depend_on(&id, &find_job_references(global, &id)?, on)?);
            }
            SlurmDependency::Corresponding(id) => {
                let jobs = find_job_references(global, &id)?;
                if script.keys["tidegate"]["array"].is_string() && jobs.iter().any(|job| job.index.is_some())
                {
                    resolved.counterparts.push(CorrespondingArray(jobs));
                } else {
                    resolved.after.extend(depend_on(&id, &jobs, DependsOn::Completed)?);
                }
            }
            SlurmDependency::Singleton => resolved.after.extend(depend_on_namesakes(script, global)?),
            SlurmDependency::Unsupported(written) => unsupported.push(written),
        }
    }
    if unsupported.is_empty() {
        call.options.push(SlurmOption { name: "dependency", value: String::new() });
    }
    Ok(resolved)
}

/// Submits a script. The server refuses a run whose dependency can no longer be met, but Slurm accepts such a job, and a
/// chain of `sbatch` calls must not depend on how quickly its first job fails. So that job is held and then cancelled.
pub(crate) fn submit_or_cancel(
    client: &Client,
    request: &SubmitRequest,
) -> Result<SubmitAnswer, ClientError> {
    match client.submit(request) {
        Err(ClientError::Refused(problem)) if problem.word() == "prerequisite-not-met" => {}
        answer => return answer,
    }
    let mut held = request.clone();
    let is_held = request.job["tidegate"]["hold"].as_bool().unwrap_or(false);
    held.job["properties"][MISSED_PROPERTY] = json!(if is_held { "held" } else { "queued" });
    held.job["tidegate"]["after"] = json!([]);
    held.job["tidegate"]["hold"] = json!(true);
    let mut answer = client.submit(&held)?;
    client.cancel_run(&answer.name, None)?;
    answer.warnings.push(format!(
        "job {0} is cancelled, because its dependency can no longer be met; `scontrol update JobId={0} Dependency=...` queues it again",
        answer.name
    ));
    Ok(answer)
}

fn depend_on(id: &str, jobs: &[JobReference], on: DependsOn) -> Result<Vec<After>, CliError> {
    let refuse = |what: &str| Err(CliError::Usage(format!("--dependency: {what}")));
    match jobs {
        // Pass an unknown job ID through, so that the submission reports it.
        [] => Ok(vec![After { run: id.to_owned(), on, element: None }]),
        [JobReference { element: Some(_), .. }] if on == DependsOn::Started => {
            refuse(&format!("`after` cannot wait for the start of the single task {id}; name its array"))
        }
        [JobReference { run, element, .. }] => Ok(vec![After { run: run.clone(), on, element: *element }]),
        [first, .., last] if first.run != last.run && on == DependsOn::Failed => refuse(&format!(
            "the tasks of {id} are separate runs, so `afternotok` must name one of them; or use `afterany`"
        )),
        _ => Ok(depend_on_runs(jobs, on)),
    }
}

/// Returns dependencies on the caller's runs that have the script's name and have not ended.
fn depend_on_namesakes(script: &Converted, global: &GlobalOptions) -> Result<Vec<After>, CliError> {
    let name = script.keys["display_name"].as_str();
    let states = RunState::ALL.iter().filter(|state| !state.is_over()).map(RunState::to_string).collect();
    let selection =
        RunSelection { states, mine: true, text: name.map(str::to_owned), ..RunSelection::default() };
    let client = in_one_workspace(&global.client()?);
    let runs = all_pages(&|cursor| client.runs(&selection, 1000, cursor))?;
    let namesakes = runs.into_iter().filter(|run| run.display_name.as_deref() == name);
    Ok(namesakes.map(|run| After { run: run.name, on: DependsOn::Ended, element: None }).collect())
}
