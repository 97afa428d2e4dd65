//! MLflow's routes that create, show, change and search runs.

use super::call::{
    MlflowCall, as_protobuf, json_response, lifecycle_stage, new_id, object_of, pairs, respond,
};
use super::error::invalid;
use super::{Route, check, route};
use crate::idempotency_key::IdempotencyKey;
use crate::problem::ApiResult;
use actix_web::http::Method;
use serde_json::{Value, json};
use tidegate_api::MetricValue;
use tidegate_history::RunHistory;
use tidegate_history::tracking::ItemKind::Run;
use tidegate_history::tracking::{
    DEFAULT_EXPERIMENT, ItemValues, NewItem, RUN_NAME_TAG, RunScope, TrackedItem, TrackingChange, ValueKind,
};
use tidegate_reconcile::runs::tracking::{find, is_id, run_key};
use tidegate_scheduler::access::AccessRole::{Contributor, Reader};
use tidegate_store::tracking::{RUN_SCHEMA, SearchFilter, SearchOrder, job_of_run_id};

/// The size at which a page of search results is cut, after the run that reaches it. MLflow allows a page to be shorter
/// than requested.
pub(crate) const PAGE_BYTES: usize = 32 << 20;

const STATUSES: [&str; 5] = ["RUNNING", "SCHEDULED", "FINISHED", "FAILED", "KILLED"];

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::POST, "runs/create", Contributor, create),
        route(Method::GET, "runs/get", Reader, get),
        route(Method::POST, "runs/search", Reader, search),
        route(Method::POST, "runs/update", Contributor, update),
        route(Method::POST, "runs/delete", Contributor, |call| set_deleted(call, true)),
        route(Method::POST, "runs/restore", Contributor, |call| set_deleted(call, false)),
    ]
}

impl MlflowCall {
    /// Returns the id of the run that the request names.
    pub(super) async fn run(&self) -> ApiResult<String> {
        let given =
            self.non_empty("run_id")?.or(self.non_empty("run_uuid")?).ok_or_else(|| self.absent("run_id"))?;
        Ok(run_key(&self.app, &self.workspace, given).await?)
    }
}

fn info(run: &TrackedItem) -> Value {
    json!({
        "run_id": run.key,
        "run_uuid": run.key,
        "run_name": run.name,
        "experiment_id": run.experiment,
        "user_id": run.user,
        "status": run.status,
        "start_time": run.started,
        "end_time": run.ended,
        "artifact_uri": run.location,
        "lifecycle_stage": lifecycle_stage(run),
    })
}

fn view((run, values): &(TrackedItem, ItemValues)) -> Value {
    let objects = |kind| {
        values.texts(kind).iter().filter_map(|(_, json)| json.parse::<Value>().ok()).collect::<Value>()
    };
    let metrics = values.metrics.iter().map(|(key, all)| {
        json!({"key": key, "value": MetricValue(all.last.value), "timestamp": all.last.time, "step": all.last.step})
    });
    let params = pairs(values, ValueKind::Param);
    let tags = pairs(values, ValueKind::Tag);
    let datasets = objects(ValueKind::Dataset);
    let models = objects(ValueKind::ModelInput);
    object_of([
        ("info", info(run)),
        ("data", object_of([("metrics", metrics.collect()), ("params", params), ("tags", tags)])),
        ("inputs", object_of([("dataset_inputs", datasets), ("model_inputs", models)])),
        ("outputs", object_of([("model_outputs", objects(ValueKind::ModelOutput))])),
    ])
}

