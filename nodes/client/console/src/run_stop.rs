//! Stops a run, or one element of it, for a command that starts it again.

use crate::error::CliError;
use crate::output::note;
use std::time::Duration;
use tidegate_api::RunState;
use tidegate_client::Client;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns `true` if the run, or its `element`, has not ended.
pub fn is_active(client: &Client, name: &str, element: Option<u32>) -> Result<bool, CliError> {
    if client.run_status(name)?.state.is_over() {
        return Ok(false);
    }
    let Some(element) = element else { return Ok(true) };
    for state in [RunState::Completed, RunState::Failed, RunState::Canceled] {
        let page = client.elements(name, state, 1, Some(element.to_string()))?;
        if page.items.first().is_some_and(|first| first.element == element) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Cancels the run or its `element`, and waits until it has ended and its last save is stored.
pub fn stop_and_wait(client: &Client, name: &str, element: Option<u32>) -> Result<(), CliError> {
    match client.cancel_run(name, element).map_err(CliError::from) {
        Err(CliError::Refused(problem)) if problem.word() == "already-ended" => return Ok(()),
        touched => drop(touched?),
    }
    note(format_args!(
        "stopping run {name}, which may save until its grace period ends; if you interrupt this command, repeat it"
    ));
    while is_active(client, name, element)? {
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
