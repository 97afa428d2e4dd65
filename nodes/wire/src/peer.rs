//! Requests of one controller to another, on bulk streams: blobs, run history, snapshots of the state, and what a follower
//! needs from the leader to answer clients.
//!
//! One stream carries one request and its reply. Bytes are sent in [`BlobData`] pieces of at most [`MAX_DATA`]. A piece of
//! history is encoded whole, and sent as one body whose length is sent before.
//!
//! | request | then sent | answer |
//! |---|---|---|
//! | `Blobs` | as [`bulk`](crate::bulk) says | a [`BulkReply`](crate::bulk::BulkReply), as there |
//! | `ListBlobs` | | `Blobs` or `Refused` |
//! | `History` | | `Piece` and a body, again and again until the last piece; `Behind` or `Refused` in place of a `Piece` |
//! | `Snapshot` | after `SendFrom`, [`BlobData`] until the image's end | `SendFrom`, then `Stored`; or `Refused`, at any time |
//! | `Command` | | `Replied`, or `Refused` |
//! | `View` | | `View`, `NotLeading` or `Refused` |
//! | `Order` | | `Ordered`, `NotLeading` or `Refused` |
//! | `Http` | [`HttpPart`]s up to an `End` | `Head`, then [`HttpPart`]s up to an `End`; or `NotLeading`, or `Refused` |

use serde::{Deserialize, Serialize};

use crate::Digest;
use crate::bulk::{BlobData, BulkRequest, MAX_DATA, OverLimit};
use crate::history::{CopyCursor, MAX_CHUNK_BYTES};

/// The most blobs in one list. Such a list is well below the size of a frame.
pub const MAX_LISTED: u32 = 4096;

/// The most bytes of the consensus message that comes with a snapshot. It holds the members and no entries.
pub const MAX_SNAPSHOT_MESSAGE: usize = 64 << 10;

/// The largest accepted snapshot in bytes: more than a state can need, and small enough to protect the disk from
/// a faulty sender.
pub const MAX_SNAPSHOT_BYTES: u64 = 64 << 30;

/// The most bytes of what only the leader knows, in one answer. More comes in the next one.
pub const MAX_VIEW: usize = 900 << 10;

/// The most bytes of a command for the leader. It must fit into one frame.
pub const MAX_COMMAND: usize = 1000 << 10;

/// The most headers of a forwarded request or response. Common HTTP servers accept about a hundred.
pub const MAX_HTTP_HEADERS: usize = 128;

/// The most bytes of method, path and all headers together. Common HTTP servers refuse more.
pub const MAX_HTTP_HEAD: usize = 128 << 10;

/// A request. It is the first message of its stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// A request for blobs, like those of nodes. `ReadLog` is refused. `HasBlobs` also protects the existing blobs from
    /// removal, for as long as if they were stored again.
    Blobs(BulkRequest),
    /// Asks for a list of blobs.
    ListBlobs {
        /// Lists the blobs whose digests are greater than this one, or all.
        after: Option<Digest>,
        /// The most blobs to list, up to [`MAX_LISTED`].
        limit: u32,
    },
    /// Asks for the run history that the sender lacks.
    History {
        /// How far the sender's history has come.
        cursor: CopyCursor,
    },
    /// Sends a snapshot of the state.
    Snapshot {
        /// The encoded consensus message that names the snapshot, at most [`MAX_SNAPSHOT_MESSAGE`].
        message: BlobData,
        /// The size of the snapshot's file in bytes, at most [`MAX_SNAPSHOT_BYTES`].
        len: u64,
        /// The digest of the snapshot's file. A broken transfer of the same file continues where it stopped.
        digest: Digest,
    },
    /// Forwards a client's request. Its body follows. The receiver does not forward it again. Only for what the sender cannot
    /// answer itself.
    Http(HttpRequest),
    /// Asks the leader to carry out a command.
    Command {
        /// The scheduler's command with its idempotency key, as it is stored; at most [`MAX_COMMAND`].
        command: BlobData,
    },
    /// Asks the leader how far the log is committed, and for what only the leader knows. Older controllers do not know this
    /// request.
    View {
        /// The leader's term in which the sender last asked.
        term: u64,
        /// The last change that the sender knows from that term.
        after: u64,
    },
    /// Has the leader do something that changes no state. Older controllers do not know this request.
    Order(LeaderOrder),
}

/// What a client wants the leader to do, beside changes of the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaderOrder {
    /// Start no more runs, and release each node when it is idle.
    Drain {
        /// Release nodes at once.
        force: bool,
    },
    /// End a drain.
    Resume,
    /// Give leadership to this controller.
    Transfer { to: u64 },
}

/// The head of a client's request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpRequest {
    pub method: String,
    /// Path and query, as the client has sent them.
    pub path_and_query: String,
    pub headers: Vec<HttpHeader>,
}

/// Name and value of a header.
pub type HttpHeader = (String, BlobData);

