//! Selects the VM sizes that a serverless run is offered, for a server's admission and for the capacity planner alike.

use crate::limits::agreed;
use crate::resources::{Resources, VmSize};
use crate::sorting::CompactSort;
use crate::state::pools::THIS_MACHINE;
use std::collections::BTreeSet;

/// The number of families among which a run chooses. The rest of its list is for larger sizes, which runs share.
pub const FAMILIES: usize = 12;

/// Sorts `sizes` from the cheapest. Those without a known price come last, from smallest to largest.
pub fn sort_by_price(sizes: &mut [VmSize]) {
    let price = |size: &VmSize| {
        let is_unknown = size.hourly_price_micros == 0;
        (is_unknown.then_some((size.capacity.gpu_milli, size.capacity)), size.hourly_price_micros)
    };
    sizes.compact_sort_by(|a, b| (price(a), &a.name).cmp(&(price(b), &b.name)));
}

/// Returns those of `sizes` that a run which needs `capacity` is offered. Only a run with GPUs gets sizes with GPUs.
pub fn list_suitable_sizes(mut sizes: Vec<VmSize>, capacity: &Resources, max_families: usize) -> Vec<VmSize> {
    sizes.retain(|size| {
        let has_gpus = size.capacity.gpu_milli > 0;
        size.capacity.fits(capacity) && has_gpus == (capacity.gpu_milli > 0) && size.name != THIS_MACHINE
    });
    sort_by_price(&mut sizes);
    spread_over_families(&sizes, max_families)
}

/// Returns the first size of `max_families` families, so that there are alternatives when one is out of quota or stock, and
/// then further sizes of these families.
fn spread_over_families(sizes: &[VmSize], max_families: usize) -> Vec<VmSize> {
    let mut families = BTreeSet::new();
    let (first, mut larger): (Vec<&VmSize>, Vec<&VmSize>) =
        sizes.iter().partition(|size| families.len() < max_families && families.insert(size.family.as_str()));
    larger.retain(|size| families.contains(size.family.as_str()));

    // Each capacity comes once before any comes twice, or the list would end with the next size of every family.
    let mut capacities =
        BTreeSet::from_iter(first.iter().map(|size| (size.capacity.gpu_milli, size.capacity.vcpu)));
    let (new, repeated): (Vec<&VmSize>, Vec<&VmSize>) =
        larger.into_iter().partition(|size| capacities.insert((size.capacity.gpu_milli, size.capacity.vcpu)));
    first.into_iter().chain(new).chain(repeated).take(agreed::SIZES).cloned().collect()
}
