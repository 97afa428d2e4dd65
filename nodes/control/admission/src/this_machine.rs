//! Fits runs to the machine of `tidegate up`. On a new server it is the pool `default`. Older data directories have imitated nodes
//! there, and the machine in a pool of its own.

use crate::once_cache::OnceCache;
use crate::target_pool::list_machine_pools;
use tidegate_controller::{Controller, Stopping};
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::policy::Serverless;
use tidegate_scheduler::resources::{Need, Resources, VmSize};
use tidegate_scheduler::run_rules::{RunRules, find_spare_capacity};
use tidegate_scheduler::state::pools::{DEFAULT_POOL, Pool, THIS_MACHINE, plain_share};
use tidegate_scheduler::{Core, State};
use tidegate_spec::{CommandJob, JobResources};

/// The vCPU counts of common VM sizes, which have 4 GiB of memory for each vCPU.
const COMMON_VCPU: [u32; 8] = [2, 4, 8, 16, 32, 48, 64, 96];

/// Where a run goes that names no VM size or tier, and no pool but `default`.
#[derive(Clone)]
pub(crate) enum LocalPoolChoice {
    AsRequested,
    Pool(String),
    Share(Resources),
    Imitated(Serverless),
}

/// Caches [`LocalPoolChoice`] by workspace, pool, requested resources and size of the gang. Beside it is whether the
/// workspace has other pools of own machines, which saves each submission a second read of the state.
pub(crate) type MachineChoices = OnceCache<(String, Option<String>, Need, u64), (LocalPoolChoice, bool)>;

/// Gives a run its pool, or its share of the machine. Returns imitated nodes for a run that the machine's one node cannot hold.
pub(crate) async fn choose_this_machine(
    controller: &Controller,
    known: &MachineChoices,
    job: &CommandJob,
    submit: &mut Submit,
) -> Result<Option<Serverless>, Stopping> {
    let names_other = submit.pool.as_ref().is_some_and(|pool| !pool.eq_ignore_ascii_case(DEFAULT_POOL));
    if names_other || submit.scheduling.serverless.is_some() {
        return Ok(None);
    }
    // `gpus: 0` only declines the optional GPU. Without a share, all such runs would start at once.
    if job.resources.as_ref().is_some_and(JobResources::only_declines_gpus)
        && let LocalPoolChoice::Share(share) =
            load_choice(controller, known, submit, Need::WholeNode).await?.0
    {
        submit.need = Need::Part(share);
        return Ok(None);
    }
    match load_choice(controller, known, submit, submit.need).await?.0 {
        LocalPoolChoice::AsRequested => {}
        LocalPoolChoice::Pool(pool) => submit.pool = Some(pool),
        LocalPoolChoice::Share(share) => submit.need = Need::Part(share),
        LocalPoolChoice::Imitated(nodes) => {
            return Ok(controller.settings().allows_local_nodes().then_some(nodes));
        }
    }
    Ok(None)
}

/// Returns the entry of [`MachineChoices`] for a run with `need`.
pub(crate) async fn load_choice(
    controller: &Controller,
    known: &MachineChoices,
    submit: &Submit,
    need: Need,
) -> Result<(LocalPoolChoice, bool), Stopping> {
    let members = match (submit.scheduling.gang, need) {
        (None, _) => 1,
        // Count at least two members, so that an elastic run with a minimum of one gets whole nodes and not a plain
        // run's share.
        (Some(_), Need::WholeNode) => u64::from(submit.count).max(2),
        (Some(_), Need::Part(_)) => u64::from(submit.count),
    };
    let workspace = submit.workspace.clone();
    let names_pool = submit.pool.is_some();
    let question = (workspace.clone(), submit.pool.clone(), need, members);
    let choose = move |core: &Core| {
        let state = core.state();
        let choice = match state.workspace(&workspace).and_then(|id| state.default_pool(id)) {
            Some((id, pool)) if pool.has_alias(THIS_MACHINE) => {
                in_one_pool(pool, &state.find_run_rules(id, None), need, members)
            }
            _ if names_pool => LocalPoolChoice::AsRequested,
            _ => choose_machine_pool(state, &workspace, need, members)
                .map_or(LocalPoolChoice::AsRequested, LocalPoolChoice::Pool),
        };
        (choice, !list_machine_pools(state, &workspace).is_empty())
    };
    known.get(question, || controller.read(choose)).await
}

