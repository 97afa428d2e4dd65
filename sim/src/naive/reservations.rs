//! Backfill, recalculated: which nodes are reserved for waiting runs, and from when.

use std::collections::BTreeSet;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::time::Millis;

/// When a node should be free, and its id; `None` for a node that does not exist yet.
pub(crate) type NodeAvailability = (Millis, Option<NodeId>);

#[derive(Clone, Debug)]
pub(crate) struct NaiveReservation {
    pub(crate) from: Millis,
    to: Millis,
    nodes: Vec<Option<NodeId>>,
}

impl NaiveReservation {
    /// Number of reserved nodes that exist already.
    pub(crate) fn existing_nodes(&self) -> usize {
        self.nodes.iter().flatten().count()
    }
}

/// The reservations of one pass.
#[derive(Clone, Debug, Default)]
pub(crate) struct NaiveReservations(Vec<NaiveReservation>);

impl NaiveReservations {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Nodes on which a run of this length would delay a reservation.
    pub(crate) fn nodes_to_avoid(&self, time: Millis, now: Millis) -> BTreeSet<NodeId> {
        let delayed = |reservation: &&NaiveReservation| {
            reservation.from == Millis::NEVER || reservation.from < now.after(time)
        };
        self.0
            .iter()
            .filter(delayed)
            .flat_map(|reservation| reservation.nodes.iter().flatten().copied())
            .collect()
    }

    pub(crate) fn add(&mut self, reservation: NaiveReservation) {
        self.0.push(reservation);
    }

    /// The earliest time at which nodes with room for all members are free together for so long. Of the nodes that are
    /// free by then, the existing ones that are free last are reserved, and new ones for the rest.
    pub(crate) fn earliest(
        &self,
        free: &[NodeAvailability],
        members: u32,
        capacity: &dyn Fn(Option<NodeId>) -> u32,
        time: Millis,
    ) -> Option<NaiveReservation> {
        let ends = self.0.iter().map(|reservation| reservation.to);
        let moments: BTreeSet<Millis> = free.iter().map(|(free_at, _)| *free_at).chain(ends).collect();
        for from in moments {
            let meets = |reservation: &&NaiveReservation| {
                reservation.from < from.after(time) && from < reservation.to
            };
            let mut taken: Vec<Option<NodeId>> =
                self.0.iter().filter(meets).flat_map(|reservation| reservation.nodes.clone()).collect();
            let mut open: Vec<Option<NodeId>> = Vec::new();
            for (_, node) in free.iter().rev().filter(|(free_at, _)| *free_at <= from) {
                match taken.iter().position(|other| other == node) {
                    // Nodes that do not exist yet are all alike: each reservation uses up one of them.
                    Some(at) if node.is_none() => drop(taken.remove(at)),
                    Some(_) => {}
                    None => open.push(*node),
                }
            }
            let enough = |nodes: &[Option<NodeId>]| {
                (1..=nodes.len())
                    .find(|count| nodes[..*count].iter().map(|node| capacity(*node)).sum::<u32>() >= members)
            };
            if enough(&open).is_none() {
                continue;
            }
            if from == Millis::NEVER && self.0.is_empty() {
                // No end is known: reserve the nodes that are likeliest to be free first.
                open.reverse();
                open.truncate(enough(&open)?);
                open.reverse();
            }
            open.sort_by_key(Option::is_none);
            open.truncate(enough(&open)?);
            return Some(NaiveReservation { from, to: from.after(time), nodes: open });
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn free(free_at: &[(u64, u64)]) -> Vec<NodeAvailability> {
        free_at.iter().map(|(at, node)| (Millis(*at), (*node > 0).then_some(NodeId(*node)))).collect()
    }

    #[test]
    fn the_last_nodes_that_are_free_in_time_are_reserved() {
        let mut reservations = NaiveReservations::default();
        assert!(reservations.earliest(&free(&[(0, 1), (4, 2)]), 3, &|_| 1, Millis(1)).is_none());
        let first =
            reservations.earliest(&free(&[(0, 1), (0, 2), (4, 3), (4, 4), (9, 5)]), 3, &|_| 1, Millis(10));
        reservations.add(first.expect("enough nodes"));
        let barred = |time| reservations.nodes_to_avoid(Millis(time), Millis(0));
        assert_eq!(barred(4), [].into(), "such a run ends in time");
        assert_eq!(barred(5), [2, 3, 4].map(NodeId).into());
    }

    #[test]
    fn without_known_ends_the_likeliest_nodes_are_reserved() {
        let mut reservations = NaiveReservations::default();
        let first = reservations
            .earliest(&free(&[(u64::MAX, 1), (u64::MAX, 2)]), 1, &|_| 1, Millis(1))
            .expect("a node");
        assert_eq!((first.from, first.existing_nodes()), (Millis::NEVER, 1));
        reservations.add(first);
        assert_eq!(reservations.nodes_to_avoid(Millis(0), Millis(0)), [NodeId(1)].into());
    }
}
