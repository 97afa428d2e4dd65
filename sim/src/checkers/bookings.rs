//! Checks that bookings hold by the leader's wall clock, which may drift or jump.

pub(super) mod booked_gpus_work;
pub(super) mod bookings_are_cleared;
pub(super) mod bookings_are_respected;
