//! Chooses the exit code of `sbatch --wait` for a job that has not completed.

use tidegate_api::{RunState, RunStatus};
use tidegate_client::{Client, ClientError};
use tidegate_console::error::CliError;
use tidegate_console::paging::all_pages;
use tidegate_types::message::End;

/// Replaces the `error` that stands for the end of a run with the exit code of its script.
pub(crate) fn repeat_exit_code(client: &Client, status: &RunStatus, error: CliError) -> CliError {
    if !matches!(error, CliError::RunFailed | CliError::RunCanceled) {
        return error;
    }
    match find_highest_code(client, status) {
        Ok(Some((code, true))) => CliError::Command(code),
        // Slurm returns 1 for a script that did not exit by itself.
        Ok(_) => CliError::RunFailed,
        Err(error) => error.into(),
    }
}

/// Returns the highest exit code among a run's tasks or nodes, and whether the script has exited with it by itself.
fn find_highest_code(client: &Client, status: &RunStatus) -> Result<Option<(u8, bool)>, ClientError> {
    let describe = |code: Option<i32>, result: Option<&String>| {
        let exited = End::Exited { code: code? }.to_string();
        Some((u8::try_from(code?).ok()?, result.is_some_and(|result| result.contains(&exited))))
    };
    let mut highest = describe(status.exit_code, status.result.as_ref());
    if status.count > 1 && status.state == RunState::Failed {
        let elements = all_pages(&|cursor| client.all_elements(&status.name, cursor))?;
        let failed = elements.iter().filter(|element| element.state == RunState::Failed);
        highest = failed.filter_map(|element| describe(element.exit_code, element.result.as_ref())).max();
    }
    Ok(highest.filter(|(code, _)| *code > 0))
}
