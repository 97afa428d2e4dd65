//! Creates the default pools of a new cluster through the HTTP API.

use super::supervisor::{Supervisor, call_blocking};
use crate::server_errors::from_server;
use serde_json::{Value, json};
use tidegate_api::PoolView;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::table::mib;
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::state::pools::THIS_MACHINE;
use tidegate_server::default_pool;
use tidegate_server::machine_pool::{self, ExistingMachinePool};

/// Creates the pool `default` if there are no pools, and updates the machine's pool to match the machine. Returns a
/// description of the pools.
pub(super) async fn ensure(supervisor: &Supervisor) -> Result<String, CliError> {
    let catalogue = supervisor.config.catalogue().map_err(from_server)?;
    let mut pools = pools(supervisor).await?;
    if pools.is_empty() {
        let (size, nodes) = default_pool::first_nodes(&catalogue).map_err(from_server)?;
        pools.push(create(supervisor, default_pool::NAME, new_file(&size.name, nodes)).await?);
    }
    let name = if machine_as_default(&pools).is_some() { default_pool::NAME } else { THIS_MACHINE };
    if let Ok(size) = catalogue.find(THIS_MACHINE)
        && let Some(pool) = find(&pools, name).filter(|pool| pool.size == THIS_MACHINE)
    {
        let existing = to_existing(pool);
        let file = pool.file();
        let delete =
            async || call_blocking(supervisor.client(), move |client| client.delete_pool(name, false)).await;
        let create = async || {
            pools.retain(|pool| pool.name != name);
            create(supervisor, name, file).await.map(|pool| pools.push(pool))
        };
        machine_pool::update(&size.capacity, existing, delete, create).await.into_iter().for_each(note);
    }
    if let Some(pool) = machine_as_default(&pools) {
        return Ok(machine_pool::describe_as_default(&capacity(pool)));
    }
    let default = find(&pools, default_pool::NAME).map(describe);
    let default = default.unwrap_or_else(|| "see `tidegate pool list`".to_owned());
    let machine = find(&pools, THIS_MACHINE).map(|pool| machine_pool::describe(&capacity(pool)));
    Ok([default].into_iter().chain(machine).collect::<Vec<_>>().join("\n"))
}

fn machine_as_default(pools: &[PoolView]) -> Option<&PoolView> {
    find(pools, default_pool::NAME).filter(|pool| pool.size == THIS_MACHINE)
}

fn to_existing(pool: &PoolView) -> ExistingMachinePool {
    let nodes = &pool.nodes;
    let nodes = nodes.running + nodes.idle + nodes.coming + nodes.leaving + nodes.unusable + nodes.drained;
    ExistingMachinePool { capacity: capacity(pool), is_used: nodes > 0 || pool.open_runs > 0 }
}

async fn pools(supervisor: &Supervisor) -> Result<Vec<PoolView>, CliError> {
    Ok(call_blocking(supervisor.client(), |client| client.pools()).await?.items)
}

fn find<'a>(pools: &'a [PoolView], name: &str) -> Option<&'a PoolView> {
    pools.iter().find(|pool| pool.name == name && !pool.deleting)
}

fn new_file(size: &str, max_instances: u32) -> Value {
    json!({
        "size": size,
        "min_instances": 0,
        "max_instances": max_instances,
        "idle_time_before_scale_down": default_pool::IDLE.0 / 1000,
    })
}

async fn create(supervisor: &Supervisor, name: &'static str, file: Value) -> Result<PoolView, CliError> {
    call_blocking(supervisor.client(), move |client| client.apply_pool(name, &file)).await
}

fn capacity(pool: &PoolView) -> Resources {
    Resources { vcpu: pool.vcpu, memory_mib: pool.memory_mib, gpu_milli: (pool.gpus * 1000.0).round() as u32 }
}

fn describe(pool: &PoolView) -> String {
    format!(
        "{}: {} ({} vCPU, {}), {} to {} nodes",
        pool.name,
        pool.size,
        pool.vcpu,
        mib(pool.memory_mib),
        pool.min_instances,
        pool.max_instances
    )
}
