//! Users, and the roles that say what each may do.

mod people;
pub mod principal;
mod report;
mod tokens;

pub use people::{AFTER_SIGN_IN, GroupRights, NewSignIn, Person, PersonId, SignIn};
pub use report::{AccessReport, AuditedRefusal, REFUSED_ACTION};
pub use tokens::{DEFAULT_TOKEN, NamedToken};

use crate::ids::ContentId;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// The built-in user of the server token, which the first controller creates. It owns the cluster until that token is
/// revoked.
pub const SERVER_USER: &str = "admin";

/// Marks the name of a former user, as in `sam~412`. No user can have such a name, so it has no role and no token.
pub(crate) const REMOVED_USER_MARKER: char = '~';

/// What a user may do. Each role includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessRole {
    /// Reads everything but secrets.
    Reader,
    /// Submits runs, changes its own runs, and stores secrets.
    Contributor,
    /// Changes all runs, pools and nodes. An operator of the whole cluster also sets quotas.
    Operator,
    /// Grants and revokes roles. An owner of the whole cluster also adds and removes controllers.
    Owner,
}

impl AccessRole {
    /// All roles, from the least to the most powerful.
    pub const ALL: [AccessRole; 4] =
        [AccessRole::Reader, AccessRole::Contributor, AccessRole::Operator, AccessRole::Owner];

    /// The name that users write.
    pub fn name(self) -> &'static str {
        match self {
            AccessRole::Reader => "reader",
            AccessRole::Contributor => "contributor",
            AccessRole::Operator => "operator",
            AccessRole::Owner => "owner",
        }
    }
}

impl fmt::Display for AccessRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for AccessRole {
    // Programs that use the library rely on this type.
    type Err = String;

    fn from_str(text: &str) -> Result<AccessRole, String> {
        let known = AccessRole::ALL.into_iter().find(|role| role.name() == text);
        known
            .ok_or_else(|| format!("`{text}` is no role; use `reader`, `contributor`, `operator` or `owner`"))
    }
}

/// The roles of one user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roles {
    /// The cluster-wide role. It applies in every workspace, and to everything outside of workspaces.
    pub cluster: Option<AccessRole>,
    pub workspaces: BTreeMap<String, AccessRole>,
}

impl Roles {
    /// The effective role in a workspace, which is at least the cluster-wide role. `None` returns the cluster-wide role.
    pub fn within(&self, workspace: Option<&str>) -> Option<AccessRole> {
        let here = workspace.and_then(|workspace| self.workspaces.get(workspace)).copied();
        here.max(self.cluster)
    }

    /// The highest role in any workspace or for the cluster.
    pub fn highest(&self) -> Option<AccessRole> {
        self.workspaces.values().copied().max().max(self.cluster)
    }

    /// Where the user has a role; `None` is the whole cluster.
    pub fn scopes(&self) -> impl Iterator<Item = Option<&str>> {
        let cluster = self.cluster.map(|_| None);
        cluster.into_iter().chain(self.workspaces.keys().map(|workspace| Some(workspace.as_str())))
    }

    pub(crate) fn set(&mut self, workspace: Option<&str>, role: Option<AccessRole>) {
        match (workspace, role) {
            (None, role) => self.cluster = role,
            (Some(workspace), Some(role)) => drop(self.workspaces.insert(workspace.to_owned(), role)),
            (Some(workspace), None) => drop(self.workspaces.remove(workspace)),
        }
    }
}

/// Such as `reader, owner in vision`.
impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = self.cluster.map(|role| role.to_string());
        let workspaces = self.workspaces.iter().map(|(workspace, role)| format!("{role} in {workspace}"));
        f.write_str(&cluster.into_iter().chain(workspaces).collect::<Vec<_>>().join(", "))
    }
}

/// A person or a program that sends requests.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct User {
    /// Digest of the user's default token.
    pub token: ContentId,
    pub roles: Roles,
    pub created: WallMicros,
    /// The user's rate limit; unlimited when absent.
    pub requests_per_second: Option<u32>,
    /// When the token expires; never when absent.
    #[serde(default)]
    pub expires: Option<WallMicros>,
    /// See [`User::home`]. An empty set stands for all workspaces in which the user has a role.
    #[serde(default)]
    pub(crate) home: BTreeSet<String>,
    #[serde(default)]
    pub(crate) last_used: Option<WallMicros>,
    #[serde(default)]
    pub(crate) tokens: BTreeMap<String, NamedToken>,
    #[serde(default)]
    pub(crate) person: Option<Person>,
}

impl User {
    pub(crate) fn new(token: ContentId, roles: Roles, created: WallMicros) -> User {
        User {
            token,
            roles,
            created,
            requests_per_second: None,
            expires: None,
            home: BTreeSet::new(),
            last_used: None,
            tokens: BTreeMap::new(),
            person: None,
        }
    }

