//! MLflow's routes for experiments.

use super::call::{MlflowCall, lifecycle_stage, pairs, respond};
use super::error::{invalid, missing};
use super::{Route, check, route};
use crate::problem::{ApiResult, internal};
use actix_web::http::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tidegate_history::tracking::ItemKind::{self, Experiment};
use tidegate_history::tracking::{ItemValues, NewItem, TrackedItem, TrackingChange, ValueKind};
use tidegate_reconcile::runs::artifacts::unescape;
use tidegate_scheduler::access::AccessRole::{Contributor, Reader};
use tidegate_store::tracking::{KeyKind, SearchFilter, SearchKey, SearchOrder, SearchSchema, SearchValue};

const SCHEMA: SearchSchema = SearchSchema {
    texts: &["name"],
    numbers: &["experiment_id", "creation_time", "last_update_time"],
    aliases: &[],
    kinds: &[KeyKind::Tag],
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::POST, "experiments/create", Contributor, create),
        route(Method::GET, "experiments/get", Reader, get),
        route(Method::GET, "experiments/get-by-name", Reader, get_by_name),
        route(Method::GET, "experiments/search", Reader, search),
        route(Method::POST, "experiments/search", Reader, search),
        route(Method::POST, "experiments/search-datasets", Reader, search_datasets),
        route(Method::POST, "experiments/update", Contributor, rename),
        route(Method::POST, "experiments/delete", Contributor, |call| set_deleted(call, true)),
        route(Method::POST, "experiments/restore", Contributor, |call| set_deleted(call, false)),
        route(Method::POST, "experiments/set-experiment-tag", Contributor, set_tag),
        route(Method::POST, "experiments/delete-experiment-tag", Contributor, delete_tag),
    ]
}

fn view((experiment, values): &(TrackedItem, ItemValues)) -> Value {
    json!({
        "experiment_id": experiment.key,
        "name": experiment.name,
        "artifact_location": experiment.location,
        "lifecycle_stage": lifecycle_stage(experiment),
        "creation_time": experiment.started,
        "last_update_time": experiment.ended,
        "tags": pairs(values, ValueKind::Tag),
    })
}

async fn create(call: MlflowCall) -> ApiResult {
    let name = call.required("name")?.to_owned();
    let location = call.non_empty("artifact_location")?;
    let texts = check::texts(ValueKind::Tag, &call, "tags")?;
    check::validate_experiment_name(&name)?;
    let new =
        NewItem { name, location: location.map(validate_location).transpose()?, texts, ..NewItem::default() };
    respond(json!({"experiment_id": call.change(Experiment, "", TrackingChange::Create(new)).await?}))
}

/// Validates the `artifact_location` of an experiment, and returns the value to store. Clients read and write that
/// location themselves, and the server never does.
fn validate_location(location: &str) -> ApiResult<String> {
    let scheme = location.split_once(':').map(|(scheme, _)| scheme).filter(|scheme| !scheme.contains('/'));
    let has_parameters = location.contains(';') && scheme.is_none_or(|scheme| scheme.starts_with("http"));
    if location.contains('#') || has_parameters {
        return Err(invalid("'artifact_location' URL can't include fragments or params."));
    }
    if location.split_once('?').is_some_and(|(_, query)| unescape(query).contains("..")) {
        return Err(invalid("Invalid query string"));
    }
    if location.starts_with("runs:") {
        return Err(invalid(format!("Artifact location cannot be a runs:/ URI. Given: '{location}'")));
    }
    check::validate_length("artifact_location", location, 2048)?;
    if scheme.is_some() {
        return Ok(location.to_owned());
    }
    // Make the path absolute, as MLflow does, so that it means the same directory for all clients.
    Ok(std::path::absolute(location).map_err(internal)?.display().to_string())
}

pub(super) async fn get(call: MlflowCall) -> ApiResult {
    respond(json!({"experiment": view(&call.load_item(Experiment, call.required("experiment_id")?).await?)}))
}

