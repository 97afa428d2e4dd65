//! A request of MLflow's API as handlers receive it, and helpers for their responses.

use super::error::invalid;
pub(crate) use super::fields::RequestFields;
use super::{check, has_json};
use crate::app::App;
use crate::caller::Caller;
use crate::history_view;
use crate::idempotency_key::IdempotencyKey;
use crate::problem::{ApiError, ApiResult, bad_request, internal};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::dev::Payload;
use actix_web::http::Method;
use actix_web::{FromRequest, HttpMessage, HttpRequest, HttpResponse, web};
use futures_util::TryStreamExt;
use futures_util::future::LocalBoxFuture;
use serde_json::{Map, Value, json};
use std::ops::Deref;
use tidegate_history::RunHistory;
use tidegate_history::tracking::{
    ItemKind, ItemValues, TrackedItem, TrackingChange, TrackingRefusal, ValueKind,
};
use tidegate_reconcile::runs::tracking::track;

/// A request with its user, workspace and fields: those of its JSON body or its query, and of its path.
pub(crate) struct MlflowCall {
    pub(crate) app: web::Data<App>,
    pub(crate) caller: Caller,
    pub(crate) workspace: String,
    pub(crate) request: HttpRequest,
    pub(crate) fields: RequestFields,
    /// The JSON as it was sent.
    pub(super) body: Vec<u8>,
}

impl Deref for MlflowCall {
    type Target = RequestFields;

    fn deref(&self) -> &RequestFields {
        &self.fields
    }
}

impl FromRequest for MlflowCall {
    type Error = ApiError;
    type Future = LocalBoxFuture<'static, ApiResult<MlflowCall>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        let payload = if has_json(request.method(), request.path()) { payload.take() } else { Payload::None };
        Box::pin(MlflowCall::read(request.clone(), payload))
    }
}

impl MlflowCall {
    /// Builds the call from `request`. The router has already received the body within its size limit, and checked the
    /// role in the workspace that the query names.
    async fn read(request: HttpRequest, payload: Payload) -> ApiResult<MlflowCall> {
        let unreadable =
            |error: &dyn std::error::Error| bad_request(format!("the request cannot be read: {error}"));
        let app =
            request.app_data::<web::Data<App>>().cloned().ok_or_else(|| internal("a route has no state"))?;
        let query = request.query_string();
        let workspace =
            web::Query::<WorkspaceQuery>::from_query(query).map_err(|error| unreadable(&error))?.name();
        if !check::is_workspace(&workspace) {
            return Err(invalid("The name of a workspace has letters, digits, `-`, `_` and `.`"));
        }
        let body = payload.try_collect::<Vec<_>>().await.map_err(|error| unreadable(&error))?.concat();
        if request.method() == Method::POST && has_json(request.method(), request.path()) {
            match request.content_type() {
                "application/json" => {}
                "" => return Err(invalid("Bad Request. Content-Type header is missing.")),
                _ => return Err(invalid("Bad Request. Content-Type must be one of ['application/json'].")),
            }
        }
        let mut fields = if body.is_empty() {
            RequestFields::from_query(web::Query::from_query(query).map_err(|error| unreadable(&error))?.0)
        } else {
            RequestFields::from_json(parse_object(&body)?)
        };
        // Only `load` fully percent-decodes the path parameters, but it does not return their names.
        let in_path: Vec<String> = request.match_info().load().map_err(|error| unreadable(&error))?;
        for ((name, _), value) in request.match_info().iter().zip(in_path) {
            fields.insert(name.to_owned(), value);
        }
        let caller = Caller::extract(&request).await?;
        Ok(MlflowCall { app, caller, workspace, request, fields, body })
    }

    /// Changes an item of the request's workspace, and returns its id.
    pub(super) async fn change(
        &self,
        kind: ItemKind,
        key: &str,
        change: TrackingChange,
    ) -> ApiResult<String> {
        Ok(track(&self.app, &self.caller, &self.workspace, (kind, key.to_owned()), change).await?)
    }

    /// Changes an item like [`change`](Self::change), and responds with an empty object.
    pub(super) async fn confirm(&self, kind: ItemKind, key: &str, change: TrackingChange) -> ApiResult {
        self.change(kind, key, change).await.and_then(|_| respond(json!({})))
    }

