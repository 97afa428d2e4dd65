//! Close codes and reasons of a connection.

use std::fmt;

use quinn::{ConnectionError, VarInt};

/// The code that the side closing a connection sends to its peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseCode {
    /// The link was dropped without an error.
    Done,
    /// The process is shutting down.
    Shutdown,
    /// The two sides have no protocol version in common.
    Version,
    /// The peer belongs to another cluster.
    Cluster,
    /// A frame or stream broke the protocol.
    Violation,
    /// The handshake took too long.
    Handshake,
    /// A newer link with the same peer replaces this one.
    Replaced,
    /// The peer was removed from the cluster.
    Removed,
    /// Another peer with the same certificate is connected.
    Copy,
    /// A code that only a newer build knows.
    Other(u32),
}

impl CloseCode {
    pub(crate) fn to_wire(self) -> VarInt {
        VarInt::from_u32(match self {
            Self::Done => 0,
            Self::Shutdown => 1,
            Self::Version => 2,
            Self::Cluster => 3,
            Self::Violation => 4,
            Self::Handshake => 5,
            Self::Replaced => 6,
            Self::Removed => 7,
            Self::Copy => 8,
            Self::Other(code) => code,
        })
    }

    fn from_wire(code: VarInt) -> Self {
        match u32::try_from(code.into_inner()).unwrap_or(u32::MAX) {
            0 => Self::Done,
            1 => Self::Shutdown,
            2 => Self::Version,
            3 => Self::Cluster,
            4 => Self::Violation,
            5 => Self::Handshake,
            6 => Self::Replaced,
            7 => Self::Removed,
            8 => Self::Copy,
            code => Self::Other(code),
        }
    }
}

/// The reason why a connection ended, as seen from the local side.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CloseReason {
    /// This side closed the connection.
    Here { code: CloseCode, reason: String },
    /// The peer closed the connection.
    Peer { code: CloseCode, reason: String },
    /// Nothing was received for the idle timeout.
    TimedOut,
    /// The peer has restarted and has forgotten the connection.
    Reset,
    /// This side does not accept the peer's certificate.
    Untrusted { reason: String },
    /// The peer does not accept this side's certificate.
    Rejected { reason: String },
    /// The peer broke the QUIC protocol.
    Protocol { reason: String },
}

const HINT: &str = "both sides need valid certificates of the same cluster, each for its role; also check the clocks; if the \
                    cluster's authority was renewed while one side was away, that side must join again";

impl fmt::Display for CloseReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Here { code, reason } => write!(out, "closed here ({code:?}): {reason}"),
            Self::Peer { code, reason } => write!(out, "closed by the peer ({code:?}): {reason}"),
            Self::TimedOut => out.write_str("nothing was heard from the peer for too long"),
            Self::Reset => out.write_str("the peer has restarted"),
            Self::Untrusted { reason } => {
                write!(out, "the peer's certificate is not accepted ({reason}): {HINT}")
            }
            Self::Rejected { reason } => {
                write!(out, "the peer does not accept our certificate ({reason}): {HINT}")
            }
            Self::Protocol { reason } => write!(out, "the peer broke the protocol: {reason}"),
        }
    }
}

/// The range of QUIC error codes that carry TLS alerts.
const TLS_ALERTS: std::ops::RangeInclusive<u64> = 0x100..=0x1ff;

impl From<ConnectionError> for CloseReason {
    fn from(error: ConnectionError) -> Self {
        match error {
            ConnectionError::ApplicationClosed(close) => Self::Peer {
                code: CloseCode::from_wire(close.error_code),
                reason: String::from_utf8_lossy(&close.reason).into_owned(),
            },
            ConnectionError::ConnectionClosed(close) => {
                let reason = String::from_utf8_lossy(&close.reason).into_owned();
                if TLS_ALERTS.contains(&u64::from(close.error_code)) {
                    Self::Rejected { reason }
                } else {
                    Self::Peer {
                        code: CloseCode::Other(u32::MAX),
                        reason: format!("{} {reason}", close.error_code),
                    }
                }
            }
            ConnectionError::TransportError(error) if TLS_ALERTS.contains(&u64::from(error.code)) => {
                Self::Untrusted { reason: error.reason }
            }
            ConnectionError::TransportError(error) => Self::Protocol { reason: error.to_string() },
            ConnectionError::TimedOut => Self::TimedOut,
            ConnectionError::Reset => Self::Reset,
            ConnectionError::LocallyClosed => {
                Self::Here { code: CloseCode::Done, reason: "link dropped".into() }
            }
            error @ (ConnectionError::VersionMismatch | ConnectionError::CidsExhausted) => {
                Self::Protocol { reason: error.to_string() }
            }
        }
    }
}
