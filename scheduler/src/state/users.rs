//! Users and their tokens. The state stores only the digests of tokens.

mod lapses;
mod people;
mod spent_keys;
mod tokens;
mod unix_ids;

use crate::access::{AccessRole, NamedToken, Roles, SERVER_USER, User, UserChange, principal};
use crate::ids::{ContentId, Fence};
use crate::limits::agreed;
use crate::refusal::{Refusal, check_limit};
use crate::time::{Millis, WallMicros};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_types::layout;
use tidegate_types::names::check_name;

/// All users of the cluster. Forks of the state share the data, because it seldom changes.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct Users {
    by_name: Arc<BTreeMap<String, User>>,
    /// The digests of the server tokens that have been revoked.
    revoked: Arc<BTreeSet<ContentId>>,
    /// The Unix user under which each owner's runs execute, keyed by the owner's name. An entry outlives its user, as
    /// the user's runs do. Without the entry, those runs would continue as the agent's Unix user, which may be root.
    #[serde(default)]
    unix_users: Arc<BTreeMap<String, String>>,
    /// For each user whose Unix user was removed, the newest attempt that may still execute as that Unix user.
    #[serde(default)]
    pub(crate) unmapped: Arc<BTreeMap<String, Fence>>,
    /// For each user, the digests of revoked session keys and of used links, with the times at which they expire.
    #[serde(default)]
    spent_keys: Arc<BTreeMap<String, Arc<BTreeMap<ContentId, WallMicros>>>>,
    /// The Unix id of each user. An entry outlives its user, whose files may still lie on machines.
    #[serde(default)]
    unix_ids: Arc<BTreeMap<String, u32>>,
}

layout!(Users always { by_name, revoked, unix_users } then {
    unmapped if !unmapped.is_empty(),
    spent_keys if !spent_keys.is_empty(),
    unix_ids if !unix_ids.is_empty(),
});

