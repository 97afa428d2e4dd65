//! Describes the typical tasks, and computes how much of a node's free GPUs they could not use.

use super::{FreeCapacity, GpuModels, TaskShape};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum total weight of a mix. Larger task counts are scaled down, keeping their proportions, so that no product
/// overflows.
const WEIGHT: u64 = 1 << 40;

/// The typical tasks, and how frequent each is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskMix {
    /// The tasks with GPUs, grouped by the free thousandths that each of their GPUs must have, in ascending order.
    levels: Vec<GpuLevel>,
    /// The distinct CPU amounts that tasks with GPUs need, in ascending order.
    cpu: Vec<u64>,
    memory_mib: Vec<u64>,
    weight: u64,
}

/// Typical tasks that need the same free amount on each of their GPUs.
#[derive(Clone, Debug, PartialEq, Eq)]
struct GpuLevel {
    each: u16,
    kinds: Vec<TaskKind>,
}

/// Tasks of a level with the same number of GPUs and the same models.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TaskKind {
    count: usize,
    models: GpuModels,
    /// A table of cumulative counts: the number of these tasks that need at most a given CPU and a given memory. It has
    /// a row for each CPU amount of the mix, and a column for each memory amount.
    within: Vec<u64>,
}

impl TaskMix {
    /// Creates a mix from the most frequent shapes in `counts` that together make up 95% of the tasks. Among equally
    /// frequent shapes, the smaller ones are taken first.
    pub fn typical(counts: impl IntoIterator<Item = (TaskShape, u64)>) -> TaskMix {
        let mut counts: Vec<(TaskShape, u64)> = counts.into_iter().collect();
        counts.sort_unstable_by_key(|(shape, count)| (Reverse(*count), *shape));
        let all: u128 = counts.iter().map(|(_, count)| u128::from(*count)).sum();
        let mut covered = 0;
        let typical = counts.into_iter().take_while(|(_, count)| {
            let more = covered * 100 < all * 95;
            covered += u128::from(*count);
            more
        });
        TaskMix::of(typical.collect::<Vec<_>>())
    }

    /// Creates a mix of exactly the shapes in `counts`, each with its number of tasks.
    ///
    /// Memory use is proportional to the number of distinct CPU amounts times the number of distinct memory amounts, so
    /// this is meant for a few hundred shapes.
    pub fn of(counts: impl IntoIterator<Item = (TaskShape, u64)>) -> TaskMix {
        let counts: Vec<(TaskShape, u64)> = counts.into_iter().collect();
        let all: u128 = counts.iter().map(|(_, count)| u128::from(*count)).sum();
        let scale = (all / u128::from(WEIGHT) + 1) as u64;
        let counts = counts.into_iter().map(|(shape, tasks)| (shape, tasks / scale));
        let counts: Vec<(TaskShape, u64)> = counts.filter(|(_, tasks)| *tasks > 0).collect();
        let weight = counts.iter().map(|(_, tasks)| tasks).sum();
        // Tasks without GPUs cannot use any GPU, so they count only towards the total weight.
        let with_gpus = || counts.iter().filter(|(shape, _)| shape.gpu.parts().0 > 0);
        let amounts = |of: fn(&TaskShape) -> u64| -> Vec<u64> {
            with_gpus().map(|(shape, _)| of(shape)).collect::<BTreeSet<u64>>().into_iter().collect()
        };
        let cpu = amounts(|shape| shape.cpu);
        let memory_mib = amounts(|shape| shape.memory_mib);
        let mut levels: BTreeMap<u16, BTreeMap<(usize, GpuModels), Vec<u64>>> = BTreeMap::new();
        for (shape, tasks) in with_gpus() {
            let (count, each) = shape.gpu.parts();
            let kinds = levels.entry(each).or_default();
            let within =
                kinds.entry((count, shape.models)).or_insert_with(|| vec![0; cpu.len() * memory_mib.len()]);
            let first = |amounts: &[u64], need: u64| amounts.partition_point(|amount| *amount < need);
            for row in within.chunks_mut(memory_mib.len()).skip(first(&cpu, shape.cpu)) {
                for count in &mut row[first(&memory_mib, shape.memory_mib)..] {
                    *count += tasks;
                }
            }
        }
        let kind = |((count, models), within)| TaskKind { count, models, within };
        let level = |(each, kinds): (u16, BTreeMap<_, _>)| GpuLevel {
            each,
            kinds: kinds.into_iter().map(kind).collect(),
        };
        TaskMix { levels: levels.into_iter().map(level).collect(), cpu, memory_mib, weight }
    }

    /// Returns the number of tasks that the mix represents, which is the divisor for [`TaskMix::fragments`].
    pub fn weight(&self) -> u64 {
        self.weight
    }

    /// Returns the thousandths of a GPU in `free` that a typical task could not use, on average, multiplied by
    /// [`TaskMix::weight`].
    ///
    /// A task that does not fit can use none of the free GPUs. A task that fits cannot use the GPUs that have less free
    /// than it needs on each.
    pub fn fragments(&self, free: &FreeCapacity) -> i64 {
        let idle = u64::from(free.gpus.milli());
        let cpu = self.cpu.partition_point(|cpu| *cpu <= free.cpu);
        let memory = self.memory_mib.partition_point(|memory_mib| *memory_mib <= free.memory_mib);
        let mut usable = 0;
        if cpu > 0 && memory > 0 {
            let at = (cpu - 1) * self.memory_mib.len() + memory - 1;
            for level in &self.levels {
                let (count, milli) = free.gpus.with(level.each);
                if count == 0 {
                    break;
                }
                let fits = |kind: &&TaskKind| kind.count <= count && kind.models.accept(free.model);
                let tasks: u64 = level.kinds.iter().filter(fits).map(|kind| kind.within[at]).sum();
                usable += u64::from(milli) * tasks;
            }
        }
        (idle * self.weight - usable) as i64
    }
}
