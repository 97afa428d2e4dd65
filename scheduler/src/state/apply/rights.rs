//! Checks that a user may request a change.

use super::State;
use crate::access::{AccessRole, Act, SERVER_USER, UserChange, principal};
use crate::asset::AssetKey;
use crate::command::{AssetChange, ClientCommand, RentalCommand, RunSelector, UserRequest};
use crate::ids::{ContentId, Fence, NodeId, RunId};
use crate::job::RunSetting;
use crate::machine::{Admits, JoinToken};
use crate::refusal::Refusal;
use crate::run_quota::{RunQuotaKey, TeamChange};
use crate::state::migration;
use crate::state::users::expiry;
use crate::time::Millis;

/// The role that a change requires, and the scope in which it is required.
struct Right<'a> {
    role: AccessRole,
    /// The workspace in which the role is required, or `None` for the whole cluster.
    workspace: Option<&'a str>,
    /// The name of the run that the change concerns, if its owner needs only the role of a contributor to make the
    /// change.
    own_run: Option<&'a str>,
}

/// Returns the right that is required to create or delete the join token `token`.
fn right_for_token(token: Option<&JoinToken>) -> Right<'_> {
    match token.map(|token| &token.admits) {
        Some(Admits::Workers { workspace, .. }) => {
            Right { role: AccessRole::Operator, workspace: Some(workspace), own_run: None }
        }
        Some(Admits::Controllers { .. } | Admits::Successor { .. }) | None => {
            Right { role: AccessRole::Owner, workspace: None, own_run: None }
        }
    }
}

/// Returns the workspace whose operators may set the run quota `key`, or `None` if only operators of the cluster may.
///
/// A run quota only divides the pools of one workspace, but the quota for the region of static pools has always
/// belonged to the cluster.
fn find_managing_workspace(key: &RunQuotaKey) -> Option<&str> {
    if key.to_machines_key().is_some() {
        return None;
    }
    key.scope.workspace.as_deref()
}

/// Returns the workspace of the pool that a command changes, or `None` if it concerns an account of the cluster.
fn find_rental_workspace(command: &RentalCommand) -> Option<&str> {
    if let RentalCommand::ApplyPool { settings, .. } = command { Some(&settings.workspace) } else { None }
}

impl State {
    /// Refuses `request` if the user does not have the required role, or if what it changes belongs to another user.
    pub(super) fn check_right(&self, request: &UserRequest) -> Result<(), Refusal> {
        let user = request.by.user.as_str();

        // These commands have rules of their own, most of them for what users do on their own behalf.
        if let ClientCommand::ChangeUser(change) = &request.command {
            return self.check_user_change(user, change);
        }
        // A contributor may choose their own default team.
        if let ClientCommand::ChangeTeam(change) = &request.command
            && is_own_default(change, user)
        {
            let workspace = Some(change.workspace.as_str());
            return self.check_role(user, Right { role: AccessRole::Contributor, workspace, own_run: None });
        }
        // Everyone may change their own notifications.
        if let ClientCommand::Webhook(command) = &request.command
            && command.find_subscriber() == Some(user)
        {
            return Ok(());
        }
        if let ClientCommand::Act(Act::EnterRun { workspace, run, .. }) = &request.command {
            return self.may_enter(user, workspace, run);
        }
        // A contributor may change their own personal booking, also with a restricted token.
        if let ClientCommand::Booking(command) = &request.command
            && self.is_own_booking_change(principal::user_of(user), command)
        {
            let workspace = Some(command.key().0);
            return self.check_role(user, Right { role: AccessRole::Contributor, workspace, own_run: None });
        }

        // Every other command needs its role, and a run's new team must be open to the user.
        if let Some(right) = self.required_right(&request.command) {
            self.check_role(user, right)?;
        }
        if let ClientCommand::SetRun { workspace, settings, .. } = &request.command {
            for setting in settings {
                if let RunSetting::Team(team) = setting {
                    self.check_team(user, workspace, team.as_deref())?;
                }
            }
        }

        // Shared secrets and assets may have an owner, and then only that owner or an operator may change them. Older logs
        // replay without owners.
        if !self.has_reached(migration::OWNERS) {
            return Ok(());
        }
        if let ClientCommand::SetSecret { workspace, name, is_personal: false, .. }
        | ClientCommand::DeleteSecret { workspace, name, is_personal: false } = request.command.bare()
            && !self.is_operator(user, workspace)
        {
            return self.secrets.check_owner(user, workspace, name);
        }
        match request.command.asset() {
            Some(command) => self.check_asset_owner(user, &command.key, &command.change),
            None => Ok(()),
        }
    }

