//! Serves `/serve/WORKSPACE/ENDPOINT/...`: checks the key, chooses the deployment, and forwards the request and the
//! response.

use super::access::{EndpointAccess, ServedAddress};
use super::exchange::Exchange;
use super::headers::{self, is_websocket};
use super::{cors, openai, response};
use crate::app::App;
use crate::body_pace::{abandon, enforce_pace};
use crate::guard::Permit;
use crate::problem::{ApiError, ApiResult, bad_request, no_leader, not_found, too_large};
use crate::request_memory;
use actix_web::dev::Payload;
use actix_web::http::header::{self, HeaderName, HeaderValue};
use actix_web::web::{self, Bytes};
use actix_web::{HttpRequest, HttpResponse, ResponseError};
use std::sync::Arc;
use std::time::Duration;
use tidegate_admission::shares::{ShareHolder, budgets};
use tidegate_api::{DEPLOYMENT_HEADER, MODEL_HEADER};
use tidegate_reconcile::serving::stored::StoredEndpoint;
use tidegate_reconcile::serving::table::{RoutedDeployment, RoutedEndpoint, RoutingTable};
use tidegate_scheduler::asset::{AssetKey, AssetKind};

/// The prefix of the paths of all endpoints.
pub(crate) const SERVED_PATH: &str = "/serve/";
pub(crate) const KEY_PREFIX: &str = "tgk_";

/// A request whose caller has been authenticated.
pub(super) struct AdmittedCall<'a> {
    app: &'a web::Data<App>,
    permit: &'a Permit,
    workspace: &'a str,
    has_key: bool,
    pub(super) request: &'a HttpRequest,
    payload: Payload,
    /// The body, once it has been read.
    body: Option<Bytes>,
}

pub(crate) async fn handle_request(
    app: web::Data<App>,
    request: &HttpRequest,
    body: Payload,
) -> HttpResponse {
    let rest = request.uri().path().strip_prefix(SERVED_PATH).unwrap_or_default();
    let (workspace, rest) = rest.split_once('/').unwrap_or((rest, ""));
    let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
    let table = app.serving.table();
    let named = table.endpoints.get(&AssetKey::new(workspace, AssetKind::ENDPOINT, name));
    if named.is_none() && name != openai::ROOT {
        return refuse(&unknown_endpoint(&app, workspace, name), body);
    }
    let address =
        ServedAddress { table: &table, workspace, named, path: if named.is_some() { path } else { rest } };
    if cors::is_preflight(request) {
        abandon(body);
        return cors::handle_preflight(request, &address.endpoints());
    }
    let (mut response, endpoints) = match address.authenticate(&app, request).await {
        Ok(access) => (handle_admitted(&app, &address, &access, request, body).await, access.endpoints),
        Err(problem) => (refuse(&problem, body), address.endpoints()),
    };
    cors::add_headers(request, &endpoints, response.headers_mut());
    let Some(endpoint) = named else { return openai::reword_error(response) };
    // Count only requests that reached no deployment, because each deployment counts its own.
    if !response.headers().contains_key(DEPLOYMENT_HEADER) {
        endpoint.meter.count(response.status().as_u16(), Duration::ZERO);
    }
    response
}

fn refuse(problem: &ApiError, body: Payload) -> HttpResponse {
    abandon(body);
    problem.error_response()
}

fn unknown_endpoint(app: &App, workspace: &str, name: &str) -> ApiError {
    if app.controller.leadership().borrow().leader.is_none() {
        return no_leader("this controller knows no such endpoint, and may be behind; try another one");
    }
    not_found(format!("there is no endpoint `{name:.100}` in the workspace `{workspace:.100}`"))
}

async fn handle_admitted(
    app: &web::Data<App>,
    address: &ServedAddress<'_>,
    access: &EndpointAccess<'_>,
    request: &HttpRequest,
    body: Payload,
) -> HttpResponse {
    let permit = &access.permit;
    let respond = async |payload| {
        // Do not read a WebSocket's payload as a body, because it is the rest of the connection.
        let body = is_websocket(request).then(Bytes::new);
        let has_key = access.has_key;
        let mut call =
            AdmittedCall { app, permit, workspace: address.workspace, has_key, request, payload, body };
        let result = match address.named {
            Some(endpoint) => call.forward(address, endpoint).await,
            None => Box::pin(openai::handle_request(&mut call, address, &access.endpoints)).await,
        };
        result.unwrap_or_else(|problem| refuse(&problem, call.payload))
    };
    permit.pass(access.user.as_deref(), request.headers(), body, true, respond).await
}

