//! Requests for blobs and logs, on bulk streams between nodes and controllers.
//!
//! One stream carries one request and its reply. Bytes are sent in chunks of at most [`MAX_DATA`], so that frames stay
//! small for large blobs.
//!
//! | request | then sent | reply |
//! |---|---|---|
//! | `HasBlobs` | | `MissingBlobs` or `Refused` |
//! | `GetBlob` | | `Found`, then `Data` until `len - offset` bytes are there; or `Missing`, `Damaged` or `Refused` |
//! | `GetSmall` | | one `Data` for each whole blob, then `Missing`; or `Refused` |
//! | `PutPart` | after `Resume`, [`BlobData`] from there on | `Resume`, then `Stored`; that or `Refused` at any time |
//! | `DropPart` | | `Missing` or `Refused` |
//! | `CheckBlob` | | `Stored` if the blob is intact, else `Missing`; or `Refused` |
//! | `LocateStore` | | `Store` or `Refused` |
//! | `Tunnel` | after `Tunnel`, the packets of a link to the leader | `Tunnel` or `Missing` |
//! | `PutSmall` | | `Stored` or `Refused` |
//! | `ReadLog` | | `Data`…, then `LogEnd`; or `Missing`, or `Refused` |
//! | `Stacks` | | as for `ReadLog`; the bytes are a [`StackDump`](crate::stacks::StackDump) |
//! | `StoreSession` | | `Stored`, or `Missing` if the command is not running; or `Refused` |
//! | `CheckMarker` | | `Stored` if the user sees the marker and can write beside it, else `Refused` |
//! | `GetSecrets` | | `Secrets` or `Refused` |
//! | `Enter` | see [`enter`](crate::enter) | see there |
//! | `Serve` | see [`serve`](crate::serve) | see there |
//! | `CopyLogs` | see [`log_copy`](crate::log_copy) | see there |
//! | `Samples` | | see [`usage`](crate::usage) |
//! | `Api` | as for [`PeerRequest::Http`](crate::peer::PeerRequest::Http) | see there |
//!
//! A failure after `Found` is a `Refused` in place of the next `Data`.

use serde::{Deserialize, Serialize};
use tidegate_types::message::Tenant;

use crate::Digest;
use crate::enter::EnterOrder;
pub use crate::payload::{BlobData, OverLimit};
use crate::peer::{HttpRequest, check_head};

/// The maximum number of bytes in one chunk, and in all blobs of one `PutSmall` together.
pub const MAX_DATA: usize = 256 << 10;

/// The maximum number of digests in one `HasBlobs`, and of blobs in one `PutSmall`.
pub const MAX_DIGESTS: usize = 4096;

/// The maximum number of digests in one `GetSmall`, whose blobs both sides hold in memory.
pub const MAX_SMALL_DIGESTS: usize = 256;

/// The maximum number of secrets in one `GetSecrets`.
pub const MAX_SECRETS: usize = 256;

/// The name in `GetSecrets` that requests the key shared by the members of the attempt's gang. No secret of a workspace
/// can have this name.
pub const GANG_KEY: &str = "/gang";

/// The prefix of a name in `GetSecrets` that requests a shell's encrypted variables as a JSON object. The content
/// address of the variables follows the prefix.
pub const SHELL_PREFIX: &str = "/shell/";
/// The maximum size in bytes of the JSON object with a shell's variables.
pub const MAX_SHELL_BYTES: usize = 250_000;

/// The first protocol version in which controllers understand the requests `Tunnel`.
pub const TUNNEL_PROTOCOL: u32 = 11;

/// The first protocol version in which agents understand the request `CheckMarker`.
pub const MARKER_PROTOCOL: u32 = 11;

/// How the name of the file of a `CheckMarker` begins.
pub const MARKER_PREFIX: &str = ".tidegate-marker-";

/// The maximum length in bytes of the path in a `CheckMarker`, which is that of Linux.
pub const MAX_MARKER_BYTES: usize = 4096;

/// A blob that may arrive in several transfers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobPart {
    /// The name of the transfer. Transfers with the same name have the same content, and resume each other.
    pub name: Digest,
    /// The size of the whole blob in bytes.
    pub len: u64,
    /// The blob's digest, or `None` while the sender is still computing it. The received bytes are then kept until a
    /// transfer that has the digest.
    pub digest: Option<Digest>,
}

impl BlobPart {
    /// Creates a part for a blob with a known `digest`, which is also the part's name.
    pub fn of(digest: Digest, len: u64) -> Self {
        Self { name: digest, len, digest: Some(digest) }
    }
}