    /// Calls `read` on another thread with the history and the request's workspace.
    pub(super) async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&RunHistory, &str) -> ApiResult<T> + Send + 'static,
    ) -> ApiResult<T> {
        let workspace = self.workspace.clone();
        history_view::query(&self.app, move |history| read(history, &workspace)).await
    }

    /// Queries history like [`query`](Self::query), and responds with the result. The response can be long, so it is
    /// also serialized on the other thread.
    pub(super) async fn respond_from(
        &self,
        read: impl FnOnce(&RunHistory, &str) -> ApiResult<Value> + Send + 'static,
    ) -> ApiResult {
        self.query(|history, workspace| read(history, workspace).map(as_protobuf)).await.map(json_response)
    }

    /// Loads an item of the request's workspace, with its values.
    pub(super) async fn load_item(&self, kind: ItemKind, key: &str) -> ApiResult<(TrackedItem, ItemValues)> {
        let key = key.to_owned();
        self.query(move |history, workspace| {
            let found = history
                .with_values(history.find_tracked(workspace, kind, &key)?.into_iter().collect())?
                .pop();
            found.ok_or_else(|| TrackingRefusal::Unknown(kind, key).into())
        })
        .await
    }
}

/// Parses `body` as a JSON object. Also accepts an object inside a JSON string, which old clients send.
fn parse_object(body: &[u8]) -> ApiResult<Map<String, Value>> {
    let unreadable = |error: serde_json::Error| bad_request(format!("the request cannot be read: {error}"));
    check_value_count(body)?;
    match serde_json::from_slice(body).map_err(unreadable)? {
        Value::Object(fields) => Ok(fields),
        Value::String(text) => {
            check_value_count(text.as_bytes())?;
            serde_json::from_str(&text).map_err(unreadable)
        }
        _ => Ok(Map::new()),
    }
}

/// Fails if `json` has too many values, without parsing it. MLflow's bodies may be large to allow for long texts, but
/// the same number of bytes in tiny objects would take far more memory than a user's share.
pub(super) fn check_value_count(json: &[u8]) -> ApiResult<()> {
    const MAX_VALUES: usize = 200_000;
    if json.len() <= MAX_VALUES {
        return Ok(());
    }
    let mut values = 0;
    let mut is_in_text = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_text = !is_in_text,
            b',' | b'[' | b'{' if !is_in_text => values += 1,
            _ => {}
        }
        if values > MAX_VALUES {
            return Err(invalid(format!(
                "A request has at most {MAX_VALUES} JSON values. Send several smaller ones."
            )));
        }
    }
    Ok(())
}

/// Responds with `value` as JSON. Nulls and empty lists are left out, as protobuf does.
pub(crate) fn respond(value: Value) -> ApiResult {
    Ok(json_response(as_protobuf(value)))
}

pub(super) fn json_response(json: String) -> HttpResponse {
    HttpResponse::Ok().content_type("application/json").body(json)
}

pub(super) fn as_protobuf(mut value: Value) -> String {
    fn prune(value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(prune),
            Value::Object(fields) => {
                fields.retain(|_, field| {
                    !field.is_null() && field.as_array().is_none_or(|items| !items.is_empty())
                });
                fields.values_mut().for_each(prune);
            }
            _ => {}
        }
    }
    prune(&mut value);
    value.to_string()
}

/// Builds a JSON object by moving `fields` into it. `json!` would copy each of them.
pub(super) fn object_of<const N: usize>(fields: [(&str, Value); N]) -> Value {
    fields.into_iter().collect()
}

/// Returns the parameters or tags in `values` as a JSON list of objects with `key` and `value`.
pub(super) fn pairs(values: &ItemValues, kind: ValueKind) -> Value {
    values.texts(kind).iter().map(|(key, value)| json!({"key": key, "value": value})).collect()
}

pub(super) fn lifecycle_stage(item: &TrackedItem) -> &'static str {
    if item.is_deleted { "deleted" } else { "active" }
}

/// Derives the id of a new item from `key`: 32 hexadecimal digits, as in MLflow. A retried request gets the same id.
pub(super) fn new_id(key: IdempotencyKey) -> String {
    format!("{:032x}", u128::from_be_bytes(key.request().0))
}
