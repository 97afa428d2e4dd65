//! Pieces of logs, which a node sends to each controller while its attempts run.
//!
//! The controller asks once on each link, with `BulkRequest::CopyLogs`, so one of an earlier release gets nothing. The node then
//! sends [`LogChunks`] on that stream, and waits for [`ChunksAccepted`] after each.

use serde::{Deserialize, Serialize};

use crate::bulk::{BlobData, LogStream};

/// The note of an attempt whose logs are made from pieces.
pub const LOG_MAY_BE_TRUNCATED: &str =
    "the log may lack its end: it is what had reached the controllers from its node";

/// What attempts have printed since the last message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogChunks {
    /// The size limit of each log on this node, in bytes.
    pub limit: u64,
    pub pieces: Vec<CopiedChunk>,
}

/// A piece of one log. The first one on a link is empty: it asks how much the controller has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedChunk {
    /// The attempt's fencing number.
    pub fence: u64,
    /// When its command started, in microseconds since 1970.
    pub started: u64,
    pub stream: LogStream,
    /// The position of the first byte. The middle of a log past its limit is skipped.
    pub offset: u64,
    pub bytes: BlobData,
}

/// The answer to [`LogChunks`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunksAccepted {
    /// For each piece, the offset at which its log continues. `None` if it was not taken; it may be sent again later.
    pub ends: Vec<Option<u64>>,
}

/// The text in place of the missing middle of a stored or live log.
pub fn hole_text(bytes: u64) -> String {
    format!("\n[tidegate: {bytes} bytes are left out here, since the log grew past its limit]\n")
}
