//! Turns what the core and the agents know about single GPUs into the types of the API.

use crate::app::App;
use crate::routes::pools::bookings::maintenance;
use crate::routes::pools::bookings::view::describe_gpu_booking;
use crate::routes::pools::gpu_models::find_model_of_size;
use crate::vocabulary::node_state;
use tidegate_api::{GpuHolderView, GpuIssueView, GpuState, GpuView, NodeState};
use tidegate_reconcile::capacity::pools::gpus;
use tidegate_scheduler::gpu_record::GpuOutage;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::state::nodes::Node;
use tidegate_scheduler::state::runs::Attempt;
use tidegate_scheduler::time::WallMicros;
use tidegate_scheduler::{Core, State};

/// Returns the thousandths of the GPU `device` that are free, provided that `node` accepts runs. Every view counts
/// with this function. A foreign GPU is not free, even if it is given out as a last resort.
pub(crate) fn count_free_milli(state: &State, id: NodeId, node: &Node, device: usize) -> u32 {
    let free = node.gpus.free().get(device).filter(|_| find_issue(state, id, device).is_none());
    let free = free.copied().map_or(0, u32::from);
    if free < 1000 && state.find_exclusive_gpus(id).contains(device) { 0 } else { free }
}

/// Lists the GPUs of a node that are unhealthy, drained or foreign.
pub(crate) fn list_issues(state: &State, id: NodeId, node: &Node) -> Vec<GpuIssueView> {
    (0..node.gpus.free().len()).filter_map(|device| find_issue(state, id, device)).collect()
}

fn find_issue(state: &State, node: NodeId, device: usize) -> Option<GpuIssueView> {
    let (condition, reason) = match state.find_gpu_outage(node, device) {
        Some(GpuOutage::Unhealthy(reason)) => (GpuState::Unhealthy, reason),
        Some(GpuOutage::Drained(reason)) => (GpuState::Drained, reason),
        // A GPU that a foreign process uses is reported even if that use is small.
        _ => (GpuState::Foreign, state.gpu_records(node).get(device)?.foreign_use.as_deref()?),
    };
    Some(GpuIssueView { device: device as u32, state: condition, reason: to_known(reason) })
}

fn to_known(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Lists the GPUs of a node, without their load: see [`add_readings`].
pub(crate) fn list_gpus(app: &App, core: &Core, id: NodeId, node: &Node) -> Vec<GpuView> {
    let state = core.state();
    let Some(pool) = state.pool(node.pool).map(|pool| &pool.settings) else { return Vec::new() };
    let machine = state.machines().node(id).filter(|_| state.is_own_machine(id));
    let (condition, _) = node_state(core, id, node);
    let takes_runs = matches!(condition, NodeState::Idle | NodeState::Running);
    let attempts: Vec<&Attempt> = node.attempts.iter().filter_map(|fence| state.attempt(*fence)).collect();
    let now = tidegate_controller::wall();
    let build = |device: usize| {
        let record = state.gpu_records(id).get(device);
        let is_exclusive = record.is_some_and(|record| record.is_exclusive);
        let holders: Vec<GpuHolderView> =
            attempts.iter().filter_map(|attempt| find_holder(state, attempt, device)).collect();
        let (gpu_state, reason) = match find_issue(state, id, device) {
            Some(issue) => (issue.state, issue.reason),
            None if !holders.is_empty() => {
                (GpuState::Busy, is_exclusive.then(|| "it admits only one process".to_owned()))
            }
            None if takes_runs => (GpuState::Free, describe_gpu_booking(state, id, device, now)),
            None => (GpuState::Unavailable, Some(explain_unavailable(state, id, &condition, now))),
        };
        let of_size = || machine.is_none().then(|| find_model_of_size(app, &pool.size.name)).flatten();
        GpuView {
            node: id.to_string(),
            machine: machine.map(|machine| machine.name.to_string()),
            pool: pool.name.clone(),
            workspace: pool.workspace.clone(),
            device: device as u32,
            index: None,
            uuid: record.and_then(|record| to_known(&record.uuid)),
            model: state.find_device_model(id, device).map(str::to_owned).or_else(of_size),
            total_memory_mib: record.map(|record| record.memory_mib).filter(|mib| *mib > 0),
            links: record.iter().flat_map(|record| record.links.iter()).map(|other| other as u32).collect(),
            state: gpu_state,
            reason,
            is_drained: state.gpu_drain(id, device).is_some(),
            is_exclusive,
            free: if takes_runs { gpus(count_free_milli(state, id, node, device)) } else { 0.0 },
            holders,
            load_percent: None,
            memory_mib: None,
            temperature_celsius: None,
            power_watts: None,
            throttling: None,
        }
    };
    (0..node.gpus.free().len()).map(build).collect()
}

/// Explains why the GPUs of a node get no runs. Maintenance is named with its reason and its booking.
fn explain_unavailable(state: &State, node: NodeId, condition: &NodeState, now: WallMicros) -> String {
    let current = maintenance::describe_current(state, node, now);
    match (condition, current, maintenance::build_view(state, node, now)) {
        (NodeState::Drained, Some(why), Some(view)) => {
            format!("its node is {why}; see booking {}", view.booking)
        }
        _ => format!("its node is {condition}"),
    }
}

fn find_holder(state: &State, attempt: &Attempt, device: usize) -> Option<GpuHolderView> {
    let run = state.run(attempt.slot.run).filter(|_| attempt.granted_devices().contains(device))?;
    Some(GpuHolderView {
        run: run.name.to_string(),
        element: (run.elements.count() > 1).then_some(attempt.slot.element),
        owner: state.owner(attempt.slot.run).to_owned(),
        share: gpus(attempt.granted().gpu_milli.min(1000)),
    })
}

/// Adds the latest readings of a node's agent to that node's GPUs.
pub(crate) fn add_readings(app: &App, node: NodeId, views: &mut [GpuView]) {
    let Some(sample) = app.controller.node_sample(node) else { return };
    for view in views {
        let Some(reading) = sample.find_gpu(view.device as usize) else { continue };
        view.index = Some(reading.index);
        view.load_percent = reading.load_percent;
        view.memory_mib = reading.memory_mib;
        view.total_memory_mib = view.total_memory_mib.or(reading.total_memory_mib);
        let sensors = reading.sensors.unwrap_or_default();
        view.temperature_celsius = sensors.temperature_celsius;
        view.power_watts = sensors.power_watts;
        let Some(reasons) = sensors.throttling else { continue };
        view.throttling = Some(reasons.list_names().into_iter().map(str::to_owned).collect());
        if let Some(abnormal) = reasons.find_abnormal() {
            view.reason
                .get_or_insert_with(|| format!("it is throttled ({})", abnormal.list_names().join(", ")));
        }
    }
}
