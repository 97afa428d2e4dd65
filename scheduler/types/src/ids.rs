//! Identifiers. `State::apply` assigns the replicated numbers from its own counters, so all replicas agree.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The workspace that every cluster has.
pub const DEFAULT_WORKSPACE: &str = "default";
/// The name prefix of serverless pools, which are created automatically for runs that name no pool.
pub const SERVERLESS: &str = "serverless-";
/// The name of the pool that takes runs that name no pool.
pub const DEFAULT_POOL: &str = "default";
/// The name or alias of the pool that represents the machine of `tidegate up`, and the name of its VM size. Another
/// node of this size offers the same cores, memory and GPUs again.
pub const THIS_MACHINE: &str = "this-machine";

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[$doc])*
        ///
        /// Written as a letter and the number, such as `n7`.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

id!(
    /// The numeric id of a workspace.
    WorkspaceId(u32),
    "w"
);
id!(
    /// The numeric id of a pool.
    PoolId(u32),
    "p"
);
id!(
    /// The numeric id of an offer, which is a VM size in one tier of one region.
    OfferId(u32),
    "o"
);
id!(
    /// The numeric id of a node. Ids are never reused.
    NodeId(u64),
    "n"
);
id!(
    /// The numeric id of a run. Ids are assigned in order of submission, and all elements of an array share one.
    RunId(u64),
    "r"
);
id!(
    /// Identifies a client that waits for a response from this process. Tokens are never replicated.
    ClientToken(u64),
    "t"
);
id!(
    /// The numeric id of a controller. Ids are never reused.
    ControllerId(u64),
    "c"
);

impl PoolId {
    /// The placeholder pool of runs that are never placed. No real pool has this id.
    pub const NONE: PoolId = PoolId(0);
}

impl NodeId {
    /// The placeholder node that history records for a result that no attempt has produced. No real node has this id.
    pub const NONE: NodeId = NodeId(0);
}

/// The fencing number of an attempt: the index of the log entry that created it, and its position in that entry.
/// Later attempts always have higher numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Fence(pub u64);

impl Fence {
    /// The maximum number of attempts that one entry may create. With more, its fences would overlap those of the next
    /// entry.
    pub const POSITIONS: usize = 1 << 16;

    /// Creates the fencing number for the attempt at `position` in the log entry at `index`.
    #[inline]
    pub fn new(index: u64, position: usize) -> Fence {
        debug_assert!(position < Fence::POSITIONS);
        Fence((index << 16) | position as u64)
    }

    /// Returns the index of the log entry that created the attempt.
    #[inline]
    pub fn index(self) -> u64 {
        self.0 >> 16
    }
}

impl fmt::Debug for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "f{}.{}", self.0 >> 16, self.0 & 0xffff)
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// One element of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Slot {
    pub run: RunId,
    /// The index of the element, counted from 0. It is always 0 for a run that is not an array.
    pub element: u32,
}

/// An idempotency key, chosen by a client for one request that changes the state. Repeating the request with the same
/// key returns the same response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestKey(#[serde(with = "serde_bytes")] pub [u8; 16]);

/// SHA-256 of a run's body or of a blob, computed and checked by the driver.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ContentId(#[serde(with = "serde_bytes")] pub [u8; 32]);

impl fmt::Display for ContentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ContentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..4].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The [`fnv1a`] hash of no bytes.
#[doc(hidden)]
pub const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;

/// Adds bytes to a 64-bit FNV-1a hash. Such hashes are stored and compared between replicas, so this must never change.
#[doc(hidden)]
#[inline]
pub fn fnv1a(hash: u64, bytes: &[u8]) -> u64 {
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
}