fn in_one_pool(machine: &Pool, rules: &RunRules, need: Need, members: u64) -> LocalPoolChoice {
    let settings = &machine.settings;
    // Leave the request unchanged if the run may move to a fallback pool, where it must ask for the job's original
    // resources.
    if !settings.policy.fallbacks.is_empty() {
        return LocalPoolChoice::AsRequested;
    }
    if need == Need::WholeNode && members == 1 {
        // The job requests no explicit resources, so cap its share. Otherwise it could be refused for using the CPUs
        // and memory that the pool reserves for its GPUs.
        let spare = find_spare_capacity(machine.capacity(), &rules.find_share_of_gpu().unwrap_or_default());
        let share = plain_share(machine.capacity());
        let (vcpu, memory_mib) = (share.vcpu.min(spare.vcpu), share.memory_mib.min(spare.memory_mib));
        return LocalPoolChoice::Share(Resources { vcpu, memory_mib, ..share });
    }
    let size = imitate_size(&settings.size);
    let at_once = machine.capacity().times(&need.on(machine.capacity()));
    let is_held = at_once.saturating_mul(settings.max_instances.max(1).into()) >= members;
    if is_held || !size.capacity.fits(&need.on(&size.capacity)) {
        return LocalPoolChoice::AsRequested;
    }
    let region = settings.region.clone();
    let provider = settings.provider.clone();
    LocalPoolChoice::Imitated(Serverless::new(settings.tier, region, vec![size]).with_provider(provider))
}

/// Returns the VM size of an imitated node: `machine` without its GPUs. The size offers no less than the common VM size
/// with as many cores, on which earlier releases ran jobs.
fn imitate_size(machine: &VmSize) -> VmSize {
    let Resources { vcpu, memory_mib, .. } = machine.capacity;
    let common = COMMON_VCPU.into_iter().rfind(|common| *common <= vcpu).unwrap_or(COMMON_VCPU[0]);
    let capacity = Resources {
        vcpu: vcpu.max(common),
        memory_mib: memory_mib.max(u64::from(common) * 4096),
        gpu_milli: 0,
    };
    VmSize { name: "imitated".to_owned(), family: machine.family.clone(), capacity, hourly_price_micros: 0 }
}

/// Returns the pool to use in place of the default one, if any. For a run that names `cpus`, `memory` or `gpus`, that
/// is the pool `this-machine`. A run that needs a whole node is kept off `this-machine`.
fn choose_machine_pool(state: &State, workspace: &str, need: Need, members: u64) -> Option<String> {
    match need {
        Need::Part(part) => {
            is_for_this_machine(state, workspace, &part, members).then(|| THIS_MACHINE.to_owned())
        }
        Need::WholeNode => in_place_of_this_machine(state, workspace),
    }
}

/// Returns the oldest other pool if the core would take `this-machine` as the default pool because `default` was
/// deleted. Returns `None` otherwise.
fn in_place_of_this_machine(state: &State, workspace: &str) -> Option<String> {
    let workspace = state.workspace(workspace)?;
    state.default_pool(workspace).filter(|(_, pool)| pool.is_this_machine())?;
    let is_open = |pool: &Pool| {
        pool.workspace == workspace && pool.is_open() && !pool.is_serverless() && !pool.is_this_machine()
    };
    state.pools().map(|(_, pool)| pool).find(|pool| is_open(pool)).map(|pool| pool.settings.name.clone())
}

/// Returns `true` if the pool `this-machine` exists, and the default pool is not the only one that can ever hold the
/// run. The default pool's nodes may offer more than the machine has, and such runs have always started there.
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
    use tidegate_scheduler::state::DEFAULT_WORKSPACE;
    use tidegate_scheduler::time::{Millis, WallMicros};

    fn pool(name: &str, size: &str, capacity: Resources, max_instances: u32) -> Command {
        let size =
            VmSize { name: size.to_owned(), family: size.to_owned(), capacity, hourly_price_micros: 0 };
        let settings = PoolSettings::new(name.to_owned(), size, max_instances).with_order(QueueOrder::Fair);
        Command::Client { key: None, command: ClientCommand::ApplyPool(Box::new(settings)) }
    }

    fn state(commands: Vec<Command>) -> State {
        let mut state = State::new();
        state.apply(1, &Entry { now: Millis(1), wall: WallMicros(1), commands });
        state
    }

    #[test]
    fn whole_node_runs_prefer_another_pool_over_the_local_machine() {
        let capacity = Resources { vcpu: 2, memory_mib: 4096, gpu_milli: 0 };
        let machine = || pool(THIS_MACHINE, THIS_MACHINE, capacity, 1);
        let chosen = |commands| in_place_of_this_machine(&state(commands), DEFAULT_WORKSPACE);
        assert_eq!(chosen(vec![machine()]), None);
        assert_eq!(chosen(vec![machine(), pool("cpu", "D2", capacity, 4)]).as_deref(), Some("cpu"));
        assert_eq!(chosen(vec![machine(), pool("default", "D2", capacity, 4)]), None);
    }

    #[test]
    fn run_too_large_for_the_local_machine_uses_the_default_pool() {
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
