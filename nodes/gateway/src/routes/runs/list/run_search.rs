//! Finds runs by filter and state. History knows whether and how a run has ended. The state of other runs depends on their
//! attempts, which only the core knows.

use crate::app::App;
use crate::history_view;
use crate::problem::ApiError;
use crate::vocabulary::run_state;
use std::cmp::Reverse;
use std::collections::HashSet;
use tidegate_api::RunState;
use tidegate_scheduler::access::principal;
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::{Core, State};
use tidegate_store::{HistoryCursor, HistoryPage, RunFilter, RunHistory, RunRow};

/// Placed runs whose state is read from the core at once.
const PLACED_AT_ONCE: usize = 10_000;

pub(super) struct RunSearch<'a> {
    app: &'a App,
    filter: RunFilter,
    /// An empty list stands for all states.
    states: &'a [RunState],
    /// Runs with an attempt on a node and parents that have begun, newest first. Only for states of runs that have not ended.
    placed: Vec<RunId>,
    conditions: StateConditions,
}

/// The conditions of a search that history does not know.
#[derive(Clone)]
struct StateConditions {
    state: State,
    owner: Option<String>,
    has_children: bool,
}

impl StateConditions {
    fn leave_out(&self, filter: &RunFilter, run: RunId) -> bool {
        self.owner.as_ref().is_some_and(|owner| !principal::covers(owner, self.state.owner(run)))
            || (!self.has_children && is_hidden_child(&self.state, filter, run))
            // Nothing is known about a run that was submitted after the search began.
            || self.state.run(run).is_none()
    }
}

/// A child that is no step may have another experiment than its parent, so a list of one experiment has it.
pub(super) fn is_hidden_child(state: &State, filter: &RunFilter, run: RunId) -> bool {
    let trees = state.trees();
    trees.parent(run).is_some() && (filter.experiment.is_none() || trees.step(run).is_some())
}

/// A parent need not have the pool, the name or the tags of its children.
pub(super) fn finds_children(filter: &RunFilter) -> bool {
    filter.pool.is_some() || filter.text.is_some() || filter.tag.is_some()
}

pub(super) fn begun(core: &Core) -> Vec<RunId> {
    let state = core.state();
    let has_begun = |run: &RunId| state.run(*run).is_some_and(|run| run_state(core, run) != RunState::Queued);
    let parents = state.trees().open_parents().filter(has_begun);
    state.attempts().map(|(_, attempt)| attempt.slot.run).chain(parents).collect()
}

