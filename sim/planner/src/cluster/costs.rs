//! Breaks VM time and its cost down by reason and by team. The parts always add up to the whole.

use std::iter::Sum;

use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::Millis;

use crate::workload::WorkloadJob;

/// An amount of VM time or money, broken down by what it was spent on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByReason {
    /// The amount spent on work that was kept.
    pub work: u64,
    /// The amount spent on the capacity of busy VMs that no job was using.
    pub unused: u64,
    /// The amount spent on work that was lost with a VM, or because the job was stopped for another job.
    pub lost: u64,
    /// The amount spent on saving and loading checkpoints, and on stopping.
    pub checkpoints: u64,
    pub boot: u64,
    pub idle: u64,
    /// The amount spent between the release or eviction of a VM and the time it was gone.
    pub drain: u64,
}

impl ByReason {
    pub fn total(&self) -> u64 {
        self.parts().iter().sum()
    }

    /// Returns the amounts in the order of the fields.
    pub fn parts(&self) -> [u64; 7] {
        let ByReason { work, unused, lost, checkpoints, boot, idle, drain } = *self;
        [work, unused, lost, checkpoints, boot, idle, drain]
    }

    fn of_parts([work, unused, lost, checkpoints, boot, idle, drain]: [u64; 7]) -> ByReason {
        ByReason { work, unused, lost, checkpoints, boot, idle, drain }
    }

    /// Converts this VM time, in milliseconds, into its cost at `hourly_price`.
    pub(super) fn cost(&self, hourly_price: u64) -> ByReason {
        ByReason::of_parts(divide(cost(self.total(), hourly_price), self.parts()))
    }
}

impl Sum for ByReason {
    fn sum<I: Iterator<Item = ByReason>>(all: I) -> ByReason {
        all.fold(ByReason::default(), |sum, one| {
            let sum = sum.parts();
            let one = one.parts();
            ByReason::of_parts(std::array::from_fn(|part| sum[part] + one[part]))
        })
    }
}

/// The amount of a resource that jobs had allocated (`taken`), and that the VMs offered while they were paid for
/// (`paid`). Both are in units of the resource times milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceUse {
    pub taken: u128,
    pub paid: u128,
}

/// A team's usage of a pool, in VM-milliseconds (one whole VM for one millisecond).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TeamUse {
    pub(super) work: u64,
    pub(super) lost: u64,
    pub(super) checkpoints: u64,
}

impl TeamUse {
    pub(super) fn total(&self) -> u64 {
        self.work + self.lost + self.checkpoints
    }
}

/// The resources that all instances of an attempt hold together. The instances' nodes may differ in size.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HeldResources {
    instances: u64,
    /// The sum of the instances' dominant shares, in millionths. An instance's dominant share is the largest fraction
    /// that it takes of any resource of its node.
    millionths: u64,
    vcpu: u64,
    gpu_milli: u64,
}

impl HeldResources {
    /// Adds one instance of `job`, running on a node with the given `capacity`.
    pub(super) fn add(&mut self, job: &WorkloadJob, capacity: &Resources) {
        let needs = if job.whole_node { capacity } else { &job.needs };
        self.instances += 1;
        self.millionths += needs.dominant_part(capacity).clamp(1, 1_000_000);
        self.vcpu += u64::from(needs.vcpu);
        self.gpu_milli += u64::from(needs.gpu_milli);
    }

    /// Converts `time`, which is summed over all instances, into the equivalent time of whole nodes.
    pub(super) fn to_node_time(self, time: u64) -> u64 {
        (u128::from(time) * u128::from(self.millionths))
            .div_ceil(u128::from(self.instances.max(1)) * 1_000_000) as u64
    }

    /// Converts `time`, in milliseconds summed over all instances, into vCPU-milliseconds and thousandths of a GPU
    /// times milliseconds.
    pub(super) fn to_resource_time(self, time: u64) -> [u128; 2] {
        let instances = u128::from(self.instances.max(1));
        [self.vcpu, self.gpu_milli].map(|amount| u128::from(time) * u128::from(amount) / instances)
    }
}

/// Returns the cost of `vm_time` VM-milliseconds at `hourly_price`.
fn cost(vm_time: u64, hourly_price: u64) -> u64 {
    let hour = u128::from(Millis::seconds(3600).0);
    u64::try_from(u128::from(vm_time) * u128::from(hourly_price) / hour).unwrap_or(u64::MAX)
}

/// Splits `whole` in proportion to `weights`. The last non-zero weight gets the rounding remainder.
pub(super) fn divide<const N: usize>(whole: u64, weights: [u64; N]) -> [u64; N] {
    let mut parts = [0; N];
    parts.copy_from_slice(&divide_all(whole, &weights));
    parts
}

/// Splits `whole` like [`divide`], but into any number of parts. If all weights are 0, the first part gets everything.
pub(super) fn divide_all(whole: u64, weights: &[u64]) -> Vec<u64> {
    let all: u128 = weights.iter().map(|weight| u128::from(*weight)).sum();
    let mut before = 0;
    let mut given = 0;
    let part = |weight: &u64| {
        before += u128::from(*weight);
        let until = (u128::from(whole) * before).checked_div(all).map_or(whole, |until| until as u64);
        until - std::mem::replace(&mut given, until)
    };
    weights.iter().map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn divided_costs_add_up_to_the_total() {
        assert_eq!(divide(100, [1, 1, 1]), [33, 33, 34]);
        assert_eq!(divide(7, [0, 5, 0]), [0, 7, 0]);
        assert_eq!(divide(7, [0, 0]), [7, 0]);
        let time = ByReason { work: 3_600_000, idle: 1, boot: 2, ..ByReason::default() };
        let cost = time.cost(3_000_000);
        assert_eq!(cost.total(), 3_000_002);
        assert_eq!(cost.work + cost.idle + cost.boot, 3_000_002);
    }
}
