//! Finds and counts runs by the conditions that the replicated state can decide.

use super::blocks::{AlikeRuns, RunBlock};
use super::selection::RunFilterQuery;
use crate::app::App;
use crate::caller::Caller;
use crate::history_view;
use crate::problem::ApiResult;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_api::RunState;
use tidegate_history::{RunFilter, RunHistory};
use tidegate_scheduler::State;
use tidegate_scheduler::access::principal;
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::WallMicros;

/// A filter that is applied to a fork of the state. Reading many runs takes time, so use it on a thread that may block.
pub(super) struct StateConditions {
    pub(super) state: State,
    pub(super) filter: RunFilter,
    blocks: Vec<Arc<RunBlock>>,
    /// The pools with the name in the filter, including deleted ones. `None` if the filter names no pool.
    pools: Option<BTreeSet<PoolId>>,
    owner: Option<String>,
    team: Option<String>,
    has_children: bool,
}

impl StateConditions {
    pub(super) async fn new(
        app: &App,
        caller: &Caller,
        query: &RunFilterQuery,
        state: State,
    ) -> ApiResult<StateConditions> {
        let conditions = StateConditions {
            filter: query.filter(app).await?,
            blocks: app.run_blocks.blocks(&state),
            state,
            pools: None,
            owner: query.owner(caller).map(str::to_owned),
            team: query.team.clone(),
            has_children: query.finds_children(),
        };
        let Some(name) = conditions.filter.pool.clone() else { return Ok(conditions) };
        history_view::query(app, move |history| {
            let pools = Some(conditions.find_pools(history, &name)?);
            Ok(StateConditions { pools, ..conditions })
        })
        .await
    }

    /// Returns the ids of the pools named `wanted`, including deleted ones. The name of a deleted pool is found in the
    /// history of one of its runs.
    fn find_pools(&self, history: &RunHistory, wanted: &str) -> ApiResult<BTreeSet<PoolId>> {
        let mut names: BTreeMap<PoolId, String> =
            self.state.pools().map(|(id, pool)| (id, pool.settings.name.clone())).collect();
        for group in self.blocks.iter().flat_map(|block| block.groups(&self.state)) {
            if !names.contains_key(&group.pool) {
                let rows = history.filter_runs(&group.ids, &RunFilter::default(), 1)?.items;
                names.extend(rows.into_iter().map(|row| (group.pool, row.pool)));
            }
        }
        Ok(names.into_iter().filter(|(_, name)| name == wanted).map(|(id, _)| id).collect())
    }

    /// Returns `true` if the filter also has conditions that only history can evaluate.
    pub(super) fn needs_history(&self) -> bool {
        self.filter.experiment.is_some() || self.filter.text.is_some() || self.filter.tag.is_some()
    }

    /// Returns the run `id` if it is in the fork and meets the conditions.
    pub(super) fn matching(&self, id: RunId) -> Option<&Run> {
        self.in_period(id).filter(|run| self.matches_key(id, run))
    }

    /// Returns the matching runs that can be in one of the `wanted` states, newest first, starting below `before`. An
    /// empty `wanted` stands for all states.
    pub(super) fn runs(
        &self,
        wanted: &[RunState],
        before: Option<RunId>,
    ) -> impl DoubleEndedIterator<Item = (RunId, &Run)> {
        let is_before = move |id: RunId| before.is_none_or(|before| id < before);
        let is_wanted = move |group: &&AlikeRuns| match group.state {
            _ if wanted.is_empty() => true,
            Some(state) => wanted.contains(&state),
            None => wanted.iter().any(|state| !state.is_over()),
        };
        let blocks = self.blocks.iter().filter(move |block| is_before(block.first()));
        let ids = blocks.flat_map(move |block| {
            let groups = self.groups(block).filter(is_wanted);
            let mut ids: Vec<RunId> = groups.flat_map(|group| &group.ids).copied().collect();
            ids.sort_unstable_by_key(|id| Reverse(*id));
            ids
        });
        ids.filter(move |id| is_before(*id)).filter_map(move |id| Some((id, self.in_period(id)?)))
    }

    /// Counts the matching runs by state. `state_of` is called for the runs that cannot be counted as a group.
    pub(super) fn counts(&self, state_of: impl Fn(RunId, &Run) -> RunState) -> BTreeMap<RunState, u64> {
        let mut counts = BTreeMap::new();
        for group in self.blocks.iter().flat_map(|block| self.groups(block)) {
            if let Some(state) = group.state
                && self.is_late_enough(group.earliest)
                && self.is_early_enough(group.latest)
            {
                *counts.entry(state).or_default() += group.ids.len() as u64;
                continue;
            }
            for state in group.ids.iter().filter_map(|id| Some(state_of(*id, self.in_period(*id)?))) {
                *counts.entry(state).or_default() += 1;
            }
        }
        counts
    }

    /// Returns the groups of `block` whose runs match, except that some of those runs may be outside the period.
    fn groups<'a>(&'a self, block: &'a RunBlock) -> impl Iterator<Item = &'a AlikeRuns> {
        block.groups(&self.state).iter().filter(move |group| {
            let first = group.ids[0];
            self.is_late_enough(group.latest)
                && self.is_early_enough(group.earliest)
                && self.state.run(first).is_some_and(|run| self.matches_key(first, run))
        })
    }

    /// Returns `true` if `run` meets the conditions other than the period. One run is checked for its whole group, so
    /// this must depend only on the fields of `GroupingKey`.
    fn matches_key(&self, id: RunId, run: &Run) -> bool {
        let StateConditions { state, filter, .. } = self;
        let team_of_pool = || state.pool(run.pool)?.settings.team.as_deref();
        filter.workspace.as_deref().is_none_or(|name| name == state.workspace_name(run.workspace))
            && self.pools.as_ref().is_none_or(|pools| pools.contains(&run.pool))
            && self.owner.as_ref().is_none_or(|owner| principal::covers(owner, state.owner(id)))
            && self.team.as_deref().is_none_or(|team| team == run.team() || Some(team) == team_of_pool())
            && (self.has_children || !self.is_hidden_child(id))
    }

    /// Returns `true` if the run `id` is a child that lists hide by default. A child that is not a step can be in
    /// another experiment than its parent, so the list of an experiment shows it.
    fn is_hidden_child(&self, id: RunId) -> bool {
        let trees = self.state.trees();
        trees.parent(id).is_some() && (self.filter.experiment.is_none() || trees.step(id).is_some())
    }

    fn in_period(&self, id: RunId) -> Option<&Run> {
        self.state
            .run(id)
            .filter(|run| self.is_late_enough(run.submitted) && self.is_early_enough(run.submitted))
    }

    fn is_late_enough(&self, submitted: WallMicros) -> bool {
        self.filter.submitted_from.is_none_or(|from| submitted >= from)
    }

    fn is_early_enough(&self, submitted: WallMicros) -> bool {
        self.filter.submitted_before.is_none_or(|before| submitted < before)
    }
}

#[cfg(test)]
mod tests;
