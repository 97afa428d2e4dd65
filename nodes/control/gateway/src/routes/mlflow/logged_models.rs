//! MLflow's routes for logged models. Since MLflow 3, a model is an item separate from its run, with its own files.

use super::call::{MlflowCall, RequestFields, new_id, pairs, respond};
use super::error::invalid;
use super::logging::{log, value_of};
use super::{Route, check, route};
use crate::idempotency_key::IdempotencyKey;
use crate::problem::ApiResult;
use actix_web::http::Method;
use serde_json::{Value, json};
use tidegate_history::tracking::ItemKind::Model;
use tidegate_history::tracking::{
    ItemValues, NewItem, TrackedItem, TrackingChange, TrackingRefusal, ValueKind,
};
use tidegate_scheduler::access::AccessRole::{Contributor, Reader};
use tidegate_store::tracking::{
    FilterError, KeyKind, SearchFilter, SearchKey, SearchOrder, SearchSchema, SearchValue,
};

const STATUSES: [&str; 3] = ["LOGGED_MODEL_PENDING", "LOGGED_MODEL_READY", "LOGGED_MODEL_UPLOAD_FAILED"];

const SCHEMA: SearchSchema = SearchSchema {
    texts: &["model_id", "name", "model_type", "status", "source_run_id"],
    numbers: &["creation_timestamp", "last_updated_timestamp"],
    aliases: &[
        ("creation_time", "creation_timestamp"),
        ("creation_timestamp_ms", "creation_timestamp"),
        ("last_updated_time", "last_updated_timestamp"),
        ("last_updated_timestamp_ms", "last_updated_timestamp"),
    ],
    kinds: &[KeyKind::Metric, KeyKind::Param, KeyKind::Tag],
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::POST, "logged-models", Contributor, create),
        route(Method::POST, "logged-models/search", Reader, search),
        route(Method::GET, "logged-models/{model_id}", Reader, get),
        route(Method::PATCH, "logged-models/{model_id}", Contributor, finalize),
        route(Method::DELETE, "logged-models/{model_id}", Contributor, delete),
        route(Method::POST, "logged-models/{model_id}/params", Contributor, |call| {
            set(call, "params", ValueKind::Param)
        }),
        route(Method::PATCH, "logged-models/{model_id}/tags", Contributor, |call| {
            set(call, "tags", ValueKind::Tag)
        }),
        route(Method::DELETE, "logged-models/{model_id}/tags/{path}", Contributor, delete_tag),
    ]
}

fn points(values: &ItemValues) -> impl Iterator<Item = Value> + '_ {
    values.texts(ValueKind::ModelMetric).iter().filter_map(|(json, _)| json.parse().ok())
}

fn view((model, values): &(TrackedItem, ItemValues)) -> Value {
    let metrics = points(values).map(|mut point| {
        point["value"] = json!(value_of(&point));
        point
    });
    json!({
        "info": {
            "model_id": model.key,
            "experiment_id": model.experiment,
            "name": model.name,
            "creation_timestamp_ms": model.started,
            "last_updated_timestamp_ms": model.ended,
            "artifact_uri": model.location,
            "status": model.status,
            "model_type": values.text(ValueKind::Attribute, "model_type"),
            "source_run_id": values.text(ValueKind::Attribute, "source_run_id"),
            "tags": pairs(values, ValueKind::Tag),
        },
        "data": {"params": pairs(values, ValueKind::Param), "metrics": metrics.collect::<Value>()},
    })
}

async fn show(call: &MlflowCall, id: &str) -> ApiResult {
    let model = call.load_item(Model, id).await?;
    if model.0.is_deleted && !call.flag("allow_deleted")? {
        return Err(TrackingRefusal::Unknown(Model, model.0.key).into());
    }
    respond(json!({"model": view(&model)}))
}

async fn create(call: MlflowCall, request: IdempotencyKey) -> ApiResult {
    let experiment = call.required("experiment_id")?.to_owned();
    let name = call.non_empty("name")?.map_or_else(tidegate_api::friendly_name, str::to_owned);
    check::validate_length("name", &name, 500)?;
    if name.contains(['/', ':', '.', '%', '"', '\'']) {
        return Err(invalid(format!(
            "Invalid model name ('{name}') provided. Model name must be a non-empty string and cannot contain the following \
             characters: ('/', ':', '.', '%', '\"', \"'\")"
        )));
    }
    let mut texts = check::any_texts(ValueKind::Param, &call, "params")?;
    texts.extend(check::any_texts(ValueKind::Tag, &call, "tags")?);
    for field in ["model_type", "source_run_id"] {
        texts.extend(
            call.non_empty(field)?.map(|value| (ValueKind::Attribute, field.to_owned(), value.to_owned())),
        );
    }
    let new = NewItem { name, experiment, texts, ..NewItem::default() };
    show(&call, &call.change(Model, &format!("m-{}", new_id(request)), TrackingChange::Create(new)).await?)
        .await
}

async fn get(call: MlflowCall) -> ApiResult {
    show(&call, call.required("model_id")?).await
}