impl<'a> RunSearch<'a> {
    pub(super) async fn new(
        app: &'a App,
        filter: RunFilter,
        states: &'a [RunState],
        owner: Option<&str>,
        with_children: bool,
    ) -> Result<RunSearch<'a>, ApiError> {
        let conditions = StateConditions {
            state: app.read(|core| core.state().fork()).await?,
            owner: owner.map(str::to_owned),
            has_children: with_children || finds_children(&filter),
        };
        let mut placed: Vec<RunId> =
            if states.iter().all(|state| state.is_over()) { Vec::new() } else { app.read(begun).await? };
        placed.sort_unstable_by(|a, b| b.cmp(a));
        placed.dedup();
        placed.retain(|run| !conditions.leave_out(&filter, *run));
        Ok(RunSearch { app, filter, states, placed, conditions })
    }

    /// The next rows that can be in one of the requested states.
    pub(super) async fn rows(
        &self,
        from: Option<HistoryCursor>,
        limit: usize,
    ) -> Result<HistoryPage<RunRow>, ApiError> {
        let limit = limit as u32;
        if !self.states.iter().any(needs_attempt) {
            return self.other_rows(from, limit).await;
        }
        let placed = self.placed_rows(from, limit).await?;
        if self.states.iter().all(needs_attempt) {
            return Ok(placed);
        }
        Ok(merged(placed, self.other_rows(from, limit).await?, |row| row.run))
    }

    /// Runs that have ended or wait in the queue.
    async fn other_rows(
        &self,
        from: Option<HistoryCursor>,
        limit: u32,
    ) -> Result<HistoryPage<RunRow>, ApiError> {
        let states = self.states.iter().filter(|state| !needs_attempt(state));
        let filter = RunFilter { endings: states.map(ending).collect(), ..self.filter.clone() };
        let placed: HashSet<RunId> = self.placed.iter().copied().collect();
        let conditions = self.conditions.clone();
        let read = move |history: &RunHistory| {
            let except = |run| placed.contains(&run) || conditions.leave_out(&filter, run);
            Ok(history.runs_except(except, &filter, from, limit)?)
        };
        history_view::query(self.app, read).await
    }

    async fn placed_rows(
        &self,
        from: Option<HistoryCursor>,
        limit: u32,
    ) -> Result<HistoryPage<RunRow>, ApiError> {
        let start = from.map_or(0, |from| self.placed.partition_point(|run| *run >= from.run()));
        let rest = &self.placed[start..];
        let part = rest[..rest.len().min(PLACED_AT_ONCE)].to_vec();
        let last = part.last().copied().filter(|_| rest.len() > part.len());
        let states = self.states.to_vec();
        let in_state = self.app.read(move |core| {
            let is = |run: &RunId| {
                core.state().run(*run).is_some_and(|run| states.contains(&run_state(core, run)))
            };
            part.into_iter().filter(is).collect::<Vec<_>>()
        });
        let runs = in_state.await?;
        let filter = self.filter.clone();
        let read = move |history: &RunHistory| Ok(history.runs_among(&runs, &filter, limit)?);
        let page = history_view::query(self.app, read).await?;
        Ok(HistoryPage { next: page.next.or(last.map(HistoryCursor::after)), ..page })
    }
}

/// Whether only runs with an attempt on a node, and parents, can be in this state.
fn needs_attempt(state: &RunState) -> bool {
    !state.is_over() && *state != RunState::Queued
}

/// How runs in this state have ended; `None` if they have not.
fn ending(state: &RunState) -> Option<Ending> {
    match state {
        RunState::Completed => Some(Ending::Completed),
        RunState::Failed => Some(Ending::Failed),
        RunState::Canceled => Some(Ending::Canceled),
        _ => None,
    }
}

/// Merges pages of two lists that have no run in common. The result ends where the first of them does, because later runs of
/// that list are not known yet.
fn merged<T>(one: HistoryPage<T>, other: HistoryPage<T>, run: impl Fn(&T) -> RunId) -> HistoryPage<T> {
    let next = [one.next, other.next].into_iter().flatten().max_by_key(|next| next.run());
    let mut items = one.items;
    items.extend(other.items);
    items.retain(|item| next.is_none_or(|next| run(item) >= next.run()));
    items.sort_unstable_by_key(|item| Reverse(run(item)));
    HistoryPage { items, next }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(runs: &[u64], next: Option<u64>) -> HistoryPage<RunId> {
        let next = next.map(|run| HistoryCursor::after(RunId(run)));
        HistoryPage { items: runs.iter().copied().map(RunId).collect(), next }
    }

    #[test]
    fn merged_pages_lack_no_run() {
        let merge = |one: HistoryPage<RunId>, other| merged(one, other, |run| *run);
        assert_eq!(merge(page(&[9, 5], None), page(&[7, 2], None)), page(&[9, 7, 5, 2], None));
        assert_eq!(merge(page(&[9, 5], Some(5)), page(&[7, 2], None)), page(&[9, 7, 5], Some(5)));
        assert_eq!(merge(page(&[9, 5], Some(5)), page(&[8, 7], Some(7))), page(&[9, 8, 7], Some(7)));
        assert_eq!(merge(page(&[], Some(6)), page(&[7, 2], None)), page(&[7], Some(6)));
    }
}
