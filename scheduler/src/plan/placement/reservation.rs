//! Reservations for backfill: nodes are kept for waiting runs, so that short runs behind them may start first without
//! a delay for them.
//!
//! EASY backfill reserves for the first run only, conservative backfill for each run in turn. Reservations are
//! recomputed in each pass, from when the nodes should be free, or ready if they are on their way: an attempt that
//! ends early or late moves them.
//!
//! Nodes that do not exist yet count only for what the existing ones leave missing, since a pool requests no more than
//! that. An idle node that is not reserved would be released, and be missing when the new ones are ready.

use crate::demand::Demand;
use crate::ids::NodeId;
use crate::index::PoolNodes;
use crate::mutants::{self, Mutant};
use crate::plan::pass::PlanInput;
use crate::plan::scaling::node_count::{count_fits_on, elements_per_node};
use crate::policy::{Backfill, Topology};
use crate::state::State;
use crate::state::pools::Pool;
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How many runs get a reservation at most.
const MAX_RESERVATIONS: usize = 64;
/// How many nodes are considered for a reservation if there are earlier ones.
const NODES_CONSIDERED: usize = 1024;

/// Nodes that are reserved for a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeReservation {
    /// `NEVER` if it is unknown when the nodes will be free.
    from: Millis,
    to: Millis,
    /// Reserved nodes that exist already.
    nodes: Vec<NodeId>,
    /// How many reserved nodes do not exist yet.
    future_nodes: usize,
}

/// A run's demand, and the nodes that may be reserved for it.
pub(crate) struct ReservationRequest<'a> {
    pub(crate) demand: &'a Demand,
    /// Nodes on which nothing may be placed.
    pub(crate) without: &'a BTreeSet<NodeId>,
    /// How many nodes the pool could request, beside those on their way; `None` if neither may be counted on.
    pub(crate) growth: Option<u32>,
    /// After this time, nodes are reserved even if it is unknown when they will be free.
    pub(crate) reserve_at: Millis,
}

/// How many members need room, and how many fit on each node.
#[derive(Clone, Copy)]
struct WantedCapacity<'a> {
    members: u64,
    on: &'a dyn Fn(Option<NodeId>) -> u64,
}

/// The reservations of one pool in a pass.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    made: Vec<NodeReservation>,
    max: usize,
}

impl Reservations {
    pub(crate) fn under(policy: Backfill) -> Reservations {
        let max = match policy {
            // No run may pass the first one, but its nodes must not be released.
            Backfill::None | Backfill::Easy => 1,
            Backfill::Conservative => MAX_RESERVATIONS,
        };
        Reservations { made: Vec::new(), max }
    }

    /// Whether another run may get a reservation.
    pub(crate) fn are_open(&self) -> bool {
        self.made.len() < self.max
    }

    /// The nodes of the newest reservation.
    pub(crate) fn newest(&self) -> Vec<NodeId> {
        self.made.last().map(|reservation| reservation.nodes.clone()).unwrap_or_default()
    }

    /// The shortest time of a run that would delay the same reservations as one that takes `time`.
    pub(crate) fn shortest_alike(&self, time: Millis, now: Millis) -> Millis {
        let delayed =
            self.made.iter().map(|reservation| reservation.from).filter(|from| now.after(time) > *from);
        delayed.max().map_or(Millis(0), |from| from.after(Millis(1)).since(now))
    }

