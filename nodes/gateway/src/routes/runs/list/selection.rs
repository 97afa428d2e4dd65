//! Finds all runs that fit a filter, to count, sort or change them. It reads them from a fork of the state, and asks history only
//! for the conditions that the state does not know.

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
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::{Core, State};
use tidegate_store::{RunFilter, RunHistory};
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
    /// Only runs submitted since a time such as `2027-03-31`, or in a span up to now such as `2d` or `1h30m`.
    since: Option<String>,
    /// Only runs submitted before a time, or longer ago than a span.
    before: Option<String>,
    /// Only runs that this user submitted.
    owner: Option<String>,
    /// Only runs that the user of the request submitted.
    #[serde(default)]
    mine: bool,
    /// Only runs that name this team, or are in a pool of this team.
    pub(super) team: Option<String>,
    /// Only the runs with these names, with commas between them; at most 1000.
    names: Option<String>,
    /// Only runs whose name or display name contains this text; case does not matter.
    text: Option<String>,
    /// Only runs with this tag, as `KEY` or `KEY=VALUE`.
    tag: Option<String>,
    /// Also lists steps and other children. Without it, only `pool`, `text`, `tag` and `names` find them.
    #[serde(default)]
    children: bool,
}

impl RunFilterQuery {
    /// The conditions that history knows, but the states.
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

    /// An empty list stands for all states.
    pub(crate) fn parse_states(&self) -> ApiResult<Vec<RunState>> {
        let states =
            self.state.iter().flat_map(|text| text.split(',')).map(|name| RunState::from_str(name.trim()));
        states.collect::<Result<_, _>>().map_err(|error| ApiError::from(error).at("state"))
    }

    pub(super) fn owner<'a>(&'a self, caller: &'a Caller) -> Option<&'a str> {
        if self.mine { Some(caller.user()) } else { self.owner.as_deref() }
    }

    /// A parent need not have the pool, the name or the tags of its children, so these conditions also search children.
    pub(super) fn finds_children(&self) -> bool {
        self.children || [&self.pool, &self.text, &self.tag, &self.names].into_iter().any(Option::is_some)
    }

    /// Whether the search for the newest runs is used. Other lists have an offset as their cursor.
    pub(super) fn is_searchable(&self) -> bool {
        self.team.is_none() && self.names.is_none()
    }

    /// Whether it names nothing but a workspace.
    pub(crate) fn is_empty(&self) -> bool {
        *self == RunFilterQuery { workspace: self.workspace.clone(), ..RunFilterQuery::default() }
    }
}

/// The runs that fit all conditions but the states. They are read lazily, so call its methods on a thread that may block.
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

    /// The fork in which the runs are found.
    pub(crate) fn state(&self) -> &State {
        &self.conditions.state
    }

    /// The runs in one of these states, the newest first. An empty list stands for all states.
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

    /// The number of runs in each state that has any.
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

    /// The first `count` runs in these states by the parameter `sort`. Runs without the value come last, and of equal ones the
    /// newest comes first.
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

/// Only the core knows the states of runs that have begun.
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
