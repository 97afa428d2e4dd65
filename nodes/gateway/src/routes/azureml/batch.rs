//! Batch endpoints, their deployments and their jobs.

use super::online::deployment_name;
use super::{
    LOCATION, apply, assets, delete_latest, jobs, latest, list_of, named, names, references, resource, route,
    scope, signed, written,
};
use crate::problem::{ApiResult, bad_spec};
use crate::routes::arm::{ArmCall, escape, ok, optional, unsupported};
use crate::routes::table::Route;
use actix_web::http::Method;
use serde_json::{Value, json};
use tidegate_api::{DEPLOYMENT_HEADER, RunState};
use tidegate_scheduler::access::AccessRole::{Contributor, Reader};
use tidegate_spec::{BatchDeploymentFile, PipelineDocument, RestKind};

const ENDPOINTS: &str = "batch-endpoints";
const DEPLOYMENTS: &str = "batch-deployments";

pub(super) fn routes() -> Vec<Route> {
    let one = "~/batchEndpoints/{name}/deployments/{deployment}";
    vec![
        route(Method::GET, "~/batchEndpoints", Reader, list),
        route(Method::GET, "~/batchEndpoints/{name}", Reader, show),
        route(Method::PUT, "~/batchEndpoints/{name}", Contributor, put),
        route(Method::DELETE, "~/batchEndpoints/{name}", Contributor, delete),
        route(Method::POST, "~/batchEndpoints/{name}/jobs", Contributor, invoke),
        route(Method::GET, "~/batchEndpoints/{name}/deployments", Reader, list_deployments),
        route(Method::GET, one, Reader, show_deployment),
        route(Method::PUT, one, Contributor, put_deployment),
        route(Method::DELETE, one, Contributor, delete_deployment),
        route(Method::GET, "/mferp/managementfrontend~/batchEndpoints/{name}/jobs", Reader, list_jobs),
        route(Method::GET, &format!("/mferp/managementfrontend{one}/jobs"), Reader, list_jobs),
    ]
}

async fn view(call: &ArmCall, name: &str) -> ApiResult<Value> {
    let ((keys, added), path) = (latest(call, ENDPOINTS, name).await?, format!("batchEndpoints/{name}"));
    let more = json!({
        "scoringUri": format!("{}{}/{path}/jobs", call.origin(), scope(call)),
        "defaults": {"deploymentName": keys["defaults"]["deployment_name"]},
    });
    let mut body = written(call, &path, (RestKind::BatchEndpoint, &keys), more);
    body["location"] = LOCATION.into();
    Ok(signed(body, None, added.as_ref()))
}

async fn list(call: ArmCall) -> ApiResult {
    list_of(&call, names(&call, ENDPOINTS).await?, view).await
}

async fn show(call: ArmCall) -> ApiResult {
    ok(view(&call, call.part("name")).await?)
}

async fn put(call: ArmCall) -> ApiResult {
    apply(
        &call,
        ENDPOINTS,
        call.part("name"),
        references::read(&call, RestKind::BatchEndpoint, &call.body).await?.keys,
    )
    .await?;
    show(call).await
}

/// The default deployment of the request's endpoint, as `ENDPOINT.NAME`.
async fn default(call: &ArmCall) -> ApiResult<String> {
    let (keys, _) = latest(call, ENDPOINTS, call.part("name")).await?;
    Ok(format!("{}.{}", call.part("name"), keys["defaults"]["deployment_name"].as_str().unwrap_or_default()))
}

/// The default comes last, since it can only be deleted last.
async fn deployments(call: &ArmCall) -> ApiResult<Vec<String>> {
    let (default, mut all) = (default(call).await?, names(call, DEPLOYMENTS).await?);
    all.retain(|name| name.split('.').next() == Some(call.part("name")));
    all.sort_by_key(|name| *name == default);
    Ok(all)
}

async fn delete(call: ArmCall) -> ApiResult {
    for name in deployments(&call).await? {
        delete_latest(&call, DEPLOYMENTS, &name).await?;
    }
    delete_latest(&call, ENDPOINTS, call.part("name")).await
}