    /// The reserved nodes on which a run that takes `time` would delay the reservation.
    pub(crate) fn delaying_nodes(&self, time: Millis, now: Millis) -> impl Iterator<Item = NodeId> + '_ {
        let delayed = move |reservation: &&NodeReservation| {
            let late = reservation.from == Millis::NEVER || now.after(time) > reservation.from;
            late && !mutants::is(Mutant::IgnorePromises)
        };
        self.made.iter().filter(delayed).flat_map(|reservation| reservation.nodes.iter().copied())
    }

    /// Reserves the first nodes that a run can have without a delay for earlier reservations, and returns from when
    /// on. `None` if the pool has too few nodes and can get no more now, or if it is unknown when they will be free.
    /// After a long wait they are reserved even then, or new runs could delay this one for ever.
    pub(crate) fn reserve(
        &mut self,
        input: &PlanInput<'_>,
        pool: &Pool,
        nodes: &PoolNodes,
        request: &ReservationRequest<'_>,
    ) -> Option<Millis> {
        let found = self.earliest(input, pool, nodes, request);
        let (from, nodes) =
            found.filter(|(from, _)| *from != Millis::NEVER || request.reserve_at <= input.now)?;
        debug_assert!(self.are_open(), "the backfill policy allows no further reservation");
        debug_assert!(from >= input.now, "a reservation cannot begin in the past");
        debug_assert!(nodes.iter().all(|node| !request.without.contains(node)), "a barred node is reserved");
        // For unequal machines this is only a lower bound.
        let future_nodes = min_nodes(pool, request.demand).saturating_sub(nodes.len());
        self.made.push(NodeReservation { from, to: from.after(request.demand.time), nodes, future_nodes });
        Some(from)
    }

    /// A lower bound on the start of a reservation for this or any larger demand, valid for the rest of the pass. It is
    /// `None` if the pool has too few nodes, and `NEVER` if it is unknown when they will be free.
    pub(crate) fn not_before(
        &self,
        input: &PlanInput<'_>,
        pool: &Pool,
        nodes: &PoolNodes,
        request: &ReservationRequest<'_>,
    ) -> Option<Millis> {
        // A placement on a node that is late can open a gap before a reservation. Only a run without an end fits no gap.
        let reservations = if request.demand.time == Millis::NEVER { self } else { &Reservations::default() };
        Some(reservations.earliest(input, pool, nodes, request)?.0)
    }

    /// The first nodes that a run can have, and from when on.
    fn earliest(
        &self,
        input: &PlanInput<'_>,
        pool: &Pool,
        nodes: &PoolNodes,
        request: &ReservationRequest<'_>,
    ) -> Option<(Millis, Vec<NodeId>)> {
        let ReservationRequest { demand, without, growth, .. } = *request;
        let now = input.now;
        let count = min_nodes(pool, demand);
        let boot = pool.usual_boot_time();
        let coming =
            nodes.coming().filter(|_| growth.is_some()).map(|(since, _)| (since.after(boot).max(now), None));
        // More nodes than the reservations and this run need make no difference: all of them would come at once.
        let reserved: usize = self.made.iter().map(|reservation| reservation.future_nodes).sum();
        let grown = (growth.unwrap_or(0) as usize).min(reserved + count);
        let grown = (0..grown).map(|_| (now.after(boot), None));
        let new = coming.chain(grown);
        let capacity = |node| count_fits_on(input.state, pool, node, &demand.need);
        let wanted = WantedCapacity { members: demand.members.into(), on: &capacity };
        let ready = ready(nodes, without, now).filter(|(_, node)| capacity(*node) > 0);
        match demand.topology {
            Topology::Any | Topology::Preferred => self.first(merged(ready, new), wanted, demand.time),
            Topology::Required => {
                // New nodes may come near to any of the existing ones.
                let new: Vec<NodeFreeAt> = new.collect();
                let domains = by_domain(input.state, ready).into_iter();
                let found = domains.filter_map(|ready| {
                    self.first(merged(ready.into_iter(), new.iter().copied()), wanted, demand.time)
                });
                found.min_by_key(|(from, nodes)| (*from, Reverse(nodes.len())))
            }
        }
    }

    /// The first moment from which enough of these nodes are free for `time`.
    fn first(
        &self,
        free: impl IntoIterator<Item = NodeFreeAt>,
        wanted: WantedCapacity<'_>,
        time: Millis,
    ) -> Option<(Millis, Vec<NodeId>)> {
        match self.made.as_slice() {
            [] => first_clear(free.into_iter(), wanted),
            made => {
                first_gap(&free.into_iter().take(NODES_CONSIDERED).collect::<Vec<_>>(), made, wanted, time)
            }
        }
    }
}

