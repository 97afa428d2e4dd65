//! Applies changes to users, including the consequences for their home workspaces, their roles and the objects that
//! they own.

use super::{ApplyContext, IndexUpdate, State, audit};
use crate::access::{
    AccessReport, AccessRole, AuditedRefusal, REFUSED_ACTION, REMOVED_USER_MARKER, Requester, SERVER_USER,
    User, UserChange, principal,
};
use crate::command::{ClientCommand, Outcome};
use crate::event::What;
use crate::refusal::Refusal;
use crate::state::migration;
use crate::state::users::Users;
use std::collections::BTreeSet;

impl State {
    /// Applies `change` to the table of users, and then its consequences for the rest of the state.
    ///
    /// `has_reached` guards those that a later machine version added, because older logs must replay without them.
    pub(super) fn change_user(
        &mut self,
        change: &UserChange,
        context: &mut ApplyContext<'_>,
    ) -> Result<Outcome, Refusal> {
        let name = change.name();
        let before = self.users.clone();
        self.users.change(change, self.wall)?;
        // Unused tokens lapse, so start to count the idle days of any token that the change has created.
        if self.has_reached(migration::ENDING_RIGHTS) {
            self.users.count_new_from(change, self.wall);
        }

        // Running attempts keep the Unix user with which they started, so record which ones still have it.
        let loses_unix_user = before.unix_user(name).is_some() && self.users.unix_user(name).is_none();
        if loses_unix_user && self.has_reached(migration::FORMER_UNIX_USERS) {
            self.note_unmapped(name);
        }

        if matches!(change, UserChange::Remove { .. }) {
            self.clean_up_after_user(name);
        }
        let is_new = before.get(name).is_none() && self.users.get(name).is_some();
        if is_new {
            self.set_up_user(name, &before, context);
        }

        // A user is managed by the owners of that user's home workspaces, which a change of roles can alter. Such an owner may
        // replace the user's token. That locks the user out, so it revokes the user's named tokens too, and the roles that the
        // new token must not give to that owner.
        if self.has_reached(migration::HOME_WORKSPACES) {
            self.update_home(change, &before, context.user().unwrap_or(SERVER_USER))?;
            if matches!(change, UserChange::SetToken { .. }) {
                self.revoke_with_token(name, context)?;
            }
        }
        Ok(Outcome::Done)
    }

    /// Removes a deleted user from everything that grants rights or sends messages.
    fn clean_up_after_user(&mut self, name: &str) {
        self.remove_from_teams(name);
        self.remove_subscriber(name);
        self.remove_from_bookings(name);
        self.remove_from_classes(name);
        self.removed_budgets.forget_user(name);
        if self.has_reached(migration::FORMER_USERS_QUOTAS) {
            self.run_quota.retire_user(name);
        }
        if self.has_reached(migration::ENDING_RIGHTS) {
            self.secrets.remove_user(name);
            self.assets.revoke_keys_of(name, self.applied);
        }
    }

    /// Gives a new user a Unix id, and makes sure that the user inherits nothing from a deleted one of the same name.
    fn set_up_user(&mut self, name: &str, before: &Users, context: &mut ApplyContext<'_>) {
        if self.has_reached(migration::OWNERS) {
            self.rename_previous_owner(name, before.unix_user(name), context);
        }
        self.give_unix_id(name);

        if self.run_quota.forget_user(name) {
            self.run_quota = self.recount_quota();
            for (id, _) in self.pools() {
                context.touch(IndexUpdate::Order(id));
            }
            context.touch(IndexUpdate::Quota);
        }
    }

