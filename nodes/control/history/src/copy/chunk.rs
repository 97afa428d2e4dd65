//! The chunks in which a copy is sent.

use serde::{Deserialize, Serialize};

use tidegate_store::Digest;
use tidegate_wire::history::{CopyCursor, LogPosition, MAX_CHUNK_BYTES};

/// The maximum number of bytes of changes in a chunk, unless a single row is larger. With its header a chunk stays
/// below 1 MiB.
pub(super) const CHUNK_BYTES: usize = (1 << 20) - (4 << 10);

/// The format version of the rows in chunks, which is that of the tables.
pub(super) const ROW_FORMAT: i64 = crate::schema::FORMAT.version;

/// A part of the changes in another controller's history, with its position in the copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyChunk {
    pub(crate) from: CopyCursor,
    /// Whether the receiver must delete its history first, because the sender no longer has all records of removed
    /// rows.
    pub(crate) anew: bool,
    /// The encoded changes, one after another.
    #[serde(with = "serde_bytes")]
    pub(crate) changes: Vec<u8>,
    /// In the last chunk, the log position that the sender had reached; otherwise `None`.
    pub(crate) reached: Option<LogPosition>,
    pub(crate) next: CopyCursor,
}

/// An error for an invalid chunk.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CopyError {
    #[error("a piece has {len} bytes, more than the limit of {MAX_CHUNK_BYTES}")]
    TooLarge { len: u64 },
    #[error("a piece was damaged on the way: its checksum is wrong; request it again")]
    Damaged,
    /// The sender's release has other tables.
    #[error(
        "a piece has format {found}, but this release needs format {ROW_FORMAT}; copy from a controller of the same release"
    )]
    Format { found: i64 },
    /// The chunk belongs to another copy, or to another position in this one.
    #[error("a piece does not continue what was copied before; ask again from the place that history names")]
    OutOfPlace,
    /// The content does not fit the tables.
    #[error("a piece cannot be read: {0}")]
    Unreadable(String),
}

/// The size of the checksum with which an encoded chunk starts. The format follows it.
const CHECKSUM_BYTES: usize = 32;
const FORMAT_BYTES: usize = 8;

impl CopyChunk {
    /// Returns `true` if this chunk reaches the sender's log position, which ends the copy.
    pub fn is_last(&self) -> bool {
        self.reached.is_some()
    }

    /// Returns the position from which to request the next chunk.
    pub fn next(&self) -> CopyCursor {
        self.next
    }

    /// Encodes the chunk with a checksum.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; CHECKSUM_BYTES];
        bytes.extend_from_slice(&ROW_FORMAT.to_le_bytes());
        rmp_serde::encode::write(&mut bytes, self).expect("every type of CopyChunk can be encoded");
        let checksum = Digest::of(&bytes[CHECKSUM_BYTES..]);
        bytes[..CHECKSUM_BYTES].copy_from_slice(checksum.as_bytes());
        bytes
    }

    /// Decodes the bytes of [`encode`](Self::encode).
    ///
    /// # Errors
    /// Any [`CopyError`] except [`CopyError::OutOfPlace`].
    pub fn decode(bytes: &[u8]) -> Result<Self, CopyError> {
        if bytes.len() > MAX_CHUNK_BYTES {
            return Err(CopyError::TooLarge { len: bytes.len() as u64 });
        }
        let (checksum, rest) = bytes.split_at_checked(CHECKSUM_BYTES).ok_or(CopyError::Damaged)?;
        if Digest::of(rest).as_bytes() != checksum {
            return Err(CopyError::Damaged);
        }
        let (format, body) = rest.split_first_chunk::<FORMAT_BYTES>().ok_or(CopyError::Damaged)?;
        let format = i64::from_le_bytes(*format);
        if format != ROW_FORMAT {
            return Err(CopyError::Format { found: format });
        }
        rmp_serde::from_slice(body).map_err(|error| CopyError::Unreadable(error.to_string()))
    }
}
