//! Checks the guarantees for the teams and people who share a pool.

pub(super) mod gpus_keep_their_cpus;
pub(super) mod guarantees_hold;
pub(super) mod owners_are_served;
pub(super) mod people_take_turns;
pub(super) mod reclaims_do_not_cycle;
pub(super) mod run_quota_is_counted;
pub(super) mod run_quota_is_kept;
pub(super) mod yields_are_justified;

use super::AppliedEntry;
use super::placement::steady_pool::list_start_steps;
use crate::naive::bookings::list_upcoming;
use tidegate_scheduler::command::Place;
use tidegate_scheduler::ids::{NodeId, RunId};

/// A run, the node of each member that starts, and whether these members are borrowed.
type PlannedStart = (RunId, Vec<NodeId>, bool);

/// Lists the elements and gangs that the plan of an entry starts. Those that start within their own booking are left out,
/// because no rule of sharing holds for them.
fn list_planned_starts(at: &AppliedEntry<'_>) -> Vec<PlannedStart> {
    let bookings = list_upcoming(at.before, at.after.wall(), at.commands);
    let is_sheltered =
        |run, place: &Place| bookings.iter().any(|booking| booking.shelters(run, place.node, place.devices));
    let steps = list_start_steps(at)
        .into_iter()
        .filter(|step| !step.places.iter().all(|place| is_sheltered(step.run, place)));
    steps
        .map(|step| (step.run, step.places.iter().map(|place| place.node).collect(), step.is_borrowed))
        .collect()
}
