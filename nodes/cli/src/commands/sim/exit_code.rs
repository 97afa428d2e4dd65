//! Exit codes of simulations.

use crate::error::CliError;
use tidegate_sim::SimulationVerdict;

pub(super) fn conclude(verdict: &SimulationVerdict) -> Result<(), CliError> {
    match verdict {
        SimulationVerdict::Kept => Ok(()),
        broken => Err(exit_with(broken.exit_code())),
    }
}

/// An error that was already reported, with its exit code.
pub(super) fn exit_with(code: i32) -> CliError {
    CliError::Reported(u8::try_from(code).unwrap_or(u8::MAX))
}
