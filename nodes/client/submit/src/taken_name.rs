//! Handles a submission whose name is already taken by a run: determines whether it is the same job, and reports the
//! differences if not.

use serde_json::{Value, json};
use std::collections::BTreeSet;
use tidegate_api::{RunDetails, SubmitRequest};
use tidegate_client::{Client, ClientError};
use tidegate_console::error::CliError;
use tidegate_console::run_files::starting::fetch_tree;
use tidegate_spec::{JOB_KEYS, PipelineDocument, recorded};

const MAX_NAMED_FILES: usize = 5;

/// Sends `request` with `call`, and compares the jobs on a name conflict. The existing run counts as the same run if
/// only the [`recorded`] properties differ.
pub(crate) fn send_or_compare<T>(
    client: &Client,
    request: &SubmitRequest,
    call: impl Fn(&SubmitRequest) -> Result<T, ClientError>,
) -> Result<T, CliError> {
    let mut problem = match call(request) {
        Err(ClientError::Refused(problem)) if problem.word() == "name-conflict" => problem,
        response => return Ok(response?),
    };
    let Some(known) = request.name.as_ref().and_then(|name| client.run(name, None).ok()) else {
        return Err(CliError::Refused(problem));
    };
    let job = with_record_of(&known, request.job.clone());
    if job != request.job
        && let Ok(response) = call(&SubmitRequest { job: job.clone(), ..request.clone() })
    {
        return Ok(response);
    }
    // Skip the comparison for pipelines, because the stored job of a pipeline does not include its steps.
    let is_pipeline = PipelineDocument::is_pipeline(&job) || PipelineDocument::is_pipeline(&known.job);
    let differences = if is_pipeline { Vec::new() } else { differences(client, &known, request, job) };
    if !differences.is_empty() {
        problem.detail = format!("{}. What differs: {}", problem.detail, differences.join(", "));
    }
    Err(CliError::Refused(problem))
}

fn with_record_of(known: &RunDetails, mut job: Value) -> Value {
    let mut properties = job["properties"].as_object().cloned().unwrap_or_default();
    properties.retain(|name, _| !recorded::ALL.contains(&name.as_str()));
    let of_known = recorded::ALL.map(|name| Some((name.to_owned(), json!(known.properties.get(name)?))));
    properties.extend(of_known.into_iter().flatten());
    if job.get("properties").is_some() || !properties.is_empty() {
        job["properties"] = properties.into();
    }
    job
}

fn differences(client: &Client, known: &RunDetails, request: &SubmitRequest, mut job: Value) -> Vec<String> {
    if let Some(experiment) = &request.experiment {
        job["experiment_name"] = json!(experiment);
    }
    let mut known_job = known.job.clone();
    for job in [&mut known_job, &mut job] {
        JOB_KEYS.remove_from(job, |key| !key.effect.is_stored());
    }
    let mut keys = Vec::new();
    different_keys(&known_job, &job, "", &mut keys);
    if known.gang.is_none()
        && job["tidegate"]["array"].is_null()
        && known.summary.count != request.count.unwrap_or(1)
    {
        keys.push("the number of elements".to_owned());
    }
    // Report environment keys only if nothing else differs. The server expands the environment, so its keys may differ
    // even when it is the same.
    let is_environment = |key: &String| key.split('.').next() == Some("environment");
    if !keys.iter().all(is_environment) {
        keys.retain(|key| !is_environment(key));
    }
    if let Some(code) = keys.iter_mut().find(|key| *key == "code")
        && let Some((before, now)) =
            fetch_tree(client, &known.job["code"]).zip(fetch_tree(client, &job["code"]))
    {
        let paths = before.entries().iter().chain(now.entries()).map(|entry| entry.path.as_str());
        let changed: BTreeSet<&str> = paths.filter(|path| before.get(path) != now.get(path)).collect();
        let more = if changed.len() > MAX_NAMED_FILES { ", and more" } else { "" };
        *code = format!(
            "code ({}{more})",
            changed.into_iter().take(MAX_NAMED_FILES).collect::<Vec<_>>().join(", ")
        );
    }
    keys
}

fn different_keys(one: &Value, other: &Value, at: &str, found: &mut Vec<String>) {
    if [one, other].iter().all(|value| value.is_object() || value.is_null()) {
        let maps = [one, other].into_iter().filter_map(Value::as_object);
        for key in maps.flat_map(|map| map.keys()).collect::<BTreeSet<_>>() {
            different_keys(&one[key], &other[key], &format!("{at}{key}."), found);
        }
    } else if one != other {
        found.push(at.trim_end_matches('.').to_owned());
    }
}
