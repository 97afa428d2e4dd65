//! Schedules. One that is disabled is paused.

use super::{apply, is_listed, latest, list_of, named, references, remove, route, signed, written};
use crate::problem::ApiResult;
use crate::routes::arm::{ArmCall, escape, ok, optional};
use crate::routes::table::Route;
use actix_web::http::Method;
use serde_json::{Value, json};
use tidegate_api::{Page, ScheduleStatus};
use tidegate_scheduler::access::AccessRole::{Contributor, Reader};
use tidegate_spec::RestKind;

/// A property of answers. A request that has it was made of an answer.
const OWNER: &str = "tidegate.owner";

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "~/schedules", Reader, list),
        route(Method::GET, "~/schedules/{name}", Reader, show),
        route(Method::PUT, "~/schedules/{name}", Contributor, put),
        route(Method::DELETE, "~/schedules/{name}", Contributor, delete),
        route(Method::POST, "~/schedules/{name}/trigger", Contributor, trigger),
    ]
}

async fn list(call: ArmCall) -> ApiResult {
    let all = call.get::<Page<ScheduleStatus>>("/schedules:status").await?.items.into_iter();
    list_of(&call, all.filter(|it| is_listed(&call, it.paused)).map(|it| it.name).collect(), view).await
}

async fn view(call: &ArmCall, name: &str) -> ApiResult<Value> {
    let status: ScheduleStatus = call.get(&format!("/schedules/{}/status", escape(name))).await?;
    let (keys, added) = latest(call, "schedules", name).await?;
    let mut body = written(
        call,
        &format!("schedules/{name}"),
        (RestKind::Schedule, &keys),
        json!({"isEnabled": !status.paused}),
    );
    body["properties"]["properties"][OWNER] = status.owner.as_str().into();
    Ok(signed(body, Some(&status.owner), added.as_ref()))
}

async fn show(call: ArmCall) -> ApiResult {
    ok(view(&call, call.part("name")).await?)
}

async fn put(call: ArmCall) -> ApiResult {
    let (path, wanted) = (named(&call, "schedules"), &call.body["properties"]);
    let known = optional(call.get::<ScheduleStatus>(&format!("{path}/status")).await)?;
    let is_paused = wanted["isEnabled"] == false;
    let is_switched = known.as_ref().is_some_and(|known| known.paused) != is_paused;
    // To switch a schedule, the SDK fetches it and sends it back. That must change neither its job nor its owner.
    if !is_switched || known.is_none() || wanted["properties"][OWNER].is_null() {
        let mut keys = references::read(&call, RestKind::Schedule, &call.body).await?.keys;
        remove(&mut keys, "is_enabled");
        if let Some(properties) = keys.get_mut("properties") {
            remove(properties, OWNER);
        }
        apply(&call, "schedules", call.part("name"), keys).await?;
    }
    if is_switched {
        call.send(
            Method::POST,
            &format!("{path}/{}", if is_paused { "pause" } else { "resume" }),
            &Value::Null,
        )
        .await?;
    }
    show(call).await
}

async fn delete(call: ArmCall) -> ApiResult {
    call.respond(Method::DELETE, &named(&call, "schedules"), &Value::Null).await
}

async fn trigger(call: ArmCall) -> ApiResult {
    let answer =
        call.send(Method::POST, &format!("{}/trigger", named(&call, "schedules")), &Value::Null).await?;
    ok(json!({"submissionId": answer["run"], "scheduleActionType": "CreateJob"}))
}
