//! Sends runs that name an amount of resources to the machine of `tidegate up`.

use tidegate_controller::{Controller, Stopping};
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::pools::{Pool, THIS_MACHINE};
use tidegate_scheduler::{Core, State};

/// Chooses the pool `this-machine`, if there is one, for a run that names `cpus`, `memory` or `gpus`, but no pool, VM
/// size or tier.
pub(crate) async fn choose_this_machine(
    controller: &Controller,
    submit: &mut Submit,
) -> Result<(), Stopping> {
    if submit.pool.is_some() || submit.scheduling.serverless.is_some() {
        return Ok(());
    }
    let members = if submit.scheduling.gang.is_some() { u64::from(submit.count) } else { 1 };
    let (workspace, need) = (submit.workspace.clone(), submit.need);
    let choose = move |core: &Core| match need {
        Need::Part(part) => {
            is_for_this_machine(core.state(), &workspace, &part, members).then(|| THIS_MACHINE.to_owned())
        }
        Need::WholeNode => in_place_of_this_machine(core.state(), &workspace),
    };
    submit.pool = controller.read(choose).await?;
    Ok(())
}

/// The oldest other pool, if the core would take `this-machine` as the default pool because `default` was deleted.
fn in_place_of_this_machine(state: &State, workspace: &str) -> Option<String> {
    let workspace = state.workspace(workspace)?;
    state.default_pool(workspace).filter(|(_, pool)| pool.is_this_machine())?;
    let is_open = |pool: &Pool| {
        pool.workspace == workspace && !pool.deleting && !pool.is_serverless() && !pool.is_this_machine()
    };
    state.pools().map(|(_, pool)| pool).find(|pool| is_open(pool)).map(|pool| pool.settings.name.clone())
}

/// Whether there is such a pool, and the default pool is not the only one that can ever hold the run: its nodes may offer
/// more than the machine has, and runs have always started there.
fn is_for_this_machine(state: &State, workspace: &str, part: &Resources, members: u64) -> bool {
    let Some(workspace) = state.workspace(workspace) else { return false };
    let holds = |pool: &Pool| {
        pool.can_hold(&Need::Part(*part))
            && pool.capacity().times(part).saturating_mul(pool.settings.max_instances.into()) >= members
    };
    let machine = state.find_pool(workspace, THIS_MACHINE);
    machine.is_some_and(|(_, machine)| {
        let only_default_holds =
            !holds(machine) && state.default_pool(workspace).is_some_and(|(_, pool)| holds(pool));
        machine.is_this_machine() && !machine.deleting && !only_default_holds
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scheduler::command::{ClientCommand, Command, Entry, PoolSettings, QueueOrder};
    use tidegate_scheduler::policy::PoolPolicy;
    use tidegate_scheduler::resources::{Tier, VmSize};
    use tidegate_scheduler::state::DEFAULT_WORKSPACE;
    use tidegate_scheduler::time::{Millis, WallMicros};

    fn pool(name: &str, size: &str, capacity: Resources, max_instances: u32) -> Command {
        let size =
            VmSize { name: size.to_owned(), family: size.to_owned(), capacity, hourly_price_micros: 0 };
        let settings = PoolSettings {
            workspace: DEFAULT_WORKSPACE.to_owned(),
            name: name.to_owned(),
            team: None,
            region: "local".to_owned(),
            size,
            tier: Tier::Dedicated,
            min_instances: 0,
            max_instances,
            idle_time_before_scale_down: Millis::seconds(120),
            order: QueueOrder::Fair,
            policy: PoolPolicy::default(),
            provider: Vec::new(),
        };
        Command::Client { key: None, command: ClientCommand::ApplyPool(Box::new(settings)) }
    }

    fn state(commands: Vec<Command>) -> State {
        let mut state = State::new();
        state.apply(1, &Entry { now: Millis(1), wall: WallMicros(1), commands });
        state
    }

    #[test]
    fn a_whole_node_is_not_this_machine_while_there_is_another_pool() {
        let capacity = Resources { vcpu: 2, memory_mib: 4096, gpu_milli: 0 };
        let machine = || pool(THIS_MACHINE, THIS_MACHINE, capacity, 1);
        let chosen = |commands| in_place_of_this_machine(&state(commands), DEFAULT_WORKSPACE);
        assert_eq!(chosen(vec![machine()]), None);
        assert_eq!(chosen(vec![machine(), pool("cpu", "D2", capacity, 4)]).as_deref(), Some("cpu"));
        assert_eq!(chosen(vec![machine(), pool("default", "D2", capacity, 4)]), None);
    }

    #[test]
    fn a_run_that_only_the_default_pool_can_hold_goes_there() {
        let amount = |vcpu, gib: u64| Resources { vcpu, memory_mib: gib << 10, gpu_milli: 0 };
        let commands = vec![
            pool("default", "Standard_D2s_v5", amount(2, 8), 4),
            pool(THIS_MACHINE, THIS_MACHINE, amount(2, 7), 1),
        ];
        let state = state(commands);
        let chosen = |part, members| is_for_this_machine(&state, DEFAULT_WORKSPACE, &part, members);
        assert!(chosen(amount(2, 4), 1));
        assert!(!chosen(amount(1, 8), 1), "the machine has less memory than its VM size says");
        assert!(chosen(amount(1, 1), 2) && !chosen(amount(2, 1), 2), "two members that start together");
        assert!(chosen(amount(3, 1), 1), "no pool can hold it, and the machine's refusal is the clearer one");
    }
}
