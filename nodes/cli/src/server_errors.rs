//! Converts the errors of the crates that only the full program has.

use tidegate_console::error::CliError;
use tidegate_machine::MemberError;
use tidegate_server::ServerError;
use tidegate_study::PlanError;

pub(crate) fn from_server(error: ServerError) -> CliError {
    match error {
        ServerError::Damaged { .. } => CliError::Damaged(error.to_string()),
        other => CliError::Local(other.into()),
    }
}

pub(crate) fn from_member(error: MemberError) -> CliError {
    match error {
        MemberError::Refused(text) => CliError::Usage(text),
        MemberError::Unreachable(text) => CliError::Unreachable(text),
        MemberError::Left(text) => CliError::LeftCluster(text),
        MemberError::Client(error) => error.into(),
        MemberError::Local(error) => error.into(),
    }
}

pub(crate) fn from_plan(error: PlanError) -> CliError {
    match error {
        PlanError::Spec(error) => error.into(),
        PlanError::Client(error) => error.into(),
        PlanError::Json(_) | PlanError::Read { .. } | PlanError::Write(_) => CliError::Local(error.into()),
        wrong_input => CliError::Usage(wrong_input.to_string()),
    }
}
