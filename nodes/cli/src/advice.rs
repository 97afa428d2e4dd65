//! Advises how to go on with a run that has failed, according to how it ended.
//!
//! A larger limit is advised only after the server has confirmed, in a dry run, that it would accept it.

use crate::checkpoint::is_session;
use crate::commands::run::show::time_limit;
use crate::failures::fetch_failures;
use crate::table::{count, size};
use serde_json::{Value, json};
use tidegate_api::{RunDetails, RunState, SubmitRequest};
use tidegate_client::{Client, ClientError};
use tidegate_spec::changes::set;

/// The raises of a limit that are tried, in percent of the present one.
const RAISES: [u64; 3] = [200, 150, 125];
/// The number of causes of failed elements that are examined.
const MAX_CAUSES: usize = 5;

/// Returns the advice for a failed `run`, one sentence for each way to go on.
pub(crate) fn build_advice(client: &Client, run: &RunDetails) -> Vec<String> {
    if run.summary.state != RunState::Failed || run.summary.steps.is_some() {
        return Vec::new();
    }
    // Errors only shorten the advice, so that they cannot hide the run's result.
    let client = &client.clone().without_retries();
    let name = &run.summary.name;
    let failed = fetch_failed_elements(client, run);
    let attempts = || failed.iter().filter_map(|element| element.attempts.last());
    let exceeded_memory = attempts().find_map(|attempt| {
        let peak = attempt.max_rss_mib.unwrap_or_default().ceil() as u64;
        attempt.exceeded_memory_mib.map(|limit| if limit > 0 { limit } else { peak })
    });

    let mut advice = Vec::new();
    // `run continue` does not take sessions.
    let exceeded_memory = if is_session(run) { None } else { exceeded_memory };
    advice.extend(exceeded_memory.map(|mib| advise_on_memory(client, run, mib)));
    if attempts().any(|attempt| attempt.timed_out) {
        advice.extend(advise_on_time(client, run));
    }

    if is_session(run) {
        advice.extend(describe_session_files(client, run));
        return advice;
    }
    let element = failed.first().map(|first| first.element);
    if let Some(kept) = client.outputs(name, element).ok().and_then(|list| list.checkpoint) {
        let target = format!("{name}{}", client.workspace_option());
        let resume = if advice.is_empty() {
            format!(
                "`tidegate run retry {target}` resumes from it, `tidegate run continue {target}` also takes changes, and "
            )
        } else {
            "that command resumes from it, and ".to_owned()
        };
        advice.push(format!(
            "its checkpoint is kept ({}, {}): {resume}`tidegate run download {target} --checkpoint` fetches it",
            count(kept.files as usize, "file"),
            size(kept.bytes)
        ));
    } else if run.job["tidegate"]["checkpoints"].is_array()
        && let Some(origin) = crate::checkpoint::describe_origin(run)
    {
        advice.push(format!(
            "it continues {origin}; `tidegate run continue {name}{}` loses none of that, and takes changes",
            client.workspace_option()
        ));
    }
    advice
}

/// Says where the files of an ended session are, and how to go on with them.
fn describe_session_files(client: &Client, run: &RunDetails) -> Option<String> {
    let name = &run.summary.name;
    let again = format!("tidegate submit --like {name}{}", client.workspace_option());
    if run.job["tidegate"]["home"] == true {
        return Some(format!("its files are in the home, where `{again}` starts a new session"));
    }
    let kept = client.outputs(name, None).ok()?.checkpoint?;
    Some(format!(
        "its files are kept ({}, {}): `{again} --from-checkpoint {name}` starts a new session with them",
        count(kept.files as usize, "file"),
        size(kept.bytes)
    ))
}

/// Returns the details of one element for each of the most common causes of failure.
fn fetch_failed_elements(client: &Client, run: &RunDetails) -> Vec<RunDetails> {
    if run.summary.count == 1 {
        return vec![run.clone()];
    }
    let name = &run.summary.name;
    let groups = fetch_failures(client, name).unwrap_or_default();
    let elements = groups.iter().take(MAX_CAUSES).filter_map(|group| group.elements.first());
    elements.filter_map(|element| client.run(name, Some(*element)).ok()).collect()
}

fn describe_subject(run: &RunDetails) -> &'static str {
    if run.summary.count > 1 && run.gang.is_none() { "the failed elements" } else { "it" }
}

fn advise_on_memory(client: &Client, run: &RunDetails, mib: u64) -> String {
    let summary = &run.summary;
    let format_memory =
        |mib: u64| if mib.is_multiple_of(1024) { format!("{}Gi", mib / 1024) } else { format!("{mib}Mi") };
    let command = format!("tidegate run continue {}{}", summary.name, client.workspace_option());
    match find_raise(client, run, "resources.memory", mib, &|mib| json!(format_memory(mib))) {
        Some(more) => format!(
            "`{command} --memory {}` runs {} with more memory",
            format_memory(more),
            describe_subject(run)
        ),
        None => format!(
            "pool {} gives a run no more memory; add `--pool` with a larger one, or `--` and a command that needs less, \
             to `{command}`",
            summary.pool
        ),
    }
}

fn advise_on_time(client: &Client, run: &RunDetails) -> Option<String> {
    let target = format!("{}{}", run.summary.name, client.workspace_option());
    let subject = describe_subject(run);
    Some(
        match find_raise(client, run, "limits.timeout", time_limit(run)? as u64, &|seconds| json!(seconds)) {
            Some(more) => format!(
                "`tidegate run retry {target} --time {}` runs {subject} with more time; `tidegate run set {target} time=TIME` \
             only changes the limit",
                format_time(more)
            ),
            None => format!(
                "pool {} gives a run no more time; `tidegate run retry {target}` runs {subject} for as long again",
                run.summary.pool
            ),
        },
    )
}

/// Returns the largest raise of the `present` value of `key` with which the server would accept the job of `run`.
fn find_raise(
    client: &Client,
    run: &RunDetails,
    key: &str,
    present: u64,
    to_json: &dyn Fn(u64) -> Value,
) -> Option<u64> {
    let copy = client.job_copy(&run.summary.name).ok();
    let is_refused = |value: u64| -> Option<bool> {
        let mut job = copy.as_ref()?.job.clone();
        set(&mut job, "tidegate.after", json!([])).ok()?;
        set(&mut job, key, to_json(value)).ok()?;
        let request =
            SubmitRequest { name: None, job, count: None, experiment: None, workspace: client.workspace() };
        // Other refusals, such as that of a viewer, say nothing about the limit.
        Some(
            matches!(client.dry_run(&request), Err(ClientError::Refused(problem)) if ![401, 403, 404, 429].contains(&problem.status)),
        )
    };
    let mut raises = RAISES.iter().map(|percent| present.saturating_mul(*percent).div_ceil(100));
    let accepted = raises.find(|value| *value > present && is_refused(*value) != Some(true));
    // If the job is refused even as it is, the limit is not the reason.
    accepted.or_else(|| (is_refused(present) == Some(true) && present > 0).then(|| present.saturating_mul(2)))
}

fn format_time(seconds: u64) -> String {
    let units = [(86_400, 'd'), (3600, 'h'), (60, 'm')];
    let (length, unit) =
        units.into_iter().find(|(length, _)| seconds.is_multiple_of(*length)).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / length)
}
