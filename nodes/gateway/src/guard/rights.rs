//! What a route needs of its user. The core decides about changes of its state; here are reads, uploads and the rest.

use crate::problem::ApiError;
use actix_web::http::Method;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::state::users::Users;

/// What a route needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteNeed {
    /// The request has no user, or needs no role.
    Nothing,
    /// This role in any workspace.
    Anywhere(AccessRole),
    /// This role in the workspace of the request.
    InWorkspace(AccessRole),
    /// This role in the workspace of the request; for the whole cluster if it names none.
    InWorkspaces(AccessRole),
    /// This role for the whole cluster.
    InCluster(AccessRole),
    /// The core, or the handler, decides by what the request changes.
    Decided,
}

/// What the route of a path template needs. A route that is not listed is for owners of the cluster.
pub(crate) fn need(method: &Method, template: &str) -> RouteNeed {
    let (reads, rest) =
        (*method == Method::GET || *method == Method::HEAD, template.strip_prefix("/api/v1/"));
    let Some(rest) = rest else { return RouteNeed::Nothing };
    let part = rest.split(['/', ':']).next().unwrap_or_default();
    match (part, reads) {
        ("join" | "certificates" | "leave" | "program", _) => RouteNeed::Nothing,
        ("status" | "sizes" | "controllers" | "workspaces" | "quotas" | "whoami", true) => {
            RouteNeed::Anywhere(AccessRole::Reader)
        }
        ("runs" | "pools", true) if rest == part => RouteNeed::InWorkspaces(AccessRole::Reader),
        ("nodes", true) if rest == part => RouteNeed::InWorkspaces(AccessRole::Reader),
        ("runs" | "pools" | "secrets" | "environments", true) => RouteNeed::InWorkspace(AccessRole::Reader),
        ("blobs", true) => RouteNeed::Anywhere(AccessRole::Reader),
        ("blobs" | "folders", false) => RouteNeed::Anywhere(AccessRole::Contributor),
        ("tokens", true) => RouteNeed::InWorkspaces(AccessRole::Operator),
        ("audit", true) => RouteNeed::InWorkspaces(AccessRole::Operator),
        ("usage", true) => RouteNeed::InWorkspaces(AccessRole::Reader),
        ("users", true) => RouteNeed::InCluster(AccessRole::Reader),
        ("nodes", true)
        | (
            "runs" | "pools" | "nodes" | "secrets" | "environments" | "tokens" | "users" | "quotas"
            | "workspaces" | "controllers" | "drain" | "resume",
            false,
        ) => RouteNeed::Decided,
        _ => RouteNeed::InCluster(AccessRole::Owner),
    }
}

/// Refuses a user who lacks what the route needs. `workspace` is the one that the request names.
pub(crate) fn check(
    need: RouteNeed,
    user: &str,
    workspace: Option<&str>,
    users: &Users,
) -> Result<(), ApiError> {
    let (role, scope) = match need {
        RouteNeed::Nothing | RouteNeed::Decided => return Ok(()),
        RouteNeed::Anywhere(role) => {
            let highest = users.get(user).and_then(|user| user.roles.highest());
            if highest.max(users.role(user, None)) >= Some(role) {
                return Ok(());
            }
            // The role in one workspace is enough.
            (role, Some(workspace.unwrap_or(DEFAULT_WORKSPACE)))
        }
        RouteNeed::InWorkspace(role) => (role, Some(workspace.unwrap_or(DEFAULT_WORKSPACE))),
        RouteNeed::InWorkspaces(role) => (role, workspace),
        RouteNeed::InCluster(role) => (role, None),
    };
    if users.role(user, scope) >= Some(role) {
        return Ok(());
    }
    let refusal = Refusal::NotAllowed { user: user.to_owned(), role, workspace: scope.map(str::to_owned) };
    Err(refusal.into())
}

/// The workspace that a list covers if the request names none and the user may not see all of them: `default`, or the user's
/// only one.
pub(crate) fn own_workspace<'a>(need: RouteNeed, user: &str, users: &'a Users) -> Option<&'a str> {
    let RouteNeed::InWorkspaces(role) = need else { return None };
    let roles = users.get(user).map(|user| &user.roles).filter(|roles| roles.cluster < Some(role))?;
    let mut own = roles.workspaces.iter().filter(|(_, has)| **has >= role).map(|(name, _)| name.as_str());
    let first = own.next()?;
    let is_only = own.next().is_none();
    if is_only { Some(first) } else { Some(DEFAULT_WORKSPACE) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_need_what_they_show_or_change() {
        for (method, template, needed) in [
            (Method::GET, "/healthz", RouteNeed::Nothing),
            (Method::GET, "/api/v1/runs", RouteNeed::InWorkspaces(AccessRole::Reader)),
            (Method::GET, "/api/v1/runs/{name}/logs", RouteNeed::InWorkspace(AccessRole::Reader)),
            (Method::POST, "/api/v1/runs:batch", RouteNeed::Decided),
            (Method::POST, "/api/v1/blobs:missing", RouteNeed::Anywhere(AccessRole::Contributor)),
            (Method::GET, "/api/v1/something-new", RouteNeed::InCluster(AccessRole::Owner)),
        ] {
            assert_eq!(need(&method, template), needed, "{method} {template}");
        }
    }
}