/// The location of a controller's blob store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreLocation {
    pub folder: String,
    /// An identifier that distinguishes this folder from one with the same path on another machine.
    pub identity: Digest,
    /// The number of bytes that must stay free on the store's disk.
    pub keep_free: u64,
}

/// One of the logs of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogStream {
    Stdout,
    Stderr,
    /// A record of the order in which stdout and stderr were printed, rather than output. It has a line with the
    /// lengths of both logs for each time that stdout continued after stderr. Agents of the releases do not support it.
    Order,
}

/// A request on a bulk stream. It is the first message of its stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BulkRequest {
    /// Requests the list of those blobs that the receiver does not have.
    HasBlobs {
        /// The blobs to check, at most [`MAX_DIGESTS`].
        digests: Vec<Digest>,
    },
    /// Requests the content of a blob.
    GetBlob {
        digest: Digest,
        /// The offset of the first byte to send, which lets an interrupted transfer resume.
        offset: u64,
    },
    /// Stores several small blobs.
    PutSmall { blobs: Vec<BlobData> },
    /// Requests a log of an attempt.
    ReadLog {
        /// The attempt's fencing number.
        fence: u64,
        stream: LogStream,
        /// The offset of the first byte to send.
        offset: u64,
        /// Whether to send new output as it appears, until the attempt ends.
        follow: bool,
    },
    /// Requests the values of secrets that an attempt on the sending node needs.
    GetSecrets {
        /// The attempt's fencing number.
        fence: u64,
        /// The names of the secrets, at most [`MAX_SECRETS`].
        names: Vec<String>,
    },
    /// Starts a command inside a running attempt.
    Enter {
        /// The attempt's fencing number.
        fence: u64,
        order: EnterOrder,
    },
    /// Requests from a node the logs of all its attempts, streamed as they grow.
    CopyLogs,
    /// Requests from a node a stream of samples of its own and its attempts' resource usage.
    Samples,
    /// Forwards a request that an attempt on the sending node has made to the REST API.
    Api {
        /// The attempt's fencing number. The node's agent has checked the attempt's token.
        fence: u64,
        head: HttpRequest,
    },
    /// Connects to the instance of a deployment that runs as an attempt.
    Serve {
        /// The attempt's fencing number.
        fence: u64,
    },
    /// Stores a blob, whose bytes follow. Resumes where an earlier transfer stopped.
    PutPart(BlobPart),
    /// Removes the bytes of a part that will not be completed.
    DropPart { name: Digest },
    /// Reports that a blob has arrived damaged. The receiver checks its own copy, and quarantines it if it is damaged.
    CheckBlob { digest: Digest },
    /// Requests the location of the receiver's blob store, for a node on the same machine.
    LocateStore,
    /// Requests a tunnel to the leader, unless the node has a link to it. Needs [`TUNNEL_PROTOCOL`].
    Tunnel {
        /// The names in the certificates of the controllers to which the node has links.
        reached: Vec<String>,
    },
    /// Requests the Python stacks of an attempt.
    Stacks {
        /// The attempt's fencing number.
        fence: u64,
        /// Whether to send the stacks of the attempt's last stall, rather than read the current ones.
        of_stall: bool,
    },
    /// Requests that a session's files are stored as they are now. The reply follows once the controllers have them.
    StoreSession {
        /// The attempt's fencing number.
        fence: u64,
    },
    /// Requests those blobs that are small, and intact in the receiver's own store. The others need a `GetBlob` each.
    GetSmall {
        /// The wanted blobs, at most [`MAX_SMALL_DIGESTS`].
        digests: Vec<Digest>,
    },
    /// Asks a node whether it shares a directory with a client, and whether that user's runs can write there.
    CheckMarker {
        /// The absolute path of a file that the client has just created in the directory.
        marker: String,
        /// The identity of the user's runs, as in an assignment.
        unix_user: Option<String>,
        tenant: Option<Tenant>,
    },
}