impl Users {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
            && self.revoked.is_empty()
            && self.unix_users.is_empty()
            && self.unmapped.is_empty()
            && self.spent_keys.is_empty()
            && self.unix_ids.is_empty()
    }

    /// Returns all users in name order, except the user that the server's token stands for.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &User)> {
        self.by_name.iter().map(|(name, user)| (name.as_str(), user))
    }

    /// Returns the user called `name`, or `None` if there is no such user.
    pub fn get(&self, name: &str) -> Option<&User> {
        self.by_name.get(name)
    }

    /// Returns the user behind a [`principal`], or `None` if there is no such user. The principal may have lower
    /// [roles](Self::roles) than the user.
    pub fn account(&self, principal: &str) -> Option<&User> {
        self.get(principal::user_of(principal))
    }

    /// Returns all roles with which a [`principal`] acts.
    pub fn roles(&self, principal: &str) -> Roles {
        let (user, ceiling) = principal::split(principal);
        let granted = self.get(user).into_iter().flat_map(|user| &user.roles.workspaces);
        let workspaces = granted.map(|(workspace, role)| (workspace.clone(), ceiling.min(*role))).collect();
        Roles { cluster: self.role(principal, None), workspaces }
    }

    /// Returns the Unix user under which the runs of the user `name` execute, or `None` if they execute as the Unix
    /// user of the node's agent.
    pub fn unix_user(&self, name: &str) -> Option<&str> {
        self.unix_users.get(principal::user_of(name)).map(String::as_str)
    }

    /// Returns `true` if the server token with the digest `server_token` has been revoked.
    pub fn is_revoked(&self, server_token: &ContentId) -> bool {
        self.revoked.contains(server_token)
    }

    /// Returns `true` if `self` and `other` share their users, revocations and Unix users. Compares pointers only,
    /// which is a cheap way to detect that nothing has changed.
    pub fn is_same(&self, other: &Users) -> bool {
        Arc::ptr_eq(&self.by_name, &other.by_name)
            && Arc::ptr_eq(&self.revoked, &other.revoked)
            && Arc::ptr_eq(&self.unix_users, &other.unix_users)
            && Arc::ptr_eq(&self.spent_keys, &other.spent_keys)
    }

    /// Returns the role of a [`principal`] in `workspace`, or for the whole cluster if `workspace` is `None`. Returns
    /// `None` if the principal has no role there.
    pub fn role(&self, name: &str, workspace: Option<&str>) -> Option<AccessRole> {
        match principal::split(name) {
            (SERVER_USER, ceiling) => Some(ceiling),
            (user, ceiling) => Some(self.get(user)?.roles.within(workspace)?.min(ceiling)),
        }
    }

    /// Checks that `manager` may manage the user `name`, which requires owning the user's [home](User::home)
    /// workspaces. Only an owner of the cluster may manage a user who has no home, or who has a role for the whole
    /// cluster.
    ///
    /// # Errors
    /// Names the workspace, or the cluster, in which `manager` does not have the role `owner`.
    pub fn check_manages(&self, manager: &str, name: &str) -> Result<(), Refusal> {
        let home =
            self.get(name).filter(|user| user.roles.cluster.is_none()).map(User::home).unwrap_or_default();
        if home.is_empty() {
            return self.check_owns(manager, None);
        }
        home.iter().try_for_each(|workspace| self.check_owns(manager, Some(workspace)))
    }

    /// Checks that `user` is an owner of `workspace`, or of the whole cluster if `workspace` is `None`.
    ///
    /// # Errors
    /// Names the role that the user is missing.
    pub fn check_owns(&self, user: &str, workspace: Option<&str>) -> Result<(), Refusal> {
        let role = AccessRole::Owner;
        if self.role(user, workspace) >= Some(role) {
            return Ok(());
        }
        Err(Refusal::NotAllowed { user: user.to_owned(), role, workspace: workspace.map(str::to_owned) })
    }

    /// Returns the workspaces in which the user `name` loses its role if `manager` replaces the user's token. The
    /// manager sees the new token, so that token must not give access to a workspace that the manager does not own.
    pub fn roles_lost_with_token(&self, manager: &str, name: &str) -> Vec<String> {
        if manager == name {
            return Vec::new();
        }
        let workspaces = self.get(name).into_iter().flat_map(|user| user.roles.workspaces.keys());
        workspaces.filter(|workspace| self.check_owns(manager, Some(workspace)).is_err()).cloned().collect()
    }

    /// Sets the home workspaces of the user `name` to `home` after a change of roles. If all the user's remaining roles
    /// are outside `home`, their workspaces become the new home.
    pub(crate) fn set_home(&mut self, name: &str, mut home: BTreeSet<String>) -> Result<(), Refusal> {
        let user = self.user_mut(name)?;
        if !user.roles.workspaces.is_empty() {
            home.retain(|workspace| user.roles.workspaces.contains_key(workspace));
        }
        user.home = home;
        Ok(())
    }

    /// Preserves the Unix user of the runs whose ownership has passed from `from` to `to`.
    pub(crate) fn rename_owner(&mut self, from: &str, to: &str, unix_user: Option<&str>) {
        if let Some(unix_user) = unix_user {
            Arc::make_mut(&mut self.unix_users).insert(to.to_owned(), unix_user.to_owned());
        }
        self.move_unix_id(from, to);
        let unmapped = Arc::make_mut(&mut self.unmapped);
        if let Some(last) = unmapped.remove(from) {
            unmapped.insert(to.to_owned(), last);
        }
    }

    /// Removes the Unix user mappings of the owners for which `is_needed` returns `false`.
    pub(crate) fn retain_unix_users(&mut self, is_needed: &dyn Fn(&str) -> bool) {
        Arc::make_mut(&mut self.unix_users).retain(|owner, _| is_needed(owner));
    }

    /// Applies `change` to the table of users at the time `wall`. The caller checks the requester's rights.
    pub(crate) fn change(&mut self, change: &UserChange, wall: WallMicros) -> Result<(), Refusal> {
        match change {
            UserChange::Add { name, token, roles, requests_per_second, unix_user, lifetime } => {
                let user = User {
                    requests_per_second: *requests_per_second,
                    expires: expiry(wall, *lifetime),
                    ..User::new(*token, roles.clone(), wall)
                };
                self.add_with_unix_user(name, user, unix_user.as_deref())
            }
            UserChange::SetRole { name, workspace, role } => {
                // A person who signs in has roles from the identity provider, whose next response would undo this change.
                self.check_local(name)?;
                if let Some(workspace) = workspace.as_deref() {
                    check_name("workspace", workspace)?;
                }
                // `keep_an_owner` makes the change, unless it would leave the cluster without an owner.
                self.keep_an_owner(name, |user| user.roles.set(workspace.as_deref(), *role))
            }
            UserChange::SetToken { name, token, lifetime } => {
                self.replace_token(name, token, *lifetime, wall)
            }
            UserChange::AddToken { name, token_name, token, lifetime, ceiling } => {
                let token = NamedToken::new(*token, wall, expiry(wall, Some(*lifetime)), *ceiling);
                self.add_token(name, token_name, token)
            }
            UserChange::RevokeToken { name, token_name } => self.revoke_token(name, token_name),
            UserChange::SignIn(new) => self.sign_in(new, wall),
            UserChange::RenewSignIn { name, token_name, refresh_token, lifetime } => {
                self.renew_sign_in(name, token_name, refresh_token, *lifetime, wall)
            }
            UserChange::SetGroupRights { name, person, rights } => {
                self.set_group_rights(name, person, rights)
            }
            // Session keys and one-time links are remembered as spent for their `lifetime`, so that they do not work again.
            UserChange::SignOut { name, keys, lifetime } => self.spend_keys(name, keys, *lifetime, wall),
            UserChange::UseLink { name, link, .. } if self.is_spent(name, link) => Err(Refusal::TokenInUse),
            UserChange::UseLink { name, link, lifetime } => self.spend_keys(name, &[*link], *lifetime, wall),
            UserChange::SetRate { name, requests_per_second } => {
                self.user_mut(name)?.requests_per_second = *requests_per_second;
                Ok(())
            }
            UserChange::SetUnixUser { name, unix_user: Some(unix_user) } => {
                self.check_known(name)?;
                self.set_unix_user(name, unix_user)
            }
            UserChange::SetUnixUser { name, unix_user: None } => {
                self.check_known(name)?;
                Arc::make_mut(&mut self.unix_users).remove(name);
                Ok(())
            }
            UserChange::Remove { name } => {
                // Dropping the roles first refuses the removal of the cluster's last owner.
                self.keep_an_owner(name, |user| user.roles = Roles::default())?;
                Arc::make_mut(&mut self.by_name).remove(name);
                Ok(())
            }
            UserChange::RevokeServerToken { token } => {
                // Without the server's token, only an owner can administer the cluster.
                if !self.has_owner() {
                    return Err(Refusal::LastOwner(SERVER_USER.to_owned()));
                }
                Arc::make_mut(&mut self.revoked).insert(*token);
                Ok(())
            }
        }
    }

    /// Adds a user and the mapping to `unix_user`, or neither.
    fn add_with_unix_user(&mut self, name: &str, user: User, unix_user: Option<&str>) -> Result<(), Refusal> {
        let before = self.clone();
        let added = self.add(name, user).and_then(|()| match unix_user {
            Some(unix_user) => self.set_unix_user(name, unix_user),
            None => Ok(()),
        });
        if added.is_err() {
            *self = before;
        }
        added
    }

    fn add(&mut self, name: &str, user: User) -> Result<(), Refusal> {
        check_name("name of a user", name)?;
        user.roles.workspaces.keys().try_for_each(|workspace| check_name("workspace", workspace))?;
        if name == SERVER_USER || self.by_name.contains_key(name) {
            return Err(Refusal::UserExists(name.to_owned()));
        }
        self.check_token(&user.token)?;
        check_limit("the number of users", self.by_name.len() as u64 + 1, agreed::USERS as u64)?;
        self.check_unix_ids_left()?;
        Arc::make_mut(&mut self.by_name).insert(name.to_owned(), user);
        Ok(())
    }

    fn check_known(&self, name: &str) -> Result<(), Refusal> {
        let is_known = name == SERVER_USER || self.by_name.contains_key(name);
        if is_known { Ok(()) } else { Err(unknown(name)) }
    }

    fn set_unix_user(&mut self, name: &str, unix_user: &str) -> Result<(), Refusal> {
        check_unix_user(unix_user)?;
        if !self.unix_users.contains_key(name) {
            let count = self.unix_users.len() as u64 + 1;
            check_limit("the number of users with a Unix user", count, agreed::USERS as u64)?;
        }
        Arc::make_mut(&mut self.unix_users).insert(name.to_owned(), unix_user.to_owned());
        Ok(())
    }

    /// Checks that no user already has a token with the digest `token`. Two users with the same token could not be
    /// distinguished.
    fn check_token(&self, token: &ContentId) -> Result<(), Refusal> {
        if self.with_token(token).is_some() { Err(Refusal::TokenInUse) } else { Ok(()) }
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, Refusal> {
        if !self.by_name.contains_key(name) {
            return Err(unknown(name));
        }
        Arc::make_mut(&mut self.by_name).get_mut(name).ok_or_else(|| unknown(name))
    }

    /// Applies `change` to the user `name`, or fails without changing anything if the cluster would be left without an
    /// owner.
    fn keep_an_owner(&mut self, name: &str, change: impl FnOnce(&mut User)) -> Result<(), Refusal> {
        let before = self.by_name.clone();
        change(self.user_mut(name)?);

        // Until it is revoked, the server's token owns the cluster, so no user has to.
        if !self.revoked.is_empty() && !self.has_owner() {
            self.by_name = before;
            return Err(Refusal::LastOwner(name.to_owned()));
        }
        Ok(())
    }

    /// Returns `true` if a local user is an owner of the cluster. Only local users count, since they can log in while
    /// the issuer is down.
    fn has_owner(&self) -> bool {
        self.by_name
            .values()
            .any(|user| user.person().is_none() && user.roles.cluster == Some(AccessRole::Owner))
    }
}

