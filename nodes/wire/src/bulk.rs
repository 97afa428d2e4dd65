//! Requests for blobs and logs, on bulk streams between nodes and controllers.
//!
//! One stream carries one request and its reply. Bytes are sent in pieces of at most [`MAX_DATA`], so that frames stay small
//! for large blobs.
//!
//! | request | then sent | answer |
//! |---|---|---|
//! | `HasBlobs` | | `MissingBlobs` or `Refused` |
//! | `GetBlob` | | `Found`, then `Data` until `len - offset` bytes are there; or `Missing`, `Damaged` or `Refused` |
//! | `PutBlob` | [`BlobData`] until `len` bytes are there | `Stored` or `Refused`, the latter at any time |
//! | `PutPart` | after `Resume`, [`BlobData`] from there on | `Resume`, then `Stored`; that or `Refused` at any time |
//! | `DropPart` | | `Missing` or `Refused` |
//! | `CheckBlob` | | `Stored` if the blob is whole, else `Missing`; or `Refused` |
//! | `LocateStore` | | `Store` or `Refused` |
//! | `PutSmall` | | `Stored` or `Refused` |
//! | `ReadLog` | | `Data`…, then `LogEnd`; or `Missing`, or `Refused` |
//! | `Stacks` | | as for `ReadLog`; the bytes are a [`StackDump`](crate::stacks::StackDump) |
//! | `GetSecrets` | | `Secrets` or `Refused` |
//! | `Enter` | as [`enter`](crate::enter) says | as there |
//! | `Serve` | as [`serve`](crate::serve) says | as there |
//! | `CopyLogs` | as [`log_copy`](crate::log_copy) says | as there |
//! | `Samples` | | as [`usage`](crate::usage) says |
//! | `Api` | as for [`PeerRequest::Http`](crate::peer::PeerRequest::Http) | as there |
//!
//! A failure after `Found` is a `Refused` in place of the next `Data`.

use serde::{Deserialize, Serialize};

use crate::Digest;
use crate::enter::EnterOrder;
pub use crate::payload::{BlobData, OverLimit};
use crate::peer::{HttpRequest, check_head};

/// The most bytes in one piece, and in all blobs of one `PutSmall` together.
pub const MAX_DATA: usize = 256 << 10;

/// The most digests in one `HasBlobs`, and the most blobs in one `PutSmall`.
pub const MAX_DIGESTS: usize = 4096;

/// The most secrets in one `GetSecrets`.
pub const MAX_SECRETS: usize = 256;

/// A name in `GetSecrets` for the key that the members of the attempt's gang share. No secret of a workspace can have it, so
/// controllers of 0037fe1 answer that there is no such secret.
pub const GANG_KEY: &str = "/gang";

/// In `GetSecrets`, this and the address of a shell's encrypted variables ask for them as a JSON object.
pub const SHELL_PREFIX: &str = "/shell/";
/// The most bytes of that object.
pub const MAX_SHELL_BYTES: usize = 250_000;

/// From this protocol version of a link on, its controller reads [`BulkRequest::Api`].
pub const API_PROTOCOL: u32 = 6;

/// From this protocol version of a link on, a controller reads `PutPart`, `DropPart`, `CheckBlob` and `LocateStore`. It then
/// sends large blobs unchecked, because their receiver reports damage.
pub const PARTS_PROTOCOL: u32 = 7;

/// A blob that may arrive in several transfers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobPart {
    /// Transfers with the same name have the same content, and continue each other.
    pub name: Digest,
    /// The size of the whole blob in bytes.
    pub len: u64,
    /// `None` while the sender is still computing it. The bytes then wait for a transfer that has it.
    pub digest: Option<Digest>,
}

impl BlobPart {
    /// The part that is named by its blob.
    pub fn of(digest: Digest, len: u64) -> Self {
        Self { name: digest, len, digest: Some(digest) }
    }
}

/// Where a controller has its blobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreLocation {
    pub folder: String,
    /// Tells this folder from one with the same path on another machine.
    pub identity: Digest,
    /// The bytes that must stay free on its disk.
    pub keep_free: u64,
}

/// One of the logs of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogStream {
    Stdout,
    Stderr,
    /// No output, but the order in which the two were printed: a line with the lengths of both logs for each time that
    /// stdout went on after stderr. Agents of the releases do not know it.
    Order,
}

