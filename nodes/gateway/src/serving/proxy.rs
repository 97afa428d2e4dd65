//! Answers `/serve/WORKSPACE/ENDPOINT/...`: checks the key, chooses the deployment, and passes request and answer on.

use super::exchange::Exchange;
use super::stored::{KEY, StoredEndpoint};
use super::table::{RoutedDeployment, RoutingTable};
use crate::app::App;
use crate::body_pace::{abandon, paced};
use crate::problem::{ApiError, ApiResult, bad_request, no_leader, not_found, unauthorized};
use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderName, HeaderValue};
use actix_web::web::{self, Bytes, BytesMut};
use actix_web::{HttpRequest, HttpResponse, ResponseError};
use futures_util::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::DEPLOYMENT_HEADER;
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

pub(crate) async fn answer(app: web::Data<App>, request: &HttpRequest, mut body: Payload) -> HttpResponse {
    let rest = request.uri().path().strip_prefix(SERVED_PATH).unwrap_or_default();
    let mut parts = rest.splitn(3, '/');
    let [workspace, name, path] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let table = app.serving.table();
    let routed = match table.endpoints.get(&AssetKey::new(workspace, AssetKind::ENDPOINT, name)) {
        Some(endpoint) => route(&app, &table, &endpoint.stored, request)
            .inspect_err(|problem| endpoint.meter.count(problem.status, Duration::ZERO)),
        None if app.controller.leadership().borrow().leader.is_none() => {
            Err(no_leader("this controller knows no such endpoint, and may be behind; try another one"))
        }
        None => {
            Err(not_found(format!("there is no endpoint `{name:.100}` in the workspace `{workspace:.100}`")))
        }
    };
    let (deployment, mirrors) = match routed {
        Ok(routed) => routed,
        Err(problem) => {
            abandon(body);
            return problem.error_response();
        }
    };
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
    app: &App,
    table: &RoutingTable,
    endpoint: &StoredEndpoint,
    request: &HttpRequest,
) -> ApiResult<(Chosen, Vec<Chosen>)> {
    authenticate(app, endpoint, request)?;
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

/// Only digests are compared, so the time of the answer tells nothing about a key.
fn authenticate(app: &App, endpoint: &StoredEndpoint, request: &HttpRequest) -> ApiResult<()> {
    let header = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let given =
        header.and_then(|it| it.split_once(' ')).filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let (given, name) = (given.map_or("", |(_, key)| key.trim()), &endpoint.key.name);
    if let Some((id, _)) = given.strip_prefix(KEY_PREFIX).and_then(|rest| rest.split_once('_')) {
        let known = endpoint.asset.labels().get(&format!("{KEY}{id}")).filter(|_| endpoint.spec.takes_keys);
        if known.is_some_and(|digest| *digest == Digest::of(given.as_bytes()).to_string()) {
            return Ok(());
        }
    } else if !given.is_empty() {
        let (sessions, mut headers) = (&app.guard.sessions, request.headers().clone());
        if let Ok((grant, target)) = sessions.open_ticket(given)
            && target == ticket_target(&endpoint.key.workspace, name)
        {
            headers.insert(header::AUTHORIZATION, sessions.bearer(&grant)?);
        }
        match app.guard.admit(&headers, None, &app.controller.users()) {
            Ok(caller) => return app.require(&caller, AccessRole::Contributor, &endpoint.key.workspace),
            Err(problem) if problem.status != 401 => return Err(problem),
            Err(_) => {}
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
    let (limit, mut whole) = (exchange.limits.body_bytes, BytesMut::new());
    let announced =
        request.headers().get(header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
    *body = paced(body.take());
    while announced.unwrap_or(whole.len() as u64) <= limit {
        match body.next().await {
            None => return Ok(whole.freeze()),
            Some(Ok(piece)) => whole.extend_from_slice(&piece),
            Some(Err(error)) => {
                return Err(exchange.fail(400, format!("did not get the whole request: {error}")));
            }
        }
    }
    Err(exchange.fail(413, format!("takes bodies of up to {limit} bytes (`tidegate.max_body`)")))
}
