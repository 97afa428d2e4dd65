//! Recalculates which GPUs a run may get. Models are looked up in the simulator's own table, and no name is parsed.

use super::capacity::NodeCounts;
use super::demand::NaiveDemand;
use super::machines::count_allowed;
use super::node::NaiveFree;
use crate::vm::{GPU_MODELS, SimulatedGpuModel};
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::gpu_record::GpuHealth;
use tidegate_scheduler::ids::{NodeId, RunId};
use tidegate_scheduler::machine::GPU_LABEL;
use tidegate_scheduler::version;

pub(crate) fn count_gpus(state: &State, node: NodeId) -> usize {
    state.node(node).map_or(0, |node| node.gpus.free().len())
}

/// Returns the model of a GPU as its record or its machine's label names it.
pub(crate) fn find_model_name(state: &State, node: NodeId, device: usize) -> Option<&str> {
    let label = || state.machines().node(node)?.labels.get(GPU_LABEL);
    state.gpu_records(node).get(device).map(|record| &record.model).or_else(label).map(String::as_str)
}

/// Counts the GPUs in the pool of `node` that are of the same model as its first one.
pub(crate) fn count_gpus_of_same_model(state: &State, node: NodeId) -> usize {
    let Some(own) = state.node(node).filter(|_| count_gpus(state, node) > 0) else { return 0 };
    let nodes = state.nodes().filter(|(_, other)| other.pool == own.pool && other.is_up());
    let models = nodes
        .flat_map(|(id, _)| (0..count_gpus(state, id)).map(move |device| find_model_name(state, id, device)));
    models.filter(|model| *model == find_model_name(state, node, 0)).count()
}

fn find_model(state: &State, node: NodeId, device: usize) -> Option<SimulatedGpuModel> {
    let name = find_model_name(state, node, device)?;
    GPU_MODELS.into_iter().find(|model| model.name == name)
}

/// Returns whether GPU `device` of `node` is of one of the models in the comma-separated list `wanted`.
pub(crate) fn has_model(state: &State, node: NodeId, device: usize, wanted: &str) -> bool {
    find_model(state, node, device)
        .is_some_and(|model| wanted.split(',').any(|name| model.aliases.contains(&name)))
}

/// Returns whether a node has GPUs of several models.
pub(crate) fn is_mixed(state: &State, node: NodeId) -> bool {
    state.gpu_records(node).windows(2).any(|pair| pair[0].model != pair[1].model)
}

pub(crate) fn is_foreign(state: &State, node: NodeId, device: usize) -> bool {
    state.gpu_records(node).get(device).is_some_and(|record| record.foreign_use.is_some())
}

/// Describes why a GPU is out of service, or returns `None` if it is not.
pub(crate) fn find_outage(state: &State, node: NodeId, device: usize) -> Option<&'static str> {
    let health = state.gpu_records(node).get(device).map(|record| &record.health);
    let is_excluded = || {
        if state.version() >= version::SMALL_FOREIGN_USE {
            return !state.gpu_records(node)[device].is_foreign_use_small;
        }
        state.node(node).is_some_and(|node| state.pool_options(node.pool).gpus.excludes_foreign)
    };
    if matches!(health, Some(GpuHealth::Unhealthy(_))) {
        Some("unhealthy")
    } else if state.gpu_drain(node, device).is_some() {
        Some("drained")
    } else {
        (is_foreign(state, node, device) && is_excluded()).then_some("excluded for its foreign use")
    }
}

/// Returns whether `run` requires a certain GPU model or amount of GPU memory.
fn is_selective(state: &State, run: RunId) -> bool {
    state.settings(run).is_some_and(|job| job.require.contains_key(GPU_LABEL) || job.gpus.min_memory_mib > 0)
}

/// Returns whether all GPUs of a run must be of one model.
pub(crate) fn is_uniform(state: &State, run: RunId) -> bool {
    state.settings(run).is_some_and(|job| job.gpus.is_uniform)
}

/// Returns whether a GPU has the model and the memory that a run requires.
pub(crate) fn is_suitable(state: &State, run: RunId, node: NodeId, device: usize) -> bool {
    state.settings(run).is_none_or(|job| {
        let has_memory = || {
            find_model(state, node, device)
                .is_some_and(|model| model.memory_gib << 10 >= job.gpus.min_memory_mib)
        };
        job.require.get(GPU_LABEL).is_none_or(|wanted| has_model(state, node, device, wanted))
            && (job.gpus.min_memory_mib == 0 || has_memory())
    })
}

pub(crate) fn is_usable(state: &State, run: RunId, node: NodeId, device: usize) -> bool {
    find_outage(state, node, device).is_none() && is_suitable(state, run, node, device)
}

/// Counts how many elements of run `id` fit on each of `nodes`, using only the free GPUs that the run may use. For a
/// run that must keep to one model, there is one result for each model.
pub(crate) fn list_places(state: &State, id: RunId, nodes: &[(NodeId, NaiveFree)]) -> Vec<NodeCounts> {
    let Some(run) = state.run(id) else { return Vec::new() };
    let mut models = BTreeSet::from([None]);
    for (node, free) in nodes.iter().filter(|_| is_uniform(state, id)) {
        models.extend((0..free.gpus.len()).map(|device| find_model_name(state, *node, device)));
    }
    let count_places = |model: Option<&str>| {
        let count = |(node, free): &(NodeId, NaiveFree)| {
            let has_model = |device| !is_uniform(state, id) || find_model_name(state, *node, device) == model;
            let free =
                free.clone().keep_gpus(&|device| has_model(device) && is_usable(state, id, *node, device));
            (
                *node,
                if free.gpus.is_empty() && is_selective(state, id) {
                    0
                } else {
                    free.count_fitting(&run.need).min(count_allowed(state, id, *node))
                },
            )
        };
        nodes.iter().map(count).filter(|(_, count)| *count > 0).collect()
    };
    models.into_iter().map(count_places).collect()
}

/// Returns whether all members of run `id` fit on `nodes`, using only the free GPUs that the run may use. Domains are
/// ignored, since simulated machines share one.
pub(crate) fn has_places(state: &State, id: RunId, nodes: &[(NodeId, NaiveFree)]) -> bool {
    let members = state.run(id).map_or(1, |run| u64::from(NaiveDemand::of(run).members));
    list_places(state, id, nodes)
        .iter()
        .any(|places| places.values().copied().map(u64::from).sum::<u64>() >= members)
}
