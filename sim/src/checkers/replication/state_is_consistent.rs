//! Checks that all references and sums in the state are consistent, that time never goes back, and that an image of the
//! state reads back as the same state.

use crate::checkers::{AppliedEntry, Checker, is_due};
use crate::coverage::{Coverage, Mark};
use tidegate_scheduler::State;
use tidegate_scheduler::event::{NodeChange, What};

pub(crate) struct StateIsConsistent;

impl Checker for StateIsConsistent {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        if at.after.now() < at.before.now() {
            problems.push(format!(
                "state is consistent: entry {}: time goes back from {} to {}",
                at.index,
                at.before.now(),
                at.after.now()
            ));
        }
        if at.after.refused() > at.before.refused() {
            coverage.mark(Mark::PlanRefused);
        }
        let failed = |what: &What| matches!(what, What::Node { change: NodeChange::Failed { .. }, .. });
        at.changes
            .events
            .iter()
            .filter(|event| failed(&event.what))
            .for_each(|_| coverage.mark(Mark::NodeFailed));
        let lost = |what: &What| match what {
            What::Node {
                node,
                change: NodeChange::Lost | NodeChange::Gone | NodeChange::Failed { .. },
                ..
            } => at.before.node(*node).is_some_and(|node| !node.attempts.is_empty()),
            _ => false,
        };
        if at.changes.events.iter().any(|event| lost(&event.what)) {
            coverage.mark(Mark::WorkerLostMidRun);
        }
        if is_due(at.index, at.after) {
            let broken = at.after.check();
            problems.extend(
                broken.into_iter().map(|what| format!("state is consistent: entry {}: {what}", at.index)),
            );
        }
    }

    fn at_rest(&mut self, state: &State, problems: &mut Vec<String>) {
        problems.extend(state.check().into_iter().map(|what| format!("state is consistent: {what}")));
        match State::decode(&state.encode()) {
            Ok(back) if back == *state => {}
            Ok(_) => problems.push("state is consistent: its image reads back as another state".into()),
            Err(error) => {
                problems.push(format!("state is consistent: its image does not read back: {error}"))
            }
        }
    }
}
