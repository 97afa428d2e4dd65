//! The features that endpoints and deployments have beyond other assets: an owner, traffic, keys, and a deletion that
//! waits for open requests.

pub(crate) mod apply;
pub(crate) mod change;
pub(crate) mod example;
pub(crate) mod rollback;
pub(crate) mod series;
pub(crate) mod status;

use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiResult, bad_spec, not_found};
use crate::routes::parameters::WorkspaceQuery;
use crate::serving::proxy::KEY_PREFIX;
use actix_web::{HttpResponse, delete, post, web};
use apply::{build_traffic_labels, conflict, label, load_owned};
use data_encoding::HEXLOWER;
use serde_json::json;
use tidegate_api::{EndpointKey, EndpointStatus, TrafficChange};
use tidegate_reconcile::assets::command;
use tidegate_reconcile::serving::stored::{DELETED, KEY, MIRROR, StoredEndpoint};
use tidegate_scheduler::Refusal;
use tidegate_scheduler::access::principal;
use tidegate_scheduler::asset::KEY_HOLDERS;
use tidegate_scheduler::command::AssetChange;
use tidegate_spec::EndpointSpec;
use tidegate_store::Digest;

const MAX_KEYS: usize = 100;

/// Sets how an endpoint's requests are split among its deployments, and which deployments receive copies.
#[utoipa::path(operation_id = "set_endpoint_traffic", tag = "endpoints", request_body = TrafficChange,
    params(("name" = String, Path, description = "The name of the endpoint."), WorkspaceQuery), responses(
    (status = 200, description = "The endpoint after the change.", body = EndpointStatus),
))]
#[post("/api/v1/endpoints/{name}/traffic")]
pub(crate) async fn set_traffic(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<TrafficChange>,
) -> ApiResult {
    let (table, endpoint) = load_owned(&app, &caller, &scope.name(), &name).await?;
    let spec =
        EndpointSpec::from_json(&json!(wanted.into_inner().0)).map_err(|error| bad_spec("", &[error]))?;
    let labels = build_traffic_labels(&spec, &table, Some(&endpoint), false)?;
    app.execute(&caller, key, command(endpoint.key.clone(), AssetChange::Label { version: None, labels }))
        .await?;
    if let Some(change) = drop_needless_mirror(&spec, &endpoint) {
        app.execute(&caller, key.part(1), command(endpoint.key.clone(), change)).await?;
    }
    status::respond_with_status(&app, &scope, &name).await
}

/// Returns the change that ends the mirroring to a deployment which gets all traffic, and so would get no copy.
fn drop_needless_mirror(wanted: &EndpointSpec, endpoint: &StoredEndpoint) -> Option<AssetChange> {
    let traffic = wanted.traffic.as_ref().filter(|_| wanted.mirror_traffic.is_none())?;
    let mut mirror = endpoint.mirror.clone();
    mirror.retain(|name, _| traffic.get(name) != Some(&100));
    (mirror != endpoint.mirror).then(|| label(MIRROR, Some(json!(mirror).to_string())))
}

/// Creates a key for an endpoint. The key is returned only once, and earlier keys remain valid. It is revoked when you
/// are deleted as a user.
#[utoipa::path(operation_id = "create_endpoint_key", tag = "endpoints",
    params(("name" = String, Path, description = "The name of the endpoint."), WorkspaceQuery), responses(
    (status = 201, description = "The new key.", body = EndpointKey),
))]
#[post("/api/v1/endpoints/{name}/keys")]
pub(crate) async fn create_key(
    app: web::Data<App>,
    caller: Caller,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (_, endpoint) = load_owned(&app, &caller, &scope.name(), &name).await?;
    if !endpoint.spec.takes_keys {
        return Err(conflict(format!(
            "endpoint {name} takes the tokens of users; apply it with `auth_mode: key` first"
        )));
    }
    if endpoint.key_ids().count() >= MAX_KEYS {
        return Err(conflict(format!(
            "endpoint {name} has {MAX_KEYS} keys; `tidegate endpoint revoke {name} ID` makes room"
        )));
    }
    let id = HEXLOWER.encode(&rand::random::<[u8; 4]>());
    let key = format!("{KEY_PREFIX}{id}_{}", HEXLOWER.encode(&rand::random::<[u8; 20]>()));
    let change = label_key(&id, Some((&key, &[principal::user_of(caller.user())])));
    // Use no idempotency key, because a retried request generates a different secret, which must be stored too.
    app.controller
        .execute_on_leader(None, command(endpoint.key.clone(), change).requested_by(caller.requester()))
        .await?;
    app.serving.refresh(&app.controller).await?;
    Ok(HttpResponse::Created().json(EndpointKey { id, key }))
}

