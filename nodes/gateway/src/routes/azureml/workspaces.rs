//! Workspaces, and the address of their other services. As in `/api/v1`, every name is a workspace.

use super::{LOCATION, PROVIDER, route, workspace_id};
use crate::app::App;
use crate::guard::RouteNeed::{Anywhere, Open};
use crate::problem::ApiResult;
use crate::routes::arm::{self, ArmCall, ok};
use crate::routes::table::Route;
use actix_web::http::Method;
use actix_web::{HttpRequest, web};
use serde_json::{Value, json};
use tidegate_api::{Page, WorkspaceView};
use tidegate_scheduler::access::AccessRole::{Contributor, Reader};

const DISCOVERY: &str = "/azureml/discovery";

pub(super) fn routes() -> Vec<Route> {
    let all = |group| format!("/subscriptions/{{subscription}}{group}/providers/{PROVIDER}/workspaces");
    vec![
        // The SDK sends no token here. The answer repeats the address of the request.
        arm::route(Method::GET, DISCOVERY, Open, discover),
        arm::route(Method::GET, &all(""), Anywhere(Reader), list),
        arm::route(Method::GET, &all("/resourceGroups/{group}"), Anywhere(Reader), list),
        route(Method::GET, "~", Reader, show),
        route(Method::PATCH, "~", Contributor, create),
    ]
}

async fn discover(app: web::Data<App>, request: HttpRequest) -> ApiResult {
    ok(json!({"api": arm::origin(&app, &request)}))
}

async fn names(call: &ArmCall) -> ApiResult<Vec<String>> {
    Ok(call
        .get::<Page<WorkspaceView>>("/workspaces")
        .await?
        .items
        .into_iter()
        .map(|view| view.name)
        .collect())
}

async fn list(call: ArmCall) -> ApiResult {
    call.page(names(&call).await?.iter().map(|name| view(&call, name)).collect(), None)
}

async fn show(call: ArmCall) -> ApiResult {
    ok(view(&call, &call.workspace))
}

/// The SDK finds that the workspace exists, so it creates it by an update. From then on lists have it.
async fn create(call: ArmCall) -> ApiResult {
    if !names(&call).await?.contains(&call.workspace) {
        call.send(Method::PUT, &format!("/workspaces/{}", call.workspace), &json!({})).await?;
    }
    show(call).await
}

fn view(call: &ArmCall, name: &str) -> Value {
    let group = call.request.match_info().get("group").unwrap_or("tidegate");
    json!({
        "id": workspace_id(call.part("subscription"), group, name),
        "name": name,
        "type": format!("{PROVIDER}/workspaces"),
        "location": LOCATION,
        "kind": "Default",
        "properties": {
            "workspaceId": name,
            "friendlyName": name,
            "provisioningState": "Succeeded",
            "discoveryUrl": format!("{}{DISCOVERY}", call.origin()),
            "mlFlowTrackingUri": format!("{}/mlflow/{name}", call.origin()),
        },
    })
}