/// A reply to a [`BulkRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BulkReply {
    /// The receiver has the blob. Its bytes follow.
    Found {
        /// The size of the whole blob in bytes, regardless of the requested offset.
        len: u64,
    },
    Data(BlobData),
    /// The receiver has no such blob, attempt or log.
    Missing,
    /// The blobs that the receiver does not have, in the order of the request.
    MissingBlobs {
        digests: Vec<Digest>,
    },
    /// All blobs are stored, and synced if the store is durable.
    Stored,
    /// The end of the log so far.
    LogEnd {
        /// The length of the log in bytes.
        len: u64,
        /// Whether the attempt has ended, so that the log will not grow.
        complete: bool,
    },
    Refused {
        reason: BulkRefusal,
    },
    /// The values of the secrets in the order of the request; `None` for a secret that does not exist.
    Secrets {
        values: Vec<Option<SecretText>>,
    },
    /// The receiver has the first `offset` bytes of the part, and waits for the rest.
    Resume {
        offset: u64,
    },
    Store(StoreLocation),
    /// The rest of the stream leads to the leader.
    Tunnel,
    /// The receiver's copy of the blob is damaged, and it has found no other. Only sent to nodes.
    Damaged {
        /// Whether all controllers were queried, so that a retry would not help.
        is_lost: bool,
    },
}

/// The value of a secret. Its debug output hides it, because messages can end up in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretText(pub String);

impl std::fmt::Debug for SecretText {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("SecretText")
    }
}

/// The reason why a bulk request was refused, with a human-readable message.
///
/// Only the message is serialised, because 0.6.0 expects nothing else. It recognises a full disk by the
/// wording, so the conversions to and from `String` write and detect that wording.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(from = "String", into = "String")]
pub enum BulkRefusal {
    /// The receiver's disk is full. A retry can succeed once there is space.
    #[error("{0}")]
    DiskFull(String),
    #[error("{0}")]
    Other(String),
}

const DISK_FULL: &str = "no space left";

impl From<String> for BulkRefusal {
    fn from(text: String) -> Self {
        if text.contains(DISK_FULL) { Self::DiskFull(text) } else { Self::Other(text) }
    }
}

impl From<BulkRefusal> for String {
    fn from(refusal: BulkRefusal) -> Self {
        match refusal {
            BulkRefusal::DiskFull(text) if !text.contains(DISK_FULL) => format!("{DISK_FULL}: {text}"),
            BulkRefusal::DiskFull(text) | BulkRefusal::Other(text) => text,
        }
    }
}

impl BulkRequest {
    /// Checks the limits of the request.
    ///
    /// # Errors
    /// The first limit that is exceeded.
    pub fn check(&self) -> Result<(), OverLimit> {
        match self {
            Self::HasBlobs { digests } => OverLimit::check("digests", digests.len(), MAX_DIGESTS),
            Self::GetSmall { digests } => OverLimit::check("digests", digests.len(), MAX_SMALL_DIGESTS),
            Self::PutSmall { blobs } => {
                OverLimit::check("blobs", blobs.len(), MAX_DIGESTS)?;
                let bytes = blobs.iter().map(|BlobData(bytes)| bytes.len()).sum();
                OverLimit::check("bytes of blobs", bytes, MAX_DATA)
            }
            Self::GetSecrets { names, .. } => OverLimit::check("secrets", names.len(), MAX_SECRETS),
            Self::Enter { order, .. } => order.check(),
            Self::CheckMarker { marker, .. } => {
                OverLimit::check("bytes of path", marker.len(), MAX_MARKER_BYTES)
            }
            Self::Api { head, .. } => {
                check_head(head.method.len() + head.path_and_query.len(), &head.headers)
            }
            Self::GetBlob { .. }
            | Self::PutPart(_)
            | Self::DropPart { .. }
            | Self::CheckBlob { .. }
            | Self::LocateStore
            | Self::Tunnel { .. }
            | Self::ReadLog { .. }
            | Self::CopyLogs
            | Self::Serve { .. }
            | Self::Stacks { .. }
            | Self::StoreSession { .. }
            | Self::Samples => Ok(()),
        }
    }

