//! Computes the states before and after each single request in an entry. Applying the entry itself shows only the
//! combined effect of all its commands.

use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, Entry, Observation};
use tidegate_scheduler::ids::NodeId;

/// A command that has no effect, because its node never exists.
const NOTHING: Command = Command::Observed(Observation::NodeBooting { node: NodeId(u64::MAX) });

/// Returns `true` if a client sent `command`.
pub(super) fn is_from_client(command: &Command) -> bool {
    matches!(command, Command::Client { .. })
}

/// Returns the position of each client request in `entry`, with the states before and after it. Later commands in the
/// entry are replaced by no-ops rather than removed, because a command's effect depends on its position.
pub(super) fn each(index: u64, entry: &Entry, before: &State) -> Vec<(usize, State, State)> {
    let up_to = |end: usize| {
        let kept = entry.commands.iter().take(end).cloned();
        let commands = kept.chain(std::iter::repeat_n(NOTHING, entry.commands.len() - end)).collect();
        let mut state = before.fork();
        state.apply(index, &Entry { now: entry.now, wall: entry.wall, commands });
        state
    };
    let mut last: Option<(usize, State)> = None;
    let mut each = Vec::new();
    for position in (0..entry.commands.len()).filter(|at| is_from_client(&entry.commands[*at])) {
        let earlier = match last.take() {
            Some((end, state)) if end == position => state,
            _ => up_to(position),
        };
        let later = up_to(position + 1);
        last = Some((position + 1, later.fork()));
        each.push((position, earlier, later));
    }
    each
}