/// The head of a response to a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpResponse {
    pub status: u16,
    pub headers: Vec<HttpHeader>,
}

/// A part of a request's or response's body. Parts are sent without delay, so that events reach a client when they happen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HttpPart {
    /// The next bytes, at most [`MAX_DATA`].
    Data(BlobData),
    /// The end of a complete body.
    End,
    /// The body ends early. The receiver must not treat the received part as complete.
    Broken {
        /// The reason, as text for people.
        reason: String,
    },
}

/// A reply to any [`PeerRequest`] except `Blobs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerReply {
    Blobs {
        /// The blobs in the order of their digests.
        blobs: Vec<ListedBlob>,
        /// Whether there can be more blobs after the last one.
        more: bool,
    },
    /// To `History`: an encoded piece follows as a body.
    Piece {
        /// The length in bytes, at most [`MAX_CHUNK_BYTES`].
        len: u64,
    },
    /// To `History`: the replying controller's history is behind too. The sender must ask another one, or later.
    Behind,
    /// To `Snapshot`: asks for the file from this byte on.
    SendFrom {
        /// The number of bytes that were received before.
        offset: u64,
    },
    /// To `Snapshot`: the snapshot is durable.
    Stored,
    /// To `Http`: the head of the response. Its body follows.
    Head(HttpResponse),
    /// The replying controller does not lead, and has changed nothing.
    NotLeading,
    Refused {
        /// The reason, as text for people.
        reason: String,
    },
    /// To `Command`: the scheduler's reply, as it is stored.
    Replied(BlobData),
    /// To `View`: the scheduler's view for followers, as it is stored, and what the leader's process says about itself.
    View { view: BlobData, process: BlobData },
    /// To `Order`: whether the leader has done it.
    Ordered { done: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedBlob {
    pub digest: Digest,
    /// The blob's size in bytes.
    pub len: u64,
}

impl PeerRequest {
    /// Checks the limits of the message.
    ///
    /// # Errors
    /// The first limit that is exceeded.
    pub fn check(&self) -> Result<(), OverLimit> {
        match self {
            Self::Blobs(request) => request.check(),
            Self::ListBlobs { limit, .. } => {
                OverLimit::check("requested blobs", *limit as usize, MAX_LISTED as usize)
            }
            Self::History { .. } | Self::View { .. } | Self::Order(_) => Ok(()),
            Self::Snapshot { message, len, .. } => {
                OverLimit::check("bytes of message", message.0.len(), MAX_SNAPSHOT_MESSAGE)?;
                check_len("bytes of snapshot", *len, MAX_SNAPSHOT_BYTES)
            }
            Self::Command { command } => OverLimit::check("bytes of command", command.0.len(), MAX_COMMAND),
            Self::Http(HttpRequest { method, path_and_query, headers }) => {
                check_head(method.len() + path_and_query.len(), headers)
            }
        }
    }
}

impl PeerReply {
    /// Checks the limits of the message.
    ///
    /// # Errors
    /// The first limit that is exceeded.
    pub fn check(&self) -> Result<(), OverLimit> {
        match self {
            Self::Blobs { blobs, .. } => OverLimit::check("blobs", blobs.len(), MAX_LISTED as usize),
            Self::Piece { len } => check_len("bytes of history", *len, MAX_CHUNK_BYTES as u64),
            Self::Head(HttpResponse { headers, .. }) => check_head(0, headers),
            Self::Replied(reply) => OverLimit::check("bytes of reply", reply.0.len(), MAX_DATA),
            Self::View { view, process } => {
                OverLimit::check("bytes of view", view.0.len() + process.0.len(), MAX_VIEW)
            }
            Self::Behind
            | Self::SendFrom { .. }
            | Self::Stored
            | Self::NotLeading
            | Self::Refused { .. }
            | Self::Ordered { .. } => Ok(()),
        }
    }
}

impl HttpPart {
    /// Checks the size of the part.
    ///
    /// # Errors
    /// When the part is too large.
    pub fn check(&self) -> Result<(), OverLimit> {
        match self {
            Self::Data(BlobData(bytes)) => OverLimit::check("bytes of body", bytes.len(), MAX_DATA),
            Self::End | Self::Broken { .. } => Ok(()),
        }
    }
}

pub(crate) fn check_head(before: usize, headers: &[HttpHeader]) -> Result<(), OverLimit> {
    OverLimit::check("headers", headers.len(), MAX_HTTP_HEADERS)?;
    let bytes = headers.iter().map(|(name, BlobData(value))| name.len() + value.len()).sum::<usize>();
    OverLimit::check("bytes of head", before + bytes, MAX_HTTP_HEAD)
}

fn check_len(what: &'static str, found: u64, limit: u64) -> Result<(), OverLimit> {
    let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
    OverLimit::check(what, size(found), size(limit))
}

#[cfg(test)]
#[path = "peer_tests.rs"]
mod tests;
