//! Chooses the GPUs for bookings that reserve a number of GPUs.
//!
//! The choice is stored, and changes only when a GPU can no longer be used, because runs have been kept off the chosen
//! GPUs in the meantime.

use super::PlannedBooking;
use crate::booking::{BookedResources, BookingWindow};
use crate::gpus::Devices;
use crate::ids::NodeId;
use crate::mutants::{self, Mutant};
use crate::plan::pass::PlanInput;
use crate::state::bookings::StoredBooking;
use crate::state::nodes::Node;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The cost of booking a particular GPU. A smaller value is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Disturbance {
    None,
    /// A run that may cross the booking is stopped.
    Stops,
    /// A run that never agreed to cross a booking is stopped, and may lose all its work.
    LosesWork,
    /// A process outside Tidegate uses the GPU, and the scheduler cannot stop it.
    Foreign,
}

/// Assigns enough working GPUs to each booking of a number of GPUs for its next window. `bookings` must be sorted by
/// the start of that window.
///
/// Bookings of named nodes come first, and then the booking with the earlier window. In that order a greedy choice
/// succeeds whenever the GPUs suffice at every moment.
pub(super) fn assign_gpus(input: &PlanInput<'_>, bookings: &mut [PlannedBooking]) {
    for at in 0..bookings.len() {
        let stored = &bookings[at].stored;
        let BookedResources::Gpus { count, model } = &stored.booking.resources else { continue };

        let mut gpus: BTreeMap<NodeId, Devices> = BTreeMap::new();
        for (node, device) in choose_gpus(input, bookings, at, *count as usize, model.as_deref()) {
            let devices = gpus.entry(node).or_default();
            *devices = devices.union(Devices::one(device).unwrap_or_default());
        }

        if gpus != stored.gpus {
            let stored = Arc::new(StoredBooking { gpus, ..StoredBooking::clone(stored) });
            let parts = input.state.list_booked_parts(&stored);
            bookings[at] = PlannedBooking { stored, parts, is_reassigned: true, ..bookings[at].clone() };
        }
    }
}

/// Chooses up to `count` GPUs of `model` for `bookings[at]`, each given by its node and its index there.
fn choose_gpus(
    input: &PlanInput<'_>,
    bookings: &[PlannedBooking],
    at: usize,
    count: usize,
    model: Option<&str>,
) -> Vec<(NodeId, usize)> {
    let booking = &bookings[at];
    let taken = list_taken(input, bookings, at);
    let find_available = |node: NodeId| {
        if !input.state.node(node).is_some_and(Node::is_ready) {
            return Devices::NONE;
        }
        let working = input.state.select_gpus(node, model, 0).difference(input.state.find_blocked_gpus(node));
        working.difference(taken.get(&node).copied().unwrap_or_default())
    };

    // Keep the stored GPUs that are still available.
    let mut chosen = Vec::new();
    for (&node, &devices) in &booking.stored.gpus {
        let mut kept = devices.intersection(find_available(node));
        if mutants::is(Mutant::KeepFailedBookedGpus) {
            kept = devices;
        }
        chosen.extend(kept.iter().map(|device| (node, device)));
    }
    chosen.truncate(count);
    if chosen.len() == count {
        return chosen;
    }

    // Add the best others. If they replace lost GPUs, a fresh choice may lie on fewer nodes than the patched one.
    let candidates = rank_candidates(input, booking, &bookings[at + 1..], &chosen, &find_available);
    chosen.extend(candidates.iter().take(count - chosen.len()));
    if booking.stored.gpus.is_empty() {
        return find_choice_in_one_domain(input, booking, &candidates, count).unwrap_or(chosen);
    }
    find_compact_choice(input, booking, &chosen, &find_available).unwrap_or(chosen)
}

/// Returns `count` of the `ranked` GPUs in one domain, if they disturb no more than the first `count` do. The holder's
/// gangs may require a single domain.
fn find_choice_in_one_domain(
    input: &PlanInput<'_>,
    booking: &PlannedBooking,
    ranked: &[(NodeId, usize)],
    count: usize,
) -> Option<Vec<(NodeId, usize)>> {
    let rate = |gpus: &[(NodeId, usize)]| {
        Vec::from_iter(gpus.iter().map(|(node, device)| rate_device(input, booking, *node, *device)))
    };
    let lowest_costs = rate(ranked.get(..count)?);

    let mut domains: BTreeMap<&str, Vec<(NodeId, usize)>> = BTreeMap::new();
    for &(node, device) in ranked {
        let gpus = domains.entry(&input.state.node(node)?.domain).or_default();
        gpus.push((node, device));
        if gpus.len() == count {
            return (rate(gpus) == lowest_costs).then(|| gpus.clone());
        }
    }
    None
}

