//! The stored [bookings](crate::booking), and the part of each node that they reserve.

mod personal;
mod usage;

pub use usage::{BookingUsage, BookingUsageKey, BookingUse};

use super::State;
use super::runs::Attempt;
use crate::access::principal;
use crate::booking::{BookedResources, Booking, BookingHolder};
use crate::gpus::Devices;
use crate::ids::{NodeId, PoolId, RunId};
use crate::resources::Resources;
use crate::state::migration;
use crate::time::WallMicros;
use crate::variants::unreachable_variant;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A booking in the state. It stays after its last window, until a client deletes it or it is dropped to make space for
/// a new booking.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredBooking {
    pub booking: Booking,
    pub pool: PoolId,
    /// The index of the log entry with which a client last changed the booking.
    pub revision: u64,
    /// For a booking of a number of GPUs, the GPUs that the planner has chosen. There may be too few after a failure.
    pub gpus: BTreeMap<NodeId, Devices>,
}

/// All bookings. Forks share them, because they seldom change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bookings {
    /// The bookings by pool and name. No inner map is empty.
    pub(super) by_pool: Arc<BTreeMap<PoolId, BTreeMap<String, Arc<StoredBooking>>>>,
    usage: Arc<BookingUsage>,
}

impl Bookings {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_pool.is_empty() && self.usage.is_empty()
    }

    pub(super) fn insert(&mut self, stored: StoredBooking) {
        let of_pool = Arc::make_mut(&mut self.by_pool).entry(stored.pool).or_default();
        of_pool.insert(stored.booking.name.clone(), Arc::new(stored));
    }

    /// Removes the bookings that `is_removed` selects.
    pub(super) fn remove(&mut self, is_removed: &dyn Fn(&StoredBooking) -> bool) {
        Arc::make_mut(&mut self.by_pool).retain(|_, of_pool| {
            of_pool.retain(|_, stored| !is_removed(stored));
            !of_pool.is_empty()
        });
    }
}

/// The part of one node that a booking reserves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BookedPart {
    pub devices: Devices,
    /// The booked GPUs with their share of the node's CPUs and memory.
    pub resources: Resources,
    /// Whether the whole node is booked, so that the booking affects runs without GPUs too.
    pub is_whole: bool,
}

impl BookedPart {
    /// Creates the part of a node of the given `size` that consists of `devices`, with their share of the CPUs and
    /// memory.
    pub(crate) fn from_devices(size: &Resources, devices: Devices) -> BookedPart {
        let all = size.gpu_milli / 1000;
        let booked = devices.count() as u32;
        if booked >= all {
            return BookedPart { devices: Devices::first(all as usize), resources: *size, is_whole: true };
        }
        let resources = Resources {
            vcpu: size.vcpu * booked / all,
            memory_mib: size.memory_mib * u64::from(booked) / u64::from(all),
            gpu_milli: booked * 1000,
        };
        BookedPart { devices, resources, is_whole: false }
    }

    /// Returns whether an element on `devices` lies entirely within this part.
    pub fn covers(&self, devices: Devices) -> bool {
        self.is_whole || (!devices.is_empty() && devices.is_subset(self.devices))
    }

    /// Returns whether an element on `devices` uses any of this part.
    pub fn overlaps(&self, devices: Devices) -> bool {
        self.is_whole || !devices.intersection(self.devices).is_empty()
    }
}

impl State {
    /// Lists all bookings, including those whose windows have passed, ordered by pool and name.
    pub fn bookings(&self) -> impl Iterator<Item = &StoredBooking> {
        self.bookings.by_pool.values().flat_map(BTreeMap::values).map(|stored| &**stored)
    }

    /// Lists the bookings of a pool, ordered by name.
    pub(crate) fn list_pool_bookings(&self, pool: PoolId) -> impl Iterator<Item = &Arc<StoredBooking>> {
        self.bookings.by_pool.get(&pool).into_iter().flat_map(BTreeMap::values)
    }

    /// Returns the booking called `name` in `workspace`, or `None` if there is none.
    pub fn find_booking(&self, workspace: &str, name: &str) -> Option<&StoredBooking> {
        let named = self.bookings.by_pool.values().filter_map(|of_pool| of_pool.get(name));
        named.map(|stored| &**stored).find(|stored| stored.booking.workspace == workspace)
    }

    /// Returns the time at which the VM of `node` will be evicted, if its cloud has announced its end.
    pub fn find_announced_eviction(&self, node: NodeId) -> Option<WallMicros> {
        let of_pool = self.bookings.by_pool.get(&self.node(node)?.pool)?;
        Some(of_pool.get(&Booking::name_announced_end(node))?.booking.windows.first()?.from)
    }

    /// Returns whether any booking has a window that has not ended at `wall`.
    pub(crate) fn has_upcoming_bookings(&self, wall: WallMicros) -> bool {
        self.bookings().any(|stored| !stored.booking.list_windows_from(wall).is_empty())
    }