/// How many nodes of the pool's size hold all members.
fn min_nodes(pool: &Pool, demand: &Demand) -> usize {
    demand.members.div_ceil(elements_per_node(pool.capacity(), &demand.need)) as usize
}

/// The existing nodes by when they should be free. An attempt that is late is expected to need the same time again:
/// there is no better estimate, and it should not keep others waiting.
fn ready<'a>(
    nodes: &'a PoolNodes,
    without: &'a BTreeSet<NodeId>,
    now: Millis,
) -> impl Iterator<Item = NodeFreeAt> + 'a {
    let mut nodes = nodes.clearing().filter(|(_, node)| !without.contains(node)).peekable();
    let mut past = Vec::new();
    while let Some((clears, node)) = nodes.next_if(|(clears, _)| *clears <= now) {
        let late = if clears == Millis::default() { clears } else { now.since(clears) };
        past.push((now.after(late), Some(node)));
    }
    // The sort is stable, so that free nodes keep their order.
    past.sort_by_key(|(clears, _)| *clears);
    let rest = nodes.map(|(clears, node)| (clears, Some(node)));
    merged(past.into_iter(), rest)
}

/// Groups the nodes by domain; returns at least one group, which may be empty.
fn by_domain(state: &State, nodes: impl Iterator<Item = NodeFreeAt>) -> Vec<Vec<NodeFreeAt>> {
    let mut domains: BTreeMap<&str, Vec<NodeFreeAt>> = BTreeMap::new();
    for free in nodes {
        let domain = free.1.and_then(|node| state.node(node)).map_or("", |node| &node.domain);
        domains.entry(domain).or_default().push(free);
    }
    if domains.is_empty() { vec![Vec::new()] } else { domains.into_values().collect() }
}

fn merged<A: Iterator<Item = NodeFreeAt>, B: Iterator<Item = NodeFreeAt>>(one: A, other: B) -> Merged<A, B> {
    Merged { one: one.peekable(), other: other.peekable() }
}

/// Merges two sequences that are sorted by time.
struct Merged<A: Iterator, B: Iterator> {
    one: std::iter::Peekable<A>,
    other: std::iter::Peekable<B>,
}

/// When a node should be free, and its id unless it does not exist yet.
type NodeFreeAt = (Millis, Option<NodeId>);

impl<A: Iterator<Item = NodeFreeAt>, B: Iterator<Item = NodeFreeAt>> Iterator for Merged<A, B> {
    type Item = NodeFreeAt;

    fn next(&mut self) -> Option<NodeFreeAt> {
        match (self.one.peek(), self.other.peek()) {
            (Some((one, _)), Some((other, _))) if other < one => self.other.next(),
            (Some(_), _) => self.one.next(),
            (None, _) => self.other.next(),
        }
    }
}

/// The moment at which enough nodes are free, and the last of the existing nodes that are free by then: earlier ones
/// are left to other runs.
fn first_clear(
    free: impl Iterator<Item = NodeFreeAt>,
    wanted: WantedCapacity<'_>,
) -> Option<(Millis, Vec<NodeId>)> {
    let mut free = free.peekable();
    let mut taken: VecDeque<(NodeId, u64)> = VecDeque::new();
    let mut from = Millis::default();
    let mut capacity = 0;
    let mut taken_capacity = 0;
    while let Some((clears, node)) =
        free.next_if(|(clears, _)| capacity < wanted.members || (from != Millis::NEVER && *clears <= from))
    {
        let holds = (wanted.on)(node);
        from = clears;
        capacity += holds;
        let Some(node) = node else { continue };
        taken.push_back((node, holds));
        taken_capacity += holds;
        while let Some((_, holds)) =
            taken.front().filter(|(_, holds)| taken_capacity - holds >= wanted.members)
        {
            taken_capacity -= holds;
            taken.pop_front();
        }
    }
    (capacity >= wanted.members).then(|| (from, taken.into_iter().map(|(node, _)| node).collect()))
}

