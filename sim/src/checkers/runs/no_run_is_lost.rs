//! S5: checks that every accepted run exists until an entry forgets it, and that each of its elements is queued, on a
//! node or ended.

use crate::checkers::{AppliedEntry, Checker, is_due};
use crate::coverage::{Coverage, Mark};
use std::collections::BTreeMap;
use tidegate_scheduler::command::{ClientCommand, Command};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{RunId, Slot};
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Limits, State};

#[derive(Default)]
pub(crate) struct NoRunIsLost {
    /// Runs that were accepted and not forgotten, with their number of elements.
    runs: BTreeMap<RunId, u32>,
}

/// Returns the forgotten runs that should have been kept: a run may be forgotten once its retention time is
/// over, or if it is among the oldest beyond the number of retained runs.
fn may_not_go(runs: &[RunId], before: &State, now: Millis, limits: &Limits) -> Vec<RunId> {
    let mut ended: Vec<(Millis, RunId)> =
        before.runs().iter().filter_map(|(id, run)| Some((run.ended?, id))).collect();
    ended.sort();
    let surplus = (ended.len() as u64).saturating_sub(limits.retained_runs) as usize;
    let too_many = &ended[..surplus];
    let may = |id: &RunId| {
        let at = before.run(*id).and_then(|run| run.ended);
        at.is_some_and(|at| at.after(limits.retention) <= now || too_many.contains(&(at, *id)))
    };
    runs.iter().copied().filter(|id| !may(id)).collect()
}

impl NoRunIsLost {
    fn check(&self, index: u64, state: &State, problems: &mut Vec<String>) {
        if state.runs().len() != self.runs.len() {
            problems.push(format!(
                "S5 no run is lost: entry {index}: {} runs were accepted and not forgotten, and the state has {}",
                self.runs.len(),
                state.runs().len()
            ));
        }
        for (id, count) in &self.runs {
            self.check_run(index, *id, *count, state, problems);
        }
    }

    fn check_run(&self, index: u64, id: RunId, count: u32, state: &State, problems: &mut Vec<String>) {
        let Some(run) = state.run(id) else {
            return problems.push(format!("S5 no run is lost: entry {index}: {id} is missing"));
        };
        let mut waiting = 0;
        let mut placed = 0;
        let mut ended = 0;
        for element in 0..count {
            match state.element(Slot { run: id, element }) {
                Some(ElementState::Waiting(_)) => waiting += 1,
                Some(ElementState::Placed(fence)) => {
                    placed += 1;
                    if state.attempt(fence).is_none() {
                        problems.push(format!(
                            "S5 no run is lost: entry {index}: element {element} of {id} has attempt \
                             {fence}, which does not exist"
                        ));
                    }
                }
                Some(ElementState::Ended(_)) => ended += 1,
                None => problems
                    .push(format!("S5 no run is lost: entry {index}: element {element} of {id} is missing")),
            }
        }
        let counts = run.elements.counts();
        let over = counts.completed + counts.failed + counts.canceled;
        if (waiting, placed, ended) != (counts.waiting, counts.placed, over) {
            problems.push(format!(
                "S5 no run is lost: entry {index}: {id} counts {counts:?}, and its elements are {waiting} waiting, \
                 {placed} placed, {ended} ended"
            ));
        }
        let leaves = run.elements.waiting().count() as u32;
        if leaves != waiting {
            problems.push(format!(
                "S5 no run is lost: entry {index}: {waiting} elements of {id} wait, and the queue has {leaves}"
            ));
        }
    }
}

/// Returns `true` if a client deleted `run` with one of `commands`.
fn was_deleted(run: RunId, commands: &[Command], before: &State) -> bool {
    let name = before.run(run).map(|run| &*run.name);
    commands.iter().any(|command| match command {
        Command::Client { command: ClientCommand::DeleteRun { run, .. }, .. } => {
            name.is_none_or(|name| name == run.as_str())
        }
        _ => false,
    })
}

impl Checker for NoRunIsLost {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for event in &at.changes.events {
            if let What::Submitted { run, submit, .. } = &event.what
                && self.runs.insert(*run, submit.count).is_some()
            {
                problems.push(format!("S5 no run is lost: entry {}: {run} was submitted twice", at.index));
            }
            if let What::Resized { run, count } = event.what {
                self.runs.entry(run).and_modify(|known| *known = count);
            }
            if let What::Forgotten { runs } = &event.what {
                coverage.mark(Mark::Forgotten);
                self.runs.retain(|run, _| !runs.contains(run));
                let runs: Vec<RunId> =
                    runs.iter().copied().filter(|run| !was_deleted(*run, at.commands, at.before)).collect();
                let too_soon = may_not_go(&runs, at.before, at.after.now(), at.limits);
                problems.extend(too_soon.into_iter().map(|run| {
                    format!("S5 no run is lost: entry {}: {run} is forgotten too early", at.index)
                }));
            }
        }
        if is_due(at.index, at.after) {
            self.check(at.index, at.after, problems);
        }
    }

    fn at_rest(&mut self, state: &State, problems: &mut Vec<String>) {
        self.check(state.applied(), state, problems);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{apply, pool, request, run, select};
    use tidegate_scheduler::command::{ClientCommand, Command, PlanCommand};

    /// Three runs; the first two are cancelled.
    fn initial_state() -> (State, NoRunIsLost) {
        let mut state = State::new();
        let cancel = |name| request(ClientCommand::Cancel(select(name, None)));
        let runs = ["a", "b", "c"].map(|name| request(run(name, 2)));
        apply(&mut state, [vec![request(pool("main", 1))], runs.to_vec()].concat());
        apply(&mut state, vec![cancel("a"), cancel("b")]);
        let runs = (1..=3).map(|id| (RunId(id), 2)).collect();
        (state, NoRunIsLost { runs })
    }

    #[test]
    fn a_missing_or_changed_run_is_detected() {
        let (state, mut checker) = initial_state();
        let broken = |checker: &NoRunIsLost, state: &State| {
            let mut problems = Vec::new();
            checker.check(1, state, &mut problems);
            !problems.is_empty()
        };
        assert!(!broken(&checker, &state));
        let mut without = state.fork();
        apply(&mut without, vec![Command::Plan(PlanCommand::Forget { runs: vec![RunId(1)] })]);
        assert!(broken(&checker, &without));
        checker.runs.insert(RunId(3), 3);
        assert!(broken(&checker, &state), "one of its elements is missing");
    }

    #[test]
    fn a_run_removed_too_early_is_detected() {
        let (state, _) = initial_state();
        let limits = Limits { retention: Millis(1000), retained_runs: 1, ..Limits::default() };
        let wrong = |runs: &[u64], now| {
            let runs: Vec<RunId> = runs.iter().map(|id| RunId(*id)).collect();
            may_not_go(&runs, &state, Millis(now), &limits).into_iter().map(|id| id.0).collect::<Vec<_>>()
        };
        assert_eq!(wrong(&[1], 0), [0; 0], "one run more than is retained");
        assert_eq!(wrong(&[1, 2], 0), [2]);
        assert_eq!(wrong(&[1, 2], 1000), [0; 0]);
        assert_eq!(wrong(&[3], 1000), [3], "the run has not ended");
    }
}
