//! MLflow's routes that log to a run: metrics, parameters, tags, inputs and outputs.

use super::call::{MlflowCall, RequestFields, respond};
use super::error::invalid;
use super::{Route, check, route};
use crate::problem::ApiResult;
use actix_web::http::{Method, header};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashSet};
use tidegate_api::MetricValue;
use tidegate_history::tracking::ItemKind::{self, Model, Run};
use tidegate_history::tracking::{LoggedPoint, TextValue, TrackingChange, ValueKind};
use tidegate_reconcile::runs::divergence;
use tidegate_scheduler::access::AccessRole::Contributor;

/// The maximum total size of the parameters and tags in one change. More are split into several changes, because each
/// must fit into a command.
const BYTES_AT_ONCE: usize = 650_000;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::POST, "runs/log-metric", Contributor, log_metric),
        route(Method::POST, "runs/log-batch", Contributor, log_batch),
        route(Method::POST, "runs/log-parameter", Contributor, |call| log_text(call, ValueKind::Param)),
        route(Method::POST, "runs/set-tag", Contributor, |call| log_text(call, ValueKind::Tag)),
        route(Method::POST, "runs/delete-tag", Contributor, delete_tag),
        route(Method::POST, "runs/log-inputs", Contributor, log_inputs),
        route(Method::POST, "runs/outputs", Contributor, log_outputs),
        route(Method::POST, "runs/log-model", Contributor, log_model),
    ]
}

/// The raw digits of the metric values in a request. serde_json's own parsing of a number can be wrong in the last bit.
#[derive(Default, Deserialize)]
struct ExactValues<'a> {
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    #[serde(default)]
    metrics: Vec<ExactValues<'a>>,
}

/// The points of a request: keyed by metric for the run, and as JSON for each model that they refer to.
#[derive(Default)]
struct SentPoints {
    of_run: BTreeMap<String, Vec<LoggedPoint>>,
    of_models: BTreeMap<String, Vec<TextValue>>,
}

impl SentPoints {
    fn add(&mut self, run: &str, metric: &RequestFields, exact: Option<&ExactValues<'_>>) -> ApiResult<()> {
        let key = metric.required("key")?;
        let value =
            metric.value("value").filter(|value| *value != "").ok_or_else(|| metric.absent("value"))?;
        let value = match value.as_str().or(exact.and_then(|exact| exact.value).map(RawValue::get)) {
            Some(digits) => digits.parse().ok(),
            None => value.as_f64(),
        };
        let value: f64 = value.ok_or_else(|| metric.mistyped("value"))?;
        let time = metric.integer("timestamp")?.ok_or_else(|| metric.absent("timestamp"))?;
        let step = metric.integer("step")?.unwrap_or(0);
        if time < 0 {
            return Err(invalid(format!(
                "Invalid value {time} for parameter '{}' supplied: metric '{key}' (value={value:?}). Timestamp must be a \
                 nonnegative long (64-bit integer) ",
                metric.place("timestamp")
            )));
        }
        if !self.of_run.contains_key(key) {
            check::validate_length("Metric name", key, check::MAX_KEY)?;
            check::validate_key(&metric.place("name"), key)?;
        }
        self.of_run.entry(key.to_owned()).or_default().push(LoggedPoint { step, time, value });
        if let Some(model) = metric.non_empty("model_id")? {
            let name = metric.non_empty("dataset_name")?;
            let digest = metric.non_empty("dataset_digest")?;
            // Store the value as a string, so that it round-trips exactly.
            let point = json!({"key": key, "value": value.to_string(), "timestamp": time, "step": step, "run_id": run,
                "model_id": model, "dataset_name": name, "dataset_digest": digest});
            let points = self.of_models.entry(model.to_owned()).or_default();
            points.push((ValueKind::ModelMetric, point.to_string(), String::new()));
        }
        Ok(())
    }

    async fn log(self, call: &MlflowCall, run: &str, texts: Vec<TextValue>) -> ApiResult {
        let metrics = Vec::from_iter(self.of_run);
        let bad_loss = divergence::describe_bad_loss(&metrics);
        log(call, Run, run, metrics, texts).await?;
        // The points are stored, so the program must not fail for want of an event. Its next such point tries again.
        if let Some(reason) = bad_loss
            && let Err(error) = Box::pin(divergence::announce(&call.app, &call.caller, run, reason)).await
        {
            tracing::warn!(%error, "cannot announce that a run has diverged");
        }
        for (model, points) in self.of_models {
            log(call, Model, &model, Vec::new(), points).await?;
        }
        respond(json!({}))
    }
}

/// Returns the value of a `point` that was stored for a model, or NaN if it cannot be parsed.
pub(super) fn value_of(point: &Value) -> MetricValue {
    MetricValue(point["value"].as_str().and_then(|digits| digits.parse().ok()).unwrap_or(f64::NAN))
}

/// Logs points and texts, in one change unless the texts are very long.
pub(super) async fn log(
    call: &MlflowCall,
    kind: ItemKind,
    key: &str,
    metrics: Vec<(String, Vec<LoggedPoint>)>,
    all: Vec<TextValue>,
) -> ApiResult {
    let mut texts = Vec::new();
    let mut bytes = 0;
    for text in all {
        let size = text.1.len() + text.2.len() + 20;
        if bytes + size > BYTES_AT_ONCE && !texts.is_empty() {
            call.change(kind, key, TrackingChange::Log { metrics: Vec::new(), texts }).await?;
            texts = Vec::new();
            bytes = 0;
        }
        bytes += size;
        texts.push(text);
    }
    call.confirm(kind, key, TrackingChange::Log { metrics, texts }).await
}

