//! On whose behalf work is done, and whether that user has the role for it.

use crate::error::{ReconcileFault, ReconcileResult};
use tidegate_scheduler::Refusal;
use tidegate_scheduler::access::{AccessRole, Requester};
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::state::users::Users;

/// Refuses a user who lacks a role in a workspace, or with `None` for the whole cluster.
pub fn require_role(
    users: &Users,
    user: &str,
    role: AccessRole,
    workspace: Option<&str>,
) -> ReconcileResult<()> {
    let has = users.role(user, workspace);
    if has >= Some(role) {
        return Ok(());
    }
    let roles = users.roles(user).workspaces.into_iter();
    let own: Vec<String> = roles.filter(|(_, there)| *there >= role).map(|(name, _)| name).collect();
    let user = user.to_owned();
    if workspace == Some(DEFAULT_WORKSPACE) && has.is_none() && !own.is_empty() {
        return Err(ReconcileFault::OtherWorkspace { user, own }.into());
    }
    Err(Refusal::NotAllowed { user, role, workspace: workspace.map(str::to_owned) }.into())
}

/// The owner of a run, who acts with the token of this attempt. An address never has this form.
pub fn for_attempt(owner: &str, fence: Fence) -> Requester {
    Requester { user: owner.to_owned(), from: format!("attempt {}", fence.0) }
}

/// The attempt whose token was used, if one's was.
pub fn attempt_of(requester: &Requester) -> Option<Fence> {
    requester.from.strip_prefix("attempt ")?.parse().ok().map(Fence)
}
