//! Lets every controller serve every client. A follower queries the leader for what only the leader knows, responds
//! from its own state and history, and sends changes to the leader as commands.
//!
//! ```text
//! client ─▶ guard ─▶ relay ─┬─ this controller has caught up ─▶ local routes ─▶ commands ═▶ leader
//!                           └─ it cannot answer ─▶ forward ═▶ (there) forwarded requests ─▶ local routes
//! ```
//!
//! A whole request is forwarded in these cases only:
//!
//! - This controller has just started and is far behind the leader.
//! - Its run history has gaps.
//! - Its disk has no space for the requested content.
//!
//! A forwarded request names its user, and is never forwarded again: `forwarded_requests` can only call the local
//! routes. Changes carry an [idempotency key](crate::idempotency_key), so that they are made once however often they
//! are sent.

mod encoded_body;
mod forward;
mod forwarded_requests;
mod json_request;
mod local_routes;
mod request_head;
mod run_requests;

pub(crate) use forward::fetch_json;
pub(crate) use forwarded_requests::ForwardedRequests;
pub(crate) use local_routes::LocalRoutes;
pub(crate) use request_head::RequestHead;

use crate::app::App;
use crate::body_pace::{abandon, enforce_pace};
use crate::caller::Caller;
use crate::guard::{CallerCredential, Permit, RouteNeed};
use crate::idempotency_key;
use crate::problem::{self, ApiError, internal, no_leader};
use crate::routes::portal::sessions;
use crate::routes::{self, table};
use actix_web::dev::Payload;
use actix_web::{HttpRequest, HttpResponse, ResponseError, web};
use local_routes::ControllerReply;
use tidegate_controller::{LEADER_TIMEOUT, LeaderWatch, NotCaughtUp};
use tidegate_scheduler::sorting::CompactSort;
use tokio::time::{Instant, timeout};

/// The paths that every controller serves itself, even if it knows no leader.
const LOCAL_PATHS: [&str; 16] = [
    "/healthz",
    "/readyz",
    "/openapi.json",
    "/api/v1/program",
    "/api/v1/vitals",
    "/api/v1/conditions",
    "/metrics",
    "/api/v1/sessions",
    "/api/v1/sessions:close",
    "/api/v1/sessions:code",
    "/api/v1/sessions:end",
    "/api/v1/sessions:redeem",
    "/api/v1/sign-in",
    "/api/v1/sign-in:begin",
    "/api/v1/sign-in:end",
    "/api/v1/tickets",
];

/// Serves a client's request, locally or through another controller. Errors are converted to the format of the API that
/// was called.
pub(crate) async fn relay(request: HttpRequest, body: web::Payload, app: web::Data<App>) -> HttpResponse {
    let response = relay_untranslated(request.clone(), body, app).await;
    routes::adapt_response(
        request.path(),
        crate::client_release::explain_refusal(request.headers(), response),
    )
}

async fn relay_untranslated(request: HttpRequest, body: web::Payload, app: web::Data<App>) -> HttpResponse {
    let Some(local) = request.app_data::<LocalRoutes>().cloned() else {
        return internal("the gateway was started without its routes").error_response();
    };
    let credential = CallerCredential::bearer(request.headers());
    handle_guarded(&app, &local, RequestHead::of(&request), credential, body.into_inner()).await
}

/// Serves a request of a client or a run under a `Permit`. The permission is watched here and not in the routes,
/// because only this controller knows its own server token.
async fn handle_guarded(
    app: &web::Data<App>,
    routes: &LocalRoutes,
    mut request: RequestHead,
    credential: CallerCredential,
    body: Payload,
) -> HttpResponse {
    let route = table::find(&request.method, request.path());
    let permit = match permit_for(app, route, &mut request, credential) {
        Ok(permit) => permit,
        Err(problem) => {
            abandon(body);
            return problem.error_response();
        }
    };
    // Do not enforce a minimum transfer rate for `exec`, whose client may be idle for a long time.
    let body = if routes::runs::exec::is_exec(request.path()) { body } else { enforce_pace(body) };
    let respond = async |body| {
        if LOCAL_PATHS.contains(&request.path()) {
            return routes.respond(&request, body).await;
        }
        RelayedRequest { app, routes, request: &request, permit: &permit }.run_while_disk_works(body).await
    };
    let user = request.caller.as_ref().map(Caller::user);
    let started = Instant::now();
    let response =
        permit.pass(user, &request.headers, body, route.is_none_or(table::Route::only_reads), respond).await;
    if let Some(route) = route {
        app.request_durations.add(route, started.elapsed());
    }
    response
}

