//! Calls this controller's routes, for requests of its own clients and for requests that other
//! controllers have forwarded.

use super::json_request::{self, JsonRules};
use super::request_head::RequestHead;
use crate::app::App;
use crate::config::BodyLimits;
use crate::guard::{RouteNeed, check_right, run_token};
use crate::idempotency_key;
use crate::problem::{self, ApiError, internal};
use crate::request_memory;
use crate::routes;
use crate::routes::table::{self, Route};
use crate::routes::unmatched::{no_path, respond_unmatched};
use actix_http::Request;
use actix_service::{IntoServiceFactory, Service, ServiceFactory};
use actix_web::body::{BodySize, BodyStream, BoxBody, MessageBody};
use actix_web::dev::{AppConfig, Payload, ServiceResponse};
use actix_web::http::Method;
use actix_web::{Error, HttpMessage, HttpRequest, HttpResponse, ResponseError, web};
use futures_util::future::LocalBoxFuture;
use futures_util::stream;
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;
use tidegate_admission::RequestScope;
use tidegate_scheduler::Refusal;
use tokio::time::timeout;

/// How long a read waits until a leader confirms the latest log entry.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Reply of a controller to a request.
pub(crate) enum ControllerReply {
    /// The response to send to the client.
    Response(HttpResponse),
    /// No leader has executed the request, so it must be retried on the next one.
    TryNextLeader(ApiError),
    /// The controller is missing run history or content. Another controller may be able to serve the request.
    TryOthers(ApiError),
}

type Serve = dyn Fn(Request) -> LocalBoxFuture<'static, Result<ServiceResponse<BoxBody>, Error>>;

/// A cache of the services of the routes that were used, keyed by method and path template.
type RouteServices = HashMap<(&'static Method, &'static str), Rc<Serve>>;

/// This controller's routes. Clones share them, within one thread.
#[derive(Clone)]
pub(crate) struct LocalRoutes {
    pub(super) app: web::Data<App>,
    services: Rc<RefCell<RouteServices>>,
    /// Whether the current thread serves only a single request.
    pub(super) has_own_thread: bool,
}

/// A request whose permission to call its route has been checked.
pub(super) struct RouteCall {
    pub(super) route: &'static Route,
    pub(super) request: RequestHead,
    pub(super) scope: RequestScope,
    /// The workspace to which a list is limited, if the request names none.
    limited_to: Option<String>,
}

impl LocalRoutes {
    pub(crate) fn new(app: web::Data<App>) -> LocalRoutes {
        LocalRoutes { app, services: Rc::default(), has_own_thread: false }
    }

    pub(super) fn on_own_thread(app: web::Data<App>) -> LocalRoutes {
        LocalRoutes { has_own_thread: true, ..LocalRoutes::new(app) }
    }

    /// Serves a forwarded request if this controller is the leader, or if `as_follower` is set. A read includes all
    /// changes that any controller acknowledged before it.
    pub(crate) async fn try_respond(
        &self,
        request: &RequestHead,
        body: Payload,
        as_follower: bool,
    ) -> ControllerReply {
        let leading = self.app.controller.leadership().borrow().leading;
        if !leading && !as_follower {
            return ControllerReply::TryNextLeader(Refusal::NotLeader.into());
        }
        if request.only_reads() {
            match timeout(READ_TIMEOUT, self.app.controller.readable()).await {
                Ok(Ok(())) => {}
                Ok(Err(stopping)) => {
                    return ControllerReply::Response(problem::stopping(stopping).error_response());
                }
                Err(_) => {
                    return ControllerReply::TryNextLeader(problem::no_leader(
                        "no leader confirmed the latest log entry",
                    ));
                }
            }
        }
        self.reply(request, body).await
    }

    /// Serves a request from this controller's own data, and reports whether it must be retried on another controller.
    pub(crate) async fn reply(&self, request: &RequestHead, body: Payload) -> ControllerReply {
        let response = self.respond(request, body).await;
        let problem = response.error().and_then(|error| error.as_error::<ApiError>());
        match problem {
            Some(problem) if problem::needs_next_leader(problem) => {
                ControllerReply::TryNextLeader(problem.clone())
            }
            Some(problem)
                if problem::is_elsewhere(problem) && !idempotency_key::is_change(&request.method) =>
            {
                ControllerReply::TryOthers(problem.clone())
            }
            Some(_) | None => ControllerReply::Response(routes::adapt_response(request.path(), response)),
        }
    }

    /// Checks that the caller has the permission that `route` requires, and returns the authorised call.
    fn check_right(&self, route: &'static Route, request: &RequestHead) -> Result<RouteCall, ApiError> {
        let user = request.caller.as_ref().map(|caller| caller.user().to_owned());
        let scope = RequestScope { user, run_workspace: None, only_reads: route.only_reads() };
        let mut call = RouteCall { route, request: request.clone(), scope, limited_to: None };
        if route.need == RouteNeed::Open {
            return Ok(call);
        }
        let caller = request.caller.as_ref().ok_or_else(|| {
            problem::unauthorized("the controller that forwarded the request named no user; upgrade it")
        })?;
        if caller.attempt().is_some() && !route.is_of_mlflow() && !run_token::may_call(route) {
            return Err(run_token::refusal());
        }
        let users = self.app.controller.users();
        let (workspace, is_implied) = request.resolve_workspace(route.need, &users)?;
        check_right(request.need(route), caller.user(), workspace.as_deref(), &users)?;
        if caller.attempt().is_some() {
            call.scope.run_workspace = Some(workspace.clone().ok_or_else(run_token::refusal)?);
        }
        call.limited_to = workspace.filter(|_| is_implied);
        Ok(call)
    }

