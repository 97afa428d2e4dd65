//! Bytes in messages, and the limits of their size.

use serde::{Deserialize, Serialize};

/// A piece of a blob or of a log, or a whole small blob.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BlobData(#[serde(with = "serde_bytes")] pub Vec<u8>);

/// A message is larger than allowed. It is refused before any of it is processed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{found} {what} in one message; at most {limit} are allowed")]
pub struct OverLimit {
    /// The items that are too many.
    pub what: &'static str,
    pub found: usize,
    pub limit: usize,
}

impl OverLimit {
    pub(crate) fn check(what: &'static str, found: usize, limit: usize) -> Result<(), Self> {
        if found > limit { Err(Self { what, found, limit }) } else { Ok(()) }
    }
}
