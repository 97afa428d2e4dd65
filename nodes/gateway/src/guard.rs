//! Checks host, origin and token of each request before a handler runs.
//!
//! There are three doors: the API, the port of an agent at which runs call, and endpoints. A door only finds out which
//! [`CallerCredential`] a request has. It then answers through [`Permit::pass`], which treats all of them alike.

mod credential;
mod host;
mod permit;
mod request_rate;
mod rights;
pub(crate) mod run_token;
mod session;
mod token;

pub(crate) use credential::{CallerCredential, owner_of_attempt};
pub(crate) use permit::{Permit, RECHECK_INTERVAL};
pub(crate) use rights::{RouteNeed, check as check_right, other_workspace, own_workspace};
pub(crate) use session::{SESSION_LIFETIME, SessionGrant, TICKET_LIFETIME};

use crate::caller::Caller;
use crate::config::GatewayConfig;
use crate::problem::{ApiError, bad_request};
use actix_web::http::header::{self, HeaderMap, HeaderName};
use host::AllowedHosts;
use request_rate::RequestRates;
use session::Sessions;
use std::net::{IpAddr, SocketAddr};
use tidegate_controller::Controller;
use tidegate_scheduler::access::{AccessRole, Requester, SERVER_USER};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::state::users::Users;
use tidegate_scheduler::time::WallMicros;
use token::ServerToken;

/// Browsers send this header with every request over HTTPS, and other programs do not.
const FROM_BROWSER: HeaderName = HeaderName::from_static("sec-fetch-site");

pub(crate) struct Guard {
    hosts: AllowedHosts,
    token: ServerToken,
    rates: RequestRates,
    pub(crate) sessions: Sessions,
}

impl Guard {
    pub(crate) fn new(
        listen: SocketAddr,
        secure: bool,
        config: &GatewayConfig,
        controller: &Controller,
    ) -> Guard {
        let hosts = AllowedHosts::new(listen, secure, &config.names);
        Guard {
            hosts,
            token: ServerToken::new(&config.token),
            rates: RequestRates::default(),
            sessions: Sessions::new(controller.watch_authority()),
        }
    }

    /// Refuses a request for another server, or from a foreign page.
    pub(crate) fn check_host(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let host = single_value(headers, header::HOST)?;
        let origin = single_value(headers, header::ORIGIN)?;
        self.hosts.check(host, origin, headers.contains_key(FROM_BROWSER))
    }

    /// The user whose token or session key the header `Authorization` has.
    fn user(&self, authorization: Option<&str>, users: &Users) -> Result<String, ApiError> {
        let Some(session) = self.sessions.of(authorization)? else {
            return self.token.user(authorization, users);
        };
        let owner = self.token.owner(session.token, users).ok();
        owner.filter(|owner| *owner == session.user).ok_or_else(session::ended)
    }

    /// An expired grant for this user. [`SessionGrant::lasting`] gives it a lifetime.
    pub(crate) fn grant(&self, user: &str, read_only: bool, users: &Users) -> Result<SessionGrant, ApiError> {
        let own = users.get(user).map(|user| user.token);
        let token = if user == SERVER_USER { self.token.id() } else { own.ok_or_else(session::ended)? };
        Ok(SessionGrant { user: user.to_owned(), token: token.into(), expires: WallMicros(0), read_only })
    }

    /// Returns the user who sent the request, or an error if it must not be answered.
    pub(crate) fn admit(
        &self,
        headers: &HeaderMap,
        from: Option<IpAddr>,
        users: &Users,
    ) -> Result<Caller, ApiError> {
        self.check_host(headers)?;
        let user = self.user(single_value(headers, header::AUTHORIZATION)?, users)?;
        let from = from.map_or_else(|| "unknown".to_owned(), |from| from.to_canonical().to_string());
        Ok(Caller(Requester { user, from }))
    }

    /// Refuses the key of a read-only session where more than a reader is needed.
    pub(crate) fn check_read_only(
        &self,
        authorization: Option<&str>,
        need: RouteNeed,
    ) -> Result<(), ApiError> {
        if need.role() > Some(AccessRole::Reader)
            && self.sessions.of(authorization)?.is_some_and(|session| session.read_only)
        {
            let detail = "this session is read-only; `tidegate ui` without `--read-only` opens one with all your roles";
            return Err(ApiError::new(403, "not-allowed", "The session may not do this", detail));
        }
        Ok(())
    }

    /// Digest of the token in this server's data folder.
    pub(crate) fn server_token(&self) -> ContentId {
        self.token.id()
    }
}

/// Returns the header's value. A repeated header is refused, because two readers could use different values.
fn single_value(headers: &HeaderMap, name: HeaderName) -> Result<Option<&str>, ApiError> {
    let mut values = headers.get_all(&name);
    let first = values.next();
    let second = values.next();
    let refuse = |what: &str| Err(bad_request(format!("the header `{name}` {what}")));
    match (first, second) {
        (_, Some(_)) => refuse("is given twice; send it once"),
        (None, None) => Ok(None),
        (Some(value), None) => {
            value.to_str().map_or_else(|_| refuse("is not plain text"), |text| Ok(Some(text)))
        }
    }
}
