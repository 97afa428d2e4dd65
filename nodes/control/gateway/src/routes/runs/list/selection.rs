//! Finds all runs that match a filter, in order to count, sort or change them. It reads them from a fork of the state,
//! and queries history only for the conditions that the state cannot evaluate.

use super::conditions::StateConditions;
use super::run_search::find_started_runs;
use crate::app::App;
use crate::caller::Caller;
use crate::history_view;
use crate::problem::{ApiError, ApiResult, bad_request};
use crate::routes::parameters;
use crate::routes::pools::resolve_pool_name;
use crate::vocabulary::{ending_state, run_state};
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::str::FromStr;
use tidegate_api::RunState;
use tidegate_controller::wall;
use tidegate_history::{RunFilter, RunHistory};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::{Core, State};
use utoipa::IntoParams;

const MAX_NAMES: usize = 1000;

#[derive(Clone, Debug, Default, PartialEq, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct RunFilterQuery {
    /// Only runs of this workspace.
    pub(crate) workspace: Option<String>,
    /// Only runs of this experiment.
    experiment: Option<String>,
    /// Only runs in this pool.
    pool: Option<String>,
    /// Only runs in this state, such as `Running`, or in one of several: `Queued,Running`; case does not matter.
    state: Option<String>,
    /// Only runs submitted since this time, such as `2027-03-31`, or within this duration before now, such as `2d` or
    /// `1h30m`.
    since: Option<String>,
    /// Only runs submitted before this time, or longer ago than this duration.
    before: Option<String>,
    /// Only runs that this user submitted.
    owner: Option<String>,
    /// Only runs that the user of the request submitted.
    #[serde(default)]
    mine: bool,
    /// Only runs that name this team, or are in a pool of this team.
    pub(super) team: Option<String>,
    /// Only the runs with these names, separated by commas; at most 1000.
    names: Option<String>,
    /// Only runs whose name or display name contains this text; case does not matter.
    text: Option<String>,
    /// Only runs with this tag, as `KEY` or `KEY=VALUE`.
    tag: Option<String>,
    /// Whether to include steps and other child runs. Otherwise, only the filters `pool`, `text`, `tag` and `names`
    /// match them.
    #[serde(default)]
    children: bool,
}

impl RunFilterQuery {
    /// Builds the `RunFilter` with the conditions that history can evaluate, except for the run states.
    pub(super) async fn filter(&self, app: &App) -> ApiResult<RunFilter> {
        let tag = self.tag.as_ref().map(|tag| match tag.split_once('=') {
            Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
            None => (tag.clone(), None),
        });
        Ok(RunFilter {
            workspace: self.workspace.clone(),
            experiment: self.experiment.clone(),
            pool: resolve_pool_name(app, self.pool.clone()).await?,
            text: self.text.clone(),
            submitted_from: self
                .since
                .as_deref()
                .map(|text| parameters::parse_time("since", text))
                .transpose()?,
            submitted_before: self
                .before
                .as_deref()
                .map(|text| parameters::parse_time("before", text))
                .transpose()?,
            tag,
            ..RunFilter::default()
        })
    }

    /// Parses the `state` parameter. An empty list stands for all states.
    pub(crate) fn parse_states(&self) -> ApiResult<Vec<RunState>> {
        let states =
            self.state.iter().flat_map(|text| text.split(',')).map(|name| RunState::from_str(name.trim()));
        states.collect::<Result<_, _>>().map_err(|error| ApiError::from(error).at("state"))
    }

    pub(super) fn owner<'a>(&'a self, caller: &'a Caller) -> Option<&'a str> {
        if self.mine { Some(caller.user()) } else { self.owner.as_deref() }
    }

    /// Returns `true` if child runs are searched too. Filters by pool, name or tag imply that, because a parent need
    /// not have the pool, the name or the tags of its children.
    pub(super) fn finds_children(&self) -> bool {
        self.children || [&self.pool, &self.text, &self.tag, &self.names].into_iter().any(Option::is_some)
    }

    /// Returns `true` if this filter can use the search for the newest runs. Lists with other filters have an offset as
    /// their cursor.
    pub(super) fn is_searchable(&self) -> bool {
        self.team.is_none() && self.names.is_none()
    }

    /// Returns `true` if the query has no condition other than a workspace.
    pub(crate) fn is_empty(&self) -> bool {
        *self == RunFilterQuery { workspace: self.workspace.clone(), ..RunFilterQuery::default() }
    }
}

/// The runs that match all conditions of a filter except the states. They are read lazily, so call the methods of this
/// type on a thread that may block.
pub(crate) struct SelectedRuns {
    conditions: StateConditions,
    placed: BTreeMap<RunId, RunState>,
    /// The runs that match in history, newest first; `None` if the state can decide all conditions.
    candidates: Option<Vec<RunId>>,
}

