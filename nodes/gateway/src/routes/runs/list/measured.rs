//! Lists runs by what they measured. An array is listed where its first matching element would be.

use super::{ListedRuns, RunListQuery, with_states};
use crate::app::App;
use crate::history_view;
use crate::problem::ApiError;
use crate::routes::parameters;
use crate::routes::runs::tracked;
use std::collections::HashSet;
use tidegate_api::RunSummary;
use tidegate_scheduler::ids::RunId;
use tidegate_store::RunFilter;
use tidegate_store::tracking::RunScope;

/// Runs that are checked against the other conditions at once.
const AT_ONCE: u32 = 1000;

pub(super) async fn page(
    app: &App,
    query: &RunListQuery,
    conditions: RunFilter,
    limit: usize,
    is_wanted: impl Fn(&RunSummary) -> bool,
) -> Result<ListedRuns, ApiError> {
    let skipped = parameters::cursor(query.cursor.as_deref())?.unwrap_or(0) as usize;
    let scope = RunScope {
        workspace: query.workspace.clone(),
        only_jobs: true,
        with_silent_jobs: true,
        ..RunScope::default()
    };
    let (filter, order) = (query.filter.as_deref(), query.order_by.as_deref());
    let (found, _) = tracked::search(app, scope, filter, order, (0, usize::MAX)).await?;
    let mut seen = HashSet::new();
    let jobs: Vec<RunId> =
        found.into_iter().filter_map(|run| Some(run.job?.run)).filter(|job| seen.insert(*job)).collect();
    let mut listed = Vec::new();
    for part in jobs.get(skipped..).unwrap_or_default().chunks(AT_ONCE as usize) {
        let (part, conditions) = (part.to_vec(), conditions.clone());
        let rows =
            history_view::query(app, move |history| Ok(history.runs_among(&part, &conditions, AT_ONCE)?));
        listed
            .extend(with_states(app, rows.await?.items).await?.into_iter().filter(|(_, run)| is_wanted(run)));
        if listed.len() > limit {
            break;
        }
    }
    let next = listed.get(limit).and_then(|(next, _)| jobs.iter().position(|job| job == next));
    listed.truncate(limit);
    Ok((listed, next.map(|next| next.to_string())))
}
