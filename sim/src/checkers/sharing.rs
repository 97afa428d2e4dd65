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
/// because no rule of sharing holds for them.
fn list_planned_starts(at: &AppliedEntry<'_>) -> Vec<StartStep> {
    let bookings = list_upcoming(at.before, at.after.wall(), at.commands);
    let is_sheltered =
        |run, place: &Place| bookings.iter().any(|booking| booking.shelters(run, place.node, place.devices));
    let mut steps = list_start_steps(at);
    steps.retain(|step| !step.places.iter().all(|place| is_sheltered(step.run, place)));
    steps
}
