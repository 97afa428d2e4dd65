//! The states before and after each single request in an entry. An entry itself only tells the effect of all
//! its commands together.

use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, Entry, Observation};
use tidegate_scheduler::ids::NodeId;

/// A command without an effect: this node never exists.
const NOTHING: Command = Command::Observed(Observation::NodeBooting { node: NodeId(u64::MAX) });

/// Whether a client sent the command.
pub(super) fn is_from_client(command: &Command) -> bool {
    matches!(command, Command::Client { .. })
}

/// The position of each request, and the states before and after it. Later commands in the entry are replaced
/// by commands without an effect, as a command's effect depends on its position.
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