/// Returns the expiry time of a token created at `wall`, or `None` if the token never expires because `lifetime` is
/// `None` or `Millis::NEVER`.
pub(crate) fn expiry(wall: WallMicros, lifetime: Option<Millis>) -> Option<WallMicros> {
    let lifetime = lifetime.filter(|lifetime| *lifetime != Millis::NEVER);
    lifetime.map(|lifetime| WallMicros(wall.0.saturating_add(lifetime.0.saturating_mul(1000))))
}

fn unknown(name: &str) -> Refusal {
    Refusal::UnknownUser(name.chars().take(300).collect())
}

/// Checks the name of a Unix user. It may include a domain, as in `LAB\ann` or `ann@lab`, but must not look like a
/// command-line option.
fn check_unix_user(name: &str) -> Result<(), Refusal> {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.@\\+$".contains(c);
    if !name.is_empty() && name.len() <= 255 && name.chars().all(fits) && !name.starts_with(['-', '.', '+']) {
        Ok(())
    } else {
        Err(Refusal::BadUnixUser(name.chars().take(300).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(name: &str, role: AccessRole) -> UserChange {
        let roles = Roles { cluster: Some(role), ..Roles::default() };
        let mut token = [0; 32];
        token[..name.len()].copy_from_slice(name.as_bytes());
        UserChange::Add {
            name: name.into(),
            token: ContentId(token),
            roles,
            requests_per_second: None,
            unix_user: None,
            lifetime: None,
        }
    }

    #[test]
    fn the_last_owner_cannot_be_removed_or_demoted() {
        let mut users = Users::default();
        let wall = WallMicros(1);
        let revoke = UserChange::RevokeServerToken { token: ContentId([9; 32]) };
        users.change(&add("ann", AccessRole::Operator), wall).unwrap();
        assert_eq!(users.change(&revoke, wall), Err(Refusal::LastOwner("admin".into())));
        users.change(&add("ben", AccessRole::Owner), wall).unwrap();
        users.change(&revoke, wall).unwrap();
        assert!(users.is_revoked(&ContentId([9; 32])));
        let remove = UserChange::Remove { name: "ben".into() };
        let lower =
            UserChange::SetRole { name: "ben".into(), workspace: None, role: Some(AccessRole::Reader) };
        for change in [remove.clone(), lower] {
            let before = users.clone();
            assert_eq!(users.change(&change, wall), Err(Refusal::LastOwner("ben".into())));
            assert_eq!(users, before);
        }
        let promote =
            UserChange::SetRole { name: "ann".into(), workspace: None, role: Some(AccessRole::Owner) };
        users.change(&promote, wall).unwrap();
        users.change(&remove, wall).unwrap();
        assert!(users.get("ben").is_none());
    }

    #[test]
    fn names_and_tokens_are_unique() {
        let mut users = Users::default();
        let wall = WallMicros(1);
        users.change(&add("ann", AccessRole::Reader), wall).unwrap();
        assert_eq!(
            users.change(&add("ann", AccessRole::Owner), wall),
            Err(Refusal::UserExists("ann".into()))
        );
        assert_eq!(
            users.change(&add("admin", AccessRole::Owner), wall),
            Err(Refusal::UserExists("admin".into()))
        );
        let UserChange::Add { token, .. } = add("ann", AccessRole::Reader) else { panic!() };
        let mut same = add("ben", AccessRole::Owner);
        if let UserChange::Add { token: of_ben, .. } = &mut same {
            *of_ben = token;
        }
        assert_eq!(users.change(&same, wall), Err(Refusal::TokenInUse));
        let unknown = UserChange::Remove { name: "cat".into() };
        assert_eq!(users.change(&unknown, wall), Err(Refusal::UnknownUser("cat".into())));
    }

    #[test]
    fn unix_user_mappings_are_validated_and_survive_user_removal() {
        let mut users = Users::default();
        let wall = WallMicros(1);
        let set = |name: &str, unix_user: Option<&str>| UserChange::SetUnixUser {
            name: name.into(),
            unix_user: unix_user.map(str::to_owned),
        };
        assert_eq!(users.change(&set("ann", Some("ann")), wall), Err(Refusal::UnknownUser("ann".into())));
        users.change(&add("ann", AccessRole::Reader), wall).unwrap();
        for (name, unix_user) in [("admin", "tidegate"), ("ann", r"LAB\ann")] {
            users.change(&set(name, Some(unix_user)), wall).unwrap();
            assert_eq!(users.unix_user(name), Some(unix_user));
        }
        for wrong in ["", "-u", "a b", "a;b", "a/b", "ann\n"] {
            let refused = users.change(&set("ann", Some(wrong)), wall);
            assert_eq!(refused, Err(Refusal::BadUnixUser(wrong.into())));
        }
        users.change(&UserChange::Remove { name: "ann".into() }, wall).unwrap();
        users.change(&add("ann", AccessRole::Reader), wall).unwrap();
        assert_eq!(users.unix_user("ann"), Some(r"LAB\ann"));
        users.change(&set("ann", None), wall).unwrap();
        assert_eq!(users.unix_user("ann"), None);
    }
}
