//! Classifies how a controller process ended.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ProcessEnd {
    /// Exit code 0 without a request of the supervisor: stopped by a user, or removed from the cluster.
    Exited,
    /// The controller's data folder is damaged, and must not be used again.
    Damaged,
    /// Any other exit, with the exit code or signal as text.
    Failed(String),
}

impl ProcessEnd {
    pub(super) fn of(status: ExitStatus) -> ProcessEnd {
        match (status.code(), status.signal()) {
            (Some(0), _) => ProcessEnd::Exited,
            (Some(code), _) if code == i32::from(tidegate_console::error::DAMAGED) => ProcessEnd::Damaged,
            (Some(code), _) => ProcessEnd::Failed(format!("exit code {code}")),
            (None, Some(signal)) => ProcessEnd::Failed(format!("signal {signal}")),
            (None, None) => ProcessEnd::Failed(status.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_statuses_are_classified() {
        // As in wait(2): the exit code is in the second byte, a signal in the first.
        let end = |raw| ProcessEnd::of(ExitStatus::from_raw(raw));
        assert_eq!(end(0), ProcessEnd::Exited);
        assert_eq!(end(1 << 8), ProcessEnd::Damaged);
        assert_eq!(end(2 << 8), ProcessEnd::Failed("exit code 2".to_owned()));
        assert_eq!(end(9), ProcessEnd::Failed("signal 9".to_owned()));
    }
}
