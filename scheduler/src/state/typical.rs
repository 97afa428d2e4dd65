//! Counts the resource requests that runs typically make of a pool. Packing uses the counts to avoid leaving free GPUs
//! that no run can use.
//!
//! Every request is counted, but packing gets new counts only when their sum has doubled, so that nodes need not be
//! rated again after each submission.

use crate::resources::Resources;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of distinct resource requests that are counted. At the limit, a new request replaces the rarest
/// one.
const NEEDS: usize = 64;
/// The sum of counts above which all counts are halved, so that old requests lose weight.
const FULL: u64 = 1 << 20;

/// A histogram of the resources that runs request from a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Typical {
    counts: BTreeMap<Resources, u64>,
    total: u64,
    /// The snapshot of `counts` that packing uses.
    fixed: Vec<(Resources, u64)>,
    /// The sum of all counts when `fixed` was set.
    fixed_at: u64,
}

impl Typical {
    /// Records that `elements` elements each request the resources `need`. Returns `true` if this updated the counts
    /// that packing uses.
    pub fn count(&mut self, need: &Resources, elements: u32) -> bool {
        if self.counts.len() >= NEEDS && !self.counts.contains_key(need) {
            let rarest = self.counts.iter().min_by_key(|(_, count)| **count).map(|(need, _)| *need);
            self.total -= rarest.and_then(|need| self.counts.remove(&need)).unwrap_or_default();
        }

        *self.counts.entry(*need).or_default() += u64::from(elements);
        self.total += u64::from(elements);

        if self.total > FULL {
            for count in self.counts.values_mut() {
                *count = count.div_ceil(2);
            }
            self.total = self.counts.values().sum();
            self.fixed_at = self.fixed_at.min(self.total / 2);
        }

        if self.total < self.fixed_at.saturating_mul(2) {
            return false;
        }
        self.fixed = self.counts.iter().map(|(need, count)| (*need, *count)).collect();
        self.fixed_at = self.total;
        true
    }

    /// Returns the counts that packing uses: each distinct resource request, with the number of elements that made it.
    pub(crate) fn needs(&self) -> &[(Resources, u64)] {
        &self.fixed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gpus(gpu_milli: u32) -> Resources {
        Resources { vcpu: 1, memory_mib: 0, gpu_milli }
    }

    #[test]
    fn the_typical_mix_is_updated_only_when_the_total_count_doubles() {
        let mut typical = Typical::default();
        let changes: Vec<u32> = (1..=40).filter(|_| typical.count(&gpus(500), 1)).collect();
        assert_eq!(changes, [1, 2, 4, 8, 16, 32]);
        assert_eq!(typical.needs(), [(gpus(500), 32)]);
        assert!(typical.count(&gpus(1000), 1 << 20));
        assert!(typical.total <= FULL);
    }

    #[test]
    fn the_rarest_resource_request_is_evicted_first() {
        let mut typical = Typical::default();
        typical.count(&gpus(1000), 5);
        for milli in 1..200 {
            typical.count(&gpus(milli), 1);
        }
        assert_eq!(typical.counts.len(), NEEDS);
        assert_eq!(typical.counts[&gpus(1000)], 5);
        assert_eq!(typical.total, typical.counts.values().sum::<u64>());
    }
}