    /// Groups blobs into `PutSmall` requests. Returns the requests, and the blobs that are too large and need a `PutPart`
    /// each. The small blobs are stored and synced once all requests are answered.
    pub fn put_small(blobs: Vec<Vec<u8>>) -> (Vec<Self>, Vec<Vec<u8>>) {
        let (small, large): (Vec<_>, Vec<_>) = blobs.into_iter().partition(|blob| blob.len() <= MAX_DATA);
        let mut requests = Vec::new();
        let mut batch = Vec::new();
        let mut bytes = 0;
        for blob in small {
            if batch.len() == MAX_DIGESTS || bytes + blob.len() > MAX_DATA {
                requests.push(Self::PutSmall { blobs: std::mem::take(&mut batch) });
                bytes = 0;
            }
            bytes += blob.len();
            batch.push(BlobData(blob));
        }
        if !batch.is_empty() {
            requests.push(Self::PutSmall { blobs: batch });
        }
        (requests, large)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_encoded_as_the_text_that_older_releases_expect() {
        let sent = rmp_serde::to_vec(&BulkRefusal::DiskFull("over quota".into())).unwrap();
        assert_eq!(rmp_serde::from_slice::<String>(&sent).unwrap(), "no space left: over quota");
        let read = |text: &str| rmp_serde::from_slice(&rmp_serde::to_vec(text).unwrap()).unwrap();
        assert!(matches!(read("controller 2: no space left in /data"), BulkRefusal::DiskFull(_)));
        assert!(matches!(read("wrong digest"), BulkRefusal::Other(_)));
    }

    #[test]
    fn blob_data_is_encoded_as_bytes() {
        let data = BlobData(vec![200; 1000]);
        let packed = rmp_serde::to_vec(&data).unwrap();
        assert_eq!(packed.len(), 1003);
        assert_eq!(rmp_serde::from_slice::<BlobData>(&packed).unwrap(), data);
    }

    #[test]
    fn every_message_round_trips() {
        let digest = Digest::of(b"x");
        for request in [
            BulkRequest::HasBlobs { digests: vec![digest; MAX_DIGESTS] },
            BulkRequest::GetBlob { digest, offset: 7 },
            BulkRequest::PutPart(BlobPart::of(digest, 9)),
            BulkRequest::PutSmall { blobs: vec![BlobData(vec![1, 2]), BlobData::default()] },
            BulkRequest::ReadLog { fence: 1 << 60, stream: LogStream::Stderr, offset: 3, follow: true },
            BulkRequest::GetSecrets { fence: 7, names: vec!["token".into()] },
        ] {
            let packed = rmp_serde::to_vec(&request).unwrap();
            assert!(packed.len() < MAX_DATA + 1024);
            assert_eq!(rmp_serde::from_slice::<BulkRequest>(&packed).unwrap(), request);
        }
        for reply in [
            BulkReply::Found { len: 1 },
            BulkReply::Data(BlobData(vec![3; MAX_DATA])),
            BulkReply::Missing,
            BulkReply::MissingBlobs { digests: vec![digest] },
            BulkReply::Stored,
            BulkReply::Resume { offset: 5 },
            BulkReply::Damaged { is_lost: true },
            BulkReply::LogEnd { len: 9, complete: true },
            BulkReply::Refused { reason: BulkRefusal::DiskFull("no space left".into()) },
            BulkReply::Secrets { values: vec![None, Some(SecretText("hunter2".into()))] },
        ] {
            let packed = rmp_serde::to_vec(&reply).unwrap();
            assert!(packed.len() < MAX_DATA + 1024);
            assert_eq!(rmp_serde::from_slice::<BulkReply>(&packed).unwrap(), reply);
        }
    }

    #[test]
    fn debug_output_hides_secrets() {
        let reply = BulkReply::Secrets { values: vec![Some(SecretText("hunter2".into()))] };
        assert!(!format!("{reply:?}").contains("hunter2"));
    }

    #[test]
    fn small_blobs_are_grouped_into_few_requests() {
        let sizes = [0, 1, MAX_DATA, MAX_DATA + 1, 100_000, 100_000, 100_000, 5, 3 * MAX_DATA];
        let mut blobs: Vec<Vec<u8>> = sizes.iter().map(|size| vec![7; *size]).collect();
        blobs.extend(vec![Vec::new(); 2 * MAX_DIGESTS]);
        let (requests, large) = BulkRequest::put_small(blobs);
        assert_eq!(large.iter().map(Vec::len).collect::<Vec<_>>(), [MAX_DATA + 1, 3 * MAX_DATA]);
        let mut carried = 0;
        for request in &requests {
            request.check().unwrap();
            let BulkRequest::PutSmall { blobs } = request else { panic!("{request:?}") };
            carried += blobs.len();
        }
        assert_eq!((carried, requests.len()), (sizes.len() - 2 + 2 * MAX_DIGESTS, 6));
    }

    #[test]
    fn a_request_over_its_limits_is_refused() {
        let digest = Digest::of(b"x");
        for (request, what) in [
            (BulkRequest::HasBlobs { digests: vec![digest; MAX_DIGESTS + 1] }, "4097 digests"),
            (BulkRequest::PutSmall { blobs: vec![BlobData::default(); MAX_DIGESTS + 1] }, "4097 blobs"),
            (
                BulkRequest::PutSmall { blobs: vec![BlobData(vec![0; MAX_DATA]), BlobData(vec![0])] },
                "262145 bytes",
            ),
        ] {
            let error = request.check().unwrap_err().to_string();
            assert!(error.starts_with(what), "{error}");
        }
    }
}
