//! Changes some settings of a deployment, or creates one from the settings of another.

use super::apply::{conflict, load_owned, split};
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiResult, bad_change, internal};
use crate::routes::assets::add_version;
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{post, web};
use serde_json::Value;
use tidegate_api::{AssetPut, DeploymentChange, EndpointStatus, extract_deployment_settings};
use tidegate_scheduler::Refusal;
use tidegate_scheduler::asset::{DeploymentKind, LATEST};
use tidegate_spec::changes::set_all;

/// Changes some settings of a deployment, such as its model, and keeps all others.
#[utoipa::path(operation_id = "set_deployment", tag = "deployments", request_body = DeploymentChange,
    params(("name" = String, Path, description = "The deployment, as `ENDPOINT.NAME`."), WorkspaceQuery), responses(
    (status = 200, description = "The update has started. The body shows the deployment's endpoint.", body = EndpointStatus),
))]
#[post("/api/v1/deployments/{name}/set")]
pub(crate) async fn set(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<DeploymentChange>,
) -> ApiResult {
    let (of, name) = split(&name)?;
    let (table, endpoint) = load_owned(&app, &caller, &scope.name(), of).await?;
    let asset = endpoint.deployment_key(name);
    let exists = table.deployments.contains_key(&asset);
    if wanted.like.is_some() && exists && app.earlier_outcome(key).await?.is_none() {
        return Err(conflict(format!("endpoint {of} has a deployment {name} already; choose another name")));
    }

    let base = endpoint.deployment_key(wanted.like.as_deref().unwrap_or(name));
    let stored = table.deployments.get(&base).and_then(|found| found.stored.asset.version(LATEST));
    let stored = stored.ok_or_else(|| Refusal::unknown_asset(&base, None))?;
    let before: Value = serde_json::from_slice(&stored.definition).map_err(internal)?;
    let mut definition = extract_deployment_settings(&before);
    set_all(&mut definition, &wanted.changes).map_err(|error| bad_change("definition.", error))?;

    add_version(&app, &DeploymentKind, &caller, key, &asset, AssetPut { version: None, definition }).await?;
    super::status::respond_with_status(&app, &scope, of).await
}
