//! The free resources of one node, recalculated from its attempts.

use tidegate_scheduler::State;
use tidegate_scheduler::gpus::Devices;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::nodes::Node;
use tidegate_scheduler::time::Millis;

/// The free resources of a node.
#[derive(Clone, Debug)]
pub(crate) struct NaiveFree {
    pub(crate) vcpu: u32,
    pub(crate) memory_mib: u64,
    /// Free thousandths of each GPU.
    pub(crate) gpus: Vec<u32>,
    is_empty: bool,
}

impl NaiveFree {
    pub(crate) fn from_size(size: &Resources) -> NaiveFree {
        let gpus = vec![1000; size.gpu_milli as usize / 1000];
        NaiveFree { vcpu: size.vcpu, memory_mib: size.memory_mib, gpus, is_empty: true }
    }

    pub(super) fn subtract(&mut self, used: &Resources, devices: Devices) {
        self.vcpu = self.vcpu.saturating_sub(used.vcpu);
        self.memory_mib = self.memory_mib.saturating_sub(used.memory_mib);
        for device in devices.iter() {
            if let Some(free) = self.gpus.get_mut(device) {
                *free = free.saturating_sub(used.gpu_milli);
            }
        }
        self.is_empty = false;
    }

    /// Leaves only the GPUs that `is_kept` selects. A node without one of its GPUs cannot be taken whole.
    pub(crate) fn keep_gpus(mut self, is_kept: &dyn Fn(usize) -> bool) -> NaiveFree {
        for device in (0..self.gpus.len()).filter(|device| !is_kept(*device)) {
            self.gpus[device] = 0;
            self.is_empty = false;
        }
        self
    }

    /// Returns how many elements with `need` fit into these resources.
    pub(crate) fn count_fitting(&self, need: &Need) -> u32 {
        let Need::Part(part) = need else { return self.is_empty.into() };
        let times = |have: u64, each: u64| have.checked_div(each).unwrap_or(u64::MAX);
        let by_gpu = match part.gpu_milli {
            0 => u64::MAX,
            milli @ 1..1000 => self.gpus.iter().map(|free| u64::from(free / milli)).sum(),
            milli => self.gpus.iter().filter(|free| **free == 1000).count() as u64 / u64::from(milli / 1000),
        };
        let min = times(self.vcpu.into(), part.vcpu.into())
            .min(times(self.memory_mib, part.memory_mib))
            .min(by_gpu);
        u32::try_from(min).unwrap_or(u32::MAX)
    }
}

/// A node on which runs may start.
#[derive(Clone, Debug)]
pub(crate) struct NaiveNode<'a> {
    pub(crate) size: Resources,
    pub(crate) domain: &'a str,
    /// The resources that the attempts leave free now.
    pub(crate) free: NaiveFree,
    /// The time at which the node became idle, if it is idle.
    pub(crate) since: Millis,
    /// The latest expected end of the node's attempts, even if it is in the past.
    pub(crate) last_end: Millis,
}

impl<'a> NaiveNode<'a> {
    pub(crate) fn new(state: &State, node: &'a Node, size: Resources) -> NaiveNode<'a> {
        let (mut free, mut last_end) = (NaiveFree::from_size(&size), Millis(0));
        for attempt in node.attempts.iter().filter_map(|fence| state.attempt(*fence)) {
            free.subtract(&attempt.resources, attempt.devices);
            last_end = last_end.max(attempt.until);
        }
        NaiveNode { size, domain: &node.domain, free, since: node.since, last_end }
    }
}
