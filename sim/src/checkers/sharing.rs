//! Checks the guarantees for the teams and people who share a pool.

pub(super) mod gpus_keep_their_cpus;
pub(super) mod run_quota_is_counted;
pub(super) mod run_quota_is_kept;
pub(super) mod shares_decide_turns;
pub(super) mod yields_are_justified;

use super::AppliedEntry;
use super::placement::steady_pool::{StartStep, list_start_steps};
use crate::naive::bookings::list_upcoming;
use tidegate_scheduler::command::Place;

/// Lists the elements and gangs that the plan of an entry starts. Those that start within their own booking are left out,
/// because no rule of sharing holds for them, unless their owner has an active personal booking.
fn list_planned_starts(at: &AppliedEntry<'_>) -> Vec<StartStep> {
    let bookings = list_upcoming(at.before, at.after.wall(), at.commands);
    let shelters = |run, node, devices| bookings.iter().any(|booking| booking.shelters(run, node, devices));
    // The GPUs of one element may lie in several bookings of its holder.
    let is_sheltered = |run, place: &Place| {
        if place.devices.is_empty() {
            return shelters(run, place.node, place.devices);
        }
        place.devices.iter().all(|gpu| shelters(run, place.node, [gpu].into_iter().collect()))
    };
    let mut steps = list_start_steps(at);
    let needs_quota = |run| {
        let pool = at.before.run(run).map(|found| found.pool);
        bookings.iter().any(|one| {
            one.booking.is_personal && one.is_active && Some(one.pool) == pool && one.is_held_by(run)
        })
    };
    steps.retain(|step| {
        needs_quota(step.run) || !step.places.iter().all(|place| is_sheltered(step.run, place))
    });
    steps
}
