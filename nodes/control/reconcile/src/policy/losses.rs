//! Finds what a policy destroys for good, because applying the earlier policy does not bring it back.

use super::PolicyPlan;
use super::objects::{PolicyObject, find_pool};
use tidegate_scheduler::State;
use tidegate_scheduler::access::SERVER_USER;
use tidegate_scheduler::ids::{DEFAULT_POOL, PoolId};
use tidegate_scheduler::run_quota::QuotaHolder;

/// Lists each loss with the item that suffers it.
pub(crate) fn list(plan: &PolicyPlan) -> Vec<(PolicyObject, String)> {
    let PolicyPlan { before, after, steps, .. } = plan;
    let mut losses = Vec::new();
    for step in steps.iter().filter(|step| !step.commands.is_empty()) {
        let details = match &step.object {
            PolicyObject::User(name) => list_user_losses(before, after, name),
            PolicyObject::Pool(workspace, name) => match find_pool(before, workspace, name) {
                Some((id, _)) if is_deleted(after, id) => list_pool_losses(before, id),
                _ => Vec::new(),
            },
            PolicyObject::Team(workspace, name) => list_lost_defaults(before, after, workspace, name),
            _ => Vec::new(),
        };
        losses.extend(details.into_iter().map(|detail| (step.object.clone(), detail)));
    }
    losses.extend(list_lost_bookings(before, after));
    losses
}

fn is_deleted(after: &State, id: PoolId) -> bool {
    after.pool(id).is_none_or(|pool| pool.deleting)
}

fn list_user_losses(before: &State, after: &State, name: &str) -> Vec<String> {
    if before.users().get(name).is_none() && name != SERVER_USER {
        return Vec::new();
    }
    if before.users().unix_user(name).is_none() && after.users().unix_user(name).is_some() {
        return vec![
            "files without `unix_user` keep the new one; only `unix_user: none` removes it".to_owned(),
        ];
    }
    if name == SERVER_USER || after.users().get(name).is_some() {
        return Vec::new();
    }
    let mut losses = vec![
        "the user's tokens and notifications end, and a new user of this name owns none of the runs, assets, secrets or homes"
            .to_owned(),
    ];
    let holder = QuotaHolder::User(name.to_owned());
    for account in before.run_quota().list_accounts(before.moment()) {
        if account.key.holder == holder && account.spending.is_some_and(|spending| spending.used > 0) {
            losses.push(format!("the use of the budget for {} is forgotten", account.key));
        }
    }
    losses
}

/// Lists what a pool that is created again lacks, compared with the deleted pool `id`.
fn list_pool_losses(before: &State, id: PoolId) -> Vec<String> {
    let Some(pool) = before.pool(id) else { return Vec::new() };
    let mut losses = Vec::new();
    if pool.nodes > 0 {
        losses.push(
            "its VMs are deleted with their disks, and it can return only when they are gone".to_owned(),
        );
    }
    if before.runs().iter().any(|(_, run)| run.pool == id) {
        losses.push(
            "its finished runs can no longer be retried, and their use no longer counts for fair shares"
                .to_owned(),
        );
    }
    if let Some(rented) = before.rentals().pool(id)
        && rented.terms.limits.monthly.is_some()
        && rented.meter.month(before.wall()) > 0
    {
        losses.push("what it has spent this month no longer counts towards its limit".to_owned());
    }
    if before.pool_drain(id).is_some() {
        losses.push("it is drained, and would return without the drain".to_owned());
    }
    let is_default = before.default_pool(pool.workspace).is_some_and(|(default, _)| default == id);
    if is_default && pool.settings.name != DEFAULT_POOL {
        losses.push(
            "it is the default pool because it is the oldest, and would return as the newest".to_owned(),
        );
    }
    losses
}

/// Names the members who leave `team` after choosing it as their default, which the files need not record.
fn list_lost_defaults(before: &State, after: &State, workspace: &str, team: &str) -> Vec<String> {
    let find = |state: &State| {
        let found = state.list_teams(workspace).find(|(name, _)| *name == team);
        found.map(|(_, team)| team.clone()).unwrap_or_default()
    };
    let lost = Vec::from_iter(find(before).default_for.difference(&find(after).members).cloned());
    if lost.is_empty() {
        return Vec::new();
    }
    vec![format!("it is no longer the default team of {}; only `default_for` restores that", lost.join(", "))]
}

/// Lists the personal bookings that are replaced, or deleted with their pool.
fn list_lost_bookings(before: &State, after: &State) -> Vec<(PolicyObject, String)> {
    let mut lost = Vec::new();
    for stored in before.bookings() {
        let booking = &stored.booking;
        if !booking.is_personal || booking.list_windows_from(before.wall()).is_empty() {
            continue;
        }
        let detail = match after.find_booking(&booking.workspace, &booking.name) {
            Some(new) if !new.booking.is_personal => {
                "the policy's booking of that name replaces this personal one"
            }
            _ if is_deleted(after, stored.pool) => "this personal booking is deleted with its pool",
            Some(new) if new.booking.holder != booking.holder => "this personal booking loses its user",
            _ => continue,
        };
        lost.push((
            PolicyObject::Booking(booking.workspace.clone(), booking.name.clone()),
            detail.to_owned(),
        ));
    }
    lost
}
