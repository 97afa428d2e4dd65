//! A run moves to another pool only if its own pool cannot get a node for it, if its VMs were evicted too
//! often, or if it has a deadline.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::runs::{self, requestable_nodes};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, PlanCommand};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

pub(crate) struct MovesAreJustified;

fn was_evicted_too_often(run: &Run, max: u16) -> bool {
    let evicted = |element| match run.elements.state(element) {
        Some(ElementState::Waiting(tries)) => tries.evicted,
        _ => 0,
    };
    (0..run.elements.count()).any(|element| evicted(element) >= max)
}

/// Whether a run leaves a pool that has a node on its way or can request one.
fn leaves_nodes(state: &State, id: RunId, now: Millis) -> bool {
    let Some(run) = state.run(id) else { return false };
    let extras = run.terms.as_ref();
    let is_tired = extras.and_then(|extras| extras.dedicated_after);
    if extras.is_some_and(|extras| extras.deadline.is_some())
        || is_tired.is_some_and(|max| was_evicted_too_often(run, max))
    {
        return false;
    }
    let is_coming = state.nodes().any(|(_, node)| node.pool == run.pool && node.is_coming());
    runs::startable(run) > 0 && (is_coming || requestable_nodes(state, run.pool, now) > 0)
}

impl Checker for MovesAreJustified {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        for command in at.commands {
            let Command::Plan(PlanCommand::Move { run, pool }) = command else { continue };
            // A budget may have run out since the entry before.
            let from = at.before.run(*run).map(|run| run.pool);
            let is_open = from.is_some_and(|from| requestable_nodes(at.after, from, at.after.now()) > 0);
            if at.silent.is_some() && is_open && leaves_nodes(at.before, *run, at.after.now()) {
                problems.push(format!(
                    "moves are justified: entry {}: {run} moves to {pool} although {from:?} can get nodes",
                    at.index
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{apply, limit, pool, request, run};

    #[test]
    fn a_run_may_not_leave_a_pool_that_can_grow() {
        let mut state = State::new();
        apply(&mut state, vec![request(pool("main", 1)), request(run("a", 1))]);
        assert!(leaves_nodes(&state, RunId(1), Millis(0)));
        apply(&mut state, vec![request(limit(Some(0)))]);
        assert!(!leaves_nodes(&state, RunId(1), Millis(0)), "there is no quota for a node");
    }
}