    /// The user's home workspaces. An owner of all of them can replace the user's token and delete the user. A role granted
    /// by the owner of another workspace does not extend the home, and revoking the last role does not clear it.
    /// A person has no home, because groups can give roles anywhere.
    pub fn home(&self) -> BTreeSet<String> {
        if self.person.is_some() {
            return BTreeSet::new();
        }
        if self.home.is_empty() { self.roles.workspaces.keys().cloned().collect() } else { self.home.clone() }
    }
}

/// The user who sent a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    /// The authenticated user, as a [`principal`].
    pub user: String,
    /// The address that the request came from.
    pub from: String,
}

/// A change of users or their roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserChange {
    Add {
        name: String,
        /// Digest of the user's token.
        token: ContentId,
        roles: Roles,
        requests_per_second: Option<u32>,
        /// As in [`UserChange::SetUnixUser`]; `None` changes nothing.
        #[serde(default)]
        unix_user: Option<String>,
        /// How long the token is valid; for ever when absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lifetime: Option<Millis>,
    },
    /// Grants a role in a workspace or in the whole cluster, replacing the previous one.
    SetRole {
        name: String,
        workspace: Option<String>,
        /// `None` takes the role away.
        role: Option<AccessRole>,
    },
    /// Replaces a user's default token, which revokes the previous one.
    SetToken {
        name: String,
        token: ContentId,
        /// How long the token is valid, or [`Millis::NEVER`]. `None` keeps the expiry of the previous token. It is not
        /// serialized, so that all releases compute the same digest of the command.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lifetime: Option<Millis>,
    },
    SetRate {
        name: String,
        requests_per_second: Option<u32>,
    },
    Remove {
        name: String,
    },
    /// Names the Unix user under which the runs of a user execute.
    SetUnixUser {
        name: String,
        /// With `None`, runs execute as the same user as the node's agent.
        unix_user: Option<String>,
    },
    /// Revokes the server token, which was created with the cluster.
    RevokeServerToken {
        /// Digest of the token.
        token: ContentId,
    },
    /// Gives a user one more [`NamedToken`].
    AddToken {
        name: String,
        token_name: String,
        token: ContentId,
        /// How long the token is valid, or [`Millis::NEVER`].
        lifetime: Millis,
        ceiling: AccessRole,
    },
    RevokeToken {
        name: String,
        token_name: String,
    },
    SignIn(Box<NewSignIn>),
    /// Stores the issuer's answer to the renewal of a [`SignIn`].
    RenewSignIn {
        name: String,
        token_name: String,
        #[serde(with = "serde_bytes")]
        refresh_token: Vec<u8>,
        /// `None` if the issuer has replaced the refresh token, but has not confirmed the person.
        lifetime: Option<Millis>,
    },
    /// Replaces the roles and teams of a person whose groups have changed.
    SetGroupRights {
        name: String,
        person: Box<PersonId>,
        rights: GroupRights,
    },
}

impl UserChange {
    /// The name of the user that changes.
    pub fn name(&self) -> &str {
        match self {
            UserChange::Add { name, .. }
            | UserChange::SetRole { name, .. }
            | UserChange::SetToken { name, .. }
            | UserChange::SetRate { name, .. }
            | UserChange::SetUnixUser { name, .. }
            | UserChange::AddToken { name, .. }
            | UserChange::RevokeToken { name, .. }
            | UserChange::RenewSignIn { name, .. }
            | UserChange::SetGroupRights { name, .. }
            | UserChange::Remove { name } => name,
            UserChange::SignIn(new) => &new.name,
            UserChange::RevokeServerToken { .. } => SERVER_USER,
        }
    }
}

/// An act that changes nothing in the state, but needs a role and is part of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// Starts a command inside a run, or copies files into it or out of it.
    EnterRun {
        workspace: String,
        run: String,
        /// The program, without its arguments, which may contain secrets.
        program: String,
    },
    /// Gives leadership to another controller.
    TransferLeadership { to: String },
    /// Drains the whole cluster, or ends the drain.
    DrainCluster { ends: bool },
    /// Deletes the VMs that another cluster has left in a provider account.
    DeleteVms { provider: String, cluster: String },
    /// Copies the whole cluster, with its keys.
    CreateBackup,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_higher_role_counts() {
        let workspaces = BTreeMap::from([("vision".to_owned(), AccessRole::Operator)]);
        let roles = Roles { cluster: Some(AccessRole::Reader), workspaces };
        assert_eq!(roles.within(Some("vision")), Some(AccessRole::Operator));
        assert_eq!(roles.within(Some("audio")), Some(AccessRole::Reader));
        assert_eq!(roles.within(None), Some(AccessRole::Reader));
        assert_eq!(roles.highest(), Some(AccessRole::Operator));
        assert_eq!(roles.scopes().collect::<Vec<_>>(), [None, Some("vision")]);
        assert_eq!(Roles::default().within(Some("vision")), None);
    }

    #[test]
    fn roles_have_names() {
        for role in AccessRole::ALL {
            assert_eq!(role.name().parse(), Ok(role));
        }
        assert!("root".parse::<AccessRole>().unwrap_err().contains("`contributor`"));
    }
}
