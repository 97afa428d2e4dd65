//! Finds all runs that fit a filter, to count, sort or change them. It reads every run that history lets through, so the list of
//! the newest runs does without it.

use super::run_search::{begun, finds_children, is_left_out};
use crate::app::App;
use crate::caller::Caller;
use crate::history_view;
use crate::problem::{ApiError, ApiResult, bad_request};
use crate::routes::parameters;
use crate::routes::pools::recorded_name;
use crate::vocabulary::{ending_state, run_state};
use serde::Deserialize;
use std::collections::{HashMap, HashSet};
use std::str::FromStr;
use tidegate_api::RunState;
use tidegate_controller::wall;
use tidegate_scheduler::ids::RunId;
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
    team: Option<String>,
    /// Only the runs with these names, with commas between them; at most 1000.
    names: Option<String>,
    /// Only runs whose name or display name contains this text; case does not matter.
    text: Option<String>,
    /// Only runs with this tag, as `KEY` or `KEY=VALUE`.
    tag: Option<String>,
    /// Also lists steps and other children. Without it, only `pool`, `text`, `tag` and `names` find them.
    #[serde(default)]
    pub(super) children: bool,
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
            pool: recorded_name(app, self.pool.clone()).await?,
            text: self.text.clone(),
            submitted_from: self.since.as_deref().map(|text| parameters::time("since", text)).transpose()?,
            submitted_before: self
                .before
                .as_deref()
                .map(|text| parameters::time("before", text))
                .transpose()?,
            tag,
            ..RunFilter::default()
        })
    }

    /// An empty list stands for all states.
    pub(crate) fn states(&self) -> ApiResult<Vec<RunState>> {
        let states =
            self.state.iter().flat_map(|text| text.split(',')).map(|word| RunState::from_str(word.trim()));
        states.collect::<Result<_, _>>().map_err(|error| ApiError::from(error).at("state"))
    }

    pub(super) fn owner<'a>(&'a self, caller: &'a Caller) -> Option<&'a str> {
        if self.mine { Some(caller.user()) } else { self.owner.as_deref() }
    }

    /// Whether the search for the newest runs knows all conditions.
    pub(super) fn is_searchable(&self) -> bool {
        self.team.is_none() && self.names.is_none()
    }

    /// Whether it names nothing but a workspace.
    pub(crate) fn is_empty(&self) -> bool {
        *self == RunFilterQuery { workspace: self.workspace.clone(), ..RunFilterQuery::default() }
    }
}

/// The runs that fit all conditions but the states, the newest first, and the state in which they were found.
pub(crate) struct SelectedRuns {
    pub(crate) runs: Vec<(RunId, RunState)>,
    pub(crate) state: State,
}

impl SelectedRuns {
    pub(crate) async fn find(app: &App, caller: &Caller, query: &RunFilterQuery) -> ApiResult<SelectedRuns> {
        let filter = query.filter(app).await?;
        let owner = query.owner(caller).map(str::to_owned);
        let query = query.clone();
        let (state, placed) = app.read(|core| (core.state().fork(), states_of_placed(core))).await?;
        history_view::query(app, move |history| {
            let ids = match &query.names {
                Some(names) => named(history, &state, names, &filter)?,
                None => history.matching_runs(&filter)?,
            };
            let has_children = query.children || query.names.is_some() || finds_children(&filter);
            let trees = (!has_children).then(|| state.trees());
            let fitting = |id: RunId| {
                let run = state.run(id).filter(|_| !is_left_out(trees, &filter, id))?;
                let of_pool = || state.pool(run.pool)?.settings.team.as_deref();
                let fits = owner.as_ref().is_none_or(|owner| owner == state.owner(id))
                    && query.team.as_deref().is_none_or(|team| team == run.team() || Some(team) == of_pool());
                let waiting = if run.cancel_requested { RunState::CancelRequested } else { RunState::Queued };
                let now = run.ending().map(ending_state).or_else(|| placed.get(&id).copied());
                fits.then_some((id, now.unwrap_or(waiting)))
            };
            let runs = ids.into_iter().filter_map(fitting).collect();
            Ok(SelectedRuns { runs, state })
        })
        .await
    }

    pub(crate) fn in_states(mut self, wanted: &[RunState]) -> SelectedRuns {
        self.runs.retain(|(_, state)| wanted.is_empty() || wanted.contains(state));
        self
    }

    /// Sorts by the parameter `sort`. Runs without the value come last, and equal ones stay in their order.
    pub(super) fn sorted(mut self, history: &RunHistory, sort: &str) -> ApiResult<Vec<RunId>> {
        let (key, descends) = sort.strip_prefix('-').map_or((sort, false), |key| (key, true));
        let amounts: HashMap<RunId, u64> = match key {
            "submitted" => self.runs.iter().map(|(id, _)| (*id, id.0)).collect(),
            "name" => {
                let mut names: Vec<_> =
                    self.runs.iter().filter_map(|(id, _)| Some((&self.state.run(*id)?.name, *id))).collect();
                names.sort_unstable();
                names.into_iter().map(|(_, id)| id).zip(0..).collect()
            }
            "took" => history.durations()?,
            "cost" => {
                let mut costs = HashMap::new();
                for (run, parts) in self.state.ledger_at(wall()).runs() {
                    for payer in self.state.trees().ancestors(run).chain([run]) {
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
        self.runs.sort_by_cached_key(|(id, _)| {
            let amount = amounts.get(id).map(|amount| if descends { u64::MAX - amount } else { *amount });
            (amount.is_none(), amount)
        });
        Ok(self.runs.into_iter().map(|(id, _)| id).collect())
    }
}

/// Only the core knows the states of runs that have begun.
fn states_of_placed(core: &Core) -> HashMap<RunId, RunState> {
    let placed: HashSet<RunId> = begun(core).into_iter().collect();
    placed.into_iter().filter_map(|id| Some((id, run_state(core, core.state().run(id)?)))).collect()
}

fn named(history: &RunHistory, state: &State, names: &str, filter: &RunFilter) -> ApiResult<Vec<RunId>> {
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
        fitting
            .extend(history.runs_among(part, filter, MAX_NAMES as u32)?.items.into_iter().map(|row| row.run));
    }
    Ok(fitting)
}