async fn create(call: MlflowCall, request: IdempotencyKey) -> ApiResult {
    let experiment = call.non_empty("experiment_id")?.unwrap_or(DEFAULT_EXPERIMENT).to_owned();
    let started = call.integer("start_time")?;
    let name = call.non_empty("run_name")?;
    let mut texts = check::any_texts(ValueKind::Tag, &call, "tags")?;
    // An agent chooses the ID itself, so that it can respond to the run while no controller is reachable.
    let key = match call.caller.attempt().and(call.non_empty("run_id")?) {
        Some(id) if is_id(id) => id.to_owned(),
        Some(_) => return Err(call.wrong("run_id", "It must have 32 hexadecimal digits.")),
        None => new_id(request),
    };
    let tagged = texts.extract_if(.., |(_, key, _)| key == RUN_NAME_TAG).last().map(|(.., name)| name);
    let name = match (name, tagged.filter(|name| !name.is_empty())) {
        (Some(name), Some(tagged)) if name != tagged => {
            return Err(invalid(format!(
                "Both 'run_name' argument and 'mlflow.runName' tag are specified, but with different values \
                 (run_name='{name}', mlflow.runName='{tagged}')."
            )));
        }
        (name, tagged) => tagged.or(name.map(str::to_owned)),
    };
    check::validate_length("run_name", name.as_deref().unwrap_or_default(), 8000)?;
    texts.extend(name.clone().map(|name| (ValueKind::Tag, RUN_NAME_TAG.to_owned(), name)));
    let user = call.non_empty("user_id")?.map(str::to_owned);
    check::validate_length("user_id", user.as_deref().unwrap_or_default(), 256)?;
    let name = name.unwrap_or_else(tidegate_api::friendly_name);
    let new = NewItem { name, experiment, user, started, location: None, texts };
    call.app.check_storage_limit(&call.caller, Some(&call.workspace)).await?;
    call.change(Run, &key, TrackingChange::Create(new)).await?;
    respond(json!({"run": view(&call.load_item(Run, &key).await?)}))
}

pub(super) async fn get(call: MlflowCall) -> ApiResult {
    let key = call.run().await?;
    let mut run = call.load_item(Run, &key).await?;
    // The client needs the ID of the job's experiment, which may not exist until the run is opened.
    if !run.0.is_stored() && job_of_run_id(&key).is_some() {
        call.change(Run, &key, TrackingChange::Open).await?;
        run = call.load_item(Run, &key).await?;
    }
    respond(object_of([("run", view(&run))]))
}

async fn update(call: MlflowCall) -> ApiResult {
    let key = call.run().await?;
    let ended = call.integer("end_time")?;
    let status = call.choice("status", &STATUSES)?;
    let name = call.non_empty("run_name")?;
    check::validate_length("run_name", name.unwrap_or_default(), 8000)?;
    let name = name.map(str::to_owned);
    let status = status.map(str::to_owned);
    call.change(Run, &key, TrackingChange::Update { name, status, ended }).await?;
    respond(json!({"run_info": info(&find(&call.app, &call.workspace, &key).await?)}))
}

async fn set_deleted(call: MlflowCall, is_deleted: bool) -> ApiResult {
    call.confirm(Run, &call.run().await?, TrackingChange::SetDeleted(is_deleted)).await
}

pub(super) async fn search(call: MlflowCall) -> ApiResult {
    let mut experiments: Vec<String> = call.texts("experiment_ids")?.into_iter().map(str::to_owned).collect();
    experiments.sort_unstable();
    experiments.dedup();
    let filter = SearchFilter::parse(call.text("filter")?.unwrap_or_default(), &RUN_SCHEMA)?;
    let page = call.parse_page(1000, 50_000)?;
    let order = SearchOrder::parse(&call.texts("order_by")?, &RUN_SCHEMA)?;
    let scope = RunScope {
        workspace: call.workspace.clone(),
        experiments: Some(experiments),
        is_deleted: call.parse_view_type("run_view_type")?,
        ..RunScope::default()
    };
    let json = call.query(move |history, _| {
        let (runs, next) = history.search_runs(&scope, &filter, &order, (page.offset, page.size))?;
        serialize_runs_page(history, runs, page.offset, next)
    });
    json.await.map(json_response)
}

/// Serializes a page of `runs` as JSON. The runs are loaded and written one at a time, because parsed values take many
/// times the memory of their text.
fn serialize_runs_page(
    history: &RunHistory,
    runs: Vec<TrackedItem>,
    offset: usize,
    mut next: Option<usize>,
) -> ApiResult<String> {
    if runs.is_empty() {
        return Ok(as_protobuf(json!({"next_page_token": next.map(|next| next.to_string())})));
    }
    let mut page = String::from(r#"{"runs":["#);
    for (position, run) in runs.into_iter().enumerate() {
        if page.len() >= PAGE_BYTES {
            next = Some(offset + position);
            break;
        }
        if position > 0 {
            page.push(',');
        }
        page.extend(history.with_values(vec![run])?.iter().map(view).map(as_protobuf));
    }
    page.push(']');
    page.extend(next.map(|next| format!(r#","next_page_token":"{next}""#)));
    Ok(page + "}")
}
