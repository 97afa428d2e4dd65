//! Counts the nodes that waiting elements would fill, without iterating over the elements. It uses first-fit
//! decreasing: large needs first, each into the first node with enough free capacity.

use crate::ids::NodeId;
use crate::index::NeedCounts;
use crate::resources::{Need, Resources};
use crate::state::State;
use crate::state::pools::Pool;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Returns the number of empty nodes, up to `max`, that are needed for the largest `elements` of those that are
/// `waiting` and were not `placed`.
pub(crate) fn nodes_for_singles(
    waiting: &NeedCounts,
    placed: &NeedCounts,
    mut elements: u64,
    pool: &Pool,
    max: u64,
) -> u64 {
    // Shortcut for a long queue, whose total need already fills `max` nodes. It is not valid for unequal machines, where
    // some needs may exceed the capacity.
    let is_all = elements == waiting.elements() - placed.elements();
    if is_all && !pool.is_unequal() && waiting.min_nodes(placed, pool.capacity()) >= max {
        return max;
    }
    let largest = waiting.without(placed).map_while(|(need, count)| {
        let count = count.min(elements);
        elements -= count;
        (count > 0).then_some((need, count))
    });
    nodes_for(largest, pool.capacity(), max)
}

/// Returns the number of empty nodes, up to `max`, that are needed for `singles`, which must be sorted by need, the
/// largest first.
fn nodes_for(singles: impl Iterator<Item = (Need, u64)>, capacity: &Resources, max: u64) -> u64 {
    let mut nodes: u64 = 0;
    // The number of partly filled nodes for each amount of free capacity.
    let mut open: BTreeMap<Resources, u64> = BTreeMap::new();
    for (need, mut waiting) in singles {
        let part = match &need {
            Need::WholeNode => {
                nodes = nodes.saturating_add(waiting);
                continue;
            }
            Need::Part(part) => part,
        };

        // Fill the partly filled nodes first.
        // A node's remaining capacity sorts before its previous capacity, so the search never visits a node twice.
        let mut from = Bound::Included(*part);
        let has_capacity = |(free, _): &(&Resources, &u64)| free.fits(part) && times(free, part) > 0;
        while waiting > 0
            && let Some((&free, &count)) = open.range((from, Bound::Unbounded)).find(has_capacity)
        {
            // `full` nodes get `each` elements, and at most one further node gets the rest.
            let each = times(&free, part).min(waiting);
            let used = waiting.div_ceil(each).min(count);
            let full = used.min(waiting / each);
            open.remove(&free);
            add(&mut open, free, count - used);
            add(&mut open, free_after(&free, part, each), full);
            add(&mut open, free_after(&free, part, waiting - full * each), used - full);
            waiting = waiting.saturating_sub(used * each);
            from = Bound::Excluded(free);
        }

        // The remaining elements open new nodes.
        let each = u64::from(elements_per_node(capacity, &need)).min(waiting).max(1);
        let full = waiting / each;
        add(&mut open, free_after(capacity, part, each), full);
        add(&mut open, free_after(capacity, part, waiting % each), u64::from(waiting % each > 0));
        nodes = nodes.saturating_add(waiting.div_ceil(each));
        if nodes >= max {
            return max;
        }
    }
    nodes.min(max)
}

/// Returns the number of times that `need` fits on an empty node of size `capacity`. The result is at least 1, since
/// the pool accepted the need.
pub(crate) fn elements_per_node(capacity: &Resources, need: &Need) -> u32 {
    elements_on(capacity, need).max(1)
}

/// Returns the number of times that `need` fits on `node` when that node is empty. `None` means a new node of `pool`.
pub(crate) fn count_fits_on(state: &State, pool: &Pool, node: Option<NodeId>, need: &Need) -> u64 {
    if pool.is_unequal()
        && let Some(size) = node.and_then(|node| state.node(node)?.size)
    {
        return elements_on(&size, need).into();
    }
    elements_per_node(pool.capacity(), need).into()
}

/// Returns the number of times that `need` fits on an empty node of size `capacity`.
pub(crate) fn elements_on(capacity: &Resources, need: &Need) -> u32 {
    let times = match need {
        Need::WholeNode => 1,
        Need::Part(part) => match part.gpu_milli {
            // A share cannot span two GPUs.
            milli @ 1..1000 => {
                let rest = Resources { gpu_milli: 0, ..*part };
                capacity.times(&rest).min(u64::from(capacity.gpu_milli / 1000 * (1000 / milli)))
            }
            _ => capacity.times(part),
        },
    };
    u32::try_from(times).unwrap_or(u32::MAX)
}

/// Returns the number of times that `part` fits into the `free` capacity of a node.
///
/// A share must fit on one GPU, but only the sum over all GPUs is known. The whole GPUs in that sum are counted as free
/// ones, and the remainder as one more.
pub(crate) fn times(free: &Resources, part: &Resources) -> u64 {
    match part.gpu_milli {
        milli @ 1..1000 => {
            let rest = Resources { gpu_milli: 0, ..*part };
            let shares = free.gpu_milli / 1000 * (1000 / milli) + free.gpu_milli % 1000 / milli;
            free.times(&rest).min(shares.into())
        }
        _ => free.times(part),
    }
}

fn add(open: &mut BTreeMap<Resources, u64>, free: Resources, count: u64) {
    if count > 0 {
        *open.entry(free).or_default() += count;
    }
}

pub(crate) fn free_after(free: &Resources, part: &Resources, times: u64) -> Resources {
    let less = |have: u64, each: u64| have.saturating_sub(each.saturating_mul(times));
    Resources {
        vcpu: less(free.vcpu.into(), part.vcpu.into()) as u32,
        memory_mib: less(free.memory_mib, part.memory_mib),
        gpu_milli: less(free.gpu_milli.into(), part.gpu_milli.into()) as u32,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(vcpu: u32) -> Need {
        Need::Part(Resources { vcpu, memory_mib: 0, gpu_milli: 0 })
    }

    fn gpu(gpu_milli: u32) -> Need {
        Need::Part(Resources { vcpu: 0, memory_mib: 0, gpu_milli })
    }

    fn count(left: &[(Need, u64)]) -> u64 {
        let capacity = Resources { vcpu: 4, memory_mib: 1024, gpu_milli: 2000 };
        nodes_for(left.iter().copied().collect::<BTreeMap<_, _>>().into_iter().rev(), &capacity, 1000)
    }

    #[test]
    fn small_needs_fill_the_gaps_that_large_ones_leave() {
        assert_eq!(count(&[]), 0);
        assert_eq!(count(&[(Need::WholeNode, 3)]), 3);
        assert_eq!(count(&[(part(1), 8)]), 2);
        assert_eq!(count(&[(part(1), 9)]), 3);
        assert_eq!(count(&[(part(3), 2), (part(1), 2)]), 2);
        assert_eq!(count(&[(part(3), 2), (part(1), 3)]), 3);
        assert_eq!(count(&[(part(2), 3), (part(1), 2), (Need::WholeNode, 1)]), 3);
        assert_eq!(count(&[(part(1), 1_000_000)]), 1000);
    }

    #[test]
    fn a_gpu_share_does_not_span_gpus() {
        assert_eq!(count(&[(gpu(600), 4)]), 2, "one on each GPU");
        assert_eq!(count(&[(gpu(500), 4)]), 1);
        assert_eq!(count(&[(gpu(1000), 1), (gpu(600), 2)]), 2);
    }
}