impl SelectedRuns {
    pub(crate) async fn find(app: &App, caller: &Caller, query: &RunFilterQuery) -> ApiResult<SelectedRuns> {
        let (state, placed) = app.read(|core| (core.state().fork(), states_of_placed(core))).await?;
        let conditions = StateConditions::new(app, caller, query, state).await?;
        let names = query.names.clone();
        history_view::query(app, move |history| {
            let candidates = match &names {
                Some(names) => Some(find_by_names(history, &conditions.state, names, &conditions.filter)?),
                None if conditions.needs_history() => Some(history.find_matching_runs(&conditions.filter)?),
                None => None,
            };
            Ok(SelectedRuns { conditions, placed, candidates })
        })
        .await
    }

    /// Returns the fork of the state from which the runs are read.
    pub(crate) fn state(&self) -> &State {
        &self.conditions.state
    }

    /// Returns the runs in one of the `wanted` states, newest first. An empty `wanted` stands for all states.
    pub(crate) fn in_states<'a>(
        &'a self,
        wanted: &'a [RunState],
    ) -> impl DoubleEndedIterator<Item = (RunId, RunState)> {
        let runs: Box<dyn DoubleEndedIterator<Item = (RunId, &Run)>> = match &self.candidates {
            Some(ids) => Box::new(ids.iter().filter_map(|id| Some((*id, self.conditions.matching(*id)?)))),
            None => Box::new(self.conditions.runs(wanted, None)),
        };
        runs.map(|(id, run)| (id, self.run_state(id, run)))
            .filter(move |(_, state)| wanted.is_empty() || wanted.contains(state))
    }

    /// Counts the runs by state. States without runs are left out.
    pub(crate) fn counts(&self) -> BTreeMap<RunState, u64> {
        if self.candidates.is_none() {
            return self.conditions.counts(|id, run| self.run_state(id, run));
        }
        let mut counts = BTreeMap::new();
        for (_, state) in self.in_states(&[]) {
            *counts.entry(state).or_default() += 1;
        }
        counts
    }

    fn run_state(&self, id: RunId, run: &Run) -> RunState {
        let waiting = if run.cancel_requested { RunState::CancelRequested } else { RunState::Queued };
        run.ending().map(ending_state).or_else(|| self.placed.get(&id).copied()).unwrap_or(waiting)
    }

    /// Returns the first `count` runs in `states`, in the order that the parameter `sort` gives. Runs without the sort
    /// value come last, and among equal values the newest run comes first.
    pub(super) fn sort_runs(
        &self,
        history: &RunHistory,
        states: &[RunState],
        sort: &str,
        count: usize,
    ) -> ApiResult<Vec<RunId>> {
        let runs = || self.in_states(states).map(|(id, _)| id);
        let (key, descends) = sort.strip_prefix('-').map_or((sort, false), |key| (key, true));
        let amounts: HashMap<RunId, u64> = match key {
            "submitted" if descends => return Ok(runs().take(count).collect()),
            "submitted" => return Ok(runs().rev().take(count).collect()),
            "name" => {
                let mut names: Vec<_> =
                    runs().filter_map(|id| Some((&self.state().run(id)?.name, id))).collect();
                names.sort_unstable();
                names.into_iter().map(|(_, id)| id).zip(0..).collect()
            }
            "took" => history.load_durations()?,
            "cost" => {
                let mut costs = HashMap::new();
                for (run, parts) in self.state().ledger_at(wall()).runs() {
                    for payer in self.state().trees().ancestors(run).chain([run]) {
                        *costs.entry(payer).or_default() += parts.work + parts.lost;
                    }
                }
                costs
            }
            _ => {
                let detail =
                    "`sort` must be submitted, name, took or cost, with `-` in front for the highest first";
                return Err(bad_request(detail).at("sort"));
            }
        };
        let mut runs: Vec<RunId> = runs().collect();
        runs.sort_by_cached_key(|id| {
            let amount = amounts.get(id).map(|amount| if descends { u64::MAX - amount } else { *amount });
            (amount.is_none(), amount)
        });
        runs.truncate(count);
        Ok(runs)
    }
}

/// Returns the states of the runs that have started, which only the core knows.
fn states_of_placed(core: &Core) -> BTreeMap<RunId, RunState> {
    let placed: HashSet<RunId> = find_started_runs(core).into_iter().collect();
    placed.into_iter().filter_map(|id| Some((id, run_state(core, core.state().run(id)?)))).collect()
}

fn find_by_names(
    history: &RunHistory,
    state: &State,
    names: &str,
    filter: &RunFilter,
) -> ApiResult<Vec<RunId>> {
    if names.split(',').count() > MAX_NAMES {
        return Err(bad_request(format!("`names` takes at most {MAX_NAMES} names")).at("names"));
    }
    let pairs = state.workspaces().flat_map(|workspace| names.split(',').map(move |name| (workspace, name)));
    let mut ids: Vec<RunId> =
        pairs.filter_map(|(of, name)| Some(state.find_run(&of.name, name.trim())?.0)).collect();
    ids.sort_unstable_by(|a, b| b.cmp(a));
    ids.dedup();
    let mut fitting = Vec::new();
    for part in ids.chunks(MAX_NAMES) {
        fitting.extend(
            history.filter_runs(part, filter, MAX_NAMES as u32)?.items.into_iter().map(|row| row.run),
        );
    }
    Ok(fitting)
}