    /// Returns whether a booking is for the team of a run, for its owner, or for any team of its owner.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn is_booking_holder(&self, run: RunId, booking: &Booking) -> bool {
        match &booking.holder {
            BookingHolder::Nobody => false,
            BookingHolder::Team(team) => {
                self.charged_team(run) == team
                    || (self.has_reached(migration::HELD_LIMITS)
                        && self.is_member(self.owner(run), &booking.workspace, team))
            }
            BookingHolder::Users(users) => users.contains(principal::user_of(self.owner(run))),
            _ => unreachable_variant(),
        }
    }

    /// Returns the part of the node `id` that the booking `stored` reserves during its windows, if any.
    pub fn find_booked_part(&self, stored: &StoredBooking, id: NodeId) -> Option<BookedPart> {
        let node = self.node(id).filter(|node| node.pool == stored.pool)?;
        let devices = match &stored.booking.resources {
            BookedResources::Machines(names) if names.contains(&*self.machines.node(id)?.name) => {
                Devices::ALL
            }
            BookedResources::Nodes(nodes) if nodes.contains(&id) => Devices::ALL,
            BookedResources::Machines(_) | BookedResources::Nodes(_) => return None,
            BookedResources::WholePool => Devices::ALL,
            BookedResources::Gpus { .. } => *stored.gpus.get(&id)?,
        };
        Some(BookedPart::from_devices(node.capacity(self.pool(node.pool)?), devices))
    }

    /// Lists the nodes of which the booking `stored` reserves anything, each with the reserved part.
    pub fn list_booked_parts(&self, stored: &StoredBooking) -> BTreeMap<NodeId, BookedPart> {
        let find = |node: NodeId| Some((node, self.find_booked_part(stored, node)?));
        match &stored.booking.resources {
            BookedResources::Gpus { .. } => stored.gpus.keys().copied().filter_map(find).collect(),
            BookedResources::Nodes(nodes) => nodes.iter().copied().filter_map(find).collect(),
            BookedResources::Machines(_) | BookedResources::WholePool => {
                self.nodes().filter_map(|(node, _)| find(node)).collect()
            }
        }
    }

    /// Lists the bookings that hold a part of a node at `wall`, each with that part.
    pub fn list_active_bookings(
        &self,
        node: NodeId,
        wall: WallMicros,
    ) -> impl Iterator<Item = (&StoredBooking, BookedPart)> {
        let pool =
            if self.bookings.by_pool.is_empty() { None } else { self.node(node).map(|node| node.pool) };
        let of_pool = pool.into_iter().flat_map(|pool| self.list_pool_bookings(pool));
        let active = of_pool.filter(move |stored| stored.booking.is_active(wall));
        active.filter_map(move |stored| Some((&**stored, self.find_booked_part(stored, node)?)))
    }

    /// Returns whether an element of `run` on `devices` of `node` lies within the bookings that are active at `wall`, and
    /// of which the run is a holder.
    pub fn is_within_booking(&self, run: RunId, node: NodeId, devices: Devices, wall: WallMicros) -> bool {
        let active = self.list_active_bookings(node, wall);
        let own = active.filter(|(stored, _)| self.is_covered_by(run, &stored.booking));

        let mut uncovered = devices;
        for (_, part) in own {
            if part.covers(uncovered) {
                return true;
            }

            // In earlier machine versions, one booking has to cover all of the element's GPUs.
            if self.has_reached(migration::REARRANGEMENTS) {
                uncovered = uncovered.difference(part.devices);
            }
        }
        false
    }

    /// Returns whether `node` is booked for maintenance at `wall`.
    pub fn is_in_maintenance(&self, node: NodeId, wall: WallMicros) -> bool {
        self.list_active_bookings(node, wall)
            .any(|(stored, part)| part.is_whole && stored.booking.is_maintenance())
    }

    /// Returns the GPUs on the node of `lender` that are booked, now or later, for holders other than `run`. GPUs that
    /// `lender` itself has are excluded.
    pub(super) fn find_gpus_booked_for_others(&self, run: RunId, lender: &Attempt) -> Devices {
        let of_pool = self.node(lender.node).into_iter().flat_map(|node| self.list_pool_bookings(node.pool));
        let of_others = of_pool.filter(|stored| {
            !stored.booking.list_windows_from(self.wall).is_empty()
                && !self.is_booking_holder(run, &stored.booking)
        });
        let parts = of_others.filter_map(|stored| self.find_booked_part(stored, lender.node));
        let booked = parts.filter(|part| !part.is_whole).map(|part| part.devices);
        booked.fold(Devices::NONE, Devices::union).difference(lender.granted_devices())
    }

    /// Returns the GPUs beside `lender` on which a booking limits each user before `run` would end. Only the planner counts
    /// that limit, so a loan takes none of them.
    pub(super) fn find_gpus_limited_by_bookings(&self, run: RunId, lender: &Attempt) -> Devices {
        let Some(run) = self.run(run) else { return Devices::NONE };
        let stay =
            crate::booking::BookingWindow { from: self.wall, until: self.wall.after(run.assumed_time()) };
        let of_pool = self.list_pool_bookings(run.pool);
        let limited =
            of_pool.filter(|stored| stored.booking.gpus_per_user.is_some() && stored.booking.overlaps(stay));
        let booked = limited.filter_map(|stored| Some(self.find_booked_part(stored, lender.node)?.devices));
        booked.fold(Devices::NONE, Devices::union).difference(lender.granted_devices())
    }

    /// Removes a deleted user from all bookings, so that a later user of the same name inherits none.
    pub(super) fn remove_from_bookings(&mut self, user: &str) {
        for stored in Arc::make_mut(&mut self.bookings.by_pool).values_mut().flat_map(BTreeMap::values_mut) {
            if let BookingHolder::Users(users) = &mut Arc::make_mut(stored).booking.holder {
                users.remove(user);
            }
        }
    }
}