    /// Checks that the asset's [ownership](crate::asset::Ownership) allows this user to make a change.
    ///
    /// # Errors
    /// When another user owns the asset, or a version that would change.
    pub fn check_asset_owner(&self, user: &str, key: &AssetKey, change: &AssetChange) -> Result<(), Refusal> {
        if self.is_operator(user, &key.workspace) {
            Ok(())
        } else {
            self.assets.check_owner(user, key, change)
        }
    }

    fn is_operator(&self, user: &str, workspace: &str) -> bool {
        self.users.role(user, Some(workspace)) >= Some(AccessRole::Operator)
    }

    /// Checks that `user` may start a command inside `run`, or keep one running there.
    ///
    /// # Errors
    /// The role that the user lacks.
    pub fn may_enter(&self, user: &str, workspace: &str, run: &str) -> Result<(), Refusal> {
        self.check_unix_user_access(user, workspace, run)?;
        self.check_role(
            user,
            Right { role: AccessRole::Operator, workspace: Some(workspace), own_run: Some(run) },
        )
    }

    fn check_role(&self, user: &str, Right { role, workspace, own_run }: Right<'_>) -> Result<(), Refusal> {
        let granted = self.users.role(user, workspace);
        let owner = own_run.and_then(|name| self.find_run(workspace?, name)).map(|(id, _)| self.owner(id));
        match owner {
            _ if granted >= Some(role) => Ok(()),
            Some(owner) if granted >= Some(AccessRole::Contributor) && principal::covers(user, owner) => {
                Ok(())
            }
            Some(owner) if granted >= Some(AccessRole::Contributor) => Err(Refusal::NotYours {
                run: own_run.unwrap_or_default().to_owned(),
                owner: owner.to_owned(),
                workspace: workspace.unwrap_or_default().to_owned(),
            }),
            // The run does not exist. Let the command itself report that.
            None if own_run.is_some() && granted >= Some(AccessRole::Contributor) => Ok(()),
            Some(_) | None => {
                let role = if own_run.is_some() { AccessRole::Contributor } else { role };
                Err(not_allowed(user, role, workspace))
            }
        }
    }

    /// Returns the principal that submitted `run`, or the server user if none is recorded.
    pub fn owner(&self, run: RunId) -> &str {
        self.settings(run).and_then(|settings| settings.owner.as_deref()).unwrap_or(SERVER_USER)
    }

    /// Refuses `user` entry to another user's run that executes as a separate Unix user, unless `user` is an operator
    /// of the whole cluster.
    ///
    /// A command inside a run gets all rights of the run's Unix user on that machine, and these reach beyond the
    /// workspace.
    fn check_unix_user_access(&self, user: &str, workspace: &str, run: &str) -> Result<(), Refusal> {
        let Some((id, _)) = self.find_run(workspace, run) else { return Ok(()) };
        let owner = self.owner(id);
        if principal::covers(user, owner) || !self.has_unix_user(owner, Some(id)) {
            return Ok(());
        }

        // A user who may not enter any run here gets the refusal about the missing role instead.
        let may_enter_own_runs = self.users.role(user, Some(workspace)) >= Some(AccessRole::Contributor);
        if may_enter_own_runs && self.users.role(user, None) < Some(AccessRole::Operator) {
            return Err(Refusal::NotYoursToEnter { run: run.to_owned(), owner: owner.to_owned() });
        }
        Ok(())
    }

    /// Returns `true` if the attempts of `owner` execute as a separate Unix user. `run` restricts the check to one run.
    /// An attempt keeps the Unix user with which it started, even after the mapping is removed.
    pub(super) fn has_unix_user(&self, owner: &str, run: Option<RunId>) -> bool {
        let owner = principal::user_of(owner);
        let has_attempt_up_to = |last: &Fence| {
            let earlier =
                self.attempts().take_while(|(fence, _)| fence <= last).map(|(_, attempt)| attempt.slot.run);
            earlier
                .filter(|id| run.is_none_or(|run| run == *id))
                .any(|id| principal::user_of(self.owner(id)) == owner)
        };
        self.users.unix_user(owner).is_some() || self.users.unmapped.get(owner).is_some_and(has_attempt_up_to)
    }

