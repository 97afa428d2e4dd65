//! The capacity planner's reference policies: published results, schedules made by hand, and queueing theory.

mod backfill;
mod identities;
mod published;
mod soak;
mod support;
