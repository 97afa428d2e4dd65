//! Tracks which controllers have free disk space.

use crate::time::Millis;
use std::collections::BTreeSet;

/// The controllers with free disk space, as reported since this controller became the leader.
#[derive(Default)]
pub(super) struct DiskSpaceReports {
    pub(super) with_space: BTreeSet<u64>,
    pub(super) next_transfer: Millis,
    /// Whether an entry must be proposed even without a command, to test whether this controller's disk is writable.
    pub(super) needs_probe: bool,
}
