//! Shows endpoints with their deployments and instances, to people and to Prometheus.

use crate::app::App;
use crate::problem::{ApiError, ApiResult};
use crate::routes::parameters::WorkspaceQuery;
use crate::serving::proxy::SERVED_PATH;
use actix_web::{HttpResponse, get, web};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use tidegate_api::{
    BlockageSubject, DeploymentState, DeploymentStatus, EndpointStatus, InstanceView, Page, RollbackTarget,
};
use tidegate_reconcile::serving::meters::{LATENCY_BOUNDS, RequestCounts, is_error};
use tidegate_reconcile::serving::stored::{DeploymentVersion, StoredEndpoint};
use tidegate_reconcile::serving::table::{RoutedDeployment, RoutedInstance, RoutingTable};
use tidegate_scheduler::Refusal;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::serving::InstancePhase;

/// The Prometheus metric families of endpoints. Each has its name after `tidegate_endpoint_`, its type and its help
/// text.
const FAMILIES: [(&str, &str, &str); 7] = [
    ("requests_total", "counter", "Number of requests that this controller has answered, by HTTP status."),
    ("errors_total", "counter", "Number of requests answered with HTTP status 429, or 500 and above."),
    ("latency_seconds", "histogram", "Time until the response started, in seconds."),
    ("cold_start_seconds", "summary", "Time that requests waited while no instance was ready, in seconds."),
    ("waiting_requests", "gauge", "Number of requests at this controller that are waiting for an instance."),
    ("ready_instances", "gauge", "Number of instances that are ready for requests from this controller."),
    ("dropped_samples_total", "counter", "Number of sampled requests that were dropped for lack of space."),
];

/// Lists the endpoints of a workspace with their deployments and instances.
#[utoipa::path(operation_id = "list_endpoint_statuses", tag = "endpoints", params(WorkspaceQuery), responses(
    (status = 200, description = "All endpoints of the workspace.", body = Page<EndpointStatus>),
))]
#[get("/api/v1/endpoints:status")]
pub(crate) async fn list(app: web::Data<App>, scope: web::Query<WorkspaceQuery>) -> ApiResult {
    let table = app.serving.refresh(&app.controller).await?;
    let workspace = scope.name();
    let all = table.endpoints.values().filter(|routed| routed.stored.key.workspace == workspace);
    Ok(HttpResponse::Ok()
        .json(Page::whole(all.map(|routed| endpoint(&app, &table, &routed.stored)).collect())))
}

/// Shows an endpoint with its deployments and instances.
#[utoipa::path(operation_id = "get_endpoint_status", tag = "endpoints",
    params(("name" = String, Path, description = "The name of the endpoint."), WorkspaceQuery), responses(
    (status = 200, description = "The endpoint.", body = EndpointStatus),
))]
#[get("/api/v1/endpoints/{name}/status")]
pub(crate) async fn show(
    app: web::Data<App>,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    respond_with_status(&app, &scope, &name).await
}

pub(super) async fn respond_with_status(app: &App, scope: &WorkspaceQuery, name: &str) -> ApiResult {
    let table = app.serving.refresh(&app.controller).await?;
    let key = AssetKey::new(&scope.name(), AssetKind::ENDPOINT, name);
    if let Some(why) = table.unreadable.get(&key) {
        return Err(ApiError::new(404, "unknown-asset", "There is no such asset", why));
    }
    let found = table.endpoints.get(&key).ok_or_else(|| Refusal::unknown_asset(&key, None))?;
    Ok(HttpResponse::Ok().json(endpoint(app, &table, &found.stored)))
}

fn endpoint(app: &App, table: &RoutingTable, stored: &StoredEndpoint) -> EndpointStatus {
    let AssetKey { workspace, name, .. } = stored.key.clone();
    EndpointStatus {
        scoring_path: format!("{SERVED_PATH}{workspace}/{name}/score"),
        name,
        workspace,
        owner: stored.owner.clone(),
        takes_keys: stored.spec.takes_keys,
        keys: stored.key_ids().map(str::to_owned).collect(),
        traffic: stored.traffic.clone(),
        mirror_traffic: stored.mirror.clone(),
        deployments: table.endpoint_deployments(stored).map(|routed| deployment(app, routed)).collect(),
        warnings: table.describe_unreadable(stored),
    }
}

fn deployment(app: &App, routed: &RoutedDeployment) -> DeploymentStatus {
    let stored = &routed.stored;
    let counts = routed.meter.counts().clone();
    let instance = |instance: &RoutedInstance| {
        let was_ready = instance.link.as_ref().is_some_and(|link| link.was_ready());
        Some(InstanceView {
            run: instance.name.clone(),
            state: match instance.phase()? {
                InstancePhase::Starting if was_ready => "NotResponding".to_owned(),
                phase => format!("{phase:?}"),
            },
            latest: instance.build == stored.latest().build,
            model: stored.version_of(Some(instance.build)).and_then(DeploymentVersion::model),
            open_requests: instance.link.as_ref().map_or(0, |link| link.report().open),
        })
    };
    let serving = stored.serving();
    let model = find_answering(routed).model();
    let mut warnings = app.controller.blockage_warnings(&BlockageSubject::asset(&stored.key));
    warnings.extend(shared_node_warning(routed));
    DeploymentStatus {
        name: stored.name.clone(),
        state: state(routed),
        pending_model: stored.latest().model().filter(|latest| Some(latest) != model.as_ref()),
        model,
        rollback: stored
            .previous()
            .map(|previous| RollbackTarget { version: previous.version.clone(), model: previous.model() }),
        min_instances: serving.spec.scale.min,
        max_instances: serving.spec.scale.max,
        instances: routed.instances.iter().filter_map(instance).collect(),
        last_run: stored.ledger.last_run.clone(),
        failure: stored.ledger.failure.clone(),
        collected_data: stored.collected_data(),
        requests: counts.total(),
        errors: errors(&counts),
        mean_latency_micros: counts.latency.as_micros() as u64 / counts.total().max(1),
        waiting: routed.meter.waiting.load(Ordering::Relaxed),
        warnings,
    }
}

