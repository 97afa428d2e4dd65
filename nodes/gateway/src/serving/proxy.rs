//! Answers `/serve/WORKSPACE/ENDPOINT/...`: checks the key, chooses the deployment, and passes request and answer on.

use super::exchange::Exchange;
use crate::app::App;
use crate::body_pace::{abandon, paced};
use crate::guard::{CallerCredential, Permit, RouteNeed};
use crate::problem::{ApiError, ApiResult, bad_request, no_leader, not_found, too_large, unauthorized};
use crate::request_memory;
use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderName, HeaderValue};
use actix_web::web::{self, Bytes, BytesMut};
use actix_web::{HttpRequest, HttpResponse, ResponseError};
use futures_util::stream;
use std::sync::Arc;
use std::time::Duration;
use tidegate_admission::shares::{ShareHolder, budgets};
use tidegate_api::DEPLOYMENT_HEADER;
use tidegate_reconcile::serving::stored::StoredEndpoint;
use tidegate_reconcile::serving::table::{RoutedDeployment, RoutingTable};
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_store::Digest;
use tidegate_wire::bulk::BlobData;
use tidegate_wire::peer;

/// The beginning of the paths of all endpoints, and of all their keys.
pub(crate) const SERVED_PATH: &str = "/serve/";
pub(crate) const KEY_PREFIX: &str = "tgk_";

/// An answer of a known length up to this is sent in one piece.
const WHOLE_ANSWER: u64 = 1 << 20;

/// Headers of one connection, and those that belong to this server's origin.
const NOT_PASSED: [&str; 13] = [
    "connection",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "expect",
    "host",
    "content-length",
    "authorization",
    "proxy-authorization",
    "cookie",
    "set-cookie",
];

pub(crate) async fn answer(app: web::Data<App>, request: &HttpRequest, body: Payload) -> HttpResponse {
    let rest = request.uri().path().strip_prefix(SERVED_PATH).unwrap_or_default();
    let mut parts = rest.splitn(3, '/');
    let [workspace, name, path] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let table = app.serving.table();
    let refuse = |problem: ApiError, body| {
        abandon(body);
        problem.error_response()
    };
    let Some(endpoint) = table.endpoints.get(&AssetKey::new(workspace, AssetKind::ENDPOINT, name)) else {
        return refuse(unknown_endpoint(&app, workspace, name), body);
    };
    let mut is_routed = false;
    let response = match authenticate(&app, &endpoint.stored, request).await {
        Ok((permit, user)) => {
            let answer = async |body| match route(&table, &endpoint.stored, request) {
                Ok((deployment, mirrors)) => {
                    is_routed = true;
                    ask_deployment(app.clone(), deployment, mirrors, (request, path), body).await
                }
                Err(problem) => refuse(problem, body),
            };
            permit.pass(user.as_deref(), (request.headers(), body), true, answer).await
        }
        Err(problem) => refuse(problem, body),
    };
    // A deployment counts its own requests.
    if !is_routed {
        endpoint.meter.count(response.status().as_u16(), Duration::ZERO);
    }
    response
}

fn unknown_endpoint(app: &App, workspace: &str, name: &str) -> ApiError {
    if app.controller.leadership().borrow().leader.is_none() {
        return no_leader("this controller knows no such endpoint, and may be behind; try another one");
    }
    not_found(format!("there is no endpoint `{name:.100}` in the workspace `{workspace:.100}`"))
}