    /// Refuses `change` unless `user` may make it. Users may manage their own tokens and sessions. Other changes need an owner
    /// of the workspaces that they affect, or of the cluster.
    fn check_user_change(&self, user: &str, change: &UserChange) -> Result<(), Refusal> {
        // The scope `None` is the whole cluster.
        let owns = |scope: Option<&str>| self.users.check_owns(user, scope);

        match change {
            // The new token grants a Unix user's rights on all machines, so only an owner of the cluster may issue it.
            UserChange::Add { name, .. } | UserChange::SetToken { name, .. }
                if name != user && self.has_unix_user(name, None) =>
            {
                owns(None)
            }
            UserChange::Add { unix_user: Some(_), .. } => owns(None),
            UserChange::Add { roles, .. } if roles.highest().is_some() => roles.scopes().try_for_each(owns),
            // Users cannot request these changes: a controller derives them from the identity provider's response.
            UserChange::SignIn(_) | UserChange::RenewSignIn { .. } | UserChange::SetGroupRights { .. } => {
                Ok(())
            }
            UserChange::SetRole { workspace, .. } => owns(workspace.as_deref()),
            // Users may replace their own token, but not with one that lasts longer, or they could avoid their expiry for ever.
            UserChange::SetToken { name, token, lifetime }
                if name == user && !self.extends_expiry(name, token, *lifetime) =>
            {
                Ok(())
            }
            UserChange::AddToken { name, .. } | UserChange::RevokeToken { name, .. } if name == user => {
                Ok(())
            }
            // `user_of` drops the restriction of a token, so these work with a restricted token too.
            UserChange::SignOut { name, .. } | UserChange::UseLink { name, .. }
                if name == principal::user_of(user) =>
            {
                Ok(())
            }
            // Anything else about a user's access is for the owners of that user's home workspaces.
            UserChange::SetToken { name, .. }
            | UserChange::RevokeToken { name, .. }
            | UserChange::SignOut { name, .. }
            | UserChange::UseLink { name, .. }
            | UserChange::Remove { name } => self.users.check_manages(user, name),
            UserChange::Add { .. }
            | UserChange::AddToken { .. }
            | UserChange::SetRate { .. }
            | UserChange::SetUnixUser { .. }
            | UserChange::RevokeServerToken { .. } => owns(None),
        }
    }

    /// Returns `true` if a new `token` with `lifetime` would outlast the current token of the user `name`. Users may
    /// not extend their own expiry, or they could avoid it for ever.
    fn extends_expiry(&self, name: &str, token: &ContentId, lifetime: Option<Millis>) -> bool {
        // A retried request carries the user's current token, and does not extend the expiry.
        let present = self.users.get(name).filter(|user| user.token != *token).and_then(|user| user.expires);
        lifetime.is_some()
            && present.is_some_and(|present| expiry(self.wall, lifetime).is_none_or(|new| new > present))
    }

