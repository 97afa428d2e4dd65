//! Checks that a run has no more running elements than its `max_concurrent`, and a workspace no more than its limit.
//! Also checks that the counters of workspaces and teams agree with their attempts.

use crate::checkers::{AppliedEntry, Checker, is_due};
use crate::coverage::{Coverage, Mark};
use crate::naive::runs;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{PoolId, RunId, WorkspaceId};

#[derive(Default)]
pub(crate) struct LimitsAreKept {
    /// The runs whose claim has slots from before the last change of their workspace's limit.
    outdated_claims: BTreeSet<RunId>,
}

impl LimitsAreKept {
    fn note_lowered_limits(&mut self, at: &AppliedEntry<'_>) {
        for (id, claim) in at.before.claims().chain(at.after.claims()) {
            let find_limit = |state: &State| state.workspace_of(state.run(id)?.workspace)?.limits.max_running;

            // A run that restarts keeps its slots, also those that it got under an earlier limit.
            let running = at.before.run(id).map_or(0, |run| runs::count_running(at.before, run.workspace));
            let is_inherited = claim.is_restart && find_limit(at.before).is_some_and(|max| running > max);
            if is_inherited || find_limit(at.before) != find_limit(at.after) {
                self.outdated_claims.insert(id);
            }
        }
    }
}

/// Returns whether the workspace of the run `id` is above its limit only by attempts that may never end. A claim that has
/// inherited their slots waits for them no longer.
fn is_within_limit_but_for_stuck(state: &State, id: RunId) -> bool {
    let Some(workspace) = state.run(id).map(|run| run.workspace) else { return false };
    let Some(max) = state.workspace_of(workspace).and_then(|own| own.limits.max_running) else {
        return false;
    };

    let stuck = state.attempts().filter(|(_, attempt)| {
        attempt.stopping.is_some()
            && attempt.until.after(runs::STUCK_AFTER) < state.now()
            && state.run(attempt.slot.run).is_some_and(|run| run.workspace == workspace)
    });
    (1..=stuck.count() as u32).contains(&runs::count_running(state, workspace).saturating_sub(max))
}

/// Checks the runs that started elements in an entry. An entry applies requests of clients before starts, so
/// the limits after the entry are those that held for the starts.
fn judge(started: &BTreeSet<RunId>, after: &State, coverage: &mut Coverage) -> Vec<String> {
    let mut broken = Vec::new();
    let mut workspaces: BTreeSet<WorkspaceId> = BTreeSet::new();
    for id in started {
        let Some(run) = after.run(*id) else { continue };
        workspaces.insert(run.workspace);
        let (waiting, placed) = runs::count_elements(run);
        let Some(max) = run.terms.as_ref().and_then(|extras| extras.max_concurrent) else { continue };
        if placed > max {
            broken.push(format!("{placed} elements of {id} run, and at most {max} may"));
        }
        if placed == max && waiting > 0 {
            coverage.mark(Mark::ConcurrencyLimitReached);
        }
    }
    for id in workspaces {
        let Some(limits) = after.workspace_of(id).map(|workspace| workspace.limits) else { continue };
        let Some(max) = limits.max_running else { continue };
        let running = runs::count_running(after, id);
        if running > max {
            broken.push(format!("{running} elements of {id} run, and at most {max} may"));
        }
        if running == max {
            coverage.mark(Mark::WorkspaceLimitReached);
        }
    }
    broken
}