async fn deployment_view(call: &ArmCall, name: &str) -> ApiResult<Value> {
    let (keys, added) = latest(call, DEPLOYMENTS, name).await?;
    let path = format!("batchEndpoints/{}", name.replace('.', "/deployments/"));
    Ok(signed(written(call, &path, (RestKind::BatchDeployment, &keys), Value::Null), None, added.as_ref()))
}

async fn list_deployments(call: ArmCall) -> ApiResult {
    list_of(&call, deployments(&call).await?, deployment_view).await
}

async fn show_deployment(call: ArmCall) -> ApiResult {
    ok(deployment_view(&call, &deployment_name(&call)).await?)
}

async fn put_deployment(call: ArmCall) -> ApiResult {
    let mut keys = references::read(&call, RestKind::BatchDeployment, &call.body).await?.keys;
    (keys["name"], keys["endpoint_name"]) = (call.part("deployment").into(), call.part("name").into());
    let file = BatchDeploymentFile::from_json(&keys).map_err(|error| bad_spec("", &[error]))?;
    let mut definition = Value::Object(file.labels);
    definition["job"] = file.job.json;
    if let Some(folder) = assets::model_folder(&call, &keys["model"]).await? {
        definition["job"]["task"]["model_name"] = folder.into();
    }
    apply(&call, DEPLOYMENTS, &deployment_name(&call), definition).await?;
    show_deployment(call).await
}

async fn delete_deployment(call: ArmCall) -> ApiResult {
    delete_latest(&call, DEPLOYMENTS, &deployment_name(&call)).await
}

async fn invoke(call: ArmCall) -> ApiResult {
    let wanted = &call.body["properties"];
    let mut given = wanted.as_object().into_iter().flatten();
    if let Some((key, _)) =
        given.find(|(key, value)| !value.is_null() && !["name", "inputData"].contains(&key.as_str()))
    {
        return Err(unsupported(format!(
            "an invocation has inputs and a job's name, and cannot set `{key:.100}`; the deployment decides the rest"
        )));
    }
    let as_job = json!({"properties": {"jobType": "Command", "inputs": wanted["inputData"]}});
    let mut inputs = references::read(&call, RestKind::Job, &as_job).await?.keys["inputs"]
        .as_object()
        .cloned()
        .unwrap_or_default();
    // Only here does the SDK write types as `UriFolder` and `MLTable`.
    for kind in inputs.values_mut().filter_map(|input| input.get_mut("type")) {
        *kind = super::text(kind).replace("Uri", "uri_").replace("Model", "_model").to_lowercase().into();
    }
    let deployment =
        call.request.headers().get(DEPLOYMENT_HEADER).map(|name| String::from_utf8_lossy(name.as_bytes()));
    let chosen = match &deployment {
        Some(name) => format!("{}.{name}", call.part("name")),
        None => default(&call).await?,
    };
    let (mut keys, _) = optional(latest(&call, DEPLOYMENTS, &chosen).await)?.unwrap_or_default();
    // The only input of a model's deployment may have any name.
    if let ([(name, _)], 1) =
        (&PipelineDocument::from_json(keys["job"].take()).open_inputs()[..], inputs.len())
    {
        inputs = inputs.into_iter().map(|(_, input)| ((*name).to_owned(), input)).collect();
    }
    let invocation = json!({"name": wanted["name"], "deployment": deployment, "inputs": inputs});
    let answer = call.send(Method::POST, &format!("{}/invoke", named(&call, ENDPOINTS)), &invocation).await?;
    ok(job_view(&call, answer["name"].as_str().unwrap_or_default(), RunState::Queued))
}

fn job_view(call: &ArmCall, name: &str, state: RunState) -> Value {
    resource(call, &format!("jobs/{name}"), json!({"properties": {"status": jobs::status(state)}}))
}

async fn list_jobs(call: ArmCall) -> ApiResult {
    let tag = match call.part("deployment") {
        "" => "endpoint".to_owned(),
        name => escape(&format!("deployment={name}")),
    };
    let page = jobs::runs(&call, &format!("&experiment={}&tag={tag}", escape(call.part("name")))).await?;
    let own = page.items.iter().filter(|run| run.parent.is_none());
    call.page(own.map(|run| job_view(&call, &run.name, run.state)).collect(), page.next_cursor)
}
