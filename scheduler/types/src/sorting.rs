//! A stable sort for lists that are short or rarely sorted.
//!
//! The standard library's sort is compiled again for each closure, at over 5 KB of machine code each. This one sorts indices
//! through one function. It is slower, so hot loops and long lists keep the standard sort.

use std::cmp::Ordering;

/// An extension trait for slices, whose methods give the same order as `sort_by` and `sort_by_key` with less machine
/// code.
pub trait CompactSort<T> {
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn compact_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.compact_sort_by(|one, other| key(one).cmp(&key(other)));
    }
}

impl<T> CompactSort<T> for [T] {
    fn compact_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = compute_swaps(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        for (one, other) in swaps {
            self.swap(one, other);
        }
    }
}

/// Returns the swaps that sort a list. `compare` takes the indices of two items.
fn compute_swaps(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    let mut sources: Vec<usize> = (0..length).collect();
    sources.sort_by(|one, other| compare(*one, *other));
    let mut swaps = Vec::new();
    // Follow each cycle of the permutation. A position that has received its item is marked as its own source.
    for start in 0..length {
        let mut place = start;
        loop {
            let source = std::mem::replace(&mut sources[place], place);
            if source == start {
                break;
            }
            swaps.push((place, source));
            place = source;
        }
    }
    swaps
}

#[cfg(test)]
mod tests {
    use super::CompactSort;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn compact_sort_matches_the_standard_stable_sort(keys in prop::collection::vec(0..8u8, 0..100)) {
            let mut items: Vec<(usize, u8)> = keys.into_iter().enumerate().collect();
            let mut expected = items.clone();
            expected.sort_by_key(|(_, key)| *key);
            items.compact_sort_by_key(|(_, key)| *key);
            prop_assert_eq!(items, expected);
        }
    }
}
