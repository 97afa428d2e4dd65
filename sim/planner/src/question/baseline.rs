//! Finds out what the jobs would use if there were no limits.

use std::collections::BTreeMap;

use serde::Serialize;

use super::demand::PoolDemand;
use super::effort::{Halt, SearchEffort};
use super::reply::Inquiry;
use super::subject::Subject;
use super::target::{JobsOf, Target};
use crate::cluster::{SimulationProgress, simulate};
use crate::scenario::{Commitment, CommitmentKind, PlannedPool};

/// A group of jobs that can never start, all for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NeverStart {
    /// The name of the first job in the group.
    pub job: String,
    pub jobs: u64,
    pub why: String,
}

/// The resources that the jobs use if there are no limits.
#[derive(Clone, Debug)]
pub(super) struct UnlimitedBaseline {
    /// The peak number of VMs in each pool.
    pub(super) max_vms: Vec<u32>,
    /// The weekly cost without limits, in dollars, or `None` if a price is unknown.
    pub(super) cost: Option<f64>,
    pub(super) demands: Vec<PoolDemand>,
    /// The cost of reserving or owning a node of each pool, or `None` for a pool without such a price.
    pub(super) commitments: Vec<Option<Commitment>>,
    /// The indices of the pools whose number of nodes the search may choose.
    pub(super) pools: Vec<usize>,
}

/// Simulates the workload without limits.
pub(super) fn measure_baseline(
    subject: &Subject<'_>,
    inquiry: &Inquiry<'_>,
    targets: &[Target],
    effort: &SearchEffort<'_>,
) -> Result<UnlimitedBaseline, Halt> {
    let free = &subject.free;
    let report = effort.begin(1)?;
    let watch = |progress: SimulationProgress| report(progress.done as f64 / progress.jobs.max(1) as f64);
    let outcome = simulate(subject.workload, free, free.seeds.first, &watch)?;
    if !outcome.is_complete {
        return Err(Halt::Stopped);
    }
    let commitment = |pool: &PlannedPool| match inquiry.offer(&pool.size)? {
        offer if pool.is_paid => {
            offer.owned.map(|price| Commitment { kind: CommitmentKind::Owned, hourly: Some(price) })
        }
        offer => offer.commitment(),
    };
    Ok(UnlimitedBaseline {
        max_vms: outcome.pools.iter().map(|pool| pool.max_vms).collect(),
        cost: outcome.cost().ok().map(|cost| cost.total() as f64 / 1e6 / subject.weeks),
        demands: (0..free.pools.len()).map(|pool| PoolDemand::of(subject, pool)).collect(),
        commitments: free.pools.iter().map(commitment).collect(),
        pools: pools_in_question(subject, targets),
    })
}

/// Returns the indices of the resizable pools that have jobs to which `targets` apply.
pub(super) fn pools_in_question(subject: &Subject<'_>, targets: &[Target]) -> Vec<usize> {
    let mut pools = pools_with_jobs(subject, targets);
    pools.retain(|pool| subject.free.can_resize(&subject.free.pools[*pool]));
    pools
}

/// Returns the indices of the pools that have jobs to which `targets` apply.
pub(super) fn pools_with_jobs(subject: &Subject<'_>, targets: &[Target]) -> Vec<usize> {
    let pools = &subject.free.pools;
    let mut targeted = vec![false; pools.len()];
    for (number, home) in subject.homes.iter().enumerate() {
        targeted[*home] |= !subject.leaves_out(number) && is_targeted(subject, number, targets);
    }
    (0..pools.len()).filter(|pool| targeted[*pool]).collect()
}

/// Returns the jobs that can never start, grouped by reason.
pub(super) fn never_start(subject: &Subject<'_>) -> Vec<NeverStart> {
    let mut never: BTreeMap<String, NeverStart> = BTreeMap::new();
    for (job, misfit) in subject.workload.jobs.iter().zip(&subject.never) {
        let Some(why) = misfit.map(|misfit| misfit.to_string()) else { continue };
        never.entry(why.clone()).or_insert(NeverStart { job: job.name.to_string(), jobs: 0, why }).jobs += 1;
    }
    never.into_values().collect()
}

/// Returns `true` if one of `targets` applies to job `number`, or if `targets` is empty.
fn is_targeted(subject: &Subject<'_>, number: usize, targets: &[Target]) -> bool {
    let is_about = |target: &Target| match &target.jobs {
        JobsOf::All => true,
        JobsOf::Team(team) => subject.workload.jobs[number].team.as_deref() == Some(team),
        JobsOf::Pool(_) => subject.pool_number(&target.jobs) == Some(subject.homes[number]),
    };
    targets.is_empty() || targets.iter().any(is_about)
}
