//! Answers requests that runs have sent to the port of their agent.
//!
//! The agent has checked the run's token, and its link proves which node it is. The request counts only while that attempt is on
//! that node. It is then a request of the run's owner in the run's workspace.

use super::RelayedRequest;
use super::forwarded_requests::{payload, send};
use super::local_routes::LocalRoutes;
use super::request_head::RequestHead;
use crate::app::App;
use crate::body_pace::paced;
use crate::caller::Caller;
use crate::guard::{Permit, RouteNeed};
use crate::problem::{ApiError, unauthorized};
use crate::routes::{mlflow, table};
use crate::trees::run_token;
use crate::{idempotency_key, request_span};
use actix_web::{ResponseError, web};
use std::net::SocketAddr;
use tidegate_controller::{ForwardError, ForwardedRequest};
use tidegate_scheduler::Core;
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_wire::peer::HttpRequest;
use tracing::Instrument;

pub(super) async fn answer(
    app: &web::Data<App>,
    routes: &LocalRoutes,
    attempt: (NodeId, Fence),
    ForwardedRequest { head, body, reply, .. }: ForwardedRequest,
    local_address: SocketAddr,
) -> Result<(), ForwardError> {
    let is_mlflow = mlflow::is_path(head.path_and_query.split('?').next().unwrap_or_default());
    let admitted = admit(app, attempt, head, local_address).await.and_then(|request| {
        let is_allowed =
            is_mlflow || table::find(&request.method, request.path()).is_some_and(run_token::may_call);
        is_allowed.then_some(request).ok_or_else(run_token::refusal)
    });
    let response = match admitted {
        Ok(request) => {
            let span = request_span::open(&request.method, request.path());
            request_span::name_user(&span, request.caller.as_ref());
            // There is no token to check again. The routes check the owner's role.
            let permit = Permit::new(app.clone(), &request.headers, RouteNeed::Open, None);
            let relayed = RelayedRequest { app, routes, request: &request, permit: &permit };
            tokio::select! {
                biased;
                response = relayed.run(paced(payload(body))).instrument(span) => response,
                () = reply.left(), if !relayed.is_change() => return Ok(()),
            }
        }
        Err(problem) => problem.error_response(),
    };
    send(reply, if is_mlflow { mlflow::error::in_mlflow_form(response) } else { response }).await
}

async fn admit(
    app: &App,
    (node, fence): (NodeId, Fence),
    mut head: HttpRequest,
    local_address: SocketAddr,
) -> Result<RequestHead, ApiError> {
    let find = move |core: &Core| {
        let state = core.state();
        let run = state.attempt(fence).filter(|attempt| attempt.node == node)?.slot.run;
        Some((state.owner(run).to_owned(), state.workspace_name(state.run(run)?.workspace).to_owned()))
    };
    let mut found = app.read(find).await?;
    if found.is_none() {
        // A node can hear of an attempt before this controller does.
        app.catch_up().await?;
        found = app.read(find).await?;
    }
    let (owner, workspace) = found.ok_or_else(|| {
        unauthorized("the token is that of an attempt that has ended or was replaced by a later one")
    })?;
    // A request that names another workspace then has two, and is refused.
    let (own, query) = (format!("workspace={workspace}"), head.path_and_query.split_once('?'));
    if !query.is_some_and(|(_, query)| query.split('&').any(|pair| pair == own)) {
        let separator = if query.is_some() { '&' } else { '?' };
        head.path_and_query.push_str(&format!("{separator}{own}"));
    }
    let (mut request, _) = RequestHead::from_peer(head, local_address)?;
    request.caller = Some(Caller::of_attempt(&owner, fence));
    idempotency_key::ensure(&request.method, &mut request.headers)?;
    Ok(request)
}
