//! Applies changes to bookings.

mod conflicts;
mod personal;

use super::client::CommandReply;
use super::{ApplyContext, IndexUpdate, State};
use crate::access::SERVER_USER;
use crate::booking::{BookedResources, Booking, BookingCommand, BookingHolder};
use crate::command::Outcome;
use crate::gpus::Devices;
use crate::ids::{NodeId, PoolId};
use crate::limits::agreed;
use crate::refusal::{Refusal, check_limit};
use crate::state::bookings::StoredBooking;
use crate::variants::unreachable_variant;
use std::collections::BTreeMap;
use tidegate_types::names::check_name;

impl State {
    /// Creates, replaces, extends or deletes a booking. A refusal changes nothing.
    pub(super) fn change_booking(
        &mut self,
        command: &BookingCommand,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let (workspace, name) = command.key();
        let known = self.find_booking(workspace, name).cloned();
        // Note which pools keep the runs of different users apart in their queues, since a booking can change that.
        let was_split: Vec<(PoolId, bool)> =
            self.pools().map(|(id, _)| (id, self.tells_people_apart(id))).collect();

        // Decide what the booking becomes. `None` deletes it.
        let replacement = match (command, &known) {
            (BookingCommand::Put(booking), Some(known)) if known.booking == *booking => {
                return Ok(Outcome::Done);
            }
            (BookingCommand::Put(booking), _) => Some(self.admit_booking(booking, known.as_ref())?),
            (BookingCommand::Extend { revision, windows, .. }, Some(known))
                if known.revision == *revision =>
            {
                let booking = Booking { windows: windows.clone(), ..known.booking.clone() };
                check_windows(&booking)?;
                let extended = StoredBooking { booking, ..known.clone() };
                self.check_booking_conflicts(&extended)?;
                Some(extended)
            }
            // The booking has changed or gone since the extension was computed, so the extension is dropped.
            (BookingCommand::Extend { .. }, _) => return Ok(Outcome::Done),
            (BookingCommand::Delete { .. }, Some(_)) => None,
            (BookingCommand::Delete { .. }, None) => {
                // The name is unchecked input, so the refusal quotes only its start.
                return Err(Refusal::UnknownBooking(name.chars().take(300).collect()));
            }
        };

        // The number of bookings is limited, so a new one may have to replace one that has ended.
        if known.is_none() {
            self.make_space_for_booking()?;
        }

        // Replan the booking's previous pool and its new one.
        for stored in known.iter().chain(&replacement) {
            context.touch(IndexUpdate::Pool(stored.pool));
        }

        self.bookings.remove(&|stored| stored.booking.workspace == workspace && stored.booking.name == name);
        if let Some(stored) = replacement {
            self.bookings.insert(stored);
        }

        // A pool that starts or ceases to tell people apart needs its queue rebuilt.
        for (id, was_split) in was_split {
            if was_split != self.tells_people_apart(id) {
                context.touch(IndexUpdate::Order(id));
            }
        }
        Ok(Outcome::Done)
    }

