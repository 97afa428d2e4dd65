//! Lists runs, with filters.

pub(crate) mod blocks;
mod conditions;
mod details;
mod run_search;
pub(crate) mod selection;

use super::show::summary;
use crate::app::App;
use crate::caller::Caller;
use crate::history_view;
use crate::live_view::{self, LiveRun};
use crate::problem::{self, ApiError, ApiResult};
use crate::routes::parameters;
use actix_web::{HttpResponse, get, web};
use details::PagePlace;
use run_search::RunSearch;
use selection::{RunFilterQuery, SelectedRuns};
use serde::Deserialize;
use std::str::FromStr;
use tidegate_api::{Page, RunState, RunSummary};
use tidegate_history::{HistoryCursor, RunFilter, RunRow};
use tidegate_scheduler::ids::RunId;
use utoipa::IntoParams;

const NEWEST_FIRST: &str = "-submitted";

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct RunListQuery {
    /// The sort key: `submitted`, `name`, `took` or `cost`, prefixed with `-` for descending order; `-submitted` if
    /// absent. With any other order, or with `team` or `names`, pages can overlap or miss a run if runs change between
    /// two requests.
    sort: Option<String>,
    /// Adds `command`, `command_inputs`, `steps`, `waits_for`, `wait_reason`, `starts_in_ms`, `warnings` and `total_cost`, which takes longer.
    #[serde(default)]
    details: bool,
    /// Adds `wait_details`, which is quicker than `details`.
    #[serde(default)]
    reasons: bool,
    /// Adds `starts_in_ms` for the runs whose `wait_details` would be complete, and looks further ahead than `details`.
    #[serde(default)]
    starts: bool,
    /// Largest number of runs per page: 1 to 1000, 100 if absent.
    limit: Option<usize>,
    /// `next_cursor` of the previous page. Every page but the last one is full.
    cursor: Option<String>,
    /// Adds `last_error` to failed runs, which reads the end of their logs.
    #[serde(default)]
    last_errors: bool,
}

/// Lists runs, newest first.
#[utoipa::path(operation_id = "list_runs", tag = "runs", params(RunFilterQuery, RunListQuery), responses(
    (status = 200, description = "One page of runs.", body = Page<RunSummary>),
))]
#[get("/api/v1/runs")]
pub(crate) async fn list(
    app: web::Data<App>,
    caller: Caller,
    filter: web::Query<RunFilterQuery>,
    query: web::Query<RunListQuery>,
) -> ApiResult {
    let limit = query.limit.unwrap_or(100).clamp(1, 1000);
    let cursor = query.cursor.as_deref();
    let sort = query.sort.as_deref().unwrap_or(NEWEST_FIRST);
    let Page { items: mut found, next_cursor } = if sort == NEWEST_FIRST && filter.is_searchable() {
        list_newest(&app, &caller, &filter, cursor, limit).await?
    } else {
        let selected = SelectedRuns::find(&app, &caller, &filter).await?;
        list_sorted(&app, selected, filter.parse_states()?, sort.to_owned(), cursor, limit).await?
    };
    let place = if cursor.is_none() { PagePlace::First } else { PagePlace::Later };
    if query.details {
        details::add(&app, &caller, &mut found, place).await?;
    }
    if query.reasons {
        details::add_reasons(&app, &mut found, place).await?;
    }
    if query.starts {
        details::add_starts(&app, &mut found).await?;
    }
    if query.last_errors {
        details::add_last_errors(&app, &mut found).await?;
    }
    let items = found.into_iter().map(|(_, run)| run).collect();
    Ok(HttpResponse::Ok().json(Page { items, next_cursor }))
}

async fn list_sorted(
    app: &App,
    selected: SelectedRuns,
    states: Vec<RunState>,
    sort: String,
    cursor: Option<&str>,
    limit: usize,
) -> ApiResult<Page<(RunId, RunSummary)>> {
    let skipped = usize::try_from(parameters::parse_cursor(cursor)?.unwrap_or(0)).unwrap_or(usize::MAX);
    let end = skipped.saturating_add(limit);
    let page = history_view::query(app, move |history| {
        // Fetch one extra run to find out whether there is a next page.
        let ids = selected.sort_runs(history, &states, &sort, end.saturating_add(1))?;
        let next_cursor = (ids.len() > end).then(|| end.to_string());
        let ids: Vec<RunId> = ids.into_iter().skip(skipped).take(limit).collect();
        Ok((history.filter_runs(&ids, &RunFilter::default(), limit as u32)?.items, next_cursor))
    });
    let (rows, next_cursor) = page.await?;
    Ok(Page { items: with_states(app, rows).await?, next_cursor })
}

async fn list_newest(
    app: &App,
    caller: &Caller,
    query: &RunFilterQuery,
    cursor: Option<&str>,
    limit: usize,
) -> ApiResult<Page<(RunId, RunSummary)>> {
    let wanted = query.parse_states()?;
    let cursor = cursor.map(HistoryCursor::from_str).transpose();
    let mut next = cursor.map_err(|error| problem::bad_request(error.to_string()))?;
    let search = RunSearch::new(app, caller, query, &wanted).await?;
    let mut found = Vec::new();
    // Fetch one extra run to find out whether there is a next page.
    while found.len() <= limit {
        let missing = limit + 1 - found.len();
        let rows = search.next_rows(next, missing).await?;
        let runs = with_states(app, rows.items).await?;
        // Filter again, because run states may have changed since the search.
        found.extend(runs.into_iter().filter(|(_, run)| wanted.is_empty() || wanted.contains(&run.state)));
        next = rows.next;
        if next.is_none() {
            break;
        }
    }
    let more = found.len() > limit;
    found.truncate(limit);
    let next_cursor = found.last().filter(|_| more).map(|(run, _)| HistoryCursor::after(*run).to_string());
    Ok(Page { items: found, next_cursor })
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
    use tidegate_scheduler::time::WallMicros;

    #[test]
    fn state_lists_and_relative_times_are_parsed() {
        let states = |text: &str| {
            web::Query::<RunFilterQuery>::from_query(&format!("state={text}")).unwrap().parse_states()
        };
        assert_eq!(states("queued,+Running"), Ok(vec![RunState::Queued, RunState::Running]));
        assert!(states("Queued,soon").is_err());
        let from = |text| parameters::parse_time("since", text).map_err(|problem| problem.status);
        assert_eq!(from("1970-01-02T00:00:00Z"), Ok(WallMicros(86_400_000_000)));
        assert!(from("2d") < from("1h") && from("2d").is_ok());
        assert_eq!(from("soon"), Err(400));
    }
}
