//! Exit codes of simulations.

use tidegate_console::error::CliError;
use tidegate_sim::SimulationVerdict;

pub(super) fn conclude(verdict: &SimulationVerdict) -> Result<(), CliError> {
    match verdict {
        SimulationVerdict::Kept => Ok(()),
        broken => Err(exit_with(broken.exit_code())),
    }
}

/// Returns an error that makes the process exit with `code`, for a failure that has already been reported.
pub(super) fn exit_with(code: i32) -> CliError {
    CliError::Reported(u8::try_from(code).unwrap_or(u8::MAX))
}