    /// Frees a name for a new user by moving everything that a deleted user of that name owned to a unique name. Owners can
    /// therefore be compared by name. Every table that stores an owner must be updated here.
    /// `unix_user` is the Unix user that the deleted user had, under which that user's runs continue.
    fn rename_previous_owner(&mut self, name: &str, unix_user: Option<&str>, context: &mut ApplyContext<'_>) {
        // The index of this log entry makes the name unique.
        let previous = format!("{name}{REMOVED_USER_MARKER}{}", self.applied);
        let mut owners = self.settings.iter().filter_map(|(_, settings)| settings.owner.as_deref());
        let has_runs = owners.any(|owner| principal::user_of(owner) == name);
        drop(owners);

        // What a restricted token creates is owned under the user's name plus the token's highest role, so rename each such
        // form. The reader role is skipped, because a reader cannot own anything.
        for ceiling in [AccessRole::Contributor, AccessRole::Operator, AccessRole::Owner] {
            let from = principal::restricted(name, ceiling);
            let to = principal::restricted(&previous, ceiling);
            self.settings.rename_owner(&from, &to);
            self.assets.rename_owner(&from, &to, self.applied);
            self.secrets.rename_owner(&from, &to);
            context.event(What::OwnerRenamed { from, to });
        }

        self.usage.rename_owner(name, &previous);
        self.gpu_usage.rename_owner(name, &previous);
        // Fair shares and run quotas count runs by their owner's name.
        if has_runs {
            self.recount_accounts(context);
        }
        self.rentals.ledger.rename_owner(name, &previous);
        self.users.rename_owner(name, &previous, unix_user);

        // A deleted user's Unix user is needed only while that user has runs.
        let with_runs: BTreeSet<&str> = self
            .settings
            .iter()
            .filter_map(|(_, settings)| settings.owner.as_deref())
            .map(principal::user_of)
            .collect();
        self.users
            .retain_unix_users(&|owner| !owner.contains(REMOVED_USER_MARKER) || with_runs.contains(owner));
    }

    /// Updates a user's home workspaces after a change of roles. A new role adds its workspace to the home only if
    /// `requester` manages the user.
    fn update_home(&mut self, change: &UserChange, before: &Users, requester: &str) -> Result<(), Refusal> {
        let UserChange::SetRole { name, workspace: Some(workspace), role } = change else { return Ok(()) };
        let mut home = before.get(name).map(User::home).unwrap_or_default();
        if role.is_some() && before.check_manages(requester, name).is_ok() {
            home.insert(workspace.clone());
        }
        self.users.set_home(name, home)
    }

    /// Revokes the named tokens of the user `name` when another user has replaced that user's token, since the
    /// replacement locks the user out.
    ///
    /// Also revokes the roles that the new token must not give to the user who has created it. Each revocation is
    /// recorded in the audit log.
    fn revoke_with_token(&mut self, name: &str, context: &mut ApplyContext<'_>) -> Result<(), Refusal> {
        let Some(by) = context.by.filter(|by| by.user != name) else { return Ok(()) };
        let tokens = self.users.get(name).into_iter().flat_map(User::tokens);
        let tokens = tokens.map(|(token, _)| UserChange::RevokeToken {
            name: name.to_owned(),
            token_name: token.to_owned(),
        });

        let roles = self.users.roles_lost_with_token(&by.user, name).into_iter();
        let roles = roles.map(|workspace| UserChange::SetRole {
            name: name.to_owned(),
            workspace: Some(workspace),
            role: None,
        });

        for revoke in tokens.chain(roles).collect::<Vec<_>>() {
            self.users.change(&revoke, self.wall)?;
            audit::note(by, self.describe(&ClientCommand::ChangeUser(revoke)), &Outcome::Done, context);
        }
        Ok(())
    }

    pub(super) fn note_access(&mut self, report: &AccessReport, context: &mut ApplyContext<'_>) -> Outcome {
        for (user, digest) in &report.used {
            self.users.note_use(user, digest, self.wall);
        }
        for AuditedRefusal { by: Requester { user, from }, workspace, what } in report.refused.clone() {
            context.event(What::Requested {
                user,
                from,
                action: REFUSED_ACTION.to_owned(),
                workspace,
                target: what,
            });
        }
        Outcome::Done
    }

    fn note_unmapped(&mut self, owner: &str) {
        let mut unmapped = (*self.users.unmapped).clone();
        unmapped.retain(|name, _| self.has_unix_user(name, None));
        let own =
            self.attempts().filter(|(_, attempt)| principal::user_of(self.owner(attempt.slot.run)) == owner);
        unmapped.extend(own.last().map(|(last, _)| (owner.to_owned(), last)));
        self.users.unmapped = unmapped.into();
    }
}
