//! Shows the status of the cluster.

use super::{ca, controllers};
use crate::app::App;
use crate::problem::ApiResult;
use crate::vocabulary;
use actix_web::{HttpResponse, get, web};
use tidegate_api::{BuildTool, LocalPreparationView, MachineView, PreparationView, StatusView};
use tidegate_os::locked;
use tidegate_reconcile::capacity::pools;
use tidegate_scheduler::Core;
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_scheduler::state::pools::{Pool, THIS_MACHINE};
use tidegate_scheduler::state::runs::Run;

/// The maximum number of queued runs that are counted. More than this cannot start at once on one machine.
const QUEUE_HEAD: usize = 1000;

/// Returns the status of the cluster, with numbers of nodes and runs.
#[utoipa::path(tag = "server", responses(
    (status = 200, description = "The status of the cluster, as the leader sees it.", body = StatusView),
))]
#[get("/api/v1/status")]
pub(crate) async fn status(app: web::Data<App>) -> ApiResult {
    let preparation = describe_preparation(&app, ToolSearch::Again);
    Ok(HttpResponse::Ok().json(load_view(&app, preparation).await?))
}

/// Whether the file system is searched for the programs that build environments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ToolSearch {
    Again,
    /// The result of the last search is used, if there was one.
    Once,
}

pub(crate) fn describe_preparation(app: &App, search: ToolSearch) -> PreparationView {
    let known = *locked(&app.found_tools);
    let tools = match known {
        Some(tools) if search == ToolSearch::Once => tools,
        _ => {
            let tools = (app.config.local_tools)();
            *locked(&app.found_tools) = Some(tools);
            tools
        }
    };
    let programs = [
        (BuildTools::UV, BuildTool::Uv),
        (BuildTools::CONDA, BuildTool::Conda),
        (BuildTools::CONTAINERS, BuildTool::Containers),
    ];
    let tools =
        programs.into_iter().filter(|(tool, _)| tools.overlaps(*tool)).map(|(_, program)| program).collect();
    PreparationView {
        conda: app.controller.settings().conda(),
        containers: app.controller.settings().containers(),
        addresses: app.config.outside.mirrors.keys().cloned().collect(),
        local: Some(LocalPreparationView {
            packages: app.controller.settings().conda(),
            serverless: !app.controller.accounts().values().any(|account| account.settings.is_serverless()),
            tools,
            search_path: std::env::var(tidegate_os::env_vars::PATH).ok(),
        }),
    }
}

pub(crate) async fn load_view(app: &App, preparation: PreparationView) -> ApiResult<StatusView> {
    let process = app.controller.leader_process();
    let authority = ca::load_view(app).await?;
    app.read(move |core| {
        let state = core.state();
        let leader = core.leader_status();
        let queues = state.pools().filter_map(|(id, _)| core.index().queue(id));
        StatusView {
            version: process.version,
            commit: process.commit,
            machine_version: state.version(),
            data: process.data,
            controller: leader.controller.0,
            leader: leader.leads,
            term: leader.term,
            controllers: controllers::views(core),
            draining: leader.is_draining,
            drain_persists: state.drain_persists(),
            standby: state.is_standby(),
            applied: state.applied(),
            uptime_seconds: process.uptime_seconds,
            refusing: leader.pressure,
            environments: Some(process.environments),
            preparation: Some(preparation),
            pools: state.pools().filter(|(_, pool)| !pool.is_pruned).count() as u64,
            nodes: vocabulary::node_counts(core, state.nodes()),
            idle_machines: vocabulary::idle_machines(core),
            evictions: state.pools().map(|(_, pool)| pool.evictions).sum(),
            open_runs: state.runs().len() as u64 - state.runs().count_ended() as u64,
            ended_runs: state.runs().count_ended() as u64,
            queued_elements: queues.map(|queue| queue.waiting()).sum(),
            running_elements: state.attempts().count() as u64,
            this_machine: state.pools().map(|(_, pool)| pool).find_map(|pool| this_machine(core, pool)),
            authority: Some(authority),
        }
    })
    .await
}

fn this_machine(core: &Core, pool: &Pool) -> Option<MachineView> {
    let capacity = pool.capacity();
    (pool.is_this_machine() && !pool.deleting).then(|| MachineView {
        vcpu: capacity.vcpu,
        memory_mib: capacity.memory_mib,
        gpus: pools::gpus(capacity.gpu_milli),
        booked_vcpu: sum_booked_vcpu(core, pool),
    })
}

/// Returns the number of vCPUs that runs have or are about to get in the pools of `tidegate up`, which share the same
/// cores.
fn sum_booked_vcpu(core: &Core, machine: &Pool) -> u64 {
    let state = core.state();
    let of_pool = |name: &str| {
        let (id, pool) =
            state.find_pool(machine.workspace, name).filter(|(_, pool)| !pool.has_alias(name))?;
        // A node may be configured larger than the machine, but a run cannot use more vCPUs than the machine has.
        let vcpu = |run: &Run| u64::from(run.need.on(pool.capacity()).vcpu.min(machine.capacity().vcpu));
        let placed = state.attempts().filter_map(|(_, attempt)| state.run(attempt.slot.run));
        let placed: u64 = placed.filter(|run| run.pool == id).map(vcpu).sum();
        let max = u64::from(pool.settings.max_instances) * u64::from(pool.capacity().vcpu);
        let queue = core.index().queue(id).into_iter().flat_map(|queue| queue.shapes());
        let queue =
            queue.flat_map(|(_, _, shape)| shape.runs()).filter_map(|(rank, _)| state.run(rank.run()));
        let waiting: u64 = queue.take(QUEUE_HEAD).map(|run| vcpu(run) * u64::from(run.startable())).sum();
        let is_open = state.pool_drain(id).is_none() && !core.leader_status().is_draining;
        Some(if is_open { (placed + waiting).min(max).max(placed) } else { placed })
    };
    ["default", THIS_MACHINE].into_iter().filter_map(of_pool).sum()
}
