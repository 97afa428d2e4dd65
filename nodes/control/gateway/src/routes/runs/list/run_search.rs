//! Finds the newest runs by filter and state. A fork or history knows which runs are queued or have ended. The state of other
//! runs depends on their attempts, which only the core knows.

use super::conditions::StateConditions;
use super::selection::RunFilterQuery;
use crate::app::App;
use crate::caller::Caller;
use crate::history_view;
use crate::problem::ApiError;
use crate::vocabulary::run_state;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use tidegate_api::RunState;
use tidegate_history::{HistoryCursor, HistoryPage, RunFilter, RunHistory, RunRow};
use tidegate_scheduler::Core;
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::RunId;

/// The number of placed runs whose state is read from the core at once.
const PLACED_AT_ONCE: usize = 10_000;

pub(super) struct RunSearch<'a> {
    app: &'a App,
    /// The states to search for. An empty list stands for all states.
    states: &'a [RunState],
    /// The runs with an attempt on a node, and the parents that have started, newest first. Filled only when searching
    /// for states of runs that have not ended.
    placed: Vec<RunId>,
    conditions: Arc<StateConditions>,
}

/// Returns the runs with an attempt on a node, and the parents that have started. A run can appear several times.
pub(super) fn find_started_runs(core: &Core) -> Vec<RunId> {
    let state = core.state();
    let has_started =
        |run: &RunId| state.run(*run).is_some_and(|run| run_state(core, run) != RunState::Queued);
    let parents = state.trees().open_parents().filter(has_started);
    state.attempts().map(|(_, attempt)| attempt.slot.run).chain(parents).collect()
}

impl<'a> RunSearch<'a> {
    pub(super) async fn new(
        app: &'a App,
        caller: &Caller,
        query: &RunFilterQuery,
        states: &'a [RunState],
    ) -> Result<RunSearch<'a>, ApiError> {
        let state = app.read(|core| core.state().fork()).await?;
        let conditions = Arc::new(StateConditions::new(app, caller, query, state).await?);
        let mut placed: Vec<RunId> = if states.iter().all(|state| state.is_over()) {
            Vec::new()
        } else {
            app.read(find_started_runs).await?
        };
        placed.sort_unstable_by(|a, b| b.cmp(a));
        placed.dedup();
        placed.retain(|run| conditions.matching(*run).is_some());
        Ok(RunSearch { app, states, placed, conditions })
    }

    /// Fetches the next page of runs that can be in one of the requested states.
    pub(super) async fn next_rows(
        &self,
        from: Option<HistoryCursor>,
        limit: usize,
    ) -> Result<HistoryPage<RunRow>, ApiError> {
        let limit = limit as u32;
        if !self.states.iter().any(needs_attempt) {
            return self.fetch_other_rows(from, limit).await;
        }
        let placed = self.fetch_placed_rows(from, limit).await?;
        if self.states.iter().all(needs_attempt) {
            return Ok(placed);
        }
        Ok(merge_pages(placed, self.fetch_other_rows(from, limit).await?, |row| row.run))
    }

    /// Fetches the next page of runs that have ended or are queued.
    async fn fetch_other_rows(
        &self,
        from: Option<HistoryCursor>,
        limit: u32,
    ) -> Result<HistoryPage<RunRow>, ApiError> {
        let states: Vec<RunState> =
            self.states.iter().copied().filter(|state| !needs_attempt(state)).collect();
        let placed: HashSet<RunId> = self.placed.iter().copied().collect();
        let conditions = Arc::clone(&self.conditions);
        let read = move |history: &RunHistory| {
            if conditions.needs_history() {
                let filter = RunFilter {
                    endings: states.iter().map(to_ending).collect(),
                    ..conditions.filter.clone()
                };
                let except = |run| placed.contains(&run) || conditions.matching(run).is_none();
                return Ok(history.list_runs_except(except, &filter, from, limit)?);
            }
            let runs = conditions.runs(&states, from.map(|from| from.run())).map(|(id, _)| id);
            let runs: Vec<RunId> = runs.filter(|run| !placed.contains(run)).take(limit as usize).collect();
            let last = runs.last().copied().filter(|_| runs.len() == limit as usize);
            let page = history.filter_runs(&runs, &RunFilter::default(), limit)?;
            Ok(HistoryPage { next: page.next.or(last.map(HistoryCursor::after)), ..page })
        };
        history_view::query(self.app, read).await
    }

    async fn fetch_placed_rows(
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
        let filter = self.conditions.filter.clone();
        let read = move |history: &RunHistory| Ok(history.filter_runs(&runs, &filter, limit)?);
        let page = history_view::query(self.app, read).await?;
        Ok(HistoryPage { next: page.next.or(last.map(HistoryCursor::after)), ..page })
    }
}

/// Returns `true` if only parents, and runs with an attempt on a node, can be in `state`.
fn needs_attempt(state: &RunState) -> bool {
    !state.is_over() && *state != RunState::Queued
}

/// Returns the `Ending` that corresponds to `state`, or `None` if runs in that state have not ended.
fn to_ending(state: &RunState) -> Option<Ending> {
    match state {
        RunState::Completed => Some(Ending::Completed),
        RunState::Failed => Some(Ending::Failed),
        RunState::Canceled => Some(Ending::Canceled),
        _ => None,
    }
}

/// Merges the pages of two lists that have no run in common. The result ends where the page that ends first does,
/// because the later runs of that list are not known yet.
fn merge_pages<T>(one: HistoryPage<T>, other: HistoryPage<T>, run: impl Fn(&T) -> RunId) -> HistoryPage<T> {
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
    fn merging_pages_skips_no_run() {
        let merge = |one: HistoryPage<RunId>, other| merge_pages(one, other, |run| *run);
        assert_eq!(merge(page(&[9, 5], None), page(&[7, 2], None)), page(&[9, 7, 5, 2], None));
        assert_eq!(merge(page(&[9, 5], Some(5)), page(&[7, 2], None)), page(&[9, 7, 5], Some(5)));
        assert_eq!(merge(page(&[9, 5], Some(5)), page(&[8, 7], Some(7))), page(&[9, 8, 7], Some(7)));
        assert_eq!(merge(page(&[], Some(6)), page(&[7, 2], None)), page(&[7], Some(6)));
    }
}
