//! A set of a small cluster's GPUs, as a bit mask. A run without GPUs has the *host* of a node in their place.

use std::fmt;
use std::ops::{BitAnd, BitOr, Sub};

pub(crate) const GPUS_PER_NODE: u32 = 4;
pub(crate) const MAX_NODES: usize = 8;
const FIRST_HOST: u32 = MAX_NODES as u32 * GPUS_PER_NODE;

/// Device `d` of node `n` is bit `4 * n + d`, and the host of that node is bit `32 + n`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GpuSet(u64);

impl GpuSet {
    pub(crate) const NONE: GpuSet = GpuSet(0);
    pub(crate) const ALL: GpuSet = GpuSet(u64::MAX);
    pub(crate) const HOSTS: GpuSet = GpuSet(u64::MAX << FIRST_HOST);

    pub(crate) fn on_node(node: usize, devices: impl IntoIterator<Item = u32>) -> GpuSet {
        devices.into_iter().map(|device| GpuSet(1 << (node as u32 * GPUS_PER_NODE + device))).collect()
    }

    pub(crate) fn host_of(node: usize) -> GpuSet {
        GpuSet(1 << (FIRST_HOST + node as u32))
    }

    /// Returns the host and all devices of a node.
    pub(crate) fn all_of(node: usize) -> GpuSet {
        GpuSet::on_node(node, 0..GPUS_PER_NODE) | GpuSet::host_of(node)
    }

    pub(crate) fn count(self) -> u32 {
        self.0.count_ones()
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn overlaps(self, other: GpuSet) -> bool {
        self.0 & other.0 != 0
    }

    pub(crate) fn contains(self, other: GpuSet) -> bool {
        (other - self).is_empty()
    }

    /// Lists all subsets that have `count` GPUs.
    pub(crate) fn list_subsets(self, count: u32) -> impl Iterator<Item = GpuSet> {
        // Masks come in descending order, so dropping the lowest GPUs of a large one skips only other large ones.
        let trim = move |mask: u64| (count..mask.count_ones()).fold(mask, |mask, _| mask & (mask - 1));
        let first = (self.count() >= count).then(|| trim(self.0));
        let masks = std::iter::successors(first, move |mask| Some(trim(mask.checked_sub(1)? & self.0)));
        masks.map(GpuSet).filter(move |subset| subset.count() == count)
    }
}

impl BitOr for GpuSet {
    type Output = GpuSet;

    fn bitor(self, other: GpuSet) -> GpuSet {
        GpuSet(self.0 | other.0)
    }
}

impl BitAnd for GpuSet {
    type Output = GpuSet;

    fn bitand(self, other: GpuSet) -> GpuSet {
        GpuSet(self.0 & other.0)
    }
}

impl Sub for GpuSet {
    type Output = GpuSet;

    fn sub(self, other: GpuSet) -> GpuSet {
        GpuSet(self.0 & !other.0)
    }
}

impl FromIterator<GpuSet> for GpuSet {
    fn from_iter<I: IntoIterator<Item = GpuSet>>(sets: I) -> GpuSet {
        sets.into_iter().fold(GpuSet::NONE, GpuSet::bitor)
    }
}

impl fmt::Display for GpuSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = (0..u64::BITS).filter(|bit| self.0 >> bit & 1 == 1);
        let names = bits.map(|bit| match bit.checked_sub(FIRST_HOST) {
            Some(node) => format!("m{}", node + 1),
            None => format!("m{}.{}", bit / GPUS_PER_NODE + 1, bit % GPUS_PER_NODE),
        });
        f.write_str(&names.collect::<Vec<_>>().join(" "))
    }
}

#[test]
fn subsets_of_a_size_are_listed_once_each() {
    let set = GpuSet::on_node(0, [0, 2]) | GpuSet::on_node(2, [1, 3]);
    let counts: Vec<usize> = (0..=5).map(|count| set.list_subsets(count).count()).collect();
    assert_eq!(counts, [1, 4, 6, 4, 1, 0]);
    assert!(set.list_subsets(2).all(|subset| set.contains(subset)));
}
