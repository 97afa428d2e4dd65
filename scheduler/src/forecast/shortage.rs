//! Finds what a pool is missing for a run: free resources on its nodes now, or more machines even if all nodes were
//! empty.

use super::blocker::{Blocker, MissingResource, ResourceKind};
use crate::gpus::{GpuNeed, Gpus};
use crate::ids::{NodeId, RunId};
use crate::packing::FreeCapacity;
use crate::plan::{elements_on, elements_per_node};
use crate::resources::Resources;
use crate::state::State;
use crate::state::nodes::{Node, NodePhase};
use crate::state::pools::Pool;
use crate::state::runs::Run;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

/// The node that comes closest to fitting one more element of a run, with the resources that it is missing.
pub(super) struct ClosestNode {
    id: NodeId,
    pub(super) free: Resources,
    missing: Vec<MissingResource>,
}

impl ClosestNode {
    /// Returns the node in `nodes` that comes closest to fitting `need`, or `None` if `nodes` is empty. Each node is
    /// given with the capacity that the run may use. Each missing resource is weighted by the fraction of the need that
    /// is not free.
    pub(super) fn find(nodes: &[(NodeId, FreeCapacity)], need: &Resources) -> Option<ClosestNode> {
        let candidates = nodes.iter().map(|(id, usable)| {
            let free = to_resources(usable);
            ClosestNode { id: *id, free, missing: find_missing_resources(&free, &usable.gpus, need) }
        });

        let millionths = |missing: &MissingResource| {
            u128::from(missing.needed - missing.free) * 1_000_000 / u128::from(missing.needed)
        };
        candidates.min_by_key(|node| {
            (node.missing.iter().map(millionths).sum::<u128>(), Reverse(node.free), node.id)
        })
    }

    pub(super) fn into_blocker(self, state: &State, pool: &str, is_gang: bool) -> Option<Blocker> {
        if self.missing.is_empty() {
            return None;
        }

        Some(Blocker::Shortage {
            pool: pool.to_owned(),
            node: self.id.to_string(),
            machine: state.machines().node(self.id).map(|machine| machine.name.to_string()),
            gang: is_gang,
            missing: self.missing,
        })
    }
}

pub(super) fn to_resources(free: &FreeCapacity) -> Resources {
    Resources { vcpu: free.cpu as u32, memory_mib: free.memory_mib, gpu_milli: free.gpus.milli() }
}

/// Returns the resources that a node is missing for one more element, after it has taken all elements that fit. Only a
/// gang has elements that fit and still wait.
fn find_missing_resources(free: &Resources, devices: &Gpus, need: &Resources) -> Vec<MissingResource> {
    let gpus = need.gpus().unwrap_or(GpuNeed::None);
    let without_gpus = free.times(&Resources { gpu_milli: 0, ..*need });
    let fitting = without_gpus.min(count_gpu_fits(devices, gpus));

    // A resource is missing if the elements that fit leave less of it than one more needs.
    let check = |resource, needed: u64, free: u64| {
        let free = free.saturating_sub(needed.saturating_mul(fitting));
        (free < needed).then_some(MissingResource { resource, needed, free })
    };

    let missing_gpus = match gpus {
        GpuNeed::None => None,
        GpuNeed::Whole(_) => {
            check(ResourceKind::GpuMilli, gpus.milli().into(), devices.with(Gpus::WHOLE).1.into())
        }
        // A share cannot span two GPUs, so only the largest remainder on a single GPU counts as free.
        GpuNeed::Share(share) if count_gpu_fits(devices, gpus) == fitting => Some(MissingResource {
            resource: ResourceKind::GpuMilli,
            needed: share.into(),
            free: devices.free().iter().map(|free| free % share).max().unwrap_or(0).into(),
        }),
        GpuNeed::Share(_) => None,
    };

    let missing_vcpu = check(ResourceKind::Vcpu, need.vcpu.into(), free.vcpu.into());
    let missing_memory = check(ResourceKind::MemoryMib, need.memory_mib, free.memory_mib);
    [missing_gpus, missing_vcpu, missing_memory].into_iter().flatten().collect()
}

