//! Formats endpoints as text for people.

use tidegate_api::{DeploymentState, DeploymentStatus, EndpointStatus};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_console::table::{between, pairs, table};

pub(super) fn list(all: &[EndpointStatus]) -> String {
    let mut rows = Vec::new();
    for endpoint in all {
        if endpoint.deployments.is_empty() {
            rows.push(std::array::from_fn(|at| if at == 0 { endpoint.name.clone() } else { String::new() }));
        }
        rows.extend(endpoint.deployments.iter().map(|deployment| row(endpoint, deployment)));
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

fn row(endpoint: &EndpointStatus, deployment: &DeploymentStatus) -> [String; 8] {
    let mirror = endpoint.mirror_traffic.get(&deployment.name).map(|share| format!(", {share}% mirrored"));
    let min = deployment.min_instances;
    let max = deployment.max_instances;
    [
        endpoint.name.clone(),
        deployment.name.clone(),
        format!("{:?}", deployment.state),
        format!("{}%{}", endpoint.traffic.get(&deployment.name).unwrap_or(&0), mirror.unwrap_or_default()),
        deployment.instances.iter().filter(|instance| instance.state == "Ready").count().to_string(),
        if min == max { min.to_string() } else { format!("{min}-{max}") },
        format_model(deployment),
        endpoint.owner.clone(),
    ]
}

/// Formats the model that answers, and the one that is meant to replace it.
fn format_model(deployment: &DeploymentStatus) -> String {
    let model = deployment.model.clone().unwrap_or_default();
    match &deployment.pending_model {
        None => model,
        Some(pending) if deployment.state == DeploymentState::Failed => {
            format!("{model} ({pending} has failed)")
        }
        Some(pending) => format!("{model} ({pending} is starting)"),
    }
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
        let instances = endpoint.deployments.iter().flat_map(|deployment| &deployment.instances);
        let rows = instances.map(|instance| {
            let remark = match instance.state.as_str() {
                "NotResponding" => "it fails its readiness probe, or cannot be reached",
                _ if !instance.latest => "earlier version",
                _ => "",
            };
            [
                instance.run.clone(),
                instance.state.clone(),
                instance.open_requests.to_string(),
                remark.to_owned(),
            ]
        });
        let rows: Vec<_> = rows.collect();
        if !rows.is_empty() {
            parts.push(table(["INSTANCE", "STATE", "REQUESTS", "NOTE"], rows));
        }
        for deployment in &endpoint.deployments {
            let failure = deployment.failure.as_ref().map(|failure| {
                let log = failure.run.as_ref().map(|run| format!("; see `tidegate run logs {run}`"));
                let when = failure.at.as_ref().map(|at| format!("{} ago, ", between(Some(at), None)));
                format!("{}{}{}", when.unwrap_or_default(), failure.reason, log.unwrap_or_default())
            });
            let data = deployment
                .collected_data
                .as_ref()
                .map(|data| format!("collects into `azureml:{data}@latest`"));
            let notes = failure.into_iter().chain(explain_wait(endpoint, deployment, client)).chain(data);
            parts.extend(notes.map(|text| format!("{}: {text}", deployment.name)));
        }
        parts.join("\n\n")
    })
}

/// Explains why an instance of `deployment` has no node, and which instances hold capacity that it may need. Returns
/// `None` if no instance is queued, or the reason is unknown.
pub(super) fn explain_wait(
    endpoint: &EndpointStatus,
    deployment: &DeploymentStatus,
    client: &Client,
) -> Option<String> {
    let queued = deployment.instances.iter().find(|instance| instance.state == "Queued")?;
    let reasons: Vec<String> =
        client.wait_reasons(&queued.run).ok()?.advice.reasons.into_iter().map(|reason| reason.text).collect();
    if reasons.is_empty() {
        return None;
    }
    let mut text = format!("an instance waits: {}", reasons.join("; "));
    let holders = endpoint
        .deployments
        .iter()
        .filter(|other| other.instances.iter().any(|instance| instance.state == "Ready"));
    let holders: Vec<&str> = holders.map(|holder| holder.name.as_str()).collect();
    if !holders.is_empty() {
        text += &format!(". Instances of {} hold room meanwhile", holders.join(" and "));
    }
    if deployment.instances.iter().any(|instance| !instance.latest) {
        text += "; `deploy --in-place`, or `tidegate: {max_surge: 0}` in a file, replaces them in place, with a gap";
    }
    Some(text)
}
