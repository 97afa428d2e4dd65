//! The ways in which a personal booking differs from one that an operator has made.

use super::StoredBooking;
use crate::booking::{Booking, BookingCommand};
use crate::ids::RunId;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::run_quota::{Holding, QuotaSubject};
use crate::time::{Millis, WallMicros};

impl State {
    /// Returns whether the owner of `run` has a personal booking in the run's pool that is active at `wall`. No booking
    /// exempts such a run from quota.
    pub fn has_personal_booking(&self, run: RunId, wall: WallMicros) -> bool {
        let mut of_pool = self.run(run).into_iter().flat_map(|found| self.list_pool_bookings(found.pool));
        of_pool.any(|stored| {
            stored.booking.is_personal
                && stored.booking.is_active(wall)
                && self.is_booking_holder(run, &stored.booking)
        })
    }

    /// Returns whether `booking` protects the run `id` and stops other runs for it. A personal booking does neither for
    /// a run that has more GPUs than are booked, or one booked GPU would shield a run of any size.
    pub fn is_covered_by(&self, id: RunId, booking: &Booking) -> bool {
        if !self.is_booking_holder(id, booking) {
            return false;
        }
        let Some((_, booked_gpus)) = booking.find_personal_terms() else { return true };

        let Some(run) = self.run(id) else { return false };
        let Some(pool) = self.pool(run.pool) else { return false };
        let per_member = u64::from(run.need.on(pool.capacity()).gpu_milli);
        per_member * u64::from(run.members()) <= u64::from(booked_gpus) * 1000
    }

    /// Returns whether `command` affects nothing but a personal booking of `user`.
    pub(in crate::state) fn is_own_booking_change(&self, user: &str, command: &BookingCommand) -> bool {
        let (workspace, name) = command.key();
        let is_own = self.find_booking(workspace, name).map(|stored| stored.booking.is_personal_for(user));
        match command {
            BookingCommand::Put(booking) => booking.is_personal_for(user) && is_own != Some(false),
            BookingCommand::Delete { .. } => is_own == Some(true),
            BookingCommand::Extend { .. } => false,
        }
    }

    /// Returns the accounts that pay for a booking of `user`, which are those of a run that names no team or class.
    pub(in crate::state) fn find_booking_subject<'a>(
        &'a self,
        user: &'a str,
        pool: &'a Pool,
    ) -> QuotaSubject<'a> {
        let team = self.list_teams_of(user, &pool.settings.workspace).first().copied();
        let team = team.or(pool.settings.team.as_deref()).unwrap_or_default();
        QuotaSubject { pool: &pool.settings, team, user, class: "", partition: "", is_session: false }
    }

    /// Charges budgets for the part of a personal booking that its holder has left unused for `span`. The holder's runs
    /// pay for the rest.
    pub(super) fn charge_unused_booking(&mut self, stored: &StoredBooking, span: Millis) {
        let Some((user, _)) = stored.booking.find_personal_terms() else { return };

        // Take the ledger out of the state, so that it can change while the state is read.
        let mut quota = std::mem::take(&mut self.run_quota);
        if let Some(pool) = self.pool(stored.pool) {
            let subject = self.find_booking_subject(user, pool);
            for (node, part) in self.list_booked_parts(stored) {
                let used = self.measure_part(stored, node, &part);
                let mut resources = part.resources;
                resources.gpu_milli = resources.gpu_milli.saturating_sub(used.used_gpu as u32);
                resources.vcpu = resources.vcpu.saturating_sub(used.used_vcpu as u32);
                resources.memory_mib = 0;

                let names = self.find_gpu_names(node);
                let devices = part.devices;
                let unused = Holding { resources, elements: 1, names, devices, ..Holding::default() };
                quota.spend(&subject, &unused, span, self.moment());
            }
        }
        self.run_quota = quota;
    }
}
