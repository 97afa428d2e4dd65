//! Checks each second that an attempt which cannot end is reported within a bound, and that its node takes no runs.

use std::collections::BTreeMap;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::message::{EVICTION_LEAD, StopCause};
use tidegate_scheduler::time::Millis;

/// The time beyond an attempt's grace period for which one leader may hear its node without reporting it.
const BOUND: Millis = Millis::seconds(150);

#[derive(Default)]
pub(crate) struct AttemptsEndOrAreReported {
    /// The time since which each attempt has been stuck and unreported, by term and attempt.
    since: BTreeMap<(u64, Fence), Millis>,
}

impl AttemptsEndOrAreReported {
    pub(crate) fn restart(&mut self) {
        self.since.clear();
    }

    /// Returns a violation, if there is one. `stuck` has the stuck attempts on the nodes that the leader hears.
    pub(crate) fn check(&mut self, state: &State, term: u64, now: Millis, stuck: &[Fence]) -> Option<String> {
        let earlier = std::mem::take(&mut self.since);
        stuck.iter().find_map(|fence| {
            let attempt = state.attempt(*fence)?;
            let node = attempt.node;
            let is_revoked = state.machines().node(node).is_some_and(|machine| machine.is_revoked);
            if is_revoked || (state.health_problem(node).is_some() && !state.node(node)?.is_ready()) {
                return None;
            }
            let since = earlier.get(&(term, *fence)).copied().unwrap_or(now);
            self.since.insert((term, *fence), since);
            let notice = if attempt.stopping == Some(StopCause::Evicted) { EVICTION_LEAD } else { Millis(0) };
            (now.since(since) > state.run(attempt.slot.run)?.grace.max(notice).after(BOUND)).then(|| {
                format!("attempts end or are reported: {fence} has been stuck on {node} since {since}")
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{add_node, apply, pool, request, run, start};
    use tidegate_scheduler::command::{Command, Observation};
    use tidegate_scheduler::ids::PoolId;

    #[test]
    fn a_stuck_attempt_is_a_violation_until_its_node_is_cordoned() {
        let mut state = State::new();
        apply(&mut state, vec![request(pool("main", 1)), request(run("train", 1))]);
        let node = add_node(&mut state, PoolId(1));
        apply(&mut state, vec![start(1, 0, node)]);
        let stuck: Vec<Fence> = state.attempts().map(|(fence, _)| fence).collect();
        let mut checker = AttemptsEndOrAreReported::default();
        let found = [0, 100, 1000].map(|at| checker.check(&state, 1, Millis::seconds(at), &stuck).is_some());
        assert_eq!(found, [false, false, true]);
        let problem = Some("an attempt is stuck".to_owned());
        apply(&mut state, vec![Command::Observed(Observation::MachineChecked { node, problem })]);
        assert_eq!(checker.check(&state, 1, Millis::seconds(1001), &stuck), None);
    }
}