impl AdmittedCall<'_> {
    /// Forwards the request to one of the endpoint's deployments. An error means that no deployment was chosen.
    pub(super) async fn forward(
        &mut self,
        address: &ServedAddress<'_>,
        endpoint: &RoutedEndpoint,
    ) -> ApiResult {
        if self.request.method() == "CONNECT" {
            return Err(bad_request("an endpoint makes no tunnels"));
        }
        let (deployment, mirrors) = route(address.table, &endpoint.stored, self.request)?;
        let named = HeaderValue::from_str(&deployment.stored.name);
        let passed = self.pass(deployment, mirrors, address.path).await;
        let mut response = passed.unwrap_or_else(|problem| refuse(&problem, self.payload.take()));
        let headers = response.headers_mut();
        if let Ok(name) = named {
            headers.insert(HeaderName::from_static(DEPLOYMENT_HEADER), name);
        }
        // The portal shares this origin, so sandbox the response to keep a model's output from acting as a portal page.
        headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        Ok(response)
    }

    async fn pass(&mut self, deployment: Chosen, mut mirrors: Vec<Chosen>, path: &str) -> ApiResult {
        let prefix = format!("{SERVED_PATH}{}/{}", self.workspace, deployment.stored.endpoint.name);
        let head = headers::for_server(self.app, self.request, &prefix, path);
        let mut exchange = Exchange::enter(self.app.clone(), deployment)?;
        let body =
            self.read_body(exchange.limits.body_bytes).await.map_err(|problem| match problem.status {
                400 => exchange.fail(400, format!("did not get the whole request: {}", problem.detail)),
                413 => exchange.fail(413, format!("refuses this request: {}", problem.detail)),
                _ => exchange.fail(429, format!("has no room for this request: {}", problem.detail)),
            })?;
        // Do not mirror a WebSocket handshake, because the copy would hold a slot and never receive a message.
        if is_websocket(self.request) {
            mirrors.clear();
        }
        for copy in mirrors.into_iter().filter_map(|mirror| Exchange::enter(self.app.clone(), mirror).ok()) {
            exchange.mirror(copy, head.clone(), body.clone());
        }
        let head = exchange.send(head, &body).await?;
        let mut response = headers::for_caller(self.request, &prefix, &head);
        if !self.has_key
            && let Some(model) = exchange.find_model().and_then(|model| HeaderValue::from_str(&model).ok())
        {
            response.insert_header((MODEL_HEADER, model));
        }
        match head.status {
            101 if is_websocket(self.request) => {
                Ok(response::tunnel(response, exchange, self.payload.take(), self.permit.clone()))
            }
            ..200 => Err(exchange.fail(502, "gave a malformed answer")),
            _ => response::with_body(response, exchange, self.request, &head).await,
        }
    }

    /// Reads the whole body, or returns it if it was read before. Fails if it has more than `limit` bytes.
    pub(super) async fn read_body(&mut self, limit: u64) -> ApiResult<Bytes> {
        let too_long = || too_large(format!("a body may have up to {limit} bytes (`tidegate.max_body`)"));
        if let Some(body) = &self.body {
            return if body.len() as u64 > limit { Err(too_long()) } else { Ok(body.clone()) };
        }
        let holder = ShareHolder::Workspace(self.workspace.to_owned());
        self.payload = enforce_pace(self.payload.take());
        let body = request_memory::receive(
            &budgets::ENDPOINT_BODIES,
            holder,
            self.request.headers(),
            &mut self.payload,
            limit as usize,
            &too_long,
        )
        .await?;
        Ok(self.body.insert(body).clone())
    }
}

type Chosen = Arc<RoutedDeployment>;

/// Chooses the deployment that serves `request`, and those that get a mirrored copy.
fn route(
    table: &RoutingTable,
    endpoint: &StoredEndpoint,
    request: &HttpRequest,
) -> ApiResult<(Chosen, Vec<Chosen>)> {
    let find = |name: &str| {
        table
            .deployments
            .get(&endpoint.deployment_key(name))
            .filter(|deployment| !deployment.stored.is_deleted())
            .cloned()
    };
    let of = &endpoint.key.name;
    if let Some(wanted) = request.headers().get(DEPLOYMENT_HEADER) {
        let name = String::from_utf8_lossy(wanted.as_bytes());
        let found =
            find(&name).ok_or_else(|| not_found(format!("endpoint {of} has no deployment `{name:.100}`")))?;
        return Ok((found, Vec::new()));
    }
    let mut shares: Vec<(Chosen, u32)> =
        endpoint.traffic.iter().filter_map(|(name, share)| Some((find(name)?, *share))).collect();
    // A deployment that has never been ready leaves its traffic share to those that have been.
    if shares.iter().any(|(deployment, _)| deployment.stored.ledger.proven.is_some()) {
        shares.retain(|(deployment, _)| deployment.stored.ledger.proven.is_some());
    }
    let total: u32 = shares.iter().map(|(_, share)| share).sum();
    let Some(chosen) = choose_weighted(shares, rand::random_range(0..total.max(1))) else {
        let why = format!(
            "endpoint {of} has no deployment with traffic; `tidegate endpoint traffic {of} NAME=100` gives it to one"
        );
        return Err(ApiError::new(503, "no-traffic", "The endpoint has no traffic", why));
    };
    let mirrors = endpoint
        .mirror
        .iter()
        .filter(|(name, share)| **name != chosen.stored.name && rand::random_ratio(**share, 100));
    let mirrors = mirrors.filter_map(|(name, _)| find(name)).collect();
    Ok((chosen, mirrors))
}

/// Lays the shares end to end, and returns the deployment whose share contains `point`.
fn choose_weighted(shares: Vec<(Chosen, u32)>, mut point: u32) -> Option<Chosen> {
    for (deployment, share) in shares {
        if point < share {
            return Some(deployment);
        }
        point -= share;
    }
    None
}

/// The target of a ticket that lets its user call this endpoint and nothing else.
pub(crate) fn ticket_target(workspace: &str, endpoint: &str) -> String {
    format!("{SERVED_PATH}{workspace}/{endpoint}")
}
