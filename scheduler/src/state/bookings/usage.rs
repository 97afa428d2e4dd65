//! Counts, by calendar month, the resources that each booking has reserved and how much of them its holder has used.

use super::{BookedPart, StoredBooking};
use crate::allowance::Period;
use crate::booking::BookingHolder;
use crate::ids::NodeId;
use crate::limits::agreed;
use crate::state::State;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The usage of all bookings except those for maintenance. It is kept after the bookings are deleted.
pub type BookingUsage = BTreeMap<BookingUsageKey, BookingUse>;

/// The key of one booking's usage in one month.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BookingUsageKey {
    /// The start of the month, in UTC.
    pub month: WallMicros,
    pub workspace: String,
    pub booking: String,
    pub holder: BookingHolder,
}

/// The booked and used resources of a booking, each as an amount multiplied by milliseconds. GPUs are counted in
/// thousandths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BookingUse {
    pub booked_gpu: u64,
    /// The part of `booked_gpu` that the holder's runs have held. GPUs that were lent to others do not count.
    pub used_gpu: u64,
    pub booked_vcpu: u64,
    pub used_vcpu: u64,
}

impl BookingUse {
    fn add(&mut self, rate: BookingUse, millis: u64) {
        let add = |sum: &mut u64, rate: u64| *sum = sum.saturating_add(rate.saturating_mul(millis));
        add(&mut self.booked_gpu, rate.booked_gpu);
        add(&mut self.used_gpu, rate.used_gpu);
        add(&mut self.booked_vcpu, rate.booked_vcpu);
        add(&mut self.used_vcpu, rate.used_vcpu);
    }
}

impl State {
    /// Returns the usage of bookings up to `wall`, which may be after the last entry.
    pub fn booking_usage_at(&self, wall: WallMicros) -> BookingUsage {
        let mut state = self.fork();
        state.count_booking_use(wall);
        Arc::unwrap_or_clone(state.bookings.usage)
    }

    /// Returns `true` if a booking has been counting usage at some time between the last entry and `wall`.
    pub(crate) fn is_counting_bookings(&self, wall: WallMicros) -> bool {
        let counted = self.bookings().filter(|stored| !stored.booking.is_maintenance());
        let mut next = counted.filter_map(|stored| stored.booking.list_windows_from(self.wall).first());
        next.any(|window| window.from < wall)
    }

    /// Adds the usage of bookings from the last entry until `wall`. Only entries start and end attempts, so the usage
    /// was constant in that time.
    pub(in crate::state) fn count_booking_use(&mut self, wall: WallMicros) {
        if self.bookings.by_pool.is_empty() {
            return;
        }
        let by_pool = Arc::clone(&self.bookings.by_pool);
        for stored in
            by_pool.values().flat_map(BTreeMap::values).filter(|stored| !stored.booking.is_maintenance())
        {
            let windows = stored.booking.list_windows_from(self.wall).iter();
            for window in windows.take_while(|window| window.from < wall) {
                self.add_booking_use(stored, window.from.max(self.wall), window.until.min(wall));
            }
        }
    }

    fn add_booking_use(&mut self, stored: &StoredBooking, mut from: WallMicros, until: WallMicros) {
        self.charge_unused_booking(stored, Millis((until.0 / 1000).saturating_sub(from.0 / 1000)));

        let rate = self.measure_booking(stored);
        let booking = &stored.booking;
        let usage = Arc::make_mut(&mut self.bookings.usage);
        while from < until {
            let (month, next) = Period::Month.around(from);
            let key = BookingUsageKey {
                month,
                workspace: booking.workspace.clone(),
                booking: booking.name.clone(),
                holder: booking.holder.clone(),
            };
            usage.entry(key).or_default().add(rate, until.min(next).0 / 1000 - from.0 / 1000);
            from = next;
        }

        let oldest = until.before(agreed::USAGE_KEPT);
        while let Some(first) = usage.first_entry().filter(|first| first.key().month < oldest) {
            first.remove();
        }
    }

    /// Returns the resources that a booking reserves now, and how much of them its holder uses.
    fn measure_booking(&self, stored: &StoredBooking) -> BookingUse {
        let mut rate = BookingUse::default();
        for (node, part) in self.list_booked_parts(stored) {
            rate.add(self.measure_part(stored, node, &part), 1);
        }
        rate
    }

    pub(super) fn measure_part(&self, stored: &StoredBooking, node: NodeId, part: &BookedPart) -> BookingUse {
        let mut used_gpu = 0;
        let mut vcpu = 0;
        for (_, attempt) in self.attempts_on(node) {
            if part.overlaps(attempt.devices) && self.is_booking_holder(attempt.slot.run, &stored.booking) {
                let per_device = attempt.resources.gpus().map_or(0, |need| need.parts().1);
                used_gpu += u64::from(per_device) * attempt.devices.intersection(part.devices).count() as u64;
                vcpu += attempt.resources.vcpu;
            }
        }

        BookingUse {
            booked_gpu: part.resources.gpu_milli.into(),
            used_gpu,
            booked_vcpu: part.resources.vcpu.into(),
            used_vcpu: part.resources.vcpu.min(vcpu).into(),
        }
    }
}