/// Compares the counters of workspaces and teams with their runs and attempts.
fn check_counters(state: &State, broken: &mut Vec<String>) {
    for workspace in state.workspaces() {
        let Some(id) = state.workspace(&workspace.name) else { continue };
        let open = |run: &tidegate_scheduler::state::runs::Run| run.workspace == id && run.ended.is_none();
        let open = state.runs().iter().filter(|(_, run)| open(run)).count() as u32;
        let running = runs::count_running(state, id);
        if (workspace.open, workspace.running) != (open, running) {
            broken.push(format!("{workspace:?} really has {open} open runs and {running} running elements"));
        }
    }
    let mut parts: BTreeMap<(PoolId, String), u64> = BTreeMap::new();
    for (_, attempt) in state.attempts() {
        let node_and_run = state.node(attempt.node).zip(state.run(attempt.slot.run));
        let Some((node, run)) = node_and_run else { continue };
        let Some(size) = state.pool(node.pool).map(|pool| pool.settings.size.capacity) else { continue };
        let millionths = |part: u64, whole: u64| {
            (u128::from(part) * 1_000_000).checked_div(u128::from(whole)).unwrap_or_default() as u64
        };
        let takes = attempt.resources;
        let largest = millionths(takes.vcpu.into(), size.vcpu.into())
            .max(millionths(takes.memory_mib, size.memory_mib))
            .max(millionths(takes.gpu_milli.into(), size.gpu_milli.into()));
        let team = run.terms.as_ref().and_then(|extras| extras.team.as_deref()).unwrap_or_default();
        *parts.entry((node.pool, team.to_owned())).or_default() += largest;
    }
    for (id, pool) in state.pools() {
        for (team, history) in &pool.teams {
            let made = parts.remove(&(id, team.to_string())).unwrap_or_default();
            if made != history.rate() {
                broken.push(format!(
                    "team `{team}` has {} millionths of {id} by the state, and {made} by its attempts",
                    history.rate()
                ));
            }
        }
    }
    parts.retain(|_, part| *part > 0);
    broken.extend(parts.keys().map(|(pool, team)| {
        format!("team `{team}` has nothing of {pool} by the state, and runs attempts there")
    }));
}

impl Checker for LimitsAreKept {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let started = at.changes.events.iter().filter_map(|event| match &event.what {
            What::Started { slot, .. } => Some(slot.run),
            _ => None,
        });
        // A claim has got its slots under the limit of its time, which may since have been lowered.
        self.note_lowered_limits(at);
        let is_exempt = |id: &RunId| {
            runs::has_paid_claim(at.before, *id)
                && (self.outdated_claims.contains(id) || is_within_limit_but_for_stuck(at.after, *id))
        };
        let mut broken = judge(&started.filter(|id| !is_exempt(id)).collect(), at.after, coverage);
        self.outdated_claims.retain(|id| at.after.claim(*id).is_some());
        if is_due(at.index, at.after) {
            check_counters(at.after, &mut broken);
        }
        problems
            .extend(broken.into_iter().map(|what| format!("limits are kept: entry {}: {what}", at.index)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{add_node, apply, part, pool, request, start, submit};
    use tidegate_scheduler::command::{ClientCommand, RunLimits, Scheduling, Submit};

    #[test]
    fn an_element_beyond_a_limit_is_detected() {
        let mut state = State::new();
        let scheduling = Scheduling::default().with_max_concurrent(Some(2));
        let run = Submit { scheduling, ..submit("a", 4, part(1)) };
        apply(&mut state, vec![request(pool("main", 1)), request(ClientCommand::Submit(Box::new(run)))]);
        let pool = state.pools().next().expect("the pool").0;
        let on = add_node(&mut state, pool);
        let started = [RunId(1)].into();
        let judged = |state: &State| judge(&started, state, &mut Coverage::default());
        for element in 0..3 {
            apply(&mut state, vec![start(1, element, on)]);
        }
        assert_eq!(state.attempts().count(), 2, "a third element is refused");
        assert_eq!(judged(&state), Vec::<String>::new());
        let limits = RunLimits::default().with_max_running(Some(1));
        apply(&mut state, vec![request(ClientCommand::SetWorkspace { workspace: "default".into(), limits })]);
        assert_eq!(judged(&state).len(), 1, "as if these had started under the new limit");
        let mut broken = Vec::new();
        check_counters(&state, &mut broken);
        assert_eq!(broken, Vec::<String>::new());
    }
}
