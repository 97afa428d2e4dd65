//! Creates and describes pools whose nodes are machines that join.

use super::sizes::find_catalogue_size;
use crate::app::App;
use crate::problem::ApiError;
use serde_json::Value;
use tidegate_controller::{MachineSettings, ProviderSettings};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{ClientCommand, PoolSettings};
use tidegate_scheduler::resources::{Resources, VmSize};
use tidegate_spec::{MachinePool, PoolSpec};

/// Builds the command that creates or changes a pool of machines. If `spec` does not state what a node offers, an
/// existing pool keeps its node size, and a new pool takes each machine as one node with all that it has.
pub(super) async fn build_command(
    app: &App,
    workspace: String,
    spec: &PoolSpec,
    machines: &MachinePool,
) -> Result<ClientCommand, ApiError> {
    let of = workspace.clone();
    let name = spec.name.clone();
    let known = app.read(move |core| find_known_size(core.state(), &of, &name)).await?;
    let size = match (&machines.node, &spec.size) {
        (Some(node), _) => own_size(
            &spec.name,
            Resources {
                vcpu: node.cpus,
                memory_mib: node.memory.mib(),
                gpu_milli: node.gpus.saturating_mul(1000),
            },
        ),
        // The price of a user's own machine is unknown.
        (None, Some(_)) => VmSize { hourly_price_micros: 0, ..find_catalogue_size(app, spec)? },
        (None, None) => known.clone().unwrap_or_else(|| own_size(&spec.name, Resources::default())),
    };
    // Keep the stored size if the capacity is the same, because a pool that was created for its first machine names its
    // size differently.
    let size = known.filter(|known| known.capacity == size.capacity).unwrap_or(size);
    let MachinePool { setup, conda, containers, .. } = machines.clone();
    let provider = MachineSettings {
        setup,
        conda,
        containers,
        accelerator: super::accelerators::stored_accelerator(spec),
        mounts: spec.stored_mounts(),
        checkpoint_store: spec.checkpoint_store().map(str::to_owned),
        shared_directories: spec.shared_directories().to_vec(),
        ..MachineSettings::default()
    }
    .to_json();
    let settings = PoolSettings::new(spec.name.clone(), size, 0)
        .with_workspace(workspace)
        .with_team(spec.team().map(str::to_owned))
        .with_order(spec.order())
        .with_policy(spec.policy().clone())
        .with_provider(provider);
    Ok(ClientCommand::ApplyMachinePool(Box::new(settings)))
}

/// Returns a size with `capacity` that is named after `pool`, as the scheduler creates it for the first machine.
fn own_size(pool: &str, capacity: Resources) -> VmSize {
    VmSize { name: pool.to_owned(), family: pool.to_owned(), capacity, hourly_price_micros: 0 }
}

/// Returns the node size of an existing pool of machines, or `None` if `pool` is not one. For a pool of unequal
/// machines, the size has no capacity.
fn find_known_size(state: &State, workspace: &str, pool: &str) -> Option<VmSize> {
    let (id, pool) = state.find_pool(state.workspace(workspace)?, pool)?;
    let size = &pool.settings.size;
    let capacity = if pool.is_unequal() { Resources::default() } else { size.capacity };
    state.machines().has_pool(id).then(|| VmSize { capacity, ..size.clone() })
}

/// Fails if `settings`, which describe a pool of VMs, name an existing pool of machines.
pub(super) fn refuse_for_machines(state: &State, settings: &PoolSettings) -> Result<(), ApiError> {
    if find_known_size(state, &settings.workspace, &settings.name).is_none() {
        return Ok(());
    }
    let detail = format!(
        "the nodes of pool {} are machines that joined; add `provider: static` to `tidegate`, or choose another name",
        settings.name
    );
    Err(ApiError::new(422, "bad-pool", "The pool is invalid", detail).at("tidegate.provider"))
}

/// Returns the agent `settings` for the machines of `pool`. The pool's file can turn the building of environments on or
/// off.
pub(crate) fn agent_settings(mut settings: Value, pool: &ProviderSettings) -> Value {
    let (conda, containers) = pool.preparation();
    for (key, choice) in [("conda", conda), ("containers", containers)] {
        if let (Some(choice), Some(table)) =
            (choice, settings.get_mut("preparation").and_then(Value::as_object_mut))
        {
            table.insert(key.to_owned(), choice.into());
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tidegate_reconcile::capacity::pools::describe_machines;
    use tidegate_scheduler::command::{Command, Entry};
    use tidegate_scheduler::time::{Millis, WallMicros};

    #[test]
    fn a_static_pool_cannot_become_another_kind_of_pool() {
        let capacity = Resources { vcpu: 8, memory_mib: 32_768, gpu_milli: 1000 };
        let settings = PoolSettings::new("lab", own_size("lab", capacity), 0);
        let command = ClientCommand::ApplyMachinePool(Box::new(settings.clone()));
        let commands = vec![Command::Client { key: None, command }];
        let mut state = State::new();
        state.apply(1, &Entry { now: Millis(0), wall: WallMicros(0), commands });
        assert_eq!(find_known_size(&state, "default", "lab"), Some(settings.size.clone()));
        assert_eq!(find_known_size(&state, "default", "other"), None);
        let refused = refuse_for_machines(&state, &settings).unwrap_err().to_string();
        assert!(refused.contains("`provider: static`"), "{refused}");
        assert!(refuse_for_machines(&State::new(), &settings).is_ok());
    }

    #[test]
    fn a_setup_command_is_shown_as_in_a_pool_file() {
        assert_eq!(describe_machines(MachineSettings::default()), json!({"provider": "static"}));
        let stored = MachineSettings { setup: Some("make".into()), ..MachineSettings::default() };
        assert_eq!(describe_machines(stored), json!({"provider": "static", "setup": "make"}));
    }

    #[test]
    fn a_static_pool_can_enable_or_disable_environments() {
        let stored = MachineSettings { conda: Some(false), ..MachineSettings::default() };
        let all = json!({"log_limit_mib": 1, "preparation": {"conda": true, "containers": true}});
        let changed = json!({"log_limit_mib": 1, "preparation": {"conda": false, "containers": true}});
        assert_eq!(agent_settings(all.clone(), &ProviderSettings::Machines(stored.clone())), changed);
        assert_eq!(agent_settings(all.clone(), &ProviderSettings::Machines(MachineSettings::default())), all);
        assert_eq!(describe_machines(stored), json!({"provider": "static", "conda": false}));
    }
}