async fn finalize(call: MlflowCall) -> ApiResult {
    let status = call.choice("status", &STATUSES)?.ok_or_else(|| call.absent("status"))?;
    let change = TrackingChange::Update { name: None, status: Some(status.to_owned()), ended: None };
    show(&call, &call.change(Model, call.required("model_id")?, change).await?).await
}

async fn delete(call: MlflowCall) -> ApiResult {
    call.confirm(Model, call.required("model_id")?, TrackingChange::SetDeleted(true)).await
}

async fn set(call: MlflowCall, field: &str, kind: ValueKind) -> ApiResult {
    let texts = check::any_texts(kind, &call, field)?;
    log(&call, Model, call.required("model_id")?, Vec::new(), texts).await
}

async fn delete_tag(call: MlflowCall) -> ApiResult {
    call.confirm(
        Model,
        call.required("model_id")?,
        TrackingChange::DeleteTag(call.required("path")?.to_owned()),
    )
    .await
}

/// A dataset by its name, and by its digest if one is given.
struct NamedDataset(String, Option<String>);

impl NamedDataset {
    fn of(fields: &RequestFields) -> ApiResult<Option<NamedDataset>> {
        let digest = fields.non_empty("dataset_digest")?.map(str::to_owned);
        Ok(fields.non_empty("dataset_name")?.map(|name| NamedDataset(name.to_owned(), digest)))
    }

    /// Returns `true` if `point` was measured on one of the datasets in `all`, or if `all` is empty.
    fn covers(all: &[NamedDataset], point: &Value) -> bool {
        let is_on = |NamedDataset(name, digest): &NamedDataset| {
            point["dataset_name"] == *name
                && digest.as_ref().is_none_or(|digest| point["dataset_digest"] == *digest)
        };
        all.is_empty() || all.iter().any(is_on)
    }
}

fn value(
    (model, values): &(TrackedItem, ItemValues),
    key: &SearchKey,
    on: &[NamedDataset],
) -> Option<SearchValue> {
    let text = match (key.kind, key.name.as_str()) {
        (KeyKind::Metric, name) => {
            let points =
                points(values).filter(|point| point["key"] == name && NamedDataset::covers(on, point));
            let latest = points.max_by_key(|point| (point["step"].as_i64(), point["timestamp"].as_i64()))?;
            return Some(SearchValue::Number(value_of(&latest).0));
        }
        (KeyKind::Param, name) => values.text(ValueKind::Param, name)?,
        (KeyKind::Tag, name) => values.text(ValueKind::Tag, name)?,
        (_, "creation_timestamp") => return Some(SearchValue::Number(model.started as f64)),
        (_, "last_updated_timestamp") => return Some(SearchValue::Number(model.ended? as f64)),
        (_, "model_id") => &model.key,
        (_, "name") => &model.name,
        (_, "status") => model.status.trim_start_matches("LOGGED_MODEL_").trim_start_matches("UPLOAD_"),
        (_, name) => values.text(ValueKind::Attribute, name)?,
    };
    Some(SearchValue::Text(text.to_owned()))
}

async fn search(call: MlflowCall) -> ApiResult {
    let experiments: Vec<String> = call.texts("experiment_ids")?.into_iter().map(str::to_owned).collect();
    call.value("experiment_ids").ok_or_else(|| call.absent("experiment_ids"))?;
    let filter = SearchFilter::parse(call.text("filter")?.unwrap_or_default(), &SCHEMA)?;
    let page = call.parse_page(100, 50_000)?;
    let mut datasets = Vec::new();
    for dataset in call.objects("datasets")? {
        let nameless = || invalid("`dataset_name` in the `datasets` clause must be specified.");
        datasets.push(NamedDataset::of(&dataset)?.ok_or_else(nameless)?);
    }
    let mut orders = Vec::new();
    for order in &call.objects("order_by")? {
        if orders.len() == 20 {
            return Err(FilterError::TooLarge(20, "keys to sort by").into());
        }
        let direction =
            if order.value("ascending").is_none() || order.flag("ascending")? { "ASC" } else { "DESC" };
        let field = order.required("field_name")?;
        let field = field
            .strip_prefix("metrics.")
            .map_or(field.to_owned(), |key| format!("metrics.`{}`", key.trim_matches('`')));
        orders.push((
            SearchOrder::parse(&[&format!("{field} {direction}")], &SCHEMA)?,
            NamedDataset::of(order)?,
        ));
    }
    call.respond_from(move |history, workspace| {
        let mut models = history.list_tracked(workspace, Model, None)?;
        models.retain(|model| !model.is_deleted && experiments.contains(&model.experiment));
        let mut models = history.with_values(models)?;
        models.retain(|model| {
            (datasets.is_empty() || points(&model.1).any(|point| NamedDataset::covers(&datasets, &point)))
                && filter.matches(&|key| value(model, key, &datasets))
        });
        // Each sort key may refer to a different dataset. The sort is stable, so sort by the most significant key last.
        for (order, on) in orders.iter().rev() {
            let on = if on.is_some() { on.as_slice() } else { &datasets };
            models = order.sort(models, |model, key| value(model, key, on));
        }
        let (found, next) = page.cut(models);
        Ok(json!({"models": found.iter().map(view).collect::<Value>(), "next_page_token": next}))
    })
    .await
}
