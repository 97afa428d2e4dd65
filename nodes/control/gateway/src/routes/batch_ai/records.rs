//! Stores values that clients expect to read back but that Tidegate has no field for, such as the location of a
//! workspace.
//!
//! Records are tags of the workspace's experiment `Default`, which every contributor can write. So they are only
//! descriptive.

use crate::history_view;
use crate::problem::{ApiResult, too_large};
use crate::routes::arm::ArmCall;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidegate_api::Timestamp;
use tidegate_controller::wall;
use tidegate_history::tracking::{DEFAULT_EXPERIMENT, ItemKind, TrackingChange, ValueKind};
use tidegate_reconcile::runs::tracking::track;

const MAX_BYTES: usize = 32 << 10;

/// Returns the records of `kind` in `workspace`, keyed by name. Each is a JSON object.
pub(super) async fn all(call: &ArmCall, workspace: &str, kind: &str) -> ApiResult<BTreeMap<String, Value>> {
    let workspace = workspace.to_owned();
    let prefix = tag(kind, "");
    history_view::query(&call.app, move |history| {
        let item = history.find_tracked(&workspace, ItemKind::Experiment, DEFAULT_EXPERIMENT)?;
        let found = history.with_values(item.into_iter().collect())?;
        let record = |(key, text): &(String, String)| {
            Some((key.strip_prefix(&prefix)?.to_owned(), Value::Object(serde_json::from_str(text).ok()?)))
        };
        Ok(found.iter().flat_map(|(_, values)| values.texts(ValueKind::Tag)).filter_map(record).collect())
    })
    .await
}

pub(super) async fn get(call: &ArmCall, kind: &str, name: &str) -> ApiResult<Option<Value>> {
    Ok(all(call, &call.workspace, kind).await?.remove(name))
}

/// Creates a record, or replaces some of its keys. Returns the whole record.
pub(super) async fn put(call: &ArmCall, kind: &str, name: &str, changes: &Value) -> ApiResult<Value> {
    let mut record =
        get(call, kind, name).await?.unwrap_or_else(|| json!({"creationTime": Timestamp::of(wall())}));
    super::merge(&mut record, changes);
    let text = record.to_string();
    if text.len() > MAX_BYTES {
        return Err(too_large(format!("the properties of a resource have at most {MAX_BYTES} bytes")));
    }
    let texts = vec![(ValueKind::Tag, tag(kind, name), text)];
    change(call, TrackingChange::Log { metrics: Vec::new(), texts }).await.map(|()| record)
}

pub(super) async fn remove(call: &ArmCall, kind: &str, name: &str) -> ApiResult<()> {
    match get(call, kind, name).await? {
        Some(_) => change(call, TrackingChange::DeleteTag(tag(kind, name))).await,
        None => Ok(()),
    }
}

fn tag(kind: &str, name: &str) -> String {
    format!("tidegate.batch_ai.{kind}.{name}")
}

async fn change(call: &ArmCall, change: TrackingChange) -> ApiResult<()> {
    let item = (ItemKind::Experiment, DEFAULT_EXPERIMENT.to_owned());
    track(&call.app, &call.caller, &call.workspace, item, change).await?;
    Ok(call.app.catch_up().await?)
}
