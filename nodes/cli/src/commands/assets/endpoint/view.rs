//! Endpoints as text for people.

use crate::error::CliError;
use crate::output::OutputFormat;
use crate::table::{between, pairs, table};
use tidegate_api::{DeploymentStatus, EndpointStatus};
use tidegate_client::Client;

pub(super) fn list(all: &[EndpointStatus]) -> String {
    let mut rows = Vec::new();
    for endpoint in all {
        if endpoint.deployments.is_empty() {
            rows.push(std::array::from_fn(|at| if at == 0 { endpoint.name.clone() } else { String::new() }));
        }
        rows.extend(endpoint.deployments.iter().map(|it| row(endpoint, it)));
    }
    let mut text =
        table(["ENDPOINT", "DEPLOYMENT", "STATE", "TRAFFIC", "READY", "SCALE", "MODEL", "OWNER"], rows);
    for endpoint in all {
        let of_deployments = endpoint.deployments.iter().flat_map(|deployment| &deployment.warnings);
        text.extend(
            endpoint.warnings.iter().chain(of_deployments).map(|warning| format!("\nwarning: {warning}")),
        );
    }
    text
}

fn row(endpoint: &EndpointStatus, it: &DeploymentStatus) -> [String; 8] {
    let mirror = endpoint.mirror_traffic.get(&it.name).map(|share| format!(", {share}% mirrored"));
    let (min, max) = (it.min_instances, it.max_instances);
    [
        endpoint.name.clone(),
        it.name.clone(),
        format!("{:?}", it.state),
        format!("{}%{}", endpoint.traffic.get(&it.name).unwrap_or(&0), mirror.unwrap_or_default()),
        it.instances.iter().filter(|it| it.state == "Ready").count().to_string(),
        if min == max { min.to_string() } else { format!("{min}-{max}") },
        it.model.clone().unwrap_or_default(),
        endpoint.owner.clone(),
    ]
}

pub(super) fn deployment(endpoint: &EndpointStatus, name: &str) -> String {
    let fields = ["endpoint", "name", "state", "traffic", "ready", "scale", "model", "owner"];
    let named = || endpoint.deployments.iter().filter(|deployment| deployment.name == name);
    let values = named().flat_map(|deployment| row(endpoint, deployment));
    let warnings =
        named().flat_map(|deployment| &deployment.warnings).map(|warning| ("warning", Some(warning.clone())));
    pairs(fields.into_iter().zip(values.map(Some)).chain(warnings))
}

pub(super) fn show(endpoint: &EndpointStatus, format: OutputFormat, client: &Client) -> Result<(), CliError> {
    format.print(endpoint, |endpoint| {
        let keys = match endpoint.keys.join(", ") {
            _ if !endpoint.takes_keys => "only the tokens of users".to_owned(),
            ids if ids.is_empty() => format!("none; `tidegate endpoint key {}` makes one", endpoint.name),
            ids => ids,
        };
        let mut parts =
            vec![format!("address  {}{}\nkeys     {keys}", client.current_server(), endpoint.scoring_path)];
        parts[0] += &format!(
            "\nopenai   /serve/{}/v1 with the model {}, if its server has that API",
            endpoint.workspace, endpoint.name
        );
        parts.push(list(std::slice::from_ref(endpoint)));
        let instances = endpoint.deployments.iter().flat_map(|it| &it.instances);
        let rows = instances.map(|it| {
            let remark = match it.state.as_str() {
                "NotResponding" => "it fails its readiness probe, or cannot be reached",
                _ if !it.latest => "earlier version",
                _ => "",
            };
            [it.run.clone(), it.state.clone(), it.open_requests.to_string(), remark.to_owned()]
        });
        let rows: Vec<_> = rows.collect();
        if !rows.is_empty() {
            parts.push(table(["INSTANCE", "STATE", "REQUESTS", "NOTE"], rows));
        }
        for it in &endpoint.deployments {
            let failure = it.failure.as_ref().map(|failure| {
                let log = failure.run.as_ref().map(|run| format!("; see `tidegate run logs {run}`"));
                let when = failure.at.as_ref().map(|at| format!("{} ago, ", between(Some(at), None)));
                format!("{}{}{}", when.unwrap_or_default(), failure.reason, log.unwrap_or_default())
            });
            let data =
                it.collected_data.as_ref().map(|data| format!("collects into `azureml:{data}@latest`"));
            let notes = failure.into_iter().chain(waiting(endpoint, it, client)).chain(data);
            parts.extend(notes.map(|text| format!("{}: {text}", it.name)));
        }
        parts.join("\n\n")
    })
}

/// Why an instance has no node, and which instances hold room that it may need.
pub(super) fn waiting(endpoint: &EndpointStatus, it: &DeploymentStatus, client: &Client) -> Option<String> {
    let queued = it.instances.iter().find(|it| it.state == "Queued")?;
    let reasons: Vec<String> =
        client.explain_run(&queued.run).ok()?.advice.reasons.into_iter().map(|it| it.text).collect();
    let mut text = format!("an instance waits: {}", Some(reasons.join("; ")).filter(|it| !it.is_empty())?);
    let holders = endpoint.deployments.iter().filter(|it| it.instances.iter().any(|it| it.state == "Ready"));
    let holders: Vec<&str> = holders.map(|it| it.name.as_str()).collect();
    if !holders.is_empty() {
        text += &format!(". Instances of {} hold room meanwhile", holders.join(" and "));
    }
    if it.instances.iter().any(|it| !it.latest) {
        text += "; `deploy --in-place`, or `tidegate: {max_surge: 0}` in a file, replaces them in place, with a gap";
    }
    Some(text)
}
