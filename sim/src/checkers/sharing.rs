//! Promises to the teams and people who share a pool.

pub(super) mod gpus_keep_their_cpus;
pub(super) mod guarantees_hold;
pub(super) mod owners_are_served;
pub(super) mod people_take_turns;
pub(super) mod reclaims_do_not_cycle;
pub(super) mod run_quota_is_counted;
pub(super) mod run_quota_is_kept;

use super::AppliedEntry;
use tidegate_scheduler::command::{Command, PlanCommand};
use tidegate_scheduler::ids::{NodeId, RunId};

/// Lists the elements and gangs that the plan of an entry starts, each with the node of every member.
fn list_planned_starts(at: &AppliedEntry<'_>) -> Vec<(RunId, Vec<NodeId>)> {
    let find = |command: &Command| match command {
        Command::Plan(PlanCommand::Start { slot, node, .. }) => Some((slot.run, vec![*node])),
        Command::Plan(PlanCommand::StartGang { run, places }) => {
            Some((*run, places.iter().map(|place| place.node).collect()))
        }
        _ => None,
    };
    at.commands.iter().filter_map(find).collect()
}