fn permit_for(
    app: &web::Data<App>,
    route: Option<&table::Route>,
    request: &mut RequestHead,
    credential: CallerCredential,
) -> Result<Permit, ApiError> {
    if let Some(route) = route {
        sessions::check_route(app, &request.headers, route)?;
    }
    idempotency_key::ensure(&request.method, &mut request.headers)?;
    let need = route.map_or(RouteNeed::Open, |route| request.need(route));
    let (workspace, _) = request.resolve_workspace(need, &app.controller.users())?;
    Ok(Permit::new(app.clone(), credential, need, workspace))
}

struct RelayedRequest<'a> {
    app: &'a App,
    routes: &'a LocalRoutes,
    request: &'a RequestHead,
    permit: &'a Permit,
}

impl RelayedRequest<'_> {
    /// Serves the request, but fails it if this controller's disk hangs, even in the middle of the request, so that the
    /// client tries another controller.
    async fn run_while_disk_works(&self, body: Payload) -> HttpResponse {
        const WHY: &str = "the disk of this controller has stopped answering";
        if self.app.controller.has_disk_failed() {
            abandon(body);
            return problem::disk_hangs().error_response();
        }
        tokio::select! {
            biased;
            response = self.run(body) => response,
            () = self.app.controller.wait_for_disk_failure() => self.give_up(&problem::uncertain(WHY)),
        }
    }

    async fn run(&self, mut body: Payload) -> HttpResponse {
        let mut leader_watch = LeaderWatch::new(&self.app.controller);
        loop {
            leader_watch.current();
            let problem = match self.respond(body).await {
                ControllerReply::Response(response) => return response,
                ControllerReply::TryOthers(problem) => return self.try_other_controllers(problem).await,
                ControllerReply::TryNextLeader(problem) => problem,
            };
            // Do not retry a write here: its commands were already retried on each new leader, and its body can be read
            // only once.
            if self.is_change() || !leader_watch.wait().await {
                return self.give_up(&problem);
            }
            body = Payload::None;
        }
    }

    fn is_change(&self) -> bool {
        idempotency_key::is_change(&self.request.method)
    }

    async fn respond(&self, body: Payload) -> ControllerReply {
        let controller = &self.app.controller;
        // A read that is sent with POST must also see the latest users and roles.
        if controller.leadership().borrow().leading && !self.request.only_reads() {
            return self.routes.reply(self.request, body).await;
        }
        match controller.catch_up().await {
            // Check the token again, because the guard checked it before this controller had caught up.
            Ok(()) => match self.permit.check_token().await {
                Ok(_) => self.routes.reply(self.request, body).await,
                Err(problem) => ControllerReply::Response(problem.error_response()),
            },
            Err(NotCaughtUp::OnlyLeader(leader)) => {
                let reply = forward::send_request(self.app, leader, self.request, body, false);
                tokio::select! {
                    biased;
                    reply = reply => reply,
                    () = controller.leadership_moved_from(leader) => ControllerReply::TryNextLeader(problem::uncertain(
                        format_args!("controller {leader} lost leadership before it answered"),
                    )),
                }
            }
            Err(NotCaughtUp::NoLeader) => {
                abandon(body);
                // Give up, because `catch_up` has already waited for a leader.
                ControllerReply::Response(
                    self.give_up(&no_leader("no leader confirmed the latest log entry")),
                )
            }
            Err(NotCaughtUp::Stopping(stopping)) => {
                ControllerReply::Response(problem::stopping(stopping).error_response())
            }
        }
    }

    /// Forwards the request to the other controllers, starting with the leader, because they may have what is missing
    /// here. Returns the first response, or else `problem`.
    async fn try_other_controllers(&self, problem: ApiError) -> HttpResponse {
        let now = *self.app.controller.leadership().borrow();
        let known = self.app.read(|core| core.state().controllers().map(|(id, _)| id).collect::<Vec<_>>());
        let mut others = known.await.unwrap_or_default();
        others.retain(|id| *id != now.own);
        others.compact_sort_by_key(|id| (Some(*id) != now.leader, *id));
        for id in others {
            let attempt = forward::send_request(self.app, id, self.request, Payload::None, true);
            if let Ok(ControllerReply::Response(response)) = timeout(LEADER_TIMEOUT, attempt).await {
                return response;
            }
        }
        problem.error_response()
    }

    /// Builds the response for a request that no leader has executed. It states whether the change may have been made,
    /// and includes the idempotency key with which the client can retry.
    fn give_up(&self, last: &ApiError) -> HttpResponse {
        let problem = if self.is_change() && problem::may_be_done(last) {
            problem::uncertain(format_args!(
                "{last}. Send the request again with the same `Idempotency-Key`; this response repeats it"
            ))
        } else {
            no_leader(format_args!("{last}. Nothing was changed; send the request again"))
        };
        let mut response = problem.error_response();
        if let Some(key) = self.request.headers.get(idempotency_key::HEADER) {
            response.headers_mut().insert(idempotency_key::HEADER, key.clone());
        }
        response
    }
}
