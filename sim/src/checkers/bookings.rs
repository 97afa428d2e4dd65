//! Checks the guarantees for the holders of bookings, and for the runs that are displaced for them. All are judged by
//! the leader's wall clock.

pub(super) mod booked_gpus_work;
pub(super) mod bookings_are_cleared;
pub(super) mod bookings_are_respected;
pub(super) mod holders_are_served;

use super::AppliedEntry;
use tidegate_scheduler::command::{Command, PlanCommand};
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::message::StopCause;

/// Lists the attempts that the plan of an entry stops for a booking.
fn list_displaced<'a>(at: &AppliedEntry<'a>) -> impl Iterator<Item = Fence> + 'a {
    let victims = at.commands.iter().filter_map(|command| match command {
        Command::Plan(PlanCommand::Displace { victims, cause: StopCause::Booked, .. }) => Some(victims),
        _ => None,
    });
    victims.flatten().copied()
}
