//! Adds servers of a named kind to a pool of machines.

use tidegate_scheduler::gpu_model::{self, GpuMatch};
use tidegate_scheduler::state::pools::THIS_MACHINE;

use super::forms::ServerChange;
use super::reply::{Inquiry, QuestionFailure};
use crate::cluster::SimulationError;
use crate::scenario::{Commitment, CommitmentKind, PlannedMachine, PlannedPool, Scenario};

/// A scenario to which servers were added.
pub(super) struct AddedServers {
    pub(super) scenario: Scenario,
    /// The index of the pool that the servers joined.
    pub(super) pool: usize,
    /// A sentence that describes the resources of each server.
    pub(super) note: String,
    /// A sentence about the runs that cannot use the servers because of their GPU model, if there are any.
    pub(super) caveat: Option<String>,
}

pub(super) fn add_servers(
    change: &ServerChange,
    inquiry: &Inquiry<'_>,
) -> Result<AddedServers, QuestionFailure> {
    let today = inquiry.scenario;
    let number = find_own_pool(change, today)?;
    let offer = inquiry.new_server.ok_or_else(|| QuestionFailure::UnknownServer(change.kind.clone()))?;
    let mut scenario = today.clone();
    let server = PlannedMachine::of_size(scenario.add_size(offer.size.clone()));
    let note = format!(
        "Each new server has {}, and runs are taken to be as fast on it. `own:MODEL:GPUS:CPUS:MEMORY` gives other amounts.",
        offer.size.capacity
    );
    let workload = inquiry.jobs.for_seed(today.seeds.first)?;
    // A job whose model the pool lacks runs on any GPU.
    let present = today.list_gpu_kinds(&today.pools[number]);
    let is_excluded = |model: &&str| {
        offer.size.matches(Some(model)) == GpuMatch::Other
            && present.iter().any(|gpu| gpu_model::compare(model, &gpu.model) > GpuMatch::Other)
    };
    let excluded =
        workload.jobs.iter().filter_map(|job| job.find_requested_model()).filter(is_excluded).count();
    let caveat = (excluded > 0).then(|| {
        format!(
            "{excluded} of {} runs are tied to another GPU model, so they cannot use a server {}.",
            workload.jobs.len(),
            offer.size.name
        )
    });
    let machines = today.list_machines(&today.pools[number]).into_iter().map(|(machine, _)| machine);
    let machines = machines.chain(vec![server; change.count as usize]).collect();
    scenario.set_machines(number, machines);
    // Only the existing machines are already paid for. The price of the new machines is averaged over the whole pool.
    let pool = &mut scenario.pools[number];
    let hourly = offer.owned.map(|price| price * u64::from(change.count) / u64::from(pool.max_nodes));
    pool.commitment = Some(Commitment { kind: CommitmentKind::Owned, hourly });
    scenario.check().map_err(SimulationError::from)?;
    Ok(AddedServers { scenario, pool: number, note, caveat })
}

/// Returns whether a server can join `pool`.
pub(super) fn is_own(pool: &PlannedPool) -> bool {
    pool.is_paid && pool.size != THIS_MACHINE
}

/// Returns the index of the pool of machines that the servers of `change` join.
fn find_own_pool(change: &ServerChange, scenario: &Scenario) -> Result<usize, QuestionFailure> {
    let own: Vec<(usize, &PlannedPool)> =
        scenario.pools.iter().enumerate().filter(|(_, pool)| is_own(pool)).collect();
    let known = || own.iter().map(|(_, pool)| &*pool.name).collect::<Vec<_>>().join(", ");
    match (&change.pool, own.as_slice()) {
        (_, []) => Err(QuestionFailure::NoOwnPool),
        (None, [(number, _)]) => Ok(*number),
        (None, _) => Err(QuestionFailure::WhichPool { known: known() }),
        (Some(name), _) => {
            let named = own.iter().find(|(_, pool)| pool.name == *name).map(|(number, _)| *number);
            named.ok_or_else(|| QuestionFailure::Unknown {
                what: "pool of machines",
                name: name.clone(),
                known: known(),
            })
        }
    }
}
