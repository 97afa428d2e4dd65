//! `tidegate user delete` deletes a user, and lists or removes what the user leaves behind.

use super::left_sessions::purge_sessions;
use super::{find_user, name_endpoints, warn_of_remains};
use tidegate_api::{BookingState, BookingView, HomeView, RunQuotaPut, RunQuotaView, RunState};
use tidegate_client::{Client, ClientError, RunSelection};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::table::{count, size};
use tidegate_types::access::{SERVER_USER, principal};

pub(super) const RUNS_PER_PAGE: usize = 500;

pub(super) fn delete_user(client: &Client, user: &str) -> Result<(), CliError> {
    delete_account(client, user)?;
    warn_of_remains(client, user, |_| true);
    // The user is gone by now, so a failure to list the rest is only a warning.
    if let Err(error) = name_bookings_and_quotas(client, user) {
        note(format_args!("warning: the bookings and quotas of {user} could not all be listed: {error}"));
    }
    Ok(())
}

/// Deletes the account first, so that nothing new appears. It also accepts a user who is already deleted, so that it can
/// be repeated after a failure.
pub(super) fn purge_user(client: &Client, user: &str) -> Result<(), CliError> {
    if user == SERVER_USER || principal::user_of(&client.whoami()?.name) == user {
        return Err(CliError::Usage(format!(
            "--purge cannot remove `{SERVER_USER}` or yourself; leave it out, or ask another owner"
        )));
    }
    let deleted = match delete_account(client, user) {
        Err(error) if error.refusal().is_none_or(|problem| problem.word() != "unknown-user") => {
            return Err(error);
        }
        deleted => deleted,
    };
    let (mut removed, mut failure) = (0, None);
    for workspace in client.workspaces()?.items {
        match purge_workspace(&client.in_workspace(Some(workspace.name.clone())), user, &workspace.name) {
            Ok(count) => removed += count,
            Err(error) => {
                note(format_args!(
                    "warning: not all of {user} is removed from workspace {}; an owner of the cluster can repeat the command",
                    workspace.name
                ));
                failure = Some(error);
            }
        }
    }
    match failure {
        Some(error) => Err(error),
        None if removed == 0 => deleted,
        None => Ok(()),
    }
}

fn delete_account(client: &Client, user: &str) -> Result<(), CliError> {
    // If the user cannot be read, the deletion reports why.
    let teams = find_user(client, user).map(|found| found.teams).unwrap_or_default();
    client.delete_user(user)?;
    note(format_args!("user {user} is deleted, and its token is refused from now on"));
    if user != SERVER_USER {
        note(format_args!("the endpoint keys of {user} are revoked, and the personal secrets deleted"));
    }
    for (workspace, teams) in teams.into_iter().filter(|_| user != SERVER_USER) {
        note(format_args!("{user} is no longer a member of {} in workspace {workspace}", teams.join(", ")));
    }
    Ok(())
}

fn name_bookings_and_quotas(client: &Client, user: &str) -> Result<(), CliError> {
    for workspace in client.workspaces()?.items.into_iter().filter(|_| user != SERVER_USER) {
        let client = client.in_workspace(Some(workspace.name.clone()));
        let bookings =
            list_bookings(&client, user)?.into_iter().filter(|booking| booking.state != BookingState::Ended);
        for thing in bookings
            .map(|booking| format!("booking {}", booking.name))
            .chain(list_quotas(&client, user)?.iter().map(describe_quota))
            .chain(list_homes(&client, user)?.iter().map(|home| format!("a home with {}", size(home.bytes))))
        {
            note(format_args!(
                "warning: {user} leaves {thing} in workspace {}; `tidegate user delete {user} --purge` removes it",
                workspace.name
            ));
        }
    }
    Ok(())
}