async fn log_metric(call: MlflowCall) -> ApiResult {
    let run = call.run().await?;
    let mut points = SentPoints::default();
    points.add(&run, &call, serde_json::from_slice(&call.body).ok().as_ref())?;
    points.log(&call, &run, Vec::new()).await
}

async fn log_batch(call: MlflowCall) -> ApiResult {
    let run = call.run().await?;
    let mut points = SentPoints::default();
    // Only agents send this field, to withdraw a TensorBoard metric that has to be renamed.
    if let Some(metric) = call.caller.attempt().and(call.non_empty("withdrawn_metric")?) {
        return call.confirm(Run, &run, TrackingChange::Withdraw(metric.to_owned())).await;
    }
    let metrics = call.objects("metrics")?;
    let params = check::texts(ValueKind::Param, &call, "params")?;
    let tags = check::texts(ValueKind::Tag, &call, "tags")?;
    let all = metrics.len() + params.len() + tags.len();
    let counts = [("metrics", metrics.len(), 1000), ("params", params.len(), 100), ("tags", tags.len(), 100)];
    for (what, count, max) in counts.into_iter().chain([("metrics, params, and tags", all, 1000)]) {
        if count > max {
            return Err(invalid(format!(
                "A batch logging request can contain at most {max} {what}. Got {count} {what}. Please split up {what} \
                 across multiple requests and try again."
            )));
        }
    }
    let mut seen = HashSet::new();
    if let Some((_, key, _)) = params.iter().find(|(_, key, _)| !seen.insert(key)) {
        return Err(invalid(format!(
            "Duplicate parameter keys have been submitted: ['{key}']. Please ensure the request contains only one param \
             value per param key."
        )));
    }
    let exact: ExactValues<'_> = serde_json::from_slice(&call.body).unwrap_or_default();
    for (position, metric) in metrics.iter().enumerate() {
        points.add(&run, metric, exact.metrics.get(position))?;
    }
    points.log(&call, &run, params.into_iter().chain(tags).collect()).await
}

async fn log_text(call: MlflowCall, kind: ValueKind) -> ApiResult {
    let run = call.run().await?;
    log(&call, Run, &run, Vec::new(), vec![check::validate_text(kind, &call)?]).await
}

async fn delete_tag(call: MlflowCall) -> ApiResult {
    let run = call.run().await?;
    call.confirm(Run, &run, TrackingChange::DeleteTag(call.required("key")?.to_owned())).await
}

async fn log_inputs(call: MlflowCall) -> ApiResult {
    let run = call.run().await?;
    let mut texts = Vec::new();
    // MLflow 2 rejects a request without inputs, but the MLflow 3 client sends one for an empty list, so accept it from
    // MLflow clients.
    let agent = call.request.headers().get(header::USER_AGENT);
    if call.value("datasets").or(call.value("models")).is_none()
        && agent.is_none_or(|agent| !agent.as_bytes().starts_with(b"mlflow-"))
    {
        return Err(call.absent("datasets"));
    }
    let mut seen = HashSet::new();
    for input in call.objects("datasets")? {
        let dataset = input.object("dataset")?;
        let name = dataset.required("name")?;
        let digest = dataset.required("digest")?;
        check::validate_length("name", name, 500)?;
        check::validate_length("digest", digest, 36)?;
        let mut known = json!({"name": name, "digest": digest});
        for field in ["source_type", "source", "schema", "profile"] {
            known[field] = dataset.text(field)?.into();
        }
        let tags: Value =
            input.pairs("tags")?.iter().map(|(key, value)| json!({"key": key, "value": value})).collect();
        let key = json!([name, digest]).to_string();
        if seen.insert(key.clone()) {
            texts.push((ValueKind::Dataset, key, json!({"dataset": known, "tags": tags}).to_string()));
        }
    }
    for model in call.objects("models")? {
        let id = model.required("model_id")?;
        texts.push((ValueKind::ModelInput, id.to_owned(), json!({"model_id": id}).to_string()));
    }
    log(&call, Run, &run, Vec::new(), texts).await
}

async fn log_outputs(call: MlflowCall) -> ApiResult {
    let run = call.run().await?;
    let mut texts = Vec::new();
    call.value("models").ok_or_else(|| call.absent("models"))?;
    for model in call.objects("models")? {
        let id = model.required("model_id")?;
        let step = model.integer("step")?.unwrap_or(0);
        texts.push((
            ValueKind::ModelOutput,
            format!("{step:020} {id}"),
            json!({"model_id": id, "step": step}).to_string(),
        ));
    }
    log(&call, Run, &run, Vec::new(), texts).await
}

async fn log_model(call: MlflowCall) -> ApiResult {
    const NEEDED: [&str; 4] = ["artifact_path", "flavors", "run_id", "utc_time_created"];
    let run = call.run().await?;
    let text = call.required("model_json")?;
    super::call::check_value_count(text.as_bytes())?;
    let mut model: serde_json::Map<String, Value> = serde_json::from_str(text)
        .map_err(|_| invalid(format!("Malformed model info. \n {text} \n is not a valid JSON.")))?;
    let absent: Vec<&str> = NEEDED.into_iter().filter(|field| !model.contains_key(*field)).collect();
    if !absent.is_empty() {
        return Err(invalid(format!(
            "Model json is missing mandatory fields: {{'{}'}}",
            absent.join("', '")
        )));
    }
    // Keep only the fields that locate the model in the tag. The model's own file has the rest.
    model.retain(|field, _| NEEDED.contains(&field.as_str()) || field == "model_uuid");
    let flavors = model.get_mut("flavors").and_then(Value::as_object_mut).into_iter().flatten();
    flavors.filter_map(|(_, flavor)| flavor.as_object_mut()).for_each(|flavor| drop(flavor.remove("config")));
    call.confirm(Run, &run, TrackingChange::NoteModel(Value::from(model).to_string())).await
}
