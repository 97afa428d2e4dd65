//! Counts the waiting elements outside gangs by need, which is enough to compute how many nodes they require.

use crate::page_map::{Key, PageMap};
use crate::resources::{Need, Resources};

impl Key for Need {}

/// The number of waiting elements for each `Need`, with the totals of their resources.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NeedCounts {
    by_need: PageMap<Need, u64>,
    elements: u64,
    /// The total vCPUs, memory and GPUs of all elements that need part of a node.
    sums: [u128; 3],
}

fn amounts(resources: &Resources) -> [u128; 3] {
    [resources.vcpu.into(), resources.memory_mib.into(), resources.gpu_milli.into()]
}

impl NeedCounts {
    /// Adds `more` elements with `need`, or removes elements if `more` is negative.
    pub(crate) fn add(&mut self, need: Need, more: i64) {
        let count = self.of(&need);
        debug_assert!(count.checked_add_signed(more).is_some(), "more elements leave than were waiting");
        match count.saturating_add_signed(more) {
            0 => self.by_need.remove(&need),
            count => self.by_need.insert(need, count),
        };
        self.elements = self.elements.saturating_add_signed(more);
        for (sum, amount) in self.sums.iter_mut().zip(amounts(&need.on(&Resources::default()))) {
            *sum = sum.saturating_add_signed(amount as i128 * i128::from(more));
        }
    }

    /// Returns the total number of elements.
    pub(crate) fn elements(&self) -> u64 {
        self.elements
    }

    fn of(&self, need: &Need) -> u64 {
        self.by_need.get(need).copied().unwrap_or(0)
    }

    /// Returns the count for each need after subtracting `gone`, the largest need first. Needs with no elements left
    /// are skipped.
    pub(crate) fn without<'a>(&'a self, gone: &'a NeedCounts) -> impl Iterator<Item = (Need, u64)> + 'a {
        let left = self.by_need.iter().rev().map(|(need, count)| (need, count - gone.of(&need)));
        left.filter(|(_, count)| *count > 0)
    }

    /// Returns the number of nodes of size `capacity` that the elements not in `gone` would fill if they left no gaps.
    pub(crate) fn min_nodes(&self, gone: &NeedCounts, capacity: &Resources) -> u64 {
        let left = self.sums.iter().zip(gone.sums).map(|(sum, gone)| sum - gone);
        let used = left.zip(amounts(capacity)).filter(|(_, each)| *each > 0);
        let shared = used.map(|(left, each)| left.div_ceil(each)).max();
        let whole = self.of(&Need::WholeNode) - gone.of(&Need::WholeNode);
        whole.saturating_add(u64::try_from(shared.unwrap_or(0)).unwrap_or(u64::MAX))
    }
}
