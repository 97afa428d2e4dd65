//! Why a machine cannot join, run or leave.

use tidegate_client::ClientError;

/// Why a machine cannot join, run or leave. Each text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The machine's current state does not allow the operation.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Unreachable(String),
    /// Its membership has ended while the agents ran.
    #[error("{0}")]
    Left(String),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{0:#}")]
    Local(#[from] anyhow::Error),
}
