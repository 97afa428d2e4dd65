//! Warns about a run that will not behave as its user may expect.

use super::destination::fetch_status;
use std::path::Path;
use tidegate_api::{Reason, RunDetails, StatusView, SubmitAnswer};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_spec::{CommandJob, LocalPathRole, SpecError, ignored};
use tidegate_types::ids::{DEFAULT_POOL, SERVERLESS, THIS_MACHINE};

/// Prints warnings about the run of a job.
pub(crate) fn warn(client: &Client, job: &CommandJob) {
    if let Some(status) = fetch_status(client) {
        warnings(&status).into_iter().for_each(note);
        let local = status.preparation.as_ref().and_then(|made| made.local.as_ref());
        if job.serverless().is_some() && local.is_some_and(|local| local.serverless) {
            note(
                "no cloud is set up for this job, so the server's machine imitates the VM with its own hardware; nothing is billed",
            );
        }
        let is_here = job
            .pool()
            .map_or(job.serverless().is_none(), |pool| [DEFAULT_POOL, THIS_MACHINE].contains(&pool));
        if let Some(text) = describe_overbooking(&status).filter(|_| is_here) {
            note(format_args!("warning: the machine is overbooked: {text}"));
        }
    }
}

/// Returns `job` with the pool that the server has chosen in place of the default one. The server
/// announces such a choice with a warning.
pub(crate) fn with_chosen_pool(client: &Client, response: &SubmitAnswer, job: &CommandJob) -> CommandJob {
    let mut job = job.clone();
    if job.compute.is_none()
        && job.serverless().is_none()
        && !response.warnings.is_empty()
        && let Ok(run) = client.clone().without_retries().run(&response.name, None)
    {
        job.compute = Some(run.summary.pool).filter(|pool| !pool.is_empty() && !pool.starts_with(SERVERLESS));
    }
    job
}

/// Prints a note if a gang was moved from the machine's single node to imitated nodes.
pub(crate) fn note_imitated_nodes(run: &RunDetails, job: &CommandJob) {
    let nodes = job.max_instance_count();
    if nodes > 1
        && job.serverless().is_none()
        && job.pool().is_none_or(|pool| pool == DEFAULT_POOL)
        && run.summary.pool.starts_with(SERVERLESS)
    {
        note(format_args!("the server's machine imitates the {nodes} nodes, in pool {}", run.summary.pool));
    }
}

/// Prints the settings that `run` inherited from its pool's defaults.
pub(crate) fn note_defaults(run: &RunDetails) {
    if !run.defaults.is_empty() {
        note(format_args!("defaults of pool {}: {}", run.summary.pool, format_defaults(run)));
    }
}

/// Prints the earliest start time of `run`, to show how `--begin` was interpreted.
pub(crate) fn note_deferral(run: &RunDetails) {
    if let Some(begin) = &run.summary.deferred_until {
        note(format_args!(
            "the run starts no earlier than {}",
            tidegate_console::local_time::format_local(begin)
        ));
    }
}

/// Warns about a gang that is larger than its pool or a limit allows. The run is still accepted, because both can be
/// raised.
pub(crate) fn warn_about_gang(client: &Client, name: &str, job: &CommandJob) {
    if job.resources.as_ref().and_then(|resources| resources.instance_count).is_some_and(|count| count > 1)
        && job.tidegate.hold != Some(true)
        && let Ok(explanation) = client.clone().without_retries().explain_run(name)
        && explanation
            .advice
            .estimate
            .and_then(|estimate| estimate.unsure)
            .is_some_and(|unsure| unsure["why"] == "never")
    {
        // A place in the queue only delays a run.
        let is_cause = |reason: &&Reason| {
            !["queue", "share", "short_first"].iter().any(|kind| reason.details["reason"] == *kind)
        };
        for reason in explanation.advice.reasons.iter().filter(is_cause) {
            note(format_args!("warning: run {name} cannot start unless something changes: {}", reason.text));
        }
    }
}

/// Fails a dry run if the job's image would be built from a folder that does not exist. The server would notice that
/// only after an upload.
pub(crate) fn check_build_folder(job: &CommandJob, folder: &Path) -> Result<(), CliError> {
    let build = job.local_paths(folder).into_iter().find(|local| local.role == LocalPathRole::Build);
    match build.map(|build| job.check_local_path(&build)) {
        Some(Err(missing)) => Err(CliError::Spec(vec![missing])),
        _ => Ok(()),
    }
}

/// Returns a warning for each key of `job` that has no effect. `as_read` holds the warnings from before the options
/// were applied. They are preferred, because applying options loses the positions in the job file.
pub(crate) fn keys_without_effect(as_read: &[SpecError], job: &CommandJob) -> Vec<SpecError> {
    let at_its_line = |found: SpecError| {
        let as_read = as_read.iter().find(|earlier| earlier.place().key == found.place().key);
        as_read.cloned().unwrap_or(found)
    };
    ignored(job).into_iter().map(at_its_line).collect()
}

/// Prints warnings about keys that have no effect.
pub(crate) fn warn_about_keys(keys: &[SpecError]) {
    keys.iter().for_each(|key| note(format_args!("warning: {key}")));
}

fn warnings(status: &StatusView) -> Vec<String> {
    let draining = status.draining.then(|| {
        "warning: the server is draining and starts no runs now; the run waits until `tidegate resume`"
            .to_owned()
    });
    let standby =
        status.standby.then(|| format!("warning: {}", tidegate_console::wait_reason::describe_standby()));
    draining.into_iter().chain(standby).collect()
}

/// Returns a warning if runs have booked more vCPUs on the machine of `tidegate up` than the machine has.
pub fn describe_overbooking(status: &StatusView) -> Option<String> {
    let machine = status.this_machine.as_ref().filter(|machine| machine.booked_vcpu > machine.vcpu.into())?;
    Some(format!(
        "runs count on {} vCPU, and it has {}; runs that all name `--cpus N` wait for free cores",
        machine.booked_vcpu, machine.vcpu
    ))
}

/// Formats the settings that a run inherits from its pool's defaults.
pub fn format_defaults(details: &RunDetails) -> String {
    details.defaults.iter().map(|(key, value)| format!("{key} {value}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::with_changes;
    use tidegate_spec::{Document, read_str};

    #[test]
    fn ignored_key_warnings_keep_line_numbers_after_job_changes() {
        let text = "command: x\nenvironment:\n  image: i\n  datastore: d\n";
        let Ok(Document::Command(job)) = read_str(text, "f.yml", ".") else { panic!("a job") };
        let changed = |job: &CommandJob, keys: &[&str]| {
            let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
            with_changes(job, &keys).unwrap()
        };
        let as_read = ignored(&job);
        let found = keys_without_effect(&as_read, &changed(&job, &["command=y"]));
        assert!(
            matches!(&found[..], [one] if one.to_string().starts_with("f.yml:4:3: environment.datastore: "))
        );
        assert!(keys_without_effect(&as_read, &changed(&job, &["environment.datastore=null"])).is_empty());
    }
}
