//! Teams that an operator has declared, and their members. People who sign in also get teams from their groups at the
//! issuer.

mod queue_access;

pub(crate) use queue_access::{AccessDenial, QueueEntry};

use super::State;
use crate::access::{AccessRole, SERVER_USER, principal};
use crate::command::Outcome;
use crate::limits::agreed;
use crate::refusal::{Refusal, check_limit};
use crate::run_quota::TeamChange;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_types::names::check_name;

/// A team that an operator has declared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct DeclaredTeam {
    pub members: BTreeSet<String>,
    /// Whether only members and operators may submit runs for the team.
    pub is_closed: bool,
    /// The members for whom this team was chosen as the default.
    #[serde(default)]
    pub default_for: BTreeSet<String>,
    /// The most that an element of a serverless run may cost, in millionths of a US dollar an hour.
    #[serde(default)]
    pub max_price: Option<u64>,
    /// The only VM sizes that serverless runs may use, or none for all.
    #[serde(default)]
    pub vm_sizes: Vec<String>,
}

/// The declared teams, keyed by workspace and then by team name. Forks of the state share the map, because it seldom
/// changes.
pub(crate) type DeclaredTeams = Arc<BTreeMap<String, BTreeMap<String, DeclaredTeam>>>;

impl State {
    /// Lists the workspaces that have declared teams. A team can be declared before its workspace is first used.
    pub fn list_workspaces_with_teams(&self) -> impl Iterator<Item = &str> {
        self.teams.keys().map(String::as_str)
    }

    /// Lists the declared teams of a workspace, ordered by name.
    pub fn list_teams(&self, workspace: &str) -> impl Iterator<Item = (&str, &DeclaredTeam)> {
        self.teams.get(workspace).into_iter().flatten().map(|(name, team)| (name.as_str(), team))
    }

    /// Lists the teams of a [`principal`] in a workspace: first the one that was chosen as the default, then the teams
    /// from sign-in, then the declared ones. The first team in the list is the default.
    pub fn list_teams_of(&self, principal: &str, workspace: &str) -> Vec<&str> {
        let mut own: Vec<&str> = self.users.teams(principal, workspace).iter().map(String::as_str).collect();
        for (name, team) in self.list_teams(workspace) {
            if team.members.contains(principal::user_of(principal)) && !own.contains(&name) {
                own.push(name);
            }
            if team.default_for.contains(principal::user_of(principal))
                && let Some(at) = own.iter().position(|known| *known == name)
            {
                own[..=at].rotate_right(1);
            }
        }
        own
    }

    /// Returns whether a [`principal`] is a member of `team`, by declaration or from sign-in.
    pub(crate) fn is_member(&self, principal: &str, workspace: &str, team: &str) -> bool {
        let declared = self.teams.get(workspace).and_then(|teams| teams.get(team));
        declared.is_some_and(|team| team.members.contains(principal::user_of(principal)))
            || self.users.teams(principal, workspace).iter().any(|own| own == team)
    }

    /// Checks that a [`principal`] may submit runs for `team`, or without a team if `team` is `None`. Operators may
    /// submit for any team.
    ///
    /// # Errors
    /// The principal is a member of other teams only, or the team is closed.
    pub fn check_team(&self, principal: &str, workspace: &str, team: Option<&str>) -> Result<(), Refusal> {
        let own = self.list_teams_of(principal, workspace);
        let user = principal::user_of(principal);
        if team.is_some_and(|team| own.contains(&team))
            || self.users.role(principal, Some(workspace)) >= Some(AccessRole::Operator)
        {
            return Ok(());
        }

        if !own.is_empty() {
            return Err(Refusal::OtherTeam { user: user.to_owned(), own: own.join(", ") });
        }

        let Some(name) = team else { return Ok(()) };

        // A new team starts with zero usage, so inventing a team would put a run ahead of the teams that an operator
        // has set up.
        let is_closed = match self.list_teams(workspace).find(|(known, _)| *known == name) {
            Some((_, team)) => team.is_closed,
            None => self.list_teams(workspace).any(|(_, team)| team.is_closed),
        };
        if is_closed {
            Err(Refusal::NotInTeam { user: user.to_owned(), team: name.to_owned() })
        } else {
            Ok(())
        }
    }

    /// Declares, changes or deletes a team. `add` and `remove` list members, and `default_for` and `not_default_for` list the
    /// users whose default team it becomes or ceases to be.
    pub(super) fn change_team(&mut self, change: &TeamChange) -> Result<Outcome, Refusal> {
        self.check_team_change(change)?;
        let TeamChange { workspace, team: name, add, remove, default_for, not_default_for, .. } = change;

        // A user has only one default team.
        let teams = Arc::make_mut(&mut self.teams);
        let of_workspace = teams.entry(workspace.clone()).or_default();
        for team in of_workspace.values_mut() {
            team.default_for.retain(|user| !default_for.contains(user));
        }

        // A team that users have only from signing in gets declared when one of them chooses it as the default. That must not
        // open it to others, so it starts closed if the workspace has any closed team.
        let stays_closed =
            add.is_empty() && !default_for.is_empty() && of_workspace.values().any(|team| team.is_closed);
        let team = of_workspace
            .entry(name.clone())
            .or_insert_with(|| DeclaredTeam { is_closed: stays_closed, ..DeclaredTeam::default() });

        team.default_for.extend(default_for.iter().cloned());
        team.default_for.retain(|user| !remove.contains(user) && !not_default_for.contains(user));
        team.members.extend(add.iter().cloned());
        team.members.retain(|user| !remove.contains(user));
        team.is_closed = change.is_closed.unwrap_or(team.is_closed);
        // The price and the sizes limit the team's serverless runs. A price of 0 removes its limit.
        if let Some(price) = change.max_price {
            team.max_price = (price > 0).then_some(price);
        }
        if let Some(sizes) = &change.vm_sizes {
            team.vm_sizes.clone_from(sizes);
        }

        if change.deletes {
            of_workspace.remove(name);
            teams.retain(|_, of_workspace| !of_workspace.is_empty());
        }
        Ok(Outcome::Done)
    }

    fn check_team_change(&self, change: &TeamChange) -> Result<(), Refusal> {
        let TeamChange { workspace, team: name, add, default_for, vm_sizes, .. } = change;
        check_name("workspace", workspace)?;
        check_name("team", name)?;

        let unknown = add.iter().find(|user| *user != SERVER_USER && self.users.get(user).is_none());
        if let Some(user) = unknown {
            return Err(Refusal::UnknownUser(user.chars().take(300).collect()));
        }
        let outsider =
            default_for.iter().find(|user| !add.contains(user) && !self.is_member(user, workspace, name));
        if let Some(user) = outsider {
            return Err(Refusal::NotInTeam { user: user.chars().take(300).collect(), team: name.clone() });
        }

        if let Some(sizes) = vm_sizes {
            check_limit("the number of VM sizes", sizes.len() as u64, agreed::QUOTA_SCOPES)?;
            sizes.iter().try_for_each(|size| check_name("VM size", size))?;
        }
        let others = self.list_teams(workspace).filter(|(known, _)| known != name).count();
        check_limit("the number of teams", others as u64 + 1, agreed::TEAMS)
    }

    /// Removes a deleted user from all teams, so that a later user of the same name inherits no membership.
    pub(super) fn remove_from_teams(&mut self, user: &str) {
        for team in Arc::make_mut(&mut self.teams).values_mut().flat_map(BTreeMap::values_mut) {
            team.members.remove(user);
            team.default_for.remove(user);
        }
    }
}