async fn get_by_name(call: MlflowCall) -> ApiResult {
    let name = call.required("experiment_name")?.to_owned();
    call.respond_from(move |history, workspace| {
        let found =
            history.with_values(history.experiment_named(workspace, &name)?.into_iter().collect())?.pop();
        let found = found.ok_or_else(|| missing(format!("Could not find experiment with name '{name}'")))?;
        Ok(json!({"experiment": view(&found)}))
    })
    .await
}

fn value((experiment, values): &(TrackedItem, ItemValues), key: &SearchKey) -> Option<SearchValue> {
    Some(match (key.kind, key.name.as_str()) {
        (KeyKind::Tag, name) => SearchValue::Text(values.text(ValueKind::Tag, name)?.to_owned()),
        (_, "experiment_id") => SearchValue::Number(experiment.key.parse().ok()?),
        (_, "creation_time") => SearchValue::Number(experiment.started as f64),
        (_, "last_update_time") => SearchValue::Number(experiment.ended? as f64),
        _ => SearchValue::Text(experiment.name.clone()),
    })
}

async fn search(call: MlflowCall) -> ApiResult {
    let is_deleted = call.parse_view_type("view_type")?;
    let page = call.parse_page(1000, 50_000)?;
    let filter = SearchFilter::parse(call.text("filter")?.unwrap_or_default(), &SCHEMA)?;
    let order = SearchOrder::parse(&call.texts("order_by")?, &SCHEMA)?;
    call.respond_from(move |history, workspace| {
        let mut all = history.with_values(history.list_tracked(workspace, Experiment, None)?)?;
        all.retain(|one| {
            is_deleted.is_none_or(|is| is == one.0.is_deleted) && filter.matches(&|key| value(one, key))
        });
        let (found, next) = page.cut(order.sort(all, value));
        Ok(json!({"experiments": found.iter().map(view).collect::<Value>(), "next_page_token": next}))
    })
    .await
}

pub(super) async fn search_datasets(call: MlflowCall) -> ApiResult {
    let ids: Vec<String> = call.texts("experiment_ids")?.into_iter().map(str::to_owned).collect();
    let rule = match ids.len() {
        0 => Some("must specify at least one experiment_id.".to_owned()),
        1..=20 => None,
        count => {
            Some(format!("cannot specify more than 20 experiment_ids. Received {count} experiment_ids."))
        }
    };
    if let Some(rule) = rule {
        return Err(invalid(format!("SearchDatasets request {rule}")));
    }
    call.respond_from(move |history, workspace| {
        let mut found = BTreeSet::new();
        for id in &ids {
            for run in history.list_tracked(workspace, ItemKind::Run, Some(id))? {
                // Load one run at a time, because the values of all runs may not fit in memory.
                for (_, values) in history.with_values(vec![run])? {
                    found.extend(values.datasets().map(|dataset| (id, dataset)));
                }
            }
        }
        let found = found.into_iter().take(1000).map(|(id, [name, digest, context])| {
            json!({"experiment_id": id, "name": name, "digest": digest, "context": context})
        });
        Ok(json!({"dataset_summaries": found.collect::<Value>()}))
    })
    .await
}

async fn rename(call: MlflowCall) -> ApiResult {
    let id = call.required("experiment_id")?;
    let name = call.required("new_name")?;
    check::validate_experiment_name(name)?;
    call.confirm(
        Experiment,
        id,
        TrackingChange::Update { name: Some(name.to_owned()), status: None, ended: None },
    )
    .await
}

async fn set_deleted(call: MlflowCall, is_deleted: bool) -> ApiResult {
    call.confirm(Experiment, call.required("experiment_id")?, TrackingChange::SetDeleted(is_deleted)).await
}

async fn set_tag(call: MlflowCall) -> ApiResult {
    let id = call.required("experiment_id")?;
    let texts = vec![check::validate_text(ValueKind::Tag, &call)?];
    call.confirm(Experiment, id, TrackingChange::Log { metrics: Vec::new(), texts }).await
}

async fn delete_tag(call: MlflowCall) -> ApiResult {
    let id = call.required("experiment_id")?;
    let key = call.required("key")?;
    call.confirm(Experiment, id, TrackingChange::DeleteTag(key.to_owned())).await
}
