//! The machine version, which selects the formats and rules that a cluster's state machine follows.
//!
//! The version is part of the replicated state, and a log entry raises it once every controller supports the next
//! version. Controllers can therefore be upgraded one by one, and formats and rules change without downtime. Once the
//! version has been raised, a controller with an older release stops and reports the reason.
//!
//! A cluster works only at [`OLDEST`] or [`NEWEST`]. What needs the latter gets a constant here, which is deleted with its
//! checks after the release. The rules of earlier versions remain only as migrations in the core's `state`, which replay
//! old logs.

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The machine version at which every log begins.
pub const FIRST: u32 = 1;

/// The machine version of the previous release, whose controllers can share a cluster with those of this build. A leader
/// that finds a lower version raises it to this one before it does anything else.
pub const OLDEST: u32 = 7;

/// The highest machine version that this build supports.
pub const NEWEST: u32 = 8;

/// The machine version from which the state records the build tools that runs need and that nodes lack.
#[doc(hidden)]
pub const BUILD_TOOLS: u32 = 8;

/// The machine version that announced ends of VMs, forgotten VMs, renewed images and shortages across families need.
#[doc(hidden)]
pub const VM_LIFECYCLE: u32 = 8;

/// The machine version from which the state records the nodes that cannot confine runs.
#[doc(hidden)]
pub const ISOLATION: u32 = 8;

/// The machine version from which a retry drops a provisional step.
#[doc(hidden)]
pub const PROVISIONAL_STEPS: u32 = 8;

/// The machine version from which a claim is paid when it is made, and moves and rentals store one.
#[doc(hidden)]
pub const PREPAID_CLAIMS: u32 = 8;

/// The machine version from which serverless runs choose among offers, have bounds on their price, and move to cheaper
/// VMs.
#[doc(hidden)]
pub const OFFERS: u32 = 8;

/// The machine version from which `max_monthly_cost` stops runs, and running VMs follow their present price.
#[doc(hidden)]
pub const FIRM_LIMITS: u32 = 8;

/// The machine version from which the records of GPUs say whether their foreign use is small.
#[doc(hidden)]
pub const SMALL_FOREIGN_USE: u32 = 8;

/// The error returned when the cluster's machine version requires a later release than this build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error(
    "the cluster has machine version {version}, and this release supports up to {supports}; install the release of \
     the other controllers, then start this one again; nothing on its disk is lost"
)]
pub struct Unsupported {
    pub version: u32,
    /// The highest version that this build supports.
    pub supports: u32,
}

/// Returns an `Unsupported` error if `version` is higher than `supports`, and `None` otherwise.
#[doc(hidden)]
pub fn beyond(version: u32, supports: u32) -> Option<Unsupported> {
    (version > supports).then_some(Unsupported { version, supports })
}
