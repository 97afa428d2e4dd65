//! The CPUs and memory of a node that its GPUs do not need.
//!
//! Runs without GPUs have only this spare capacity. So do fractions of a GPU that ask for more than their part, except
//! that they also have the share of as many GPUs as they add up to.

use crate::resources::Resources;
use crate::run_rules::find_spare_capacity;

/// Returns whether `part` draws on the spare capacity of a node whose GPUs each need `share`.
pub(super) fn needs_spare(part: &Resources, share: &Resources) -> bool {
    // CPUs are whole, so a fraction may round its part up, unless that is less than one CPU.
    let exceeds = |amount: u64, each: u64| match each.saturating_mul(part.gpu_milli.into()) {
        0 => false,
        1..1000 => amount > 0,
        milli => amount > milli.div_ceil(1000),
    };
    part.gpu_milli == 0
        || (part.gpu_milli < 1000
            && (exceeds(part.vcpu.into(), share.vcpu.into()) || exceeds(part.memory_mib, share.memory_mib)))
}

/// The spare capacity of one node, and what draws on it.
#[derive(Clone, Copy)]
pub(crate) struct SpareCapacity {
    share: Resources,
    /// What the runs without GPUs have left.
    unused: Resources,
    /// The sum of the fractions that draw on it.
    fractions: Resources,
}

impl SpareCapacity {
    pub(super) fn new(size: &Resources, share: Resources) -> SpareCapacity {
        SpareCapacity { share, unused: find_spare_capacity(size, &share), fractions: Resources::default() }
    }

    pub(super) fn take(&mut self, part: &Resources) {
        if part.gpu_milli == 0 {
            self.unused = subtract(self.unused, part);
        } else {
            self.fractions = self.fractions.plus(part);
        }
    }

    /// Returns what `fractions` hold beyond the share of their GPUs.
    fn find_excess(&self, fractions: Resources) -> Resources {
        let gpus = fractions.gpu_milli.div_ceil(1000);
        let vcpu = self.share.vcpu.saturating_mul(gpus);
        let memory_mib = self.share.memory_mib.saturating_mul(gpus.into());
        subtract(fractions, &Resources { vcpu, memory_mib, gpu_milli: 0 })
    }

    /// Returns what a run without GPUs may still take.
    pub(crate) fn find_left(&self) -> Resources {
        subtract(self.unused, &self.find_excess(self.fractions))
    }

    /// Returns how many more elements that need `part` may start.
    pub(crate) fn count_fits(&self, part: &Resources) -> u32 {
        if part.gpu_milli == 0 {
            return u32::try_from(self.find_left().times(part)).unwrap_or(u32::MAX);
        }
        let sums = std::iter::successors(Some(self.fractions.plus(part)), |sum| Some(sum.plus(part)));
        // The first fraction of a node always fits, as a run with a whole GPU would.
        let fits = |sum: &Resources| sum == part || self.unused.fits(&self.find_excess(*sum));
        sums.take(crate::gpus::Gpus::COUNT * 1000 / part.gpu_milli as usize).take_while(fits).count() as u32
    }
}

/// Subtracts the CPUs and memory of `part` from `from`, saturating at zero. Runs that started before the rule was set
/// may hold more than the rule allows.
fn subtract(from: Resources, part: &Resources) -> Resources {
    Resources {
        vcpu: from.vcpu.saturating_sub(part.vcpu),
        memory_mib: from.memory_mib.saturating_sub(part.memory_mib),
        gpu_milli: 0,
    }
}
