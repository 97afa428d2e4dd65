//! An ARM request as handlers receive it, with methods to call the routes of `/api/v1`.

use crate::app::App;
use crate::caller::Caller;
use crate::guard::SessionGrant;
use crate::idempotency_key;
use crate::problem::{ApiError, ApiResult, bad_request, internal};
use crate::relay::{LocalRoutes, RequestHead};
use crate::request_memory::take_received_body;
use crate::routes::mlflow::check::is_workspace;
use crate::routes::portal::sessions;
use crate::routes::table;
use actix_web::body::to_bytes;
use actix_web::dev::Payload;
use actix_web::http::Method;
use actix_web::http::header::{self, HeaderMap, HeaderValue};
use actix_web::{FromRequest, HttpMessage, HttpRequest, HttpResponse, web};
use futures_util::future::LocalBoxFuture;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_api::Page;
use tidegate_os::url::escape;
use tidegate_store::Digest;

/// The query parameter of `nextLink`.
const CURSOR: &str = "$skipToken";
/// The header with a request's id, which Azure's clients keep when they retry the request.
const REQUEST_ID: &str = "x-ms-client-request-id";

pub(crate) struct ArmCall {
    pub(crate) app: web::Data<App>,
    pub(crate) caller: Caller,
    /// The workspace that the path names. Empty if it names none.
    pub(crate) workspace: String,
    pub(crate) request: HttpRequest,
    /// The JSON body. Null if the request has none.
    pub(crate) body: Value,
    query: BTreeMap<String, String>,
    routes: LocalRoutes,
}

impl FromRequest for ArmCall {
    type Error = ApiError;
    type Future = LocalBoxFuture<'static, ApiResult<ArmCall>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        Box::pin(ArmCall::read(request.clone(), payload.take()))
    }
}

impl ArmCall {
    async fn read(request: HttpRequest, payload: Payload) -> ApiResult<ArmCall> {
        let routes = request.extensions().get::<LocalRoutes>().cloned();
        let app = request.app_data::<web::Data<App>>().cloned();
        let (app, routes) = app.zip(routes).ok_or_else(|| internal("a route has no state"))?;
        let workspace = super::workspace(request.match_info().as_str()).unwrap_or_default().to_owned();
        if !workspace.is_empty() && !is_workspace(&workspace) {
            return Err(bad_request("the name of a workspace has letters, digits, `-`, `_` and `.`"));
        }
        let query = web::Query::from_query(request.query_string());
        let query = query.map_err(|error| bad_request(format!("invalid query: {error}")))?.0;
        let bytes = take_received_body(payload).await?;
        let body =
            json_or_null(&bytes).map_err(|error| bad_request(format!("the body is no JSON: {error}")))?;
        let caller = Caller::extract(&request).await?;
        Ok(ArmCall { app, caller, workspace, request, body, query, routes })
    }

    /// Returns the path segment that matches `{name}` in the route's template, or an empty string if there is none.
    pub(crate) fn part(&self, name: &str) -> &str {
        self.request.match_info().get(name).unwrap_or_default()
    }

    pub(crate) fn query(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    /// Returns the server's URL as the client knows it.
    pub(crate) fn origin(&self) -> String {
        origin(&self.app, &self.request)
    }

    /// Calls a route below `/api/v1` as the same user, in the request's workspace. Names in `target` need [`escape`].
    pub(crate) async fn respond(&self, method: Method, target: &str, body: &Value) -> ApiResult {
        let target = self.scope_url(target);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_LENGTH, body.len().into());
        let given = self.request.headers();
        if let Some(host) = given.get(header::HOST) {
            headers.insert(header::HOST, host.clone());
        }
        if let Some(key) = given.get(REQUEST_ID).or(given.get(idempotency_key::HEADER)) {
            let key = Digest::of(&[key.as_bytes(), format!("{method} {target} {body}").as_bytes()].concat());
            headers
                .insert(idempotency_key::HEADER, HeaderValue::try_from(key.to_string()).map_err(internal)?);
        }
        let head = RequestHead::new_internal(method, &target, headers, self.caller.clone())?;
        if let Some(route) = table::find(&head.method, head.path()) {
            sessions::check_route(&self.app, given, route)?;
        }
        let response = Box::pin(self.routes.respond(&head, Payload::from(web::Bytes::from(body)))).await;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(ApiError(read_json(response).await?))
    }