/// Returns as many GPUs as in `patched` on fewer nodes, if the booking can move there without disturbing a further run.
/// A run that was sized for the booking needs its shape. A booking that its holder is using stays where it is.
fn find_compact_choice(
    input: &PlanInput<'_>,
    booking: &PlannedBooking,
    patched: &[(NodeId, usize)],
    find_available: &dyn Fn(NodeId) -> Devices,
) -> Option<Vec<(NodeId, usize)>> {
    let state = input.state;
    let is_used = booking.is_active(input.now)
        && booking.parts.iter().any(|(node, part)| {
            state.attempts_on(*node).any(|(_, attempt)| {
                attempt.stopping.is_none()
                    && part.overlaps(attempt.devices)
                    && state.is_booking_holder(attempt.slot.run, &booking.stored.booking)
            })
        });
    if is_used {
        return None;
    }

    // Order the nodes by how many GPUs they can give without a further loss of work, and take GPUs in that order.
    let mut nodes = BTreeSet::new();
    for (node, _) in state.nodes().filter(|(_, node)| node.pool == booking.stored.pool) {
        let is_free = |device: &usize| {
            patched.contains(&(node, *device))
                || rate_device(input, booking, node, *device) <= Disturbance::Stops
        };
        let devices = Vec::from_iter(find_available(node).iter().filter(is_free));
        nodes.insert((Reverse(devices.len().min(patched.len())), node, devices));
    }
    let gpus = nodes
        .into_iter()
        .flat_map(|(_, node, devices)| devices.into_iter().map(move |device| (node, device)));
    let compact = Vec::from_iter(gpus.take(patched.len()));

    let count_nodes =
        |gpus: &[(NodeId, usize)]| BTreeSet::from_iter(gpus.iter().map(|(node, _)| *node)).len();
    (compact.len() == patched.len() && count_nodes(&compact) < count_nodes(patched)).then_some(compact)
}

/// Lists the GPUs that bookings with higher precedence hold during the next window of `bookings[at]`.
fn list_taken(input: &PlanInput<'_>, bookings: &[PlannedBooking], at: usize) -> BTreeMap<NodeId, Devices> {
    let window = bookings[at].stored.booking.list_windows_from(input.wall)[0];
    let mut taken: BTreeMap<NodeId, Devices> = BTreeMap::new();
    for (position, other) in bookings.iter().enumerate() {
        let booking = &other.stored.booking;
        let is_named = !matches!(booking.resources, BookedResources::Gpus { .. });
        // Ignore the elapsed part of this window, which may overlap another window that has already ended.
        let is_in_the_way = booking.overlaps(BookingWindow { from: window.from.max(input.wall), ..window });
        let has_precedence = is_named || position < at;
        if !has_precedence || !is_in_the_way {
            continue;
        }

        for (node, part) in &other.parts {
            let devices = taken.entry(*node).or_default();
            *devices = devices.union(part.devices);
        }
    }
    taken
}

/// Lists the available GPUs that are not chosen yet, the best first: those that disturb the least, on as few nodes as possible.
/// GPUs of `later` bookings at the same time come last, so that those keep their shape.
fn rank_candidates(
    input: &PlanInput<'_>,
    booking: &PlannedBooking,
    later: &[PlannedBooking],
    chosen: &[(NodeId, usize)],
    find_available: &dyn Fn(NodeId) -> Devices,
) -> Vec<(NodeId, usize)> {
    let mut ranked = BTreeSet::new();
    for (node, _) in input.state.nodes().filter(|(_, node)| node.pool == booking.stored.pool) {
        let own: Devices =
            chosen.iter().filter(|(other, _)| *other == node).map(|(_, device)| *device).collect();
        let available = find_available(node).difference(own).iter();
        let rated: Vec<_> =
            available.map(|device| (rate_device(input, booking, node, device), device)).collect();

        // Find the node's GPUs that a later booking has for the same time.
        let window = booking.stored.booking.list_windows_from(input.wall)[0];
        let of_later = later
            .iter()
            .filter(|other| other.stored.booking.overlaps(window))
            .filter_map(|other| other.stored.gpus.get(&node));
        let assigned = of_later.copied().fold(Devices::NONE, Devices::union);

        let undisturbed = rated
            .iter()
            .filter(|(cost, device)| *cost == Disturbance::None && !assigned.contains(*device))
            .count();

        // Among equally cheap GPUs, prefer a node that the booking already uses, and then the one that offers the most.
        ranked.extend(rated.into_iter().map(|(cost, device)| {
            (cost, assigned.contains(device), own.is_empty(), Reverse(undisturbed), node, device)
        }));
    }
    ranked.into_iter().map(|(.., node, device)| (node, device)).collect()
}

/// Returns what it would cost to book one GPU for the next window of `booking`.
fn rate_device(input: &PlanInput<'_>, booking: &PlannedBooking, node: NodeId, device: usize) -> Disturbance {
    let state = input.state;
    if state.find_foreign_gpus(node).contains(device) {
        return Disturbance::Foreign;
    }

    // The attempts of others are in the way, unless they end before the window.
    let start = booking.periods[0].start.max(input.now);
    let users = state.attempts_on(node).map(|(_, attempt)| attempt).filter(|attempt| {
        attempt.devices.contains(device)
            && attempt.stopping.is_none()
            && (start == input.now || attempt.stated_end() > start)
            && !state.is_booking_holder(attempt.slot.run, &booking.stored.booking)
    });
    let runs = users.filter_map(|attempt| state.run(attempt.slot.run));
    let costs =
        runs.map(|run| if run.may_cross_bookings() { Disturbance::Stops } else { Disturbance::LosesWork });
    costs.max().unwrap_or(Disturbance::None)
}
