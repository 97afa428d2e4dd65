//! Chooses the exit code of `sbatch --wait` for a job that has not completed.

use crate::commands::run::list::all_pages;
use crate::commands::slurm_tools::wants_slurm_defaults;
use crate::error::CliError;
use crate::output::note;
use std::sync::Once;
use tidegate_api::{RunState, RunStatus};
use tidegate_client::{Client, ClientError};
use tidegate_os::env_vars::TIDEGATE_SLURM_DEFAULTS;
use tidegate_types::message::End;

/// The tasks of an array can be separate runs, and one note is enough for all.
static NOTED: Once = Once::new();

/// Replaces the `error` that stands for the end of a run with the exit code of its script.
pub(in crate::commands::submit) fn repeat_exit_code(
    client: &Client,
    status: &RunStatus,
    error: CliError,
) -> CliError {
    if !matches!(error, CliError::RunFailed | CliError::RunCanceled) {
        return error;
    }
    let error = match find_highest_code(client, status) {
        Ok(Some((code, true))) => return CliError::Command(code),
        Ok(Some((code, false))) => CliError::Command(code),
        Ok(None) => error,
        Err(error) => return error.into(),
    };
    // The script did not exit by itself. Slurm returns 1 in that case, but existing programs rely on Tidegate's codes,
    // so 1 is opt-in.
    if wants_slurm_defaults() {
        return CliError::RunFailed;
    }
    let code = error.code();
    if code != 1 {
        NOTED.call_once(|| {
            note(format_args!("sbatch exits with {code}; for Slurm's 1, set {TIDEGATE_SLURM_DEFAULTS}=1"));
        });
    }
    error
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
