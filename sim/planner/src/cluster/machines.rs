//! Joins the listed machines of a pool to the simulated cluster.

use tidegate_scheduler::command::{ClientCommand, Command, Observation};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::machine::{Admits, JoinToken, JoiningMachine, Labels};
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::time::WallMicros;
use tidegate_scheduler::{Refusal, State};

use super::ledger::pool_name;
use super::set_up::{apply, execute};
use crate::scenario::{PlannedGpu, Scenario};

/// Joins the machines of pool `number` to the cluster and reports their GPUs. The machines' agents are not attached
/// yet.
pub(super) fn join_machines(
    state: &mut State,
    scenario: &Scenario,
    number: usize,
    wall: WallMicros,
) -> Result<(), Refusal> {
    let pool = &scenario.pools[number];
    // All pools can use the same token ID, because each pool uses up its token before the next pool adds one.
    let id = ContentId([1; 32]);
    let admits =
        Admits::Workers { workspace: DEFAULT_WORKSPACE.to_owned(), pool: pool_name(number), node: None };
    let token = JoinToken { admits, expires: WallMicros(u64::MAX), uses: pool.max_nodes };
    execute(state, wall, ClientCommand::AddJoinToken { id, token })?;
    for (at, (machine, size)) in scenario.list_machines(pool).into_iter().enumerate() {
        let mut key = ContentId([0; 32]);
        key.0[..16].copy_from_slice([number as u64, at as u64].map(u64::to_le_bytes).as_flattened());
        let name = machine.name.clone().unwrap_or_else(|| format!("{}-unnamed-{at}", pool_name(number)));
        let joining = JoiningMachine { token: id, name, key, capacity: size.capacity, labels: Labels::new() };
        execute(state, wall, ClientCommand::JoinMachine(Box::new(joining)))?;
        for node in state.machines().nodes_with_key(key) {
            let records = machine.list_gpus(size).iter().map(PlannedGpu::to_record).collect();
            apply(state, wall, vec![Command::Observed(Observation::GpusReported { node, records })]);
        }
    }
    Ok(())
}