/// Returns the newest version that has a ready instance, or else the one that the next request would start.
fn find_answering(routed: &RoutedDeployment) -> &DeploymentVersion {
    let is_ready = |version: &&DeploymentVersion| {
        let mut own = routed.instances.iter().filter(|instance| instance.build == version.build);
        own.any(|instance| instance.phase() == Some(InstancePhase::Ready))
    };
    routed.stored.versions.iter().find(is_ready).unwrap_or_else(|| routed.stored.serving())
}

/// Returns a warning if all instances of `deployment` share one node although its minimum is several instances, which
/// is meant to survive the loss of a node.
fn shared_node_warning(deployment: &RoutedDeployment) -> Option<String> {
    let stored = &deployment.stored;
    let spec = &stored.serving().spec;
    let node = deployment.ready().next()?.node;
    let is_shared =
        state(deployment) == DeploymentState::Ready && deployment.ready().all(|link| link.node == node);
    (is_shared && spec.spreads && spec.scale.min > 1).then(|| {
        format!("all instances of {} share node n{}, and would stop with it; no other node was available when they started", stored.key.name, node.0)
    })
}

fn state(routed: &RoutedDeployment) -> DeploymentState {
    let stored = &routed.stored;
    let latest = routed.stored.latest();
    let live = || routed.instances.iter().filter(|instance| instance.phase() > Some(InstancePhase::Stopping));
    let ready = live().filter(|instance| instance.phase() == Some(InstancePhase::Ready)).count() as u32;
    let scale = latest.spec.scale;
    let is_proven = stored.ledger.proven == Some(latest.build);
    if stored.is_deleted() {
        DeploymentState::Deleting
    } else if stored.is_rejected() || ready == 0 && stored.ledger.failures > 2 && scale.min > 0 {
        DeploymentState::Failed
    } else if live().any(|instance| instance.build != latest.build) {
        DeploymentState::Updating
    } else if live().next().is_none() && (scale.max == 0 || scale.min == 0 && is_proven) {
        DeploymentState::Idle
    } else if ready < scale.min.max(1) || !is_proven {
        DeploymentState::Starting
    } else {
        DeploymentState::Ready
    }
}

/// Formats the metrics of endpoints in the text format of Prometheus. The names in the labels need no escaping.
pub(crate) fn metrics(table: &RoutingTable) -> String {
    let labels = |key: &AssetKey, deployment: &str| {
        format!("workspace=\"{}\",endpoint=\"{}\",deployment=\"{deployment}\"", key.workspace, key.name)
    };
    let mut lines: BTreeMap<&'static str, String> = BTreeMap::new();
    let mut add = |family: &'static str, suffix: &str, labels: &str, value: f64| {
        debug_assert!(FAMILIES.iter().any(|(known, ..)| *known == family), "{family}");
        let line = format!("tidegate_endpoint_{family}{suffix}{{{labels}}} {value}\n");
        lines.entry(family).or_default().push_str(&line);
    };
    let refused = table.endpoints.iter().map(|(key, routed)| (labels(key, ""), &routed.meter, None));
    let served = table
        .deployments
        .values()
        .map(|routed| (labels(&routed.stored.endpoint, &routed.stored.name), &routed.meter, Some(routed)));
    for (labels, meter, deployment) in refused.chain(served) {
        let counts = meter.counts().clone();
        let RequestCounts { by_status, within, latency, cold, dropped_samples, .. } = &counts;
        by_status.iter().for_each(|(status, count)| {
            add("requests_total", "", &format!("{labels},status=\"{status}\""), *count as f64)
        });
        add("errors_total", "", &labels, errors(&counts) as f64);
        let Some(deployment) = deployment else { continue };
        for (bound, count) in LATENCY_BOUNDS
            .iter()
            .map(f64::to_string)
            .zip(*within)
            .chain([("+Inf".to_owned(), counts.total())])
        {
            add("latency_seconds", "_bucket", &format!("{labels},le=\"{bound}\""), count as f64);
        }
        for (family, sum, count) in
            [("latency_seconds", *latency, counts.total()), ("cold_start_seconds", cold.1, cold.0)]
        {
            add(family, "_sum", &labels, sum.as_secs_f64());
            add(family, "_count", &labels, count as f64);
        }
        add("waiting_requests", "", &labels, meter.waiting.load(Ordering::Relaxed).into());
        add("ready_instances", "", &labels, deployment.ready().count() as f64);
        add("dropped_samples_total", "", &labels, *dropped_samples as f64);
    }
    let families = FAMILIES.iter().filter_map(|family| Some((family, lines.get(family.0)?)));
    families
        .map(|((name, kind, help), lines)| {
            format!("# HELP tidegate_endpoint_{name} {help}\n# TYPE tidegate_endpoint_{name} {kind}\n{lines}")
        })
        .collect()
}

fn errors(counts: &RequestCounts) -> u64 {
    let failed = counts.by_status.iter().filter(|(status, _)| is_error(**status));
    failed.map(|(_, count)| count).sum()
}
