//! What webhooks have beyond other assets: a test, and the state of their deliveries.

use crate::app::App;
use crate::problem::ApiResult;
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, post, web};
use tidegate_api::{Timestamp, WebhookStatus, WebhookTest};
use tidegate_scheduler::Refusal;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::state::webhooks::WebhookQueue;

/// Shows how many messages wait for a webhook, and its last failure.
#[utoipa::path(operation_id = "get_webhook_status", tag = "webhooks",
    params(("name" = String, Path, description = "The webhook"), WorkspaceQuery), responses(
    (status = 200, description = "How its deliveries go", body = WebhookStatus),
))]
#[get("/api/v1/webhooks/{name}/status")]
pub(crate) async fn status(
    app: web::Data<App>,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let key = AssetKey::new(&scope.name(), AssetKind::WEBHOOK, &name);
    let unusable = app.controller.check_webhook(&key).await?;
    let found = app.read(move |core| {
        let queue = core.state().webhooks().queue(&key);
        queue.map(|queue| view(&key, queue)).ok_or_else(|| Refusal::unknown_asset(&key, None))
    });
    Ok(HttpResponse::Ok().json(WebhookStatus { unusable, ..found.await?? }))
}

/// Sends a test message to a webhook from the controller that answers, and waits for the result.
#[utoipa::path(operation_id = "test_webhook", tag = "webhooks",
    params(("name" = String, Path, description = "The webhook"), WorkspaceQuery), responses(
    (status = 200, description = "Whether the message was delivered", body = WebhookTest),
))]
#[post("/api/v1/webhooks/{name}/test")]
pub(crate) async fn send_test(
    app: web::Data<App>,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    app.catch_up().await?;
    let failure =
        app.controller.test_webhook(AssetKey::new(&scope.name(), AssetKind::WEBHOOK, &name)).await?;
    Ok(HttpResponse::Ok().json(WebhookTest { delivered: failure.is_none(), failure }))
}

pub(crate) fn view(key: &AssetKey, queue: &WebhookQueue) -> WebhookStatus {
    WebhookStatus {
        name: key.name.clone(),
        workspace: key.workspace.clone(),
        waiting: queue.waiting() as u64,
        delivered: queue.delivered,
        dropped: queue.dropped,
        failures: queue.failures,
        last_success_at: queue.last_success.and_then(Timestamp::of),
        last_failure_at: queue.last_failure.as_ref().and_then(|(at, _)| Timestamp::of(*at)),
        last_failure: queue.last_failure.as_ref().map(|(_, reason)| reason.clone()),
        unusable: None,
    }
}