/// The first gap between reservations in which enough nodes are free for `time`.
fn first_gap(
    free: &[NodeFreeAt],
    made: &[NodeReservation],
    wanted: WantedCapacity<'_>,
    time: Millis,
) -> Option<(Millis, Vec<NodeId>)> {
    let ends = made.iter().map(|reservation| reservation.to);
    let moments: BTreeSet<Millis> = free.iter().map(|(clears, _)| *clears).chain(ends).collect();
    moments.into_iter().find_map(|from| {
        let overlaps =
            |reservation: &&NodeReservation| reservation.from < from.after(time) && from < reservation.to;
        let taken: Vec<&NodeReservation> = made.iter().filter(overlaps).collect();
        let named: BTreeSet<NodeId> =
            taken.iter().flat_map(|reservation| reservation.nodes.iter().copied()).collect();
        // Nodes that do not exist yet have no id, so only their number counts.
        let future_nodes: usize = taken.iter().map(|reservation| reservation.future_nodes).sum();
        let in_time = free.iter().rev().filter(|(clears, _)| *clears <= from).map(|(_, node)| node);
        let existing = in_time.clone().filter(|node| node.is_some_and(|node| !named.contains(&node)));
        let new = in_time.filter(|node| node.is_none()).skip(future_nodes);
        let mut nodes = Vec::new();
        let mut capacity = 0;
        for node in existing.chain(new) {
            nodes.extend(*node);
            capacity += (wanted.on)(*node);
            if capacity >= wanted.members {
                return Some((from, nodes));
            }
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn free(clears: &[(u64, u64)]) -> Vec<NodeFreeAt> {
        clears.iter().map(|(at, node)| (Millis(*at), (*node > 0).then_some(NodeId(*node)))).collect()
    }

    fn whole(members: u64) -> WantedCapacity<'static> {
        WantedCapacity { members, on: &|_| 1 }
    }

    fn ids(nodes: &[u64]) -> Vec<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn the_last_nodes_that_are_free_in_time_are_reserved() {
        let nodes = free(&[(0, 1), (0, 2), (4, 3), (4, 4), (9, 5)]);
        assert_eq!(first_clear(nodes.clone().into_iter(), whole(3)), Some((Millis(4), ids(&[2, 3, 4]))));
        assert_eq!(
            first_clear(nodes.clone().into_iter(), whole(5)),
            Some((Millis(9), ids(&[1, 2, 3, 4, 5])))
        );
        assert_eq!(first_clear(nodes.into_iter(), whole(6)), None);
        let unknown = free(&[(0, 1), (u64::MAX, 2), (u64::MAX, 3)]);
        assert_eq!(
            first_clear(unknown.into_iter(), whole(2)),
            Some((Millis::NEVER, ids(&[1, 2]))),
            "the nodes that come first in the index"
        );
    }

    #[test]
    fn a_gap_is_as_long_as_the_run() {
        let nodes = free(&[(0, 1), (0, 2), (4, 0)]);
        let made = [NodeReservation { from: Millis(5), to: Millis(9), nodes: ids(&[2]), future_nodes: 1 }];
        let gap = |count, time| first_gap(&nodes, &made, whole(count), Millis(time));
        assert_eq!(gap(1, 100), Some((Millis(0), ids(&[1]))));
        assert_eq!(gap(2, 5), Some((Millis(0), ids(&[2, 1]))));
        assert_eq!(gap(2, 6), Some((Millis(9), ids(&[2, 1]))), "existing nodes come first");
        assert_eq!(gap(3, 6), Some((Millis(9), ids(&[2, 1]))), "with one node that does not exist yet");
        assert_eq!(gap(4, 1), None);
    }
}