    /// Routes a request, checks its permission and calls its handler, without checking leadership.
    pub(crate) async fn respond(&self, request: &RequestHead, body: Payload) -> HttpResponse {
        let Some(route) = table::find(&request.method, request.path()) else {
            return respond_unmatched(&request.method, request.path());
        };
        let mut right = self.check_right(route, request);
        // A new leader accepts writes before it has applied all log entries, and a pending entry may grant the role, so
        // check again.
        if right.is_err() && idempotency_key::is_change(&request.method) && self.app.refresh_users().await {
            right = self.check_right(route, request);
        }
        let response = match right {
            Ok(call) => call.scope.clone().enter(self.call(call, body)).await,
            Err(problem) => Err(problem),
        };
        response.unwrap_or_else(|problem| problem.error_response())
    }

    async fn call(&self, call: RouteCall, body: Payload) -> Result<HttpResponse, ApiError> {
        run_token::check_route(&self.app, call.request.caller.as_ref(), call.route).await?;
        call.route.check_query(call.request.path(), call.request.query())?;
        // Only responses to reads count against the memory budget. The response to a write is never refused, because
        // the write has happened.
        let reader = call.scope.only_reads.then(|| call.request.holder());
        let response = match JsonRules::of(call.route, self.app.config.limits) {
            Some(rules) => json_request::handle_request(self, call, rules, body).await?,
            None => self.call_handler(&call, body).await?,
        };
        match reader.filter(|_| response.status().is_success()) {
            Some(reader) => request_memory::count_response(reader, response).await,
            None => Ok(response),
        }
    }

    pub(super) async fn call_handler(
        &self,
        call: &RouteCall,
        body: Payload,
    ) -> Result<HttpResponse, ApiError> {
        let RouteCall { route, request, limited_to, .. } = call;
        let service = self.get_or_build_service(route).await?;
        let mut local = request.to_local(body, limited_to.as_deref())?;
        local.head_mut().method = route.method.clone();
        if route.dialect == table::Dialect::Azure {
            local.extensions_mut().insert(self.clone());
        }
        let response = match service(local).await {
            Ok(response) => response.into_parts().1,
            Err(error) => HttpResponse::from_error(error),
        };
        Ok(if route.method == request.method { response } else { without_stream(response) })
    }

    /// Returns the service for `route`, building it on first use. Each route has its own service, so that no spelling
    /// of a path can reach a handler other than the one whose permission was checked.
    async fn get_or_build_service(&self, route: &'static Route) -> Result<Rc<Serve>, ApiError> {
        let key = (&route.method, route.template.as_str());
        if let Some(known) = self.services.borrow().get(&key) {
            return Ok(known.clone());
        }
        let service = create_service(self.app.clone(), route).await?;
        self.services.borrow_mut().insert(key, service.clone());
        Ok(service)
    }
}

/// Prepares the response of a GET route for a HEAD request, by replacing a streaming body with an empty one. The HTTP
/// server omits bodies itself, but it would read a stream to its end, and a followed log ends only with its run.
fn without_stream(response: HttpResponse) -> HttpResponse {
    match response.body().size() {
        BodySize::Stream => {
            response.set_body(BodyStream::new(stream::empty::<Result<web::Bytes, !>>()).boxed())
        }
        BodySize::None | BodySize::Sized(_) => response,
    }
}

async fn create_service(app: web::Data<App>, route: &Route) -> Result<Rc<Serve>, ApiError> {
    let limits = app.config.limits;
    let no_path = async |request: HttpRequest| no_path(request.path()).error_response();
    let routes = actix_web::App::new()
        .app_data(app.controller.clone())
        .app_data(app)
        .configure(|config| configure_extractors(limits, config))
        .configure(|config| route.register(config))
        .default_service(web::route().to(no_path));
    let made = routes.into_factory().new_service(AppConfig::default()).await;
    let service = made.map_err(|()| internal("the route cannot be created"))?;
    Ok(Rc::new(move |request| Box::pin(service.call(request))))
}

/// Configures size limits and the errors for invalid paths, queries and bodies.
fn configure_extractors(limits: BodyLimits, config: &mut web::ServiceConfig) {
    let json = web::JsonConfig::default()
        .limit(limits.json)
        .content_type(|_| true)
        .content_type_required(false)
        .error_handler(|error, request| problem::bad_json(error, request).into());
    let query = web::QueryConfig::default()
        .error_handler(|error, _| problem::bad_request(format!("invalid query: {error}")).into());
    let path = web::PathConfig::default()
        .error_handler(|error, _| problem::bad_request(format!("invalid path: {error}")).into());
    config.app_data(json).app_data(query).app_data(path).app_data(web::PayloadConfig::new(limits.json));
}
