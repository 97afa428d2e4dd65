//! Decides which of the endpoints at an address a caller may use.

use super::headers::extract_secret;
use super::proxy::{KEY_PREFIX, ticket_target};
use crate::app::App;
use crate::guard::{CallerCredential, Permit, RouteNeed};
use crate::problem::{ApiError, ApiResult, no_leader, unauthorized};
use actix_web::{HttpRequest, web};
use tidegate_reconcile::serving::stored::KEY;
use tidegate_reconcile::serving::table::{RoutedEndpoint, RoutingTable};
use tidegate_scheduler::access::AccessRole;
use tidegate_store::Digest;

const WRONG_KEY: &str = "the key is wrong, or was revoked";

/// The workspace, endpoint and remaining path that the path of a request names.
pub(super) struct ServedAddress<'a> {
    pub(super) table: &'a RoutingTable,
    pub(super) workspace: &'a str,
    /// The endpoint that the path names. `None` at the address that all endpoints of the workspace share.
    pub(super) named: Option<&'a RoutedEndpoint>,
    /// The path at the model's server, without its first slash.
    pub(super) path: &'a str,
}

/// The checked permission of a request, with the endpoints that it may use.
pub(super) struct EndpointAccess<'a> {
    pub(super) permit: Permit,
    /// The user against whose rate limit the request counts.
    pub(super) user: Option<String>,
    /// Whether the caller has sent a key, and so may be a stranger to the workspace.
    pub(super) has_key: bool,
    pub(super) endpoints: Vec<&'a RoutedEndpoint>,
}

impl<'a> ServedAddress<'a> {
    pub(super) fn endpoints(&self) -> Vec<&'a RoutedEndpoint> {
        match self.named {
            Some(endpoint) => vec![endpoint],
            None => self
                .table
                .endpoints
                .values()
                .filter(|endpoint| endpoint.stored.key.workspace == self.workspace)
                .collect(),
        }
    }

    pub(super) async fn authenticate(
        &self,
        app: &web::Data<App>,
        request: &HttpRequest,
    ) -> ApiResult<EndpointAccess<'a>> {
        let missing = || {
            self.refusal("the request has no header `Authorization: Bearer KEY`, `x-api-key` or `api-key`")
        };
        let given = extract_secret(request).ok_or_else(missing)?;
        let mut endpoints = self.endpoints();
        let (credential, need) = match given.strip_prefix(KEY_PREFIX).and_then(|rest| rest.split_once('_')) {
            Some((id, _)) => {
                let digest = Digest::of(given.as_bytes());
                let label = format!("{KEY}{id}");
                let stored = digest.to_string();
                endpoints.retain(|endpoint| endpoint.stored.asset.labels().get(&label) == Some(&stored));
                // Keep only the first match, because a permit monitors a single endpoint.
                endpoints.truncate(1);
                let endpoint = endpoints.first().ok_or_else(|| self.unknown_key(app))?.stored.key.clone();
                // An endpoint key grants access by itself, even after the endpoint's owner has lost their role.
                (CallerCredential::EndpointKey { endpoint, id: id.to_owned(), digest }, RouteNeed::User)
            }
            None => (
                self.authenticate_user(app, request, given)?,
                RouteNeed::InWorkspace(AccessRole::Contributor),
            ),
        };
        let has_key = matches!(credential, CallerCredential::EndpointKey { .. });
        let permit = Permit::new(app.clone(), credential, need, Some(self.workspace.to_owned()));
        match permit.check().await {
            Err(problem) if problem.status == 401 => Err(self.refusal(WRONG_KEY)),
            checked => Ok(EndpointAccess { user: checked?, has_key, permit, endpoints }),
        }
    }

    /// Converts `given`, a user's token or a ticket for the named endpoint, to a credential. Also checks the request's
    /// host and origin.
    fn authenticate_user(
        &self,
        app: &App,
        request: &HttpRequest,
        given: &str,
    ) -> ApiResult<CallerCredential> {
        app.guard.check_host(request.headers())?;
        let sessions = &app.guard.sessions;
        let here = self.named.map(|endpoint| ticket_target(self.workspace, &endpoint.stored.key.name));
        let secret = match sessions.open_ticket(given) {
            Ok((grant, target)) if here.is_some_and(|here| target == here) => sessions.key(&grant)?,
            _ => given.to_owned(),
        };
        Ok(CallerCredential::Bearer(Some(format!("Bearer {secret}"))))
    }

    fn unknown_key(&self, app: &App) -> ApiError {
        if self.named.is_none() && app.controller.leadership().borrow().leader.is_none() {
            return no_leader(
                "this controller knows no endpoint with this key, and may be behind; try another one",
            );
        }
        self.refusal(WRONG_KEY)
    }

    fn refusal(&self, what: &str) -> ApiError {
        let name = self.named.map_or("NAME", |endpoint| endpoint.stored.key.name.as_str());
        unauthorized(&if self.named.is_none_or(|endpoint| endpoint.stored.spec.takes_keys) {
            format!("{what}; `tidegate endpoint key {name}` makes a key")
        } else {
            format!("{what}; endpoint {name} takes only the tokens of users")
        })
    }
}
