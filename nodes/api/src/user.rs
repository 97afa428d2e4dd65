//! Types of the routes for users, their use of the cluster, and the audit log.

pub(crate) mod session;
pub(crate) mod sign_in;
pub(crate) mod team;

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use sign_in::PersonView;
use std::collections::BTreeMap;
use tidegate_scheduler::access::{AccessRole, Roles, User};
use utoipa::ToSchema;

/// What a user may do; each role includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RoleName {
    /// Reads everything but secrets.
    Reader,
    /// Submits runs, changes its own runs, and stores secrets.
    Contributor,
    /// Changes all runs, pools and nodes; for the whole cluster also quotas.
    Operator,
    /// Gives and takes roles; for the whole cluster also adds and removes controllers.
    Owner,
}

impl From<AccessRole> for RoleName {
    fn from(role: AccessRole) -> RoleName {
        match role {
            AccessRole::Reader => RoleName::Reader,
            AccessRole::Contributor => RoleName::Contributor,
            AccessRole::Operator => RoleName::Operator,
            AccessRole::Owner => RoleName::Owner,
        }
    }
}

impl From<RoleName> for AccessRole {
    fn from(role: RoleName) -> AccessRole {
        match role {
            RoleName::Reader => AccessRole::Reader,
            RoleName::Contributor => AccessRole::Contributor,
            RoleName::Operator => AccessRole::Operator,
            RoleName::Owner => AccessRole::Owner,
        }
    }
}

/// A user, without its token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserView {
    /// The user's name.
    pub name: String,
    /// The role in every workspace, and for what belongs to none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<RoleName>,
    /// Further roles, by workspace.
    pub workspaces: BTreeMap<String, RoleName>,
    /// When the user was created; absent for the user of the server's token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Timestamp>,
    /// More requests are refused for a moment; unlimited when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u32>,
    /// The Unix user under which the user's runs execute; that of the node's agent when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unix_user: Option<String>,
    /// The user's token is refused from then on; never when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    /// Present if the user signs in at the issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<PersonView>,
    /// The user's teams by workspace, from sign-in and from operators. Runs belong to the first by default.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub teams: BTreeMap<String, Vec<String>>,
}

impl UserView {
    /// Creates the view of the cluster's user `name`.
    pub fn of(name: &str, user: &User) -> UserView {
        UserView {
            created_at: Timestamp::of(user.created),
            // Earlier releases stored 0, which sets no limit.
            requests_per_second: user.requests_per_second.filter(|limit| *limit > 0),
            expires_at: user.expires.and_then(Timestamp::of),
            person: user.person().map(PersonView::of),
            ..UserView::with_roles(name, &user.roles)
        }
    }

    /// Creates the view of a user who has only a name and `roles`.
    pub fn with_roles(name: &str, roles: &Roles) -> UserView {
        UserView {
            name: name.to_owned(),
            cluster: roles.cluster.map(RoleName::from),
            workspaces: roles.workspaces.iter().map(|(name, role)| (name.clone(), (*role).into())).collect(),
            created_at: None,
            requests_per_second: None,
            unix_user: None,
            expires_at: None,
            person: None,
            teams: BTreeMap::new(),
        }
    }
}

/// A new user.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserCreate {
    /// The name of a person or a program.
    pub name: String,
    /// The role in each of the workspaces.
    pub role: RoleName,
    /// Where the role holds. If the list is empty: in the workspace of the query, or without one in all workspaces and for the
    /// whole cluster.
    #[serde(default)]
    pub workspaces: Vec<String>,
    /// More requests are refused for a moment; unlimited when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u32>,
    /// The Unix user under which the user's runs execute; that of the node's agent when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unix_user: Option<String>,
    /// Seconds until the token expires; never when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u64>,
}

/// How long a user's new token is valid.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserTokenCreate {
    /// Seconds until the token expires. When absent, it expires when the one before would have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u64>,
    /// The token never expires. Not together with `ttl_s`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_expires: bool,
}

/// A user's new token. Only the same request with the same `Idempotency-Key` returns it again.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct UserToken {
    /// The user's name.
    pub name: String,
    /// The text for `Authorization: Bearer TOKEN` and `tidegate login`.
    pub token: String,
    /// The token is refused from then on; never when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    /// The role of a new user in every workspace, and for what belongs to none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<RoleName>,
    /// The roles of a new user, by workspace.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub workspaces: BTreeMap<String, RoleName>,
    /// How many roles the user has lost with the former token, because they were in workspaces that the caller does not own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked_roles: Option<u64>,
    /// When users replace their own default token: their named tokens, which stay valid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_tokens: Vec<String>,
    /// When another user has replaced it: the named tokens that were revoked with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked_tokens: Vec<String>,
}

/// A further token for a user.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NamedTokenCreate {
    /// What the token is for, such as `laptop` or `ci`.
    pub name: String,
    /// The highest role that the token has in any workspace; all roles of the user when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleName>,
    /// Seconds until the token expires; 90 days when absent. It never outlasts the user's default token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u64>,
    /// The token has no expiry of its own. Not together with `ttl_s`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_expires: bool,
}

/// A token of a user, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserTokenView {
    /// The token's name; `default` for the one that was created with the user.
    pub name: String,
    /// The highest role that the token has; all roles of the user when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleName>,
    /// When the token was created; absent for the default token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Timestamp>,
    /// The token is refused from then on; never when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    /// Whether that time has passed.
    pub expired: bool,
    /// When the token or one of its sessions was last used, to within ten minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used_at: Option<Timestamp>,
}

/// A role that a user gets or loses.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RolePut {
    /// Replaces the role that the user has there; `null` takes it away. The key must be given.
    #[serde(deserialize_with = "Option::deserialize")]
    pub role: Option<RoleName>,
    /// Where the role holds. When absent: in the workspace of the query, or without one in all workspaces and for the whole
    /// cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<String>,
}

/// How many requests a user may send.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RequestLimit {
    /// More requests are refused for a moment; `null` removes the limit. The key must be given.
    #[serde(deserialize_with = "Option::deserialize")]
    pub requests_per_second: Option<u32>,
}

/// The Unix user of a user's runs.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UnixUserPut {
    /// A user of the machines, such as `ann`; with `null`, runs execute as the node's agent. The key must be given.
    #[serde(deserialize_with = "Option::deserialize")]
    pub unix_user: Option<String>,
}

/// A change that a user has made, or a request that was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditEntry {
    /// When the change was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
    /// The user who requested it; empty for a request without a valid token.
    pub user: String,
    /// The address that the request came from.
    pub from: String,
    /// What was done, such as `run.cancel`.
    pub action: String,
    /// The workspace that was changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<String>,
    /// The run, pool, node or user that was changed, and the values that were set; may be empty.
    pub target: String,
}

/// What the runs of one user and team have used in a month.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct UsageView {
    /// The month in UTC, such as `2027-03`.
    pub month: String,
    /// The workspace of the runs.
    pub workspace: String,
    /// The team that the runs counted for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The user who submitted the runs.
    pub user: String,
    /// Attempts that ended in this month, or still run.
    pub attempts: u64,
    /// The time of all attempts together, in seconds.
    pub seconds: f64,
    /// vCPU times hours.
    pub vcpu_hours: f64,
    /// GPUs times hours.
    pub gpu_hours: f64,
    /// The same hours by GPU model, if the query asks for them. Those of earlier releases have the model `unknown`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub gpu_models: BTreeMap<String, f64>,
}
