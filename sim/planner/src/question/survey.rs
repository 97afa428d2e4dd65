//! Finds out what the jobs would use if there were no limits.

use std::collections::BTreeMap;

use serde::Serialize;
use tidegate_scheduler::limits::agreed;

use super::simulations::{Halt, SearchProgress, SearchWatch};
use super::subject::Subject;
use super::target::{JobsOf, Target};
use crate::cluster::{Fate, SimulationProgress, simulate};
use crate::scenario::Scenario;

/// Jobs that can never start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NeverStart {
    /// The first of them.
    pub job: String,
    pub jobs: u64,
    pub why: String,
}

/// What jobs use without limits.
#[derive(Clone, Debug)]
pub(super) struct Survey {
    /// The most VMs of each pool at one moment.
    pub(super) most_vms: Vec<u32>,
    /// The pools whose nodes can be chosen: those with jobs in question. Machines that are paid for stay as they are,
    /// unless there are no others.
    pub(super) pools: Vec<usize>,
    pub(super) never_start: Vec<NeverStart>,
}

/// Simulates the workload without limits, and marks the jobs that can never start.
pub(super) fn survey(
    subject: &mut Subject<'_>,
    scenario: &Scenario,
    targets: &[Target],
    watch: SearchWatch<'_>,
) -> Result<Survey, Halt> {
    let mut free = Scenario { quotas: Vec::new(), ..scenario.clone() };
    let all_paid = scenario.pools.iter().all(|pool| pool.is_paid);
    for pool in free.pools.iter_mut().filter(|pool| all_paid || !pool.is_paid) {
        if pool.min_nodes == pool.max_nodes {
            pool.min_nodes = 0;
        }
        pool.max_nodes = agreed::INSTANCES;
    }
    let tell = |progress: SimulationProgress| {
        let done = progress.done as f64 / progress.jobs.max(1) as f64;
        // Each further simulation takes about as long; an answer needs some dozens.
        watch(SearchProgress { done, left: 50.0 - done })
    };
    let outcome = simulate(subject.workload, &free, scenario.seeds.first, &tell)?;
    if !outcome.is_complete {
        return Err(Halt::Stopped);
    }
    let mut never: BTreeMap<String, NeverStart> = BTreeMap::new();
    for (number, simulated) in outcome.jobs.iter().enumerate() {
        let Fate::NeverFits(misfit) = simulated.fate else { continue };
        subject.never[number] = true;
        let (job, why) = (subject.workload.jobs[number].name.to_string(), misfit.to_string());
        never.entry(why.clone()).or_insert(NeverStart { job, jobs: 0, why }).jobs += 1;
    }
    let most_vms: Vec<u32> = outcome.pools.iter().map(|pool| pool.most_vms).collect();
    let mut asked = vec![false; scenario.pools.len()];
    for (number, home) in subject.homes.iter().enumerate() {
        asked[*home] |= !subject.leaves_out(number) && is_asked(subject, number, targets);
    }
    let can_change = |pool: &usize| asked[*pool] && (all_paid || !scenario.pools[*pool].is_paid);
    let pools = (0..scenario.pools.len()).filter(can_change).collect();
    Ok(Survey { most_vms, pools, never_start: never.into_values().collect() })
}

/// Whether a target is about this job; all jobs are in question if there is no target.
fn is_asked(subject: &Subject<'_>, number: usize, targets: &[Target]) -> bool {
    let is_about = |target: &Target| match &target.jobs {
        JobsOf::All => true,
        JobsOf::Team(team) => subject.workload.jobs[number].team.as_deref() == Some(team),
        JobsOf::Pool(_) => subject.pool_number(&target.jobs) == Some(subject.homes[number]),
    };
    targets.is_empty() || targets.iter().any(is_about)
}