async fn ask_deployment(
    app: web::Data<App>,
    deployment: Chosen,
    mirrors: Vec<Chosen>,
    (request, path): (&HttpRequest, &str),
    mut body: Payload,
) -> HttpResponse {
    let named = HeaderValue::from_str(&deployment.stored.name);
    let passed = pass(app, deployment, mirrors, (request, path), &mut body).await;
    let mut response = passed.unwrap_or_else(|problem| {
        abandon(body);
        problem.error_response()
    });
    let headers = response.headers_mut();
    named.into_iter().for_each(|name| drop(headers.insert(HeaderName::from_static(DEPLOYMENT_HEADER), name)));
    // The portal has this origin too, so nothing that a model answers may act as a page of it.
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

type Chosen = Arc<RoutedDeployment>;

/// The deployment that answers, and those that get a copy.
fn route(
    table: &RoutingTable,
    endpoint: &StoredEndpoint,
    request: &HttpRequest,
) -> ApiResult<(Chosen, Vec<Chosen>)> {
    let find = |name: &str| {
        table.deployments.get(&endpoint.deployment_key(name)).filter(|it| !it.stored.is_deleted()).cloned()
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
    // One that has never been ready leaves its share to those that have.
    if shares.iter().any(|(it, _)| it.stored.ledger.proven.is_some()) {
        shares.retain(|(it, _)| it.stored.ledger.proven.is_some());
    }
    let mut left = rand::random_range(0..shares.iter().map(|(_, share)| share).sum::<u32>().max(1));
    let chosen =
        shares.into_iter().find(|(_, share)| left.checked_sub(*share).map(|rest| left = rest).is_none());
    let Some((chosen, _)) = chosen else {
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

/// What a ticket names that stands for its user at one endpoint.
pub(crate) fn ticket_target(workspace: &str, endpoint: &str) -> String {
    format!("{SERVED_PATH}{workspace}/{endpoint}")
}

/// The checked right of a request, and the user against whose rate it counts.
async fn authenticate(
    app: &web::Data<App>,
    endpoint: &StoredEndpoint,
    request: &HttpRequest,
) -> ApiResult<(Permit, Option<String>)> {
    let header = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let given =
        header.and_then(|it| it.split_once(' ')).filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let (given, name) = (given.map_or("", |(_, key)| key.trim()), &endpoint.key.name);
    if !given.is_empty() {
        let (credential, need) = credential(app, endpoint, request, given)?;
        let permit = Permit::new(app.clone(), credential, need, Some(endpoint.key.workspace.clone()));
        match permit.check().await {
            Err(problem) if problem.status == 401 => {}
            checked => return checked.map(|user| (permit, user)),
        }
    }
    let what = if given.is_empty() {
        "the request has no header `Authorization: Bearer KEY`"
    } else {
        "the key is wrong, or was revoked"
    };
    Err(unauthorized(&if endpoint.spec.takes_keys {
        format!("{what}; `tidegate endpoint key {name}` makes a key")
    } else {
        format!("{what}; endpoint {name} takes only the tokens of users")
    }))
}

/// What the secret `given` is, and what its user needs.
fn credential(
    app: &App,
    endpoint: &StoredEndpoint,
    request: &HttpRequest,
    given: &str,
) -> ApiResult<(CallerCredential, RouteNeed)> {
    if let Some((id, _)) = given.strip_prefix(KEY_PREFIX).and_then(|rest| rest.split_once('_')) {
        let key = CallerCredential::EndpointKey {
            endpoint: endpoint.key.clone(),
            id: id.to_owned(),
            digest: Digest::of(given.as_bytes()),
        };
        // A key is a right of its own, which does not end with the role of the endpoint's owner.
        return Ok((key, RouteNeed::User));
    }
    app.guard.check_host(request.headers())?;
    let sessions = &app.guard.sessions;
    let secret = match sessions.open_ticket(given) {
        Ok((grant, target)) if target == ticket_target(&endpoint.key.workspace, &endpoint.key.name) => {
            sessions.key(&grant)?
        }
        _ => given.to_owned(),
    };
    Ok((
        CallerCredential::Bearer(Some(format!("Bearer {secret}"))),
        RouteNeed::InWorkspace(AccessRole::Contributor),
    ))
}

async fn pass(
    app: web::Data<App>,
    deployment: Chosen,
    mirrors: Vec<Chosen>,
    (request, path): (&HttpRequest, &str),
    body: &mut Payload,
) -> ApiResult {
    let head = head_of(request, path)?;
    let mut exchange = Exchange::enter(app.clone(), deployment)?;
    let body = read_body(&mut exchange, request, body).await?;
    for mut copy in mirrors.into_iter().filter_map(|mirror| Exchange::enter(app.clone(), mirror).ok()) {
        let (head, body) = (head.clone(), body.clone());
        // Its failures show in the metrics of its deployment.
        actix_rt::spawn(async move {
            copy.send(head, &body).await?;
            drop(body);
            while copy.piece().await?.is_some() {}
            ApiResult::Ok(())
        });
    }
    let answer = exchange.send(head, &body).await?;
    let mut response =
        HttpResponse::build(StatusCode::from_u16(answer.status).unwrap_or(StatusCode::BAD_GATEWAY));
    let length = answer.headers.iter().find(|(name, _)| name == "content-length");
    let length = length.and_then(|(_, value)| str::from_utf8(&value.0).ok()?.parse::<u64>().ok());
    // A model must not tell clients where the controllers are.
    let is_passed = |name: &str| !NOT_PASSED.contains(&name) && !name.starts_with("tidegate-");
    for (name, value) in answer.headers.into_iter().filter(|(name, _)| is_passed(name)) {
        response.append_header((name, value.0));
    }
    if length.is_some_and(|length| length <= WHOLE_ANSWER) {
        let mut whole = BytesMut::new();
        while let Some(piece) = exchange.piece().await? {
            whole.extend_from_slice(&piece);
            if whole.len() as u64 > WHOLE_ANSWER {
                return Err(exchange.fail(502, "gave a malformed answer"));
            }
        }
        return Ok(response.body(whole));
    }
    Ok(response.streaming(stream::try_unfold(exchange, |mut exchange| async move {
        let piece = exchange.piece().await;
        if piece.is_err() {
            // The connection breaks with the error, and the pieces before it must be out by then.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        piece.map(|piece| piece.map(|piece| (piece, exchange))).map_err(|problem| problem.0)
    })))
}

fn head_of(request: &HttpRequest, path: &str) -> ApiResult<peer::HttpRequest> {
    let headers = request.headers().iter().filter(|(name, _)| !NOT_PASSED.contains(&name.as_str()));
    let headers: Vec<_> =
        headers.map(|(name, value)| (name.to_string(), BlobData(value.as_bytes().into()))).collect();
    if request.method() == "CONNECT" {
        return Err(bad_request("an endpoint makes no tunnels"));
    }
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    Ok(peer::HttpRequest {
        method: request.method().to_string(),
        path_and_query: format!("/{path}{query}"),
        headers,
    })
}

async fn read_body(exchange: &mut Exchange, request: &HttpRequest, body: &mut Payload) -> ApiResult<Bytes> {
    let limit = exchange.limits.body_bytes as usize;
    let share =
        (&budgets::ENDPOINT_BODIES, ShareHolder::Workspace(exchange.deployment.stored.key.workspace.clone()));
    let too_long = || too_large(format!("takes bodies of up to {limit} bytes (`tidegate.max_body`)"));
    *body = paced(body.take());
    let received = request_memory::receive(share, request.headers(), body, limit, &too_long).await;
    received.map_err(|problem| match problem.status {
        400 => exchange.fail(400, format!("did not get the whole request: {}", problem.detail)),
        413 => exchange.fail(413, &problem.detail),
        _ => exchange.fail(429, format!("has no room for this request: {}", problem.detail)),
    })
}
