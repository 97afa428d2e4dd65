//! Fills the cluster: pods arrive one by one in random order and stay. Pods that fit nowhere are skipped.

use super::published::{BestFit, Fgd};
use super::{PodPolicy, Pods, TraceCluster};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::packing::{
    CapacityIndex, Devices, FragmentationAware, FreeCapacity, GpuNeed, PlacementRule, TaskMix, TaskShape,
};
use tidegate_sim_base::Random;

/// At least this load arrives, in percent of the cluster's GPUs.
const LOAD: u32 = 130;

/// The result of filling the cluster once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fill {
    /// Allocated GPUs by arrived load, both in percent of the cluster's GPUs.
    pub(crate) allocated: BTreeMap<u32, f64>,
    /// Number of pods that arrived.
    pub(crate) pods: u64,
    /// Number of pods that were placed.
    pub(crate) placed: u64,
    /// Time that the placements took.
    pub(crate) took: Duration,
}

impl Fill {
    /// Fills the cluster with a policy; the seed determines the arrivals. `looks` are the loads at which the
    /// allocation is measured, in percent.
    pub(crate) fn simulate(
        cluster: &TraceCluster,
        pods: &Pods,
        policy: PodPolicy,
        seed: u64,
        looks: &BTreeSet<u32>,
    ) -> Fill {
        let load = looks.last().copied().unwrap_or(LOAD).max(LOAD);
        // All policies get the same pods.
        let arrivals = arrivals(cluster, pods, load, &mut Random::stream(seed, "arrivals"));
        let fragments = || FragmentationAware::new(typical(pods));
        match policy {
            PodPolicy::Random => {
                let mut random = Random::stream(seed, "choice");
                let mut nodes = cluster.nodes.clone();
                fill(cluster, &arrivals, looks, |shape| place_anywhere(&mut nodes, shape, &mut random))
            }
            PodPolicy::BestFit => fill_by(BestFit, cluster, &arrivals, looks),
            PodPolicy::Fgd => fill_by(Fgd(fragments()), cluster, &arrivals, looks),
            PodPolicy::Own => fill_by(fragments(), cluster, &arrivals, looks),
        }
    }
}

/// All pods in random order, then random ones until the load is reached. Without them the list may exceed the
/// load: then some pods are left out.
fn arrivals(cluster: &TraceCluster, pods: &Pods, load: u32, random: &mut Random) -> Vec<TaskShape> {
    let enough = cluster.gpu_milli * u64::from(load) / 100;
    let mut order = pods.shapes.clone();
    random.shuffle(&mut order);
    let mut requested: u64 = order.iter().map(|shape| u64::from(shape.gpu.milli())).sum();
    while requested > enough {
        let Some(shape) = order.pop() else { break };
        requested -= u64::from(shape.gpu.milli());
        if requested <= enough {
            return order;
        }
    }
    // The list has at least one pod with a GPU, so the loop ends.
    while requested < enough {
        let Some(shape) = random.pick(&pods.shapes) else { break };
        requested += u64::from(shape.gpu.milli());
        order.push(*shape);
    }
    order
}

fn typical(pods: &Pods) -> TaskMix {
    let mut counts: BTreeMap<TaskShape, u64> = BTreeMap::new();
    for shape in &pods.shapes {
        *counts.entry(*shape).or_default() += 1;
    }
    TaskMix::typical(counts)
}

fn fill_by(
    rule: impl PlacementRule,
    cluster: &TraceCluster,
    arrivals: &[TaskShape],
    looks: &BTreeSet<u32>,
) -> Fill {
    let mut capacities = CapacityIndex::new(rule);
    for (n, capacity) in cluster.nodes.iter().enumerate() {
        capacities.put(NodeId(n as u64), *capacity);
    }
    let none = BTreeSet::new();
    fill(cluster, arrivals, looks, |shape| {
        let choice = capacities.best(shape, &none);
        choice.is_some_and(|choice| capacities.take(choice.node, shape, choice.devices).is_some())
    })
}

fn fill(
    cluster: &TraceCluster,
    arrivals: &[TaskShape],
    looks: &BTreeSet<u32>,
    mut place: impl FnMut(&TaskShape) -> bool,
) -> Fill {
    let started = Instant::now();
    let mut fill = Fill::default();
    let mut arrived = 0u64;
    let mut allocated = 0u64;
    let percent = |milli: u64| milli as f64 * 100.0 / cluster.gpu_milli as f64;
    let mut looks = looks.iter().copied().peekable();
    for shape in arrivals {
        let before = (arrived, allocated);
        let milli = u64::from(shape.gpu.milli());
        arrived += milli;
        fill.pods += 1;
        if place(shape) {
            allocated += milli;
            fill.placed += 1;
        }
        // The load grows in discrete steps, so record the allocation at the step that is closest to the sample point.
        while let Some(look) = looks.next_if(|look| percent(arrived) >= f64::from(*look)) {
            let nearer = f64::from(look) - percent(before.0) < percent(arrived) - f64::from(look);
            fill.allocated.insert(look, percent(if nearer { before.1 } else { allocated }));
        }
    }
    fill.allocated.extend(looks.map(|look| (look, percent(allocated))));
    fill.took = started.elapsed();
    fill
}

fn place_anywhere(nodes: &mut [FreeCapacity], shape: &TaskShape, random: &mut Random) -> bool {
    let fitting: Vec<usize> = (0..nodes.len()).filter(|n| nodes[*n].fits(shape)).collect();
    let Some(capacity) = random.pick(&fitting).map(|n| &mut nodes[*n]) else { return false };
    let devices = match shape.gpu {
        GpuNeed::Share(milli) => {
            let free = capacity.gpus.free();
            let enough: Vec<usize> = (0..free.len()).filter(|n| free[*n] >= milli).collect();
            random.pick(&enough).and_then(|n| Devices::one(*n))
        }
        GpuNeed::None | GpuNeed::Whole(_) => capacity.unshared(shape.gpu),
    };
    let left = devices.and_then(|devices| capacity.minus(shape, devices));
    left.map(|left| *capacity = left).is_some()
}
