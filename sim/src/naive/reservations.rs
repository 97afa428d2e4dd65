//! Backfill, recalculated by trying every moment on every node: which resources are reserved for waiting runs, and from when.

use super::capacity::NaivePoolCapacity;
use super::demand::NaiveDemand;
use super::node::LAST;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::time::Millis;

#[derive(Clone, Debug)]
pub(crate) struct NaiveReservation {
    /// The start of the reservation, or `NEVER` if the run waits for attempts without a known end.
    pub(crate) from: Millis,
    to: Millis,
    /// The node of each member that is placed on an existing node.
    pub(crate) members: Vec<NodeId>,
    new_nodes: usize,
    is_claim: bool,
}

/// The reservations of one pass. The resources that they hold are recorded on the nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct NaiveReservations(Vec<NaiveReservation>);

impl NaiveReservations {
    /// Returns how many runs have a reservation because of their position in the queue, rather than a claim.
    pub(crate) fn count_queued(&self) -> usize {
        self.0.iter().filter(|reservation| !reservation.is_claim).count()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reserves what the stopping attempts on the `claimed` nodes free, and returns whether that is enough for
    /// `demand`.
    pub(crate) fn add_claim(
        &mut self,
        pool: &mut NaivePoolCapacity<'_>,
        demand: &NaiveDemand,
        claimed: &[(NodeId, u32)],
        now: Millis,
    ) -> bool {
        let ends = claimed.iter().flat_map(|(id, _)| pool.nodes[id].list_ends(now));
        let Some(from) = ends.filter(|(_, is_stopping)| *is_stopping).map(|(end, _)| end).max() else {
            return false;
        };
        let to = from.after(demand.time).after(Millis(1));
        let free: Vec<_> =
            claimed.iter().map(|(id, _)| pool.nodes[id].without_stopping().find_free(now, now, to)).collect();
        if claimed.iter().zip(&free).any(|((_, members), free)| free.count_fitting(&demand.need) < *members) {
            return false;
        }
        for ((id, members), free) in claimed.iter().zip(free) {
            pool.nodes.get_mut(id).expect("the node was just read").hold(
                &demand.need,
                *members,
                free,
                now,
                to,
            );
        }
        self.0.push(NaiveReservation { from: now, to, members: Vec::new(), new_nodes: 0, is_claim: true });
        true
    }

    /// Adds `reservation` and holds its resources, from `now` on if its start is unknown.
    pub(crate) fn add(
        &mut self,
        pool: &mut NaivePoolCapacity<'_>,
        demand: &NaiveDemand,
        mut reservation: NaiveReservation,
        now: Millis,
    ) {
        let at = reservation.from.min(LAST);
        if reservation.from == Millis::NEVER {
            reservation.from = now;
        }
        for (id, node) in &mut pool.nodes {
            let members = reservation.members.iter().filter(|member| *member == id).count() as u32;
            if members > 0 {
                let free = node.find_free(now, at, reservation.to);
                node.hold(&demand.need, members, free, reservation.from, reservation.to);
            }
        }
        self.0.push(reservation);
    }

    /// Finds the earliest moment from which all members fit for their whole time. `new` has the times at which further
    /// nodes could be ready.
    pub(crate) fn find_earliest(
        &self,
        pool: &NaivePoolCapacity<'_>,
        demand: &NaiveDemand,
        new: &[Millis],
        now: Millis,
    ) -> Option<NaiveReservation> {
        let ends = pool.nodes.values().flat_map(|node| node.list_ends(now)).map(|(end, _)| end);
        let releases = self.0.iter().map(|reservation| reservation.to);
        let moments: BTreeSet<Millis> =
            ends.chain(releases).chain(new.iter().copied()).chain([Millis::NEVER]).collect();
        moments.into_iter().find_map(|from| self.place_at(pool, demand, new, from, now))
    }

    /// Tries to place all members of `demand` at the time `from`: first on existing nodes that are known to have
    /// capacity, then on new ones, and at `NEVER` also on nodes whose attempts have no known end.
    fn place_at(
        &self,
        pool: &NaivePoolCapacity<'_>,
        demand: &NaiveDemand,
        new: &[Millis],
        from: Millis,
        now: Millis,
    ) -> Option<NaiveReservation> {
        let (at, to, need) = (from.min(LAST), from.after(demand.time), &demand.need);
        let mut nodes: Vec<_> =
            pool.nodes.iter().map(|(id, node)| (*id, node, node.find_free(now, at, to))).collect();
        nodes.retain(|(id, _, free)| match from {
            Millis::NEVER => pool.count_when_empty(*id, need) > 0,
            _ => free.count_fitting(need) > 0,
        });
        if from == Millis::NEVER {
            nodes.sort_by_cached_key(|(id, node, free)| {
                let today = node.find_opening(now, Millis::NEVER);
                (free.measure_shortfall(need, &node.size), today.measure_shortfall(need, &node.size), *id)
            });
        } else {
            nodes.sort_by_cached_key(|(id, node, _)| {
                Reverse((node.list_ends(now).map(|(end, _)| end).filter(|end| *end <= at).max(), *id))
            });
        }
        let taken =
            self.0.iter().filter(|other| other.from < to && at < other.to).map(|other| other.new_nodes);
        let new = new.iter().filter(|ready| **ready <= from).count().saturating_sub(taken.sum());
        let is_local = demand.topology == Topology::Required && !nodes.is_empty();
        let domains: BTreeSet<Option<&str>> = if is_local {
            nodes.iter().map(|(_, node, _)| Some(node.domain)).collect()
        } else {
            [None].into()
        };
        let (wanted, each) = (demand.members as usize, pool.hosted(need) as usize);
        let place_in = |domain: Option<&str>| {
            let (mut members, mut uncertain) = (Vec::new(), Vec::new());
            for (id, _, free) in
                nodes.iter().filter(|(_, node, _)| domain.is_none_or(|name| name == node.domain))
            {
                let known = free.count_fitting(need) as usize;
                members.extend(std::iter::repeat_n(*id, known.min(wanted - members.len())));
                if from == Millis::NEVER {
                    let more = (pool.count_when_empty(*id, need) as usize).saturating_sub(known);
                    uncertain.extend(std::iter::repeat_n(*id, more.min(wanted)));
                }
            }
            let new_nodes = (wanted - members.len()).div_ceil(each).min(new);
            let missing = (wanted - members.len()).saturating_sub(new_nodes.saturating_mul(each));
            members.extend(uncertain.get(..missing)?);
            Some((missing, NaiveReservation { from, to, members, new_nodes, is_claim: false }))
        };
        let best = domains
            .into_iter()
            .filter_map(place_in)
            .min_by_key(|(missing, found)| (*missing, found.new_nodes));
        best.map(|(_, reservation)| reservation)
    }
}