    /// Checks a new or changed booking, and returns it as it is stored.
    /// `known` is the stored booking of the same name, if there is one.
    fn admit_booking(
        &self,
        booking: &Booking,
        known: Option<&StoredBooking>,
    ) -> Result<StoredBooking, Refusal> {
        check_name("name of a booking", &booking.name)?;
        let size = booking.definition.len() as u64;
        check_limit("the size of a booking in bytes", size, agreed::BODY_BYTES as u64)?;
        let pool = self.open_pool(&booking.workspace, &booking.pool)?;

        check_windows(booking)?;
        if booking.list_windows_from(self.wall).is_empty() {
            return Err(refuse(booking, "it lies in the past; give a time that is still to come"));
        }
        if booking.gpus_per_user.is_some_and(|max| max == 0 || booking.is_maintenance()) {
            return Err(refuse(booking, "`gpus_per_user` is at least 1, and needs a team or users"));
        }

        self.check_booking_holder(booking)?;
        self.check_booked_resources(booking, pool)?;

        // The holder's runs may already use the chosen GPUs, so an updated booking keeps those that are still suitable.
        let books_gpus = matches!(booking.resources, BookedResources::Gpus { .. });
        let gpus = match known {
            Some(known) if books_gpus && known.pool == pool => known.gpus.clone(),
            _ => BTreeMap::new(),
        };
        // The revision is the index of this log entry, by which later commands notice that the booking has changed.
        let stored = StoredBooking { booking: booking.clone(), pool, revision: self.applied, gpus };

        self.check_personal_booking(&stored)?;
        self.check_booking_conflicts(&stored)?;
        Ok(stored)
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn check_booking_holder(&self, booking: &Booking) -> Result<(), Refusal> {
        match &booking.holder {
            BookingHolder::Nobody => Ok(()),
            BookingHolder::Team(team) => check_name("team", team),
            BookingHolder::Users(users) if users.is_empty() => Err(refuse(booking, "it names no user")),
            BookingHolder::Users(users) => {
                let unknown =
                    users.iter().find(|user| *user != SERVER_USER && self.users.get(user).is_none());
                unknown.map_or(Ok(()), |user| Err(Refusal::UnknownUser(user.chars().take(300).collect())))
            }
            _ => unreachable_variant(),
        }
    }

    /// Refuses a booking whose resources do not exist in `pool`, or cannot be kept for its holder.
    fn check_booked_resources(&self, booking: &Booking, pool: PoolId) -> Result<(), Refusal> {
        let is_in_pool = |node: &NodeId| self.node(*node).is_some_and(|node| node.pool == pool);
        // Only joined machines and the server's own machine are there to stay. Other pools get VMs on demand.
        let has_fixed_nodes =
            self.machines.has_pool(pool) || self.pool(pool).is_some_and(|pool| pool.is_this_machine());

        let flaw = match &booking.resources {
            BookedResources::Machines(names) if names.is_empty() => Some("it names no machine".to_owned()),
            BookedResources::Machines(names) => names
                .iter()
                .find(|name| !self.machines.nodes_with_name(name).iter().any(is_in_pool))
                .map(|name| format!("pool {} has no machine {name:.100}", booking.pool)),
            BookedResources::Nodes(nodes) if nodes.is_empty() => Some("it names no node".to_owned()),
            BookedResources::Nodes(_) if !booking.is_maintenance() => Some(
                "a VM may be released at any time, so it cannot be kept for anyone; book a number of GPUs"
                    .to_owned(),
            ),
            BookedResources::Nodes(nodes) => nodes
                .iter()
                .find(|node| !is_in_pool(node))
                .map(|node| format!("pool {} has no node {node}", booking.pool)),
            BookedResources::WholePool if has_fixed_nodes => None,
            BookedResources::WholePool => Some(format!(
                "pool {} gets VMs on demand; book a number of GPUs, or drain the pool",
                booking.pool
            )),
            BookedResources::Gpus { count: 0, .. } => Some("it books no GPU".to_owned()),
            BookedResources::Gpus { .. } if booking.is_maintenance() => Some(
                "a number of GPUs needs a team or users to hold it; maintenance names its machines"
                    .to_owned(),
            ),
            BookedResources::Gpus { model, .. } => {
                let length = model.as_ref().map_or(0, String::len) as u64;
                check_limit("the length of a GPU model in bytes", length, agreed::LABEL_BYTES as u64)?;
                None
            }
        };

        flaw.map_or(Ok(()), |reason| Err(refuse(booking, &reason)))
    }

    /// Removes the booking that ended first if the maximum number of bookings is reached. Returns an error if none has
    /// ended.
    fn make_space_for_booking(&mut self) -> Result<(), Refusal> {
        let count = self.bookings().count() as u64;
        let find_end = |stored: &StoredBooking| stored.booking.windows.last().map(|window| window.until);
        match self.bookings().map(find_end).min() {
            Some(first) if count >= agreed::BOOKINGS && first <= Some(self.wall) => {
                self.bookings.remove(&|stored| find_end(stored) == first);
                Ok(())
            }
            _ => check_limit("the number of bookings", count + 1, agreed::BOOKINGS),
        }
    }

    /// Stores the GPUs that the planner has chosen, unless the booking has changed since.
    pub(super) fn assign_booking(
        &mut self,
        pool: PoolId,
        name: &str,
        revision: u64,
        gpus: &BTreeMap<NodeId, Devices>,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let known = self.bookings.by_pool.get(&pool)?.get(name).filter(|known| known.revision == revision)?;
        self.bookings.insert(StoredBooking { gpus: gpus.clone(), ..StoredBooking::clone(known) });
        context.touch(IndexUpdate::Pool(pool));
        Some(())
    }
}

fn check_windows(booking: &Booking) -> Result<(), Refusal> {
    let windows = &booking.windows;
    check_limit("the number of windows of a booking", windows.len() as u64, agreed::BOOKING_WINDOWS)?;
    if windows.iter().any(|window| window.from >= window.until) {
        return Err(refuse(booking, "it ends before it begins"));
    }
    if windows.windows(2).any(|pair| pair[0].until > pair[1].from) {
        return Err(refuse(booking, "it begins again before it has ended"));
    }
    Ok(())
}

fn refuse(booking: &Booking, reason: &str) -> Refusal {
    Refusal::BadBooking { booking: booking.name.clone(), reason: reason.to_owned() }
}
