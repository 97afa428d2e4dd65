//! Deletes the sessions that hold copies of a purged user's home, and names those whose files stay.

use super::leaving::RUNS_PER_PAGE;
use std::time::{Duration, Instant};
use tidegate_api::{RunDetails, RunSummary};
use tidegate_client::{Client, ClientError, RunSelection};
use tidegate_console::checkpoint::is_session;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::upload::first_few;
use tidegate_spec::JobProgram;

/// How long a canceled session may take to stop. It covers the default grace period and the last upload.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_secs(5);
/// The length at which a list of runs cuts their commands.
const LISTED_COMMAND_CHARS: usize = 200;

/// Deletes the sessions of `user` that worked in a home, and returns their number. Other finished runs have always
/// survived a purge, so the sessions without a home are only named.
pub(super) fn purge_sessions(client: &Client, user: &str, workspace: &str) -> Result<usize, CliError> {
    let mut deleted = 0;
    let mut kept = Vec::new();
    let deadline = Instant::now() + STOP_TIMEOUT;
    for run in list_sessions(client, user)? {
        // Deleting a run would also delete its children, whose results others may need.
        let is_deletable = run.job["tidegate"]["home"] == true && run.summary.children.is_none();
        if is_deletable && delete_when_stopped(client, &run.summary, deadline)? {
            deleted += 1;
        } else {
            kept.push(run.summary.name);
        }
    }
    if !kept.is_empty() {
        note(format_args!(
            "warning: in workspace {workspace}, these sessions keep files of {user} until they expire: {}; \
             `tidegate run delete NAME` removes them",
            first_few(&Vec::from_iter(kept.iter().map(String::as_str)))
        ));
    }
    Ok(deleted)
}

fn list_sessions(client: &Client, user: &str) -> Result<Vec<RunDetails>, CliError> {
    let own = RunSelection {
        owner: Some(user.to_owned()),
        details: true,
        children: true,
        ..RunSelection::default()
    };
    let may_be_session = |command: &str| {
        command.contains(JobProgram::SESSION_COMMAND) || command.chars().count() >= LISTED_COMMAND_CHARS
    };
    let mut sessions = Vec::new();
    let mut cursor = None;
    loop {
        let page = client.runs(&own, RUNS_PER_PAGE, cursor)?;
        for listed in page.items.iter().filter(|run| run.command.as_deref().is_some_and(may_be_session)) {
            let run = client.run(&listed.name, None)?;
            if is_session(&run) {
                sessions.push(run);
            }
        }
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok(sessions);
        }
    }
}

/// Returns `false` if the run cannot be deleted: it has not stopped by `deadline`, is a child, or another run needs it.
fn delete_when_stopped(client: &Client, run: &RunSummary, deadline: Instant) -> Result<bool, CliError> {
    let mut state = run.state;
    while !state.is_over() && Instant::now() < deadline {
        state = client.wait_for_change(&run.name, state, POLL)?.state;
    }
    match client.delete_run(&run.name) {
        Ok(()) => Ok(true),
        Err(ClientError::Refused(problem))
            if ["not-ended", "still-needed", "bad-run"].contains(&problem.word()) =>
        {
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}
