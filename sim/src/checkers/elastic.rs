//! Promises about elastic runs: which sizes they have, when they change them, and what comes of it.

pub(super) mod borrowed_members_are_returned;
pub(super) mod resizes_are_justified;
pub(super) mod resizes_have_effect;
pub(super) mod sizes_are_in_range;

use super::AppliedEntry;
use crate::naive::elastic::is_resizing;
use tidegate_scheduler::command::{Command, PlanCommand};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::state::runs::Run;

/// A resize that an entry has begun.
#[derive(Clone, Copy)]
struct AppliedResize<'a> {
    id: RunId,
    /// The run as it was before the entry.
    run: &'a Run,
    /// The waiting run for which it shrinks, or `None` if it grows.
    by: Option<RunId>,
}

/// Lists the resizes of an entry, without those that `apply` has refused.
fn list_resizes<'a>(at: &AppliedEntry<'a>) -> Vec<AppliedResize<'a>> {
    let (before, after) = (at.before, at.after);
    let resizes = at.commands.iter().filter_map(|command| {
        let Command::Plan(PlanCommand::Resize { run: id, by }) = command else { return None };
        let run = before.run(*id)?;
        is_resizing(after, after.run(*id)?).then_some(AppliedResize { id: *id, run, by: *by })
    });
    resizes.collect()
}
