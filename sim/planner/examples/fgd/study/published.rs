//! The policies as they were published: each score is cut to a whole number from 0 to 100, and among equal
//! scores the smallest name wins. The scheduler's own rule is the same in integers, cut in another way.

use std::fmt;
use tidegate_scheduler::packing::{
    FragmentationAware, FreeCapacity, PlacementRule, RatedPlacement, Rating, TaskShape,
};

/// How a node is chosen for a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PodPolicy {
    /// Any node that fits, chosen at random.
    Random,
    /// The node with the least CPU and GPU left; both count equally, relative to the largest node.
    BestFit,
    /// The node with the least new fragmentation, as published.
    Fgd,
    /// The scheduler's own rule: the same in integers.
    Own,
}

impl PodPolicy {
    pub(crate) const ALL: [PodPolicy; 4] =
        [PodPolicy::Random, PodPolicy::BestFit, PodPolicy::Fgd, PodPolicy::Own];

    /// Finds a policy by its name in the published results; these also have policies that are not simulated here.
    pub(crate) fn published(name: &str) -> Option<PodPolicy> {
        PodPolicy::ALL.into_iter().find(|policy| *policy != PodPolicy::Own && policy.to_string() == name)
    }

    /// Allowed distance from the published mean, in percentage points; `None` if the policy was not published.
    pub(crate) fn tolerance(self) -> Option<f64> {
        match self {
            PodPolicy::Random => Some(1.5),
            PodPolicy::BestFit | PodPolicy::Fgd => Some(1.0),
            PodPolicy::Own => None,
        }
    }
}

impl fmt::Display for PodPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            PodPolicy::Random => "Random",
            PodPolicy::BestFit => "BestFit",
            PodPolicy::Fgd => "FGD",
            PodPolicy::Own => "own",
        })
    }
}

/// Twice the CPU of the largest published node, in thousandths: CPU is one half of the score.
const CPU: i64 = 2 * 128_000;
/// Twice its GPUs, in thousandths: GPUs are the other half.
const GPU: i64 = 2 * 8_000;

/// The published policy rescales the scores of all nodes to 0..100, which does not change the best node.
pub(crate) struct BestFit;

impl PlacementRule for BestFit {
    fn count(&self, _: &FreeCapacity) -> i64 {
        0
    }

    fn rate(&self, room: &FreeCapacity, _: i64, shape: &TaskShape) -> Option<RatedPlacement> {
        // The first option is the fullest GPU on which the pod fits.
        let (devices, left) = room.ways(shape).next()?;
        let used = CPU - left.cpu as i64 - i64::from(left.gpus.milli()) * (CPU / GPU);
        Some(RatedPlacement { rating: Rating::plain((100 * used / CPU) as i32), devices })
    }
}

/// FGD: the change in fragmentation, mapped to a score by a logistic function.
pub(crate) struct Fgd(pub(crate) FragmentationAware);

impl PlacementRule for Fgd {
    fn count(&self, room: &FreeCapacity) -> i64 {
        self.0.count(room)
    }

    fn rate(&self, room: &FreeCapacity, counted: i64, shape: &TaskShape) -> Option<RatedPlacement> {
        let weight = self.0.mix().weight() as f64;
        let rated = room.ways(shape).map(|(devices, left)| {
            let gpus = (counted - self.count(&left)) as f64 / weight / 1000.0;
            RatedPlacement { rating: Rating::plain((100.0 / (1.0 + libm::exp(-gpus))) as i32), devices }
        });
        rated.reduce(|best, next| if next.rating > best.rating { next } else { best })
    }
}
