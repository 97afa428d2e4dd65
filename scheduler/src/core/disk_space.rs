//! Which controllers have free disk space.

use crate::time::Millis;
use std::collections::BTreeSet;

/// Controllers with free disk space, as reported since this controller leads.
#[derive(Default)]
pub(super) struct DiskSpaceReports {
    pub(super) with_space: BTreeSet<u64>,
    pub(super) next_transfer: Millis,
    /// An entry is due even without a command, to find out whether this disk can write.
    pub(super) needs_probe: bool,
}