/// Removes what `user` has left in one workspace, and returns the number of those things.
fn purge_workspace(client: &Client, user: &str, workspace: &str) -> Result<usize, CliError> {
    let mut removed = 0;
    let mut report = |what: String| {
        note(format_args!("{what} in workspace {workspace}"));
        removed += 1;
    };
    for schedule in
        client.schedule_statuses()?.items.iter().filter(|schedule| principal::covers(user, &schedule.owner))
    {
        client.delete_schedule(&schedule.name)?;
        report(format!("deleted schedule {}", schedule.name));
    }
    // Runs go before quotas, because without their limits the queued ones would start.
    if let runs @ 1.. = cancel_runs(client, user)? {
        report(format!("canceled {}", count(runs, "run")));
    }
    for booking in list_bookings(client, user)? {
        client.delete_booking(&booking.name)?;
        report(format!("deleted booking {}", booking.name));
    }
    for quota in list_quotas(client, user)? {
        client.set_run_quota(&quota)?;
        report(format!("deleted {}", describe_quota(&quota)));
    }
    for home in list_homes(client, user)? {
        client.delete_home(Some(home.owner.clone()))?;
        report(format!("deleted the home of {}", home.owner));
    }
    if let sessions @ 1.. = purge_sessions(client, user, workspace)? {
        report(format!("deleted {} with a copy of the home", count(sessions, "session")));
    }
    name_endpoints(client, user, workspace)?;
    Ok(removed)
}

fn cancel_runs(client: &Client, user: &str) -> Result<usize, CliError> {
    let states = RunState::ALL.iter().filter(|state| !state.is_over()).map(RunState::to_string).collect();
    let open =
        RunSelection { states, owner: Some(user.to_owned()), children: true, ..RunSelection::default() };
    let (mut canceled, mut cursor) = (0, None);
    loop {
        let page = client.runs(&open, RUNS_PER_PAGE, cursor)?;
        for run in &page.items {
            match client.cancel_run(&run.name, None) {
                // A run ends with its parent, and may also have ended by itself.
                Err(ClientError::Refused(problem)) if problem.word() == "already-ended" => {}
                Err(error) => return Err(error.into()),
                Ok(_) => {}
            }
        }
        (canceled, cursor) = (canceled + page.items.len(), page.next_cursor);
        if cursor.is_none() {
            return Ok(canceled);
        }
    }
}

/// Lists the bookings of the deleted `user` that no other user shares.
fn list_bookings(client: &Client, user: &str) -> Result<Vec<BookingView>, CliError> {
    let mut bookings = client.list_bookings()?.items;
    bookings.retain(|booking| {
        booking.holder == BookingView::DELETED_USERS
            && booking.definition.users.iter().any(|name| name == user)
    });
    Ok(bookings)
}

/// Lists the homes of `user` and of that user's restricted tokens.
fn list_homes(client: &Client, user: &str) -> Result<Vec<HomeView>, CliError> {
    let mut homes = client.list_homes()?.items;
    homes.retain(|home| principal::covers(user, &home.owner));
    Ok(homes)
}

/// Lists the quotas of `user`, each as the request that removes it.
fn list_quotas(client: &Client, user: &str) -> Result<Vec<RunQuotaPut>, CliError> {
    let own = client
        .run_quotas()?
        .items
        .into_iter()
        .filter(|quota| quota.allowance.is_some() && quota.user.as_deref() == Some(user));
    Ok(own
        .map(
            |RunQuotaView {
                 unit, user, pool, class, partition, except_classes, except_partitions, ..
             }| RunQuotaPut {
                unit,
                user,
                pool,
                class,
                partition,
                except_classes,
                except_partitions,
                ..RunQuotaPut::default()
            },
        )
        .collect())
}

fn describe_quota(quota: &RunQuotaPut) -> String {
    let scope = [("class", &quota.class), ("partition", &quota.partition), ("pool", &quota.pool)].into_iter();
    let scope =
        Vec::from_iter(scope.filter_map(|(key, name)| Some(format!(" for {key} {}", name.as_ref()?))));
    format!("a quota of {}{}", quota.unit, scope.concat())
}
