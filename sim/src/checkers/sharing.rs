//! Promises to the teams and people who share a pool.

pub(super) mod gpus_keep_their_cpus;
pub(super) mod guarantees_hold;
pub(super) mod owners_are_served;
pub(super) mod people_take_turns;
pub(super) mod reclaims_do_not_cycle;
pub(super) mod run_quota_is_counted;
pub(super) mod run_quota_is_kept;
pub(super) mod yields_are_justified;

use super::AppliedEntry;
use crate::naive::bookings::list_upcoming;
use tidegate_scheduler::command::{Command, Place, PlanCommand};
use tidegate_scheduler::ids::{NodeId, RunId};

/// Lists the elements and gangs that the plan of an entry starts, each with the node of every member. Those that start within
/// their own booking are left out, because no rule of sharing holds for them.
fn list_planned_starts(at: &AppliedEntry<'_>) -> Vec<(RunId, Vec<NodeId>)> {
    let bookings = list_upcoming(at.before, at.after.wall(), at.commands);
    let is_sheltered =
        |run, place: &Place| bookings.iter().any(|booking| booking.shelters(run, place.node, place.devices));
    let find = |command: &Command| match command {
        Command::Plan(PlanCommand::Start { slot, node, devices }) => {
            Some((slot.run, vec![Place { node: *node, devices: *devices }]))
        }
        Command::Plan(PlanCommand::StartGang { run, places }) => Some((*run, places.clone())),
        _ => None,
    };
    let starts = at
        .commands
        .iter()
        .filter_map(find)
        .filter(|(run, places)| !places.iter().all(|place| is_sheltered(*run, place)));
    starts.map(|(run, places)| (run, places.iter().map(|place| place.node).collect())).collect()
}
