//! Adapts advice to the requesting user, so that it names only commands that this user may run.

use super::advice::Advice;
use super::blocker::Blocker;
use super::change::Change;
use super::suggest::Suggestion;
use crate::access::{AccessRole, principal};
use crate::action::{Hint, UserAction, in_workspace};
use crate::state::State;

/// The level of permission needed to follow a piece of advice. Each level includes the rights of those declared before
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Permission {
    Read,
    ChangeRun,
    OperateWorkspace,
    OperateCluster,
    OwnCluster,
}

impl Permission {
    fn for_change(change: &Change) -> Permission {
        match change {
            Change::Wait { .. } => Permission::Read,
            Change::Instead(_)
            | Change::ExpectedTime { .. }
            | Change::CrossBookings
            | Change::MixGpuModels => Permission::ChangeRun,
            Change::MaxInstances { .. } | Change::Resume { .. } | Change::ResumeGpus { .. } => {
                Permission::OperateWorkspace
            }
            Change::Quota { .. } | Change::MaxRunning { .. } => Permission::OperateCluster,
        }
    }

    /// Returns the permission that `action` requires, and a phrase that describes what the action achieves.
    fn for_action(action: &UserAction) -> (Permission, &'static str) {
        match action {
            UserAction::List { .. } | UserAction::ShowStatus | UserAction::ShowShares => {
                (Permission::Read, "look it up")
            }
            UserAction::SetRunQuota { .. } => (Permission::OperateWorkspace, "raise it"),
            UserAction::SetQuota(_) => (Permission::OperateCluster, "raise it"),
            UserAction::ReleaseRun { .. } => (Permission::ChangeRun, "release it"),
            UserAction::ResumeNode { .. } | UserAction::ResumeGpu { .. } | UserAction::ResumePool { .. } => {
                (Permission::OperateWorkspace, "let runs start there again")
            }
            UserAction::CreateJoinToken { .. } => (Permission::OperateWorkspace, "let machines join"),
            UserAction::ResumeCluster => (Permission::OperateCluster, "end the drain"),
            // Any other action is shown only to owners of the cluster, who have every permission.
            _ => (Permission::OwnCluster, "end that"),
        }
    }

    fn describe_holders(self) -> &'static str {
        match self {
            Permission::Read => "any user of the workspace",
            Permission::ChangeRun => "the run's owner or an operator",
            Permission::OperateWorkspace => "an operator",
            Permission::OperateCluster => "an operator of the cluster",
            Permission::OwnCluster => "an owner of the cluster",
        }
    }
}

/// The user who requests advice about one run, with that user's permissions.
#[derive(Clone, Copy, Debug)]
pub struct Audience<'a> {
    state: &'a State,
    user: &'a str,
    workspace: &'a str,
    permission: Permission,
}

impl<'a> Audience<'a> {
    /// Creates the audience for `user`, who requests advice about a run of `owner` in `workspace`. Both `user` and
    /// `owner` are [`principal`]s; in a dry run they are the same.
    pub fn new(state: &'a State, user: &'a str, workspace: &'a str, owner: &str) -> Audience<'a> {
        let users = state.users();
        let permission = match (users.role(user, None), users.role(user, Some(workspace))) {
            (Some(AccessRole::Owner), _) => Permission::OwnCluster,
            (Some(AccessRole::Operator), _) => Permission::OperateCluster,
            (_, Some(AccessRole::Operator | AccessRole::Owner)) => Permission::OperateWorkspace,
            (_, Some(AccessRole::Contributor)) if principal::covers(user, owner) => Permission::ChangeRun,
            _ => Permission::Read,
        };
        Audience { state, user, workspace, permission }
    }

    /// Returns the hint for `blocker`, if it has one. If the user may not follow the hint, the returned hint names who
    /// may, and has no action.
    pub fn adapt_hint(&self, blocker: &Blocker) -> Option<Hint> {
        let hint = blocker.hint()?;
        Some(match hint.action.as_ref().map(Permission::for_action) {
            Some((needed, effect)) if needed > self.permission => {
                Hint::plain(format!("{} can {effect}", needed.describe_holders()))
            }
            _ => Hint { text: in_workspace(&hint.text, self.workspace), ..hint },
        })
    }

    /// Formats `blocker` as a sentence that ends with the [adapted hint](Self::adapt_hint).
    pub fn describe(&self, blocker: &Blocker) -> String {
        let reason = in_workspace(&blocker.format_without_hint(), self.workspace);
        match self.adapt_hint(blocker) {
            Some(hint) => format!("{reason}; {}", hint.text),
            None => reason,
        }
    }

    /// Returns the suggestions in `advice`, adapted to the user. A suggestion that needs more rights names who has
    /// them, and has no commands. Only operators are advised to stop the runs of other users.
    pub fn adapt_suggestions(&self, advice: &Advice) -> Vec<Suggestion> {
        let is_operator = self.permission >= Permission::OperateWorkspace;
        let offered = advice
            .suggestions
            .iter()
            .filter(|suggestion| is_operator || suggestion.stops.iter().all(|run| self.owns(run)));
        let mut suggestions: Vec<Suggestion> = offered.cloned().collect();

        // Waiting is suggested only as an alternative to a real change, never on its own.
        if suggestions.iter().all(|suggestion| matches!(suggestion.changes[..], [Change::Wait { .. }])) {
            return Vec::new();
        }

        for suggestion in &mut suggestions {
            let needed = suggestion.changes.iter().map(Permission::for_change).max();
            if let Some(needed) = needed
                && needed > self.permission
            {
                suggestion.text = format!("{} can {}", needed.describe_holders(), suggestion.text);
                suggestion.commands.clear();
            }
        }
        suggestions
    }

    fn owns(&self, run: &str) -> bool {
        let found = self.state.find_run(self.workspace, run);
        found.is_some_and(|(id, _)| principal::covers(self.user, self.state.owner(id)))
    }
}