/// A request. It is the first message of its stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BulkRequest {
    /// Asks which of these blobs the receiver lacks.
    HasBlobs {
        /// At most [`MAX_DIGESTS`].
        digests: Vec<Digest>,
    },
    /// Asks for a blob.
    GetBlob {
        digest: Digest,
        /// The first byte to send. A broken transfer continues where it stopped.
        offset: u64,
    },
    /// Stores a blob. Its bytes follow.
    PutBlob {
        /// The blob's digest. The receiver refuses bytes that do not match.
        digest: Digest,
        /// The blob's size in bytes.
        len: u64,
    },
    /// Stores several small blobs.
    PutSmall { blobs: Vec<BlobData> },
    /// Asks for the log of an attempt.
    ReadLog {
        /// The attempt's fencing number.
        fence: u64,
        stream: LogStream,
        /// The first byte to send.
        offset: u64,
        /// Whether to send new output as it appears, until the attempt ends.
        follow: bool,
    },
    /// Asks for the values of secrets that an attempt on the asking node needs.
    GetSecrets {
        /// The attempt's fencing number.
        fence: u64,
        /// At most [`MAX_SECRETS`].
        names: Vec<String>,
    },
    /// Starts a command inside a running attempt.
    Enter {
        /// The attempt's fencing number.
        fence: u64,
        order: EnterOrder,
    },
    /// Asks a node for the logs of all its attempts, as they grow.
    CopyLogs,
    /// Asks a node for what it and its attempts use, again and again.
    Samples,
    /// Passes on a request that an attempt on the asking node has sent to the REST API.
    Api {
        /// The attempt's fencing number. Its agent has checked the token.
        fence: u64,
        head: HttpRequest,
    },
    /// Reaches the instance of a deployment that an attempt is.
    Serve {
        /// The attempt's fencing number.
        fence: u64,
    },
    /// Stores a blob like `PutBlob`, but continues where an earlier transfer stopped.
    PutPart(BlobPart),
    /// Removes the bytes of a part that will not be completed.
    DropPart { name: Digest },
    /// Says that a blob has arrived damaged. The receiver checks its own copy, and quarantines a damaged one.
    CheckBlob { digest: Digest },
    /// Asks where the receiver's blobs are, for a node on the same machine.
    LocateStore,
    /// Asks for the Python stacks of an attempt.
    Stacks {
        /// The attempt's fencing number.
        fence: u64,
        /// Whether to send those of its last stall, rather than read them now.
        of_stall: bool,
    },
}

/// A reply to a [`BulkRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BulkReply {
    /// The receiver has the blob. Its bytes follow.
    Found {
        /// The size of the whole blob in bytes, for every requested offset.
        len: u64,
    },
    Data(BlobData),
    /// The receiver has no such blob, attempt or log.
    Missing,
    /// The blobs that the receiver lacks, in the order of the request.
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
    /// The values in the order of the request; `None` for a secret that does not exist.
    Secrets {
        values: Vec<Option<SecretText>>,
    },
    /// The receiver has this many bytes of the part, and waits for the rest.
    Resume {
        offset: u64,
    },
    Store(StoreLocation),
    /// The receiver's copy of the blob is damaged, and it has found no other. Only sent to nodes, from [`PARTS_PROTOCOL`] on.
    Damaged {
        /// Whether all controllers were asked, so that a retry would not help.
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

/// Why a bulk request was refused, with a text for people.
///
/// Only the text travels, because older releases expect nothing else. They know a full disk by its words, so the two
/// conversions here write and read those words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(from = "String", into = "String")]
pub enum BulkRefusal {
    /// A retry can succeed once there is space.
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
            Self::PutSmall { blobs } => {
                OverLimit::check("blobs", blobs.len(), MAX_DIGESTS)?;
                let bytes = blobs.iter().map(|BlobData(bytes)| bytes.len()).sum();
                OverLimit::check("bytes of blobs", bytes, MAX_DATA)
            }
            Self::GetSecrets { names, .. } => OverLimit::check("secrets", names.len(), MAX_SECRETS),
            Self::Enter { order, .. } => order.check(),
            Self::Api { head, .. } => {
                check_head(head.method.len() + head.path_and_query.len(), &head.headers)
            }
            Self::GetBlob { .. }
            | Self::PutBlob { .. }
            | Self::PutPart(_)
            | Self::DropPart { .. }
            | Self::CheckBlob { .. }
            | Self::LocateStore
            | Self::ReadLog { .. }
            | Self::CopyLogs
            | Self::Serve { .. }
            | Self::Stacks { .. }
            | Self::Samples => Ok(()),
        }
    }

    /// Groups blobs into `PutSmall` requests. Returns the requests, and the blobs that are too large and need a `PutBlob`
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
    fn a_refusal_travels_as_the_text_that_older_releases_know() {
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
    fn every_message_decodes_to_itself() {
        let digest = Digest::of(b"x");
        for request in [
            BulkRequest::HasBlobs { digests: vec![digest; MAX_DIGESTS] },
            BulkRequest::GetBlob { digest, offset: 7 },
            BulkRequest::PutBlob { digest, len: u64::MAX },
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
