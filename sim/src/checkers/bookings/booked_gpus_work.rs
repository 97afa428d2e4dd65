//! Checks that a booking by number has as many working GPUs as it requests while the pool has any to spare, so that it
//! moves when one fails. Also checks that no GPU belongs to two bookings at once.

use crate::checkers::overdue::OverdueDecisions;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::{NaiveBooking, list_upcoming};
use crate::naive::gpus::{count_gpus, find_outage, has_model};
use tidegate_scheduler::State;
use tidegate_scheduler::booking::BookedResources;
use tidegate_scheduler::ids::NodeId;

#[derive(Default)]
pub(crate) struct BookedGpusWork {
    overdue: OverdueDecisions,
}

fn holds(booking: &NaiveBooking<'_>, (node, device): (NodeId, usize)) -> bool {
    booking.parts.get(&node).is_some_and(|part| part.contains(device))
}

/// Describes what is wrong with the GPUs that were chosen for a booking by number.
fn find_flaw(state: &State, booking: &NaiveBooking<'_>, all: &[NaiveBooking<'_>]) -> Option<String> {
    let BookedResources::Gpus { count, model } = &booking.booking.resources else { return None };
    let nodes = state.nodes().filter(|(_, node)| node.pool == booking.pool && node.is_ready());
    let gpus = nodes.flat_map(|(node, _)| (0..count_gpus(state, node)).map(move |device| (node, device)));
    let working = gpus.filter(|&(node, device)| {
        find_outage(state, node, device).is_none()
            && model.as_ref().is_none_or(|model| has_model(state, node, device, model))
    });
    let (own, spare): (Vec<_>, Vec<_>) = working.partition(|gpu| holds(booking, *gpu));
    let others = || all.iter().filter(|other| other.booking != booking.booking);
    let is_shared = |gpu: &&(NodeId, usize)| {
        others().any(|other| booking.is_active && other.is_active && holds(other, **gpu))
    };
    let can_grow = spare.iter().any(|gpu| !others().any(|other| holds(other, *gpu)));
    let name = &booking.booking.name;
    if let Some(gpu) = own.iter().find(is_shared) {
        return Some(format!("{name} has shared {gpu:?} with another booking"));
    }
    (own.len() > *count as usize || (own.len() < *count as usize && can_grow))
        .then(|| format!("{name} has had {} working GPUs in place of {count}", own.len()))
}

impl Checker for BookedGpusWork {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let bookings = list_upcoming(at.after, at.after.wall(), &[]);
        for stored in at.after.bookings() {
            let earlier = at.before.bookings().find(|earlier| earlier.booking == stored.booking);
            if earlier.is_some_and(|earlier| !earlier.gpus.is_empty() && earlier.gpus != stored.gpus) {
                coverage.mark(Mark::BookingMoved);
            }
        }
        let owed = bookings.iter().filter_map(|booking| find_flaw(at.after, booking, &bookings)).collect();
        problems.extend(self.overdue.find(at, owed).map(|what| format!("booked GPUs work: {what}")));
    }
}
