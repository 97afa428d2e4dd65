//! Describes stored bookings for clients.

use crate::problem::ApiResult;
use std::collections::BTreeMap;
use tidegate_api::{BookedNodeView, BookingState, BookingView, DisplacedRunView};
use tidegate_reconcile::capacity::booking_view::{build, describe_holder};
use tidegate_scheduler::State;
use tidegate_scheduler::booking::{BookedResources, Booking};
use tidegate_scheduler::forecast::Fork;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::state::bookings::StoredBooking;
use tidegate_scheduler::state::nodes::NodePhase;
use tidegate_scheduler::time::WallMicros;

pub(super) fn build_with_nodes(
    state: &State,
    stored: &StoredBooking,
    now: WallMicros,
) -> ApiResult<BookingView> {
    let mut view = build(state, stored, now)?;
    if view.state == BookingState::Ended {
        return Ok(view);
    }
    for (node, part) in state.list_booked_parts(stored) {
        let machine = state.machines().node(node).filter(|_| state.is_own_machine(node));
        view.nodes.push(BookedNodeView {
            node: node.to_string(),
            machine: machine.map(|machine| machine.name.to_string()),
            gpus: part.resources.gpu_milli / 1000,
            whole: part.is_whole,
        });
    }
    let held: u32 = view.nodes.iter().map(|node| node.gpus).sum();
    if let BookedResources::Gpus { count, .. } = stored.booking.resources
        && held < count
    {
        view.warnings.push(describe_shortage(held, count));
    }
    Ok(view)
}

fn describe_shortage(held: u32, count: u32) -> String {
    format!("only {held} of its {count} GPUs are in service; it takes others as soon as the pool has them")
}

/// Returns a warning if outages leave too few GPUs for a booking of a number of GPUs, before the planner has chosen
/// any.
pub(super) fn predict_shortage(state: &State, stored: &StoredBooking, now: WallMicros) -> Option<String> {
    let BookedResources::Gpus { count, model } = &stored.booking.resources else { return None };
    let window = *stored.booking.list_windows_from(now).first()?;
    // The planner serves bookings of named machines first, and then the booking that starts earlier.
    let comes_first = |other: &Booking| {
        let is_named = !matches!(other.resources, BookedResources::Gpus { .. });
        let mut windows = other.list_windows_from(now).iter();
        other.name != stored.booking.name
            && windows.any(|its| {
                its.until > window.from && its.from < window.until && (is_named || its.from <= window.from)
            })
    };
    let earlier: Vec<&StoredBooking> =
        state.bookings().filter(|other| other.pool == stored.pool && comes_first(&other.booking)).collect();
    let (mut available, mut has_outage) = (0_u32, false);
    for (id, node) in state.nodes().filter(|(_, node)| node.pool == stored.pool) {
        let matching = state.select_gpus(id, model.as_deref(), 0);
        if !matches!(node.phase, NodePhase::Requested | NodePhase::Booting | NodePhase::Ready) {
            has_outage |= !matching.is_empty();
            continue;
        }
        let working = matching.difference(state.find_blocked_gpus(id));
        has_outage |= working.count() < matching.count();
        let taken = earlier.iter().filter_map(|other| state.find_booked_part(other, id));
        available += taken.fold(working, |left, part| left.difference(part.devices)).count() as u32;
    }
    (has_outage && available < *count).then(|| describe_shortage(available, *count))
}

/// Describes the booking that currently holds a GPU, and its holder. Returns `None` if the GPU is not booked.
pub(crate) fn describe_gpu_booking(
    state: &State,
    node: NodeId,
    device: usize,
    now: WallMicros,
) -> Option<String> {
    let (stored, _) =
        state.list_active_bookings(node, now).find(|(_, part)| part.devices.contains(device))?;
    Some(format!("booking {} holds it for {}", stored.booking.name, describe_holder(&stored.booking.holder)))
}

/// Lists the runs that the next window of a booking stops.
pub(super) fn list_stops(fork: &Fork, booking: &Booking) -> Vec<DisplacedRunView> {
    let state = fork.state();
    let mut elements = BTreeMap::new();
    let fences = fork.list_displaced_attempts(&booking.workspace, &booking.name);
    for attempt in fences.into_iter().filter_map(|fence| state.attempt(fence)) {
        *elements.entry(attempt.slot.run).or_insert(0) += 1;
    }
    let views = elements.into_iter().filter_map(|(id, elements)| {
        Some(DisplacedRunView {
            name: state.run(id)?.name.to_string(),
            owner: state.owner(id).to_owned(),
            elements,
        })
    });
    views.collect()
}