    /// Calls a route like [`respond`](Self::respond), and returns the JSON of the response, or null if it has no body.
    pub(crate) async fn send(&self, method: Method, target: &str, body: &Value) -> ApiResult<Value> {
        read_json(self.respond(method, target, body).await?).await
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, target: &str) -> ApiResult<T> {
        read_json(self.respond(Method::GET, target, &Value::Null).await?).await
    }

    /// Fetches all pages of the list at `target`, and returns their items. `target` must contain a `?`.
    pub(crate) async fn all<T: DeserializeOwned>(&self, target: &str) -> ApiResult<Vec<T>> {
        let Page { mut items, mut next_cursor } = self.get::<Page<T>>(target).await?;
        while let Some(cursor) = next_cursor {
            let page: Page<T> = self.get(&format!("{target}&cursor={}", escape(&cursor))).await?;
            items.extend(page.items);
            next_cursor = page.next_cursor;
        }
        Ok(items)
    }

    /// Creates the grant for a ticket of the caller. It never allows more, or lasts longer, than the session of the
    /// request.
    pub(crate) fn grant(&self, read_only: bool, lifetime: Duration) -> ApiResult<SessionGrant> {
        let guard = &self.app.guard;
        let mut grant = guard.grant(&self.caller, self.request.headers(), read_only)?.lasting(lifetime);
        let authorization = self.request.headers().get(header::AUTHORIZATION);
        if let Some(session) = guard.sessions.of(authorization.and_then(|value| value.to_str().ok()))? {
            grant.read_only |= session.read_only;
            grant.expires = grant.expires.min(session.expires);
        }
        Ok(grant)
    }

    fn scope_url(&self, target: &str) -> String {
        match (self.workspace.as_str(), target.contains('?')) {
            ("", _) => format!("/api/v1{target}"),
            (workspace, true) => format!("/api/v1{target}&workspace={workspace}"),
            (workspace, false) => format!("/api/v1{target}?workspace={workspace}"),
        }
    }

    /// Returns the paging cursor of the request, which the previous page gave as `next`.
    pub(crate) fn cursor(&self) -> Option<&str> {
        self.query(CURSOR)
    }

    /// Responds with one page of a list, and with a `nextLink` if `next` is set.
    pub(crate) fn respond_with_page(&self, items: Vec<Value>, next: Option<String>) -> ApiResult {
        let link = next.map(|next| {
            let kept = self.query.iter().filter(|(name, _)| *name != CURSOR);
            let kept: Vec<_> =
                kept.map(|(name, value)| format!("&{}={}", escape(name), escape(value))).collect();
            format!("{}{}?{CURSOR}={}{}", self.origin(), self.request.path(), escape(&next), kept.concat())
        });
        super::ok([("value", Value::Array(items)), ("nextLink", json!(link))].into_iter().collect())
    }
}

pub(crate) fn origin(app: &App, request: &HttpRequest) -> String {
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    match (app.url.split_once("://"), host) {
        (Some((scheme, _)), Some(host)) => format!("{scheme}://{host}"),
        _ => app.url.clone(),
    }
}

fn json_or_null<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(if bytes.is_empty() { b"null" } else { bytes })
}

async fn read_json<T: DeserializeOwned>(response: HttpResponse) -> ApiResult<T> {
    json_or_null(&to_bytes(response.into_body()).await.map_err(internal)?).map_err(internal)
}
