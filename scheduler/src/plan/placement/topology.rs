//! Distributes the members of a gang over domains, after Kueue's topology-aware scheduling (KEP-2724).

use crate::policy::Topology;
use std::cmp::Reverse;

/// Returns the number of `members` to place in each domain, given the number that fit in each in `capacities`. Returns
/// `None` if the members do not all fit, or not as near to each other as `topology` requires.
pub(crate) fn share_out(capacities: &[u32], members: u32, topology: Topology) -> Option<Vec<u32>> {
    let all: u64 = capacities.iter().map(|capacity| u64::from(*capacity)).sum();
    if all < members.into() {
        return None;
    }
    let mut shares = vec![0; capacities.len()];
    let mut order = Vec::from_iter(0..capacities.len());

    // Without a preference, fill the smallest domains first, to keep the large ones free.
    if topology == Topology::Any {
        order.sort_by_key(|at| capacities[*at]);
        fill(&mut shares, capacities, &order, members);
        return Some(shares);
    }

    // Otherwise use as few domains as possible: the smallest one that holds all remaining members, or else the largest.
    order.sort_by_key(|at| Reverse(capacities[*at]));
    let mut left = members;
    for largest in order {
        let sufficient = (0..capacities.len()).filter(|at| shares[*at] == 0 && capacities[*at] >= left);
        if let Some(last) = sufficient.min_by_key(|at| capacities[*at]) {
            shares[last] = left;
            break;
        }
        if topology == Topology::Required {
            return None;
        }
        shares[largest] = capacities[largest];
        left -= capacities[largest];
    }
    Some(shares)
}

fn fill(shares: &mut [u32], capacities: &[u32], order: &[usize], mut members: u32) {
    for at in order {
        shares[*at] = capacities[*at].min(members);
        members -= shares[*at];
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn members_are_distributed_as_in_the_published_examples() {
        let out = |capacities: &[u32], members, topology| share_out(capacities, members, topology);
        assert_eq!(out(&[3, 3, 2, 1], 7, Topology::Preferred), Some(vec![3, 3, 0, 1]), "best fit");
        assert_eq!(out(&[1, 2, 3, 3], 7, Topology::Any), Some(vec![1, 2, 3, 1]), "least free first");
        assert_eq!(out(&[3, 3, 2, 1], 2, Topology::Required), Some(vec![0, 0, 2, 0]));
        assert_eq!(out(&[3, 3, 2, 1], 4, Topology::Required), None);
        assert_eq!(out(&[3, 3, 2, 1], 10, Topology::Any), None);
    }

    proptest! {
        #[test]
        fn either_all_members_are_placed_or_none(capacities in prop::collection::vec(0u32..9, 0..9), members in 1u32..30) {
            let all: u32 = capacities.iter().sum();
            for topology in [Topology::Any, Topology::Preferred, Topology::Required] {
                match share_out(&capacities, members, topology) {
                    Some(shares) => {
                        prop_assert_eq!(shares.iter().sum::<u32>(), members);
                        prop_assert!(shares.iter().zip(&capacities).all(|(share, capacity)| share <= capacity));
                        let used = shares.iter().filter(|share| **share > 0).count();
                        prop_assert!(topology != Topology::Required || used == 1);
                    }
                    None if topology == Topology::Required => {
                        prop_assert!(capacities.iter().all(|capacity| *capacity < members));
                    }
                    None => prop_assert!(all < members),
                }
            }
        }
    }
}
