//! Rates how well a task fits on a node.

use super::{Devices, FreeCapacity, GpuNeed, TaskMix, TaskShape};
use std::cmp::Reverse;

/// The quality of a placement. A greater rating is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rating {
    /// The gain from the placement, in the rule's own unit. It is negative for a loss.
    pub gain: i32,
    /// The first tie-breaker: the thousandths of a GPU that are left on the node. Fewer is better.
    pub gpu_left: Reverse<u32>,
    /// The second tie-breaker: the CPU that is left on the node. Less is better. Values beyond 32 bits count as equal.
    pub cpu_left: Reverse<u32>,
}

impl Rating {
    /// Creates a rating that depends on `gain` alone.
    pub fn plain(gain: i32) -> Rating {
        Rating { gain, gpu_left: Reverse(0), cpu_left: Reverse(0) }
    }

    /// Creates a rating that, at equal `gain`, prefers the node with the least capacity `left`.
    pub fn fullest(gain: i32, left: &FreeCapacity) -> Rating {
        let cpu_left = Reverse(left.cpu.try_into().unwrap_or(u32::MAX));
        Rating { gain, gpu_left: Reverse(left.gpus.milli()), cpu_left }
    }
}

/// A rated placement on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RatedPlacement {
    pub rating: Rating,
    pub devices: Devices,
}

/// Rates the placements of a task.
pub trait PlacementRule {
    /// Precomputes the part of a rating that depends only on the free capacity, so that many shapes can share it.
    fn count(&self, free: &FreeCapacity) -> i64;

    /// Returns the best placement for a task of `shape`, or `None` if the task does not fit. `counted` is the result of
    /// [`PlacementRule::count`] for `free`.
    ///
    /// This must be a pure function whose rating does not depend on the order of the devices.
    fn rate(&self, free: &FreeCapacity, counted: i64, shape: &TaskShape) -> Option<RatedPlacement>;
}

/// The granularity to which gains are rounded, in thousandths of a GPU.
///
/// Finer differences come from accidents of the mix: on three published workloads exact gains leave 0.1 to 1.5 points
/// more of the GPUs unused, while steps of 60 to 125 thousandths differ by 0.4 among themselves.
const STEP: i64 = 80;
/// A penalty that outweighs any gain: all GPUs of a node together make only 200 steps.
const BEYOND_ANY_GAIN: i32 = 1000;

/// A `PlacementRule` that minimises GPU fragmentation: it places a task where the free GPUs that typical tasks cannot
/// use grow least, or shrink most.
///
/// At equal gain, a task with GPUs takes the first node, which keeps later nodes whole; a task without GPUs avoids free
/// GPUs and takes the fullest node. If there are no typical tasks, every task takes the fullest node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FragmentationAware {
    mix: TaskMix,
    are_nodes_unequal: bool,
}

impl FragmentationAware {
    /// Creates the rule for the typical tasks in `mix`.
    pub fn new(mix: TaskMix) -> FragmentationAware {
        FragmentationAware { mix, are_nodes_unequal: false }
    }

    /// Adapts the rule to nodes of different sizes.
    ///
    /// A task without GPUs then goes to a node with as few GPUs as possible, even if they are all in use now. At equal
    /// gain every task takes the fullest node, which keeps large nodes whole.
    #[must_use]
    pub fn on_unequal_nodes(self) -> FragmentationAware {
        FragmentationAware { are_nodes_unequal: true, ..self }
    }

    pub(crate) fn are_nodes_unequal(&self) -> bool {
        self.are_nodes_unequal
    }

    /// Returns the mix of typical tasks.
    pub fn mix(&self) -> &TaskMix {
        &self.mix
    }
}

impl PlacementRule for FragmentationAware {
    fn count(&self, free: &FreeCapacity) -> i64 {
        self.mix.fragments(free)
    }

    fn rate(&self, free: &FreeCapacity, counted: i64, shape: &TaskShape) -> Option<RatedPlacement> {
        let unit = STEP * (self.mix.weight() as i64).max(1);
        let fullest = shape.gpu == GpuNeed::None || self.mix.weight() == 0 || self.are_nodes_unequal;
        let spares_gpus = self.are_nodes_unequal && shape.gpu == GpuNeed::None;
        let penalty = if spares_gpus { free.gpus.free().len() as i32 * BEYOND_ANY_GAIN } else { 0 };
        let rated = free.ways(shape).map(|(devices, left)| {
            let gain = (counted - self.mix.fragments(&left) + unit / 2).div_euclid(unit) as i32 - penalty;
            let rating = if fullest { Rating::fullest(gain, &left) } else { Rating::plain(gain) };
            RatedPlacement { rating, devices }
        });
        // The first placement wins a tie, because it uses the fullest device.
        rated.reduce(|best, next| if next.rating > best.rating { next } else { best })
    }
}