/// Returns the change that stores the key `id` with the users who have received it, or revokes it.
pub(crate) fn label_key(id: &str, issued: Option<(&str, &[&str])>) -> AssetChange {
    let labels = [
        (format!("{KEY}{id}"), issued.map(|(key, _)| Digest::of(key.as_bytes()).to_string())),
        (format!("{KEY_HOLDERS}{id}"), issued.map(|(_, holders)| holders.join(" "))),
    ];
    AssetChange::Label { version: None, labels: labels.into() }
}

/// Revokes a key of an endpoint.
#[utoipa::path(operation_id = "revoke_endpoint_key", tag = "endpoints",
    params(("name" = String, Path, description = "The name of the endpoint."), ("id" = String, Path, description = "The ID of the key."), WorkspaceQuery),
    responses((status = 204, description = "The key was revoked.")),
)]
#[delete("/api/v1/endpoints/{name}/keys/{id}")]
pub(crate) async fn revoke_key(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    path: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (name, id) = path.into_inner();
    let (_, endpoint) = load_owned(&app, &caller, &scope.name(), &name).await?;
    // A retried request finds the key already revoked, and must get the original response from the core instead of a
    // 404.
    if !endpoint.key_ids().any(|known| known == id) && app.earlier_outcome(key).await?.is_none() {
        return Err(not_found(format!(
            "endpoint {name} has no key with this id; `tidegate endpoint show {name}` lists them"
        )));
    }
    app.execute(&caller, key, command(endpoint.key.clone(), label_key(&id, None))).await?;
    app.serving.refresh(&app.controller).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Deletes an endpoint with its keys and deployments. Requests in progress are completed.
#[utoipa::path(operation_id = "delete_whole_endpoint", tag = "endpoints",
    params(("name" = String, Path, description = "The name of the endpoint."), WorkspaceQuery), responses(
    (status = 204, description = "The endpoint was deleted, and its instances are being stopped."),
))]
#[delete("/api/v1/endpoints/{name}")]
pub(crate) async fn remove(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let key = key.about(&format!("delete endpoint {}/{name}", scope.name()));
    // A retried request must not delete a new endpoint that has been created with the same name.
    if app.earlier_outcome(key).await?.is_some() {
        return Ok(HttpResponse::NoContent().finish());
    }
    let (table, endpoint) = load_owned(&app, &caller, &scope.name(), &name).await?;
    for deployment in
        table.endpoint_deployments(&endpoint).filter(|deployment| !deployment.stored.is_deleted())
    {
        let marker = command(deployment.stored.key.clone(), label(DELETED, Some(String::new())));
        app.controller.execute_on_leader(None, marker.requested_by(caller.requester())).await?;
    }
    app.execute(&caller, key, command(endpoint.key.clone(), AssetChange::Delete { version: None })).await?;
    app.serving.refresh(&app.controller).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Deletes a deployment that has no traffic. It stays listed until its instances have completed their requests.
#[utoipa::path(operation_id = "delete_whole_deployment", tag = "deployments",
    params(("name" = String, Path, description = "The deployment, as `ENDPOINT.NAME`."), WorkspaceQuery), responses(
    (status = 204, description = "The deployment is being deleted, and its instances are being stopped."),
))]
#[delete("/api/v1/deployments/{name}")]
pub(crate) async fn remove_deployment(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (of, name) = apply::split(&name)?;
    let (table, endpoint) = load_owned(&app, &caller, &scope.name(), of).await?;
    let asset = endpoint.deployment_key(name);
    if !table.deployments.contains_key(&asset) && app.earlier_outcome(key).await?.is_none() {
        return Err(Refusal::unknown_asset(&asset, None).into());
    }
    if endpoint.traffic.contains_key(name) || endpoint.mirror.contains_key(name) {
        return Err(conflict(format!(
            "deployment {name} has traffic; first take it away with `tidegate endpoint traffic {of}`, or delete the whole endpoint"
        )));
    }
    app.execute(&caller, key, command(asset, label(DELETED, Some(String::new())))).await?;
    app.serving.refresh(&app.controller).await?;
    Ok(HttpResponse::NoContent().finish())
}