fn count_gpu_fits(gpus: &Gpus, need: GpuNeed) -> u64 {
    match need {
        GpuNeed::None => u64::MAX,
        GpuNeed::Whole(count) => gpus.with(Gpus::WHOLE).0 as u64 / u64::from(count),
        GpuNeed::Share(share) => gpus.free().iter().map(|free| u64::from(free / share)).sum(),
    }
}

/// Returns the number of machines that must join before `run` can start, or 0 if the run only has to wait for others to
/// end, or for agents to be upgraded.
pub(super) fn count_missing_machines(state: &State, id: RunId, run: &Run, pool: &Pool) -> u64 {
    let is_usable = |(node_id, node): &(NodeId, &Node)| {
        node.pool == run.pool && node.phase == NodePhase::Ready && state.is_suitable_machine(*node_id, id)
    };

    // Place the members on the machines as if these were empty.
    let mut missing = u64::from(run.members());
    let max_per_node = if state.wants_distinct_nodes(id) { 1 } else { u32::MAX };
    for (_, node) in state.nodes().filter(is_usable) {
        let size = node.size.as_ref().unwrap_or(pool.capacity());
        missing = missing.saturating_sub(elements_on(size, &run.need).min(max_per_node).into());
        if missing == 0 {
            break;
        }
    }

    missing.div_ceil(elements_per_node(pool.capacity(), &run.need).min(max_per_node).into())
}

/// Writes the sentence for a [`Blocker::Shortage`].
pub(super) fn write_shortage(f: &mut fmt::Formatter<'_>, blocker: &Blocker) -> fmt::Result {
    let Blocker::Shortage { node, machine, gang, missing, .. } = blocker else { return Ok(()) };
    f.write_str(&format_shortage(node, machine.as_deref(), *gang, missing))
}

fn format_shortage(node: &str, machine: Option<&str>, is_gang: bool, missing: &[MissingResource]) -> String {
    let names: Vec<&str> = missing
        .iter()
        .map(|missing| match missing.resource {
            ResourceKind::GpuMilli => "GPUs",
            ResourceKind::Vcpu => "vCPUs",
            ResourceKind::MemoryMib => "memory",
        })
        .collect();
    let names = match names.as_slice() {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        names => names.concat(),
    };

    let (goal, available) = if is_gang { (" to taking one more of them", "left") } else { ("", "free") };
    let format_amounts = |&MissingResource { resource, needed, free }: &MissingResource| {
        let (label, divisor, unit) = match resource {
            ResourceKind::GpuMilli if needed < 1000 => ("part of one GPU", 1000.0, ""),
            ResourceKind::GpuMilli => ("whole GPUs", 1000.0, ""),
            ResourceKind::Vcpu => ("vCPUs", 1.0, ""),
            ResourceKind::MemoryMib => ("memory", 1.0, " MiB"),
        };
        let [needed, free] = [needed, free].map(|amount| amount as f64 / divisor);
        format!("{label}: {needed}{unit} needed, {free}{unit} {available}")
    };
    let amounts: Vec<String> = missing.iter().map(format_amounts).collect();

    let machine = machine.map(|name| format!(" on machine {name}")).unwrap_or_default();
    format!("it lacks {names}: node {node}{machine} comes closest{goal} ({})", amounts.join("; "))
}

/// The maximum number of runs on busy nodes that a blocker names.
const NAMED: usize = 3;

/// Returns the names of the runs with the most elements on `nodes`, and the number of other runs there.
pub(super) fn list_busiest_runs(state: &State, nodes: impl Iterator<Item = NodeId>) -> (Vec<String>, u64) {
    let nodes = nodes.filter_map(|node| state.node(node));
    let attempts = nodes.flat_map(|node| &node.attempts).filter_map(|fence| state.attempt(*fence));
    let mut elements: BTreeMap<RunId, u64> = BTreeMap::new();
    for attempt in attempts {
        *elements.entry(attempt.slot.run).or_default() += 1;
    }

    let mut runs: Vec<(Reverse<u64>, RunId)> =
        elements.into_iter().map(|(run, count)| (Reverse(count), run)).collect();
    runs.sort_unstable();
    let name = |(_, run): &(_, RunId)| state.run(*run).map(|run| run.name.to_string());
    (runs.iter().take(NAMED).filter_map(name).collect(), runs.len().saturating_sub(NAMED) as u64)
}
