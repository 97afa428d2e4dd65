//! Explains that a pool rents no VM because its quota is kept for a gang of another pool.

use crate::forecast::blocker::Blocker;
use crate::forecast::fork::IndexedFork;
use crate::ids::RunId;
use crate::plan::KeptQuota;
use crate::state::runs::Run;
use std::fmt;

/// Names the gang whose quota keeps the run `id` from the `shortfall` of nodes that it needs.
pub(super) fn find_kept_quota(
    present: &IndexedFork,
    id: RunId,
    run: &Run,
    shortfall: u64,
) -> Option<Blocker> {
    let input = present.fork.plan_input();
    let kept = KeptQuota::find(&input, &present.index, run.pool)?;
    if kept.count_nodes_for(id, run) >= shortfall {
        return None;
    }

    let gang = input.state.run(kept.find_keeper(id, run)?)?;
    let pool = input.state.pool(gang.pool)?.settings.name.clone();
    Some(Blocker::VmQuotaKept { pool, run: gang.name.to_string() })
}

pub(in crate::forecast) fn write_kept_quota(
    f: &mut fmt::Formatter<'_>,
    pool: &str,
    run: &str,
) -> fmt::Result {
    write!(f, "the free quota of its VMs is kept for run {run}, which is next in pool {pool}")
}
