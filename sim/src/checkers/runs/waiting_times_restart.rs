//! Checks that the waiting time of a run restarts when one of its elements starts or is queued again, or when the run
//! is promoted to the next band or reaches its earliest start.
//!
//! A run is promoted only after it has waited for a day. No simulation lasts that long, so the time from which the wait
//! counts is checked instead.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::event::{Event, What};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::time::Millis;

pub(crate) struct WaitingTimesRestart;

const DAY: Millis = Millis::seconds(24 * 3600);

fn promoted_run(event: &Event) -> Option<RunId> {
    match event.what {
        What::Promoted { run, .. } => Some(run),
        _ => None,
    }
}

/// Returns the run whose waiting time `event` restarts, if any.
fn renewed_run(event: &Event) -> Option<RunId> {
    match &event.what {
        What::Submitted { run, .. } | What::Promoted { run, .. } | What::Retried { run, .. } => Some(*run),
        What::Started { slot, .. } | What::Requeued { slot, .. } => Some(slot.run),
        _ => None,
    }
}

fn judge(events: &[Event], before: &State, after: &State) -> Vec<String> {
    let renewed: BTreeSet<RunId> = events.iter().filter_map(renewed_run).collect();
    let mut broken = Vec::new();
    for run in events.iter().filter_map(promoted_run) {
        if before.run(run).is_some_and(|run| run.waits_since.after(DAY) > after.now()) {
            broken.push(format!("{run} is promoted before it has waited for a day"));
        }
    }
    for (id, run) in after.runs().iter() {
        let since = match before.run(id) {
            _ if renewed.contains(&id) => after.now(),
            Some(before) if before.begin().is_some() && run.begin().is_none() => after.now(),
            // Skip a run whose pending dependencies changed, because its wait for nodes starts only once they have all
            // ended.
            Some(before) if before.pending == run.pending => before.waits_since,
            _ => continue,
        };
        if run.waits_since != since {
            broken.push(format!("{id} waits since {} instead of {since}", run.waits_since));
        }
    }
    broken
}

impl Checker for WaitingTimesRestart {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        let broken = judge(&at.changes.events, at.before, at.after);
        problems.extend(
            broken.into_iter().map(|what| format!("waiting times restart: entry {}: {what}", at.index)),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{add_node, apply, entry, pool, request, run, start};
    use tidegate_scheduler::command::Entry;
    use tidegate_scheduler::ids::PoolId;

    #[test]
    fn a_waiting_time_that_is_not_reset_is_detected() {
        let mut state = State::new();
        apply(&mut state, vec![request(pool("main", 1)), request(run("a", 1))]);
        let node = add_node(&mut state, PoolId(1));
        let mut a_second_later = |commands| {
            let index = state.applied() + 1;
            let changes = state.apply(index, &Entry { now: Millis(1000), ..entry(commands) });
            (state.fork(), changes.events)
        };
        let (before, _) = a_second_later(Vec::new());
        let (after, events) = a_second_later(vec![start(1, 0, node)]);
        assert_eq!(judge(&events, &before, &after), Vec::<String>::new());
        assert_eq!(
            judge(&events, &before, &before).len(),
            1,
            "it started, and its waiting time did not restart"
        );
        assert_eq!(judge(&[], &before, &after).len(), 1, "its waiting time restarted without a reason");
    }
}
