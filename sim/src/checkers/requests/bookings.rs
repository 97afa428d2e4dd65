//! Checks requests about bookings, single GPUs and confirmed progress. Simulated clients use valid names, windows and
//! holders.

use super::difference::{Difference, Judged, RequestEffect};
use super::lookup::find_pool;
use crate::naive::bookings::{NaiveBooking, list_upcoming};
use crate::naive::gpus::{count_gpus, has_model};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::access::SERVER_USER;
use tidegate_scheduler::booking::{BookedResources, Booking, BookingCommand, BookingHolder};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::{NodeId, PoolId};

/// Returns the booking that should be stored after `command`, or `None` if the command deletes it or extends one that
/// does not exist.
fn find_requested(command: &BookingCommand, state: &State) -> Option<Booking> {
    let (workspace, name) = command.key();
    let known = state.find_booking(workspace, name);
    match command {
        BookingCommand::Put(booking) => Some(booking.clone()),
        BookingCommand::Extend { revision, windows, .. } => known.map(|known| {
            let mut booking = known.booking.clone();
            if known.revision == *revision {
                booking.windows.clone_from(windows);
            }
            booking
        }),
        _ => None,
    }
}

/// Returns whether `bookings`, which are in force together, need more than `pool` has. The first of them is the new
/// one.
fn is_overbooked(state: &State, pool: PoolId, bookings: &[&NaiveBooking<'_>]) -> bool {
    let (mut named, mut counts) = (Vec::new(), Vec::new());
    for booking in bookings {
        match &booking.booking.resources {
            BookedResources::Gpus { count, model } => counts.push((*count as usize, model.as_deref())),
            BookedResources::WholePool if bookings.len() > 1 => return true,
            _ => named.extend(booking.parts.keys().copied()),
        }
    }
    let is_shared = |node: &NodeId| named.iter().filter(|other| *other == node).count() > 1;
    let is_short = |model: Option<&str>| {
        let nodes = state.nodes().filter(|(id, node)| node.pool == pool && !named.contains(id));
        let gpus = nodes.flat_map(|(node, _)| (0..count_gpus(state, node)).map(move |device| (node, device)));
        let available =
            gpus.filter(|(node, device)| model.is_none_or(|model| has_model(state, *node, *device, model)));
        let wanted =
            counts.iter().filter(|(_, other)| model.is_none() || *other == model).map(|(count, _)| count);
        wanted.sum::<usize>() > available.count()
    };
    bookings[0].parts.keys().any(is_shared)
        || is_short(None)
        || counts.iter().any(|(_, model)| is_short(*model))
}

/// Returns whether `booking` conflicts with the other bookings of its pool at some moment from now on.
fn has_conflict(booking: &Booking, state: &State) -> bool {
    let Some((pool, _)) = find_pool(state, &booking.workspace, &booking.pool) else { return false };
    let mut all = vec![NaiveBooking::new(state, booking, pool, &BTreeMap::new(), state.wall())];
    let others = list_upcoming(state, state.wall(), &[]).into_iter();
    all.extend(others.filter(|other| other.pool == pool && other.booking.name != booking.name));
    let starts: BTreeSet<_> =
        all.iter().flat_map(|one| &one.windows).map(|window| window.from.max(state.wall())).collect();
    starts.into_iter().any(|at| {
        let is_active = |one: &&NaiveBooking<'_>| {
            one.windows.iter().any(|window| (window.from..window.until).contains(&at))
        };
        is_active(&&all[0]) && is_overbooked(state, pool, &all.iter().filter(is_active).collect::<Vec<_>>())
    })
}

/// Returns whether a new booking lies in the past, or names something that does not exist.
fn is_invalid(booking: &Booking, state: &State) -> bool {
    let has_unknown_user = matches!(&booking.holder, BookingHolder::Users(users)
        if users.iter().any(|user| user != SERVER_USER && state.users().get(user).is_none()));
    let has_unknown_machine = matches!(&booking.resources, BookedResources::Machines(names)
        if names.iter().any(|name| state.machines().nodes_with_name(name).is_empty()));
    has_unknown_user
        || has_unknown_machine
        || find_pool(state, &booking.workspace, &booking.pool).is_none()
        || booking.windows.iter().all(|window| window.until <= state.wall())
}

fn find_stored<'a>(command: &BookingCommand, state: &'a State) -> Option<&'a Booking> {
    let (workspace, name) = command.key();
    state.find_booking(workspace, name).map(|stored| &stored.booking)
}

/// Returns whether a command about a booking or a GPU must be refused.
pub(super) fn must_refuse(command: &ClientCommand, state: &State) -> bool {
    if let ClientCommand::SetGpuDrain { node, device, .. } = command {
        return usize::from(*device) >= count_gpus(state, *node);
    }
    let ClientCommand::Booking(command) = command else { return false };
    let (requested, stored) = (find_requested(command, state), find_stored(command, state));
    match (&**command, requested) {
        (BookingCommand::Delete { .. }, _) => stored.is_none(),
        (BookingCommand::Put(_), Some(booking)) => {
            stored != Some(&booking) && (is_invalid(&booking, state) || has_conflict(&booking, state))
        }
        (_, requested) => {
            requested.is_some_and(|booking| stored != Some(&booking) && has_conflict(&booking, state))
        }
    }
}

/// Describes a booking that a command has stored although it conflicts with the others.
pub(super) fn find_overlap(command: &ClientCommand, before: &State, after: &State) -> Option<String> {
    let ClientCommand::Booking(command) = command else { return None };
    let booking =
        find_stored(command, after).filter(|booking| find_stored(command, before) != Some(booking))?;
    has_conflict(booking, before)
        .then(|| format!("{booking:?} is accepted beside {:?}", before.bookings().collect::<Vec<_>>()))
}

/// Returns the effect of a command about a booking, a GPU or confirmed progress, or an error if the effect is not
/// exactly what was requested.
pub(super) fn judge(command: &ClientCommand, differs: &Difference, before: &State, after: &State) -> Judged {
    let (is_refused, mut allowed) = (must_refuse(command, before), Difference::default());
    let is_as_requested = if let ClientCommand::Booking(command) = command {
        if is_refused {
            before.bookings().eq(after.bookings())
        } else {
            find_stored(command, after) == find_requested(command, before).as_ref()
        }
    } else if let ClientCommand::SetGpuDrain { node, device, reason } = command {
        is_refused || after.gpu_drain(*node, (*device).into()) == reason.as_deref()
    } else if let ClientCommand::ConfirmProgress { fence } = command {
        let run = before.attempt(*fence).and_then(|attempt| before.run(attempt.slot.run));
        allowed.attempts.extend(run.iter().flat_map(|run| run.elements.placed()).map(|(_, fence)| fence));
        allowed.runs.extend(before.attempt(*fence).map(|attempt| attempt.slot.run));
        after.attempt(*fence).is_none_or(|attempt| attempt.tries.yielded == 0)
    } else {
        false
    };
    differs.no_more_than(&allowed)?;
    let effect = if is_refused { RequestEffect::Nothing } else { RequestEffect::Set };
    is_as_requested.then_some(effect).ok_or_else(|| "the state is not as requested".into())
}
