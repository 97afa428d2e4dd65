//! Lists runs, with filters.

mod details;
mod run_search;

use super::show::summary;
use crate::app::App;
use crate::caller::Caller;
use crate::live_view::{self, LiveRun};
use crate::problem::{self, ApiError, ApiResult};
use actix_web::{HttpResponse, get, web};
use run_search::RunSearch;
use serde::Deserialize;
use std::str::FromStr;
use tidegate_api::{Page, RunState, RunSummary, Timestamp};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::time::WallMicros;
use tidegate_store::{HistoryCursor, RunFilter, RunRow};
use utoipa::IntoParams;

/// Rows that are read at once to find those of one owner.
const OWNER_ROWS: usize = 1000;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct RunListQuery {
    /// Only runs of this workspace.
    workspace: Option<String>,
    /// Only runs of this experiment.
    experiment: Option<String>,
    /// Only runs in this pool.
    pool: Option<String>,
    /// Only runs in this state, such as `Running`, or in one of several: `Queued,Running`; case does not matter.
    state: Option<String>,
    /// Only runs submitted since a time such as `2027-03-31`, or in a span up to now such as `2d` or `1h30m`.
    since: Option<String>,
    /// Only runs that this user submitted.
    owner: Option<String>,
    /// Only runs that the user of the request submitted.
    #[serde(default)]
    mine: bool,
    /// Only runs whose name or display name contains this text; case does not matter.
    text: Option<String>,
    /// Only runs with this tag, as `KEY` or `KEY=VALUE`.
    tag: Option<String>,
    /// Also lists steps and other children. Without it, only `pool`, `text` and `tag` find them.
    #[serde(default)]
    children: bool,
    /// Adds `command`, `steps` and `waits_for` to the runs, which takes longer.
    #[serde(default)]
    details: bool,
    /// Largest number of runs per page: 1 to 1000, 100 if absent.
    limit: Option<usize>,
    /// `next_cursor` of the previous page. Every page but the last one is full.
    cursor: Option<String>,
}

impl RunListQuery {
    /// All conditions but the states.
    fn filter(&self, since: Option<WallMicros>) -> RunFilter {
        let tag = self.tag.as_ref().map(|tag| match tag.split_once('=') {
            Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
            None => (tag.clone(), None),
        });
        RunFilter {
            workspace: self.workspace.clone(),
            experiment: self.experiment.clone(),
            pool: self.pool.clone(),
            text: self.text.clone(),
            submitted_from: since,
            tag,
            ..RunFilter::default()
        }
    }
}

/// The states in a list with commas.
fn states(text: &str) -> Result<Vec<RunState>, ApiError> {
    let states = text.split(',').map(|state| RunState::from_str(state.trim()));
    states.collect::<Result<_, _>>().map_err(|error| ApiError::from(error).at("state"))
}

/// The earliest submission: a time, or a span before now.
fn since(text: &str) -> Result<WallMicros, ApiError> {
    let ago = |seconds: u64| Timestamp::ago(seconds.saturating_mul(1000)).and_then(|then| then.micros());
    let found = match tidegate_spec::parse_duration(text) {
        Some(seconds) => Some(ago(seconds).unwrap_or(0)),
        None => tidegate_spec::parse_start(text),
    };
    found.map(WallMicros).ok_or_else(|| {
        let text: String = text.chars().take(40).collect();
        let detail = format!(
            "`{text}` is not a valid time; use a span such as 2d or 1h30m, or a date such as 2027-03-31"
        );
        problem::bad_request(detail).at("since")
    })
}

/// Lists runs, newest first.
#[utoipa::path(operation_id = "list_runs", tag = "runs", params(RunListQuery), responses(
    (status = 200, description = "One page of runs", body = Page<RunSummary>),
))]
#[get("/api/v1/runs")]
pub(crate) async fn list(app: web::Data<App>, caller: Caller, query: web::Query<RunListQuery>) -> ApiResult {
    let owner = if query.mine { Some(caller.user()) } else { query.owner.as_deref() };
    let wanted = query.state.as_deref().map(states).transpose()?.unwrap_or_default();
    let since = query.since.as_deref().map(since).transpose()?;
    let limit = query.limit.unwrap_or(100).clamp(1, 1000);
    let cursor = query.cursor.as_deref().map(HistoryCursor::from_str).transpose();
    let mut next = cursor.map_err(|error| problem::bad_request(error.to_string()))?;
    let search = RunSearch::new(&app, query.filter(since), &wanted, query.children).await?;
    let mut found = Vec::new();
    // One run more than requested shows whether there is a next page.
    while found.len() <= limit {
        let missing = limit + 1 - found.len();
        // History does not know the owners, so many rows may belong to others.
        let rows = search.rows(next, if owner.is_some() { OWNER_ROWS } else { missing }).await?;
        let runs = with_states(&app, rows.items).await?;
        // States can have changed since the search.
        let is_wanted = |(_, run): &(RunId, RunSummary)| {
            (wanted.is_empty() || wanted.contains(&run.state))
                && owner.is_none_or(|owner| *owner == run.owner)
        };
        found.extend(runs.into_iter().filter(is_wanted));
        next = rows.next;
        if next.is_none() {
            break;
        }
    }
    let more = found.len() > limit;
    found.truncate(limit);
    let next_cursor = found.last().filter(|_| more).map(|(run, _)| HistoryCursor::after(*run).to_string());
    if query.details {
        details::add(&app, &mut found).await?;
    }
    let items = found.into_iter().map(|(_, run)| run).collect();
    Ok(HttpResponse::Ok().json(Page { items, next_cursor }))
}

/// Combines history rows with the core's current state. Runs that the core has just removed are left out.
async fn with_states(app: &App, rows: Vec<RunRow>) -> Result<Vec<(RunId, RunSummary)>, ApiError> {
    let ids: Vec<RunId> = rows.iter().map(|row| row.run).collect();
    let live = app
        .read(move |core| {
            let run = |id: RunId| {
                core.state().run(id).map(|run| (LiveRun::of(core, id, run), live_view::children(core, id)))
            };
            ids.into_iter().map(run).collect::<Vec<_>>()
        })
        .await?;
    let listed = rows.iter().zip(live).filter_map(|(row, live)| {
        let (run, children) = live?;
        Some((row.run, RunSummary { children, ..summary(&run, row) }))
    });
    Ok(listed.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_states_and_spans_are_read() {
        let several = states("queued, Running").map_err(|problem| problem.status);
        assert_eq!(several, Ok(vec![RunState::Queued, RunState::Running]));
        assert!(states("Queued,soon").is_err());
        let from = |text| since(text).map_err(|problem| problem.status);
        assert_eq!(from("1970-01-02T00:00:00Z"), Ok(WallMicros(86_400_000_000)));
        assert!(from("2d") < from("1h") && from("2d").is_ok());
        assert_eq!(from("soon"), Err(400));
    }
}