    /// Returns the right that `command` requires, or `None` if the command carries its own credential, such as a join
    /// token.
    fn required_right<'a>(&'a self, command: &'a ClientCommand) -> Option<Right<'a>> {
        // A right without a workspace is for the whole cluster. `run` needs an operator, or a contributor who owns that run.
        let within = |role, workspace: &'a str| Right { role, workspace: Some(workspace), own_run: None };
        let contributor = |workspace: &'a str| within(AccessRole::Contributor, workspace);
        let cluster = |role| Right { role, workspace: None, own_run: None };
        let run = |workspace, run| Right { own_run: Some(run), ..within(AccessRole::Operator, workspace) };
        let operator = |workspace| Right { workspace, ..cluster(AccessRole::Operator) };

        Some(match command {
            ClientCommand::Submit(job) | ClientCommand::BareSubmit(job) => contributor(&job.workspace),
            ClientCommand::Cancel(which) | ClientCommand::Retry(which) => run(&which.workspace, &which.run),
            ClientCommand::Keep { workspace, run: name, .. }
            | ClientCommand::Hold { workspace, run: name, .. }
            | ClientCommand::SetRun { workspace, run: name, .. }
            | ClientCommand::DeleteRun { workspace, run: name }
            | ClientCommand::Act(Act::EnterRun { workspace, run: name, .. }) => run(workspace, name),
            ClientCommand::ApplyPool(settings) | ClientCommand::ApplyMachinePool(settings) => {
                within(AccessRole::Operator, &settings.workspace)
            }
            ClientCommand::DeletePool { workspace, .. }
            | ClientCommand::Kill(RunSelector { workspace, .. })
            | ClientCommand::PrunePool { workspace, .. }
            | ClientCommand::SetPoolOrigin { workspace, .. }
            | ClientCommand::SetStallRules { workspace, .. }
            | ClientCommand::SetPoolOptions { workspace, .. }
            | ClientCommand::DrainPool { workspace, .. }
            | ClientCommand::ResumePool { workspace, .. } => within(AccessRole::Operator, workspace),
            ClientCommand::ChangeTeam(change) => within(AccessRole::Operator, &change.workspace),
            ClientCommand::Booking(command) => within(AccessRole::Operator, command.key().0),
            ClientCommand::SetRunQuota(change) => operator(find_managing_workspace(&change.key)),
            ClientCommand::AddEnvironment { workspace, .. }
            | ClientCommand::DeleteEnvironment { workspace, .. }
            | ClientCommand::SetSecret { workspace, .. }
            | ClientCommand::DeleteSecret { workspace, .. } => within(AccessRole::Contributor, workspace),
            ClientCommand::Rental(command) => operator(find_rental_workspace(command)),
            ClientCommand::Asset(command) => within(command.key.kind.role, &command.key.workspace),
            ClientCommand::EvictNode { node, .. }
            | ClientCommand::DrainNode { node, .. }
            | ClientCommand::DrainNodeWithin { node, .. }
            | ClientCommand::SetGpuDrain { node, .. }
            | ClientCommand::ResumeNode { node }
            | ClientCommand::MachineStopped { node }
            | ClientCommand::RevokeMachine { node } => operator(self.workspace_of_node(*node)),
            ClientCommand::AddJoinToken { token, .. } => right_for_token(Some(token)),
            ClientCommand::RemoveJoinToken { id } => right_for_token(self.machines.token(id)),
            ClientCommand::SetWorkspace { .. }
            | ClientCommand::LimitStorage { .. }
            | ClientCommand::SetQuota { .. }
            | ClientCommand::SetDrain(_)
            | ClientCommand::Act(Act::DrainCluster { .. }) => cluster(AccessRole::Operator),
            ClientCommand::AddController { .. }
            | ClientCommand::RemoveController { .. }
            | ClientCommand::TakeOver
            | ClientCommand::ChangeUser(_)
            | ClientCommand::Configure(_)
            | ClientCommand::Webhook(_)
            | ClientCommand::ReportAccess(_)
            | ClientCommand::ReportStorage { .. }
            | ClientCommand::Track(_)
            | ClientCommand::Tree(_)
            | ClientCommand::Lend(_)
            | ClientCommand::LendSparingly(_)
            | ClientCommand::ConfirmProgress { .. }
            | ClientCommand::RenewAuthority(_)
            | ClientCommand::EndAuthorityRenewal { .. }
            | ClientCommand::Act(Act::TransferLeadership { .. } | Act::DeleteVms { .. })
            | ClientCommand::Act(Act::CreateBackup) => cluster(AccessRole::Owner),
            ClientCommand::JoinMachine(_) | ClientCommand::JoinController { .. } => return None,
            ClientCommand::Requested(request) => return self.required_right(&request.command),
        })
    }

    /// Returns the name of the workspace that owns the pool of `node`, or `None` if there is no such node.
    pub fn workspace_of_node(&self, node: NodeId) -> Option<&str> {
        let pool = self.pool(self.node(node)?.pool)?;
        Some(&pool.settings.workspace)
    }
}

/// Returns whether `change` does nothing but choose the default team of `user`.
fn is_own_default(change: &TeamChange, user: &str) -> bool {
    let mut own = TeamChange::new(&change.workspace, &change.team);
    own.default_for.push(principal::user_of(user).to_owned());
    *change == own
}

fn not_allowed(user: &str, role: AccessRole, workspace: Option<&str>) -> Refusal {
    Refusal::NotAllowed { user: user.to_owned(), role, workspace: workspace.map(str::to_owned) }
}
