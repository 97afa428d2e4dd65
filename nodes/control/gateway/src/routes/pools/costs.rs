//! Reports what rented VMs have cost.

use crate::app::{App, run_blocking};
use crate::problem::{ApiResult, bad_request};
use actix_web::{HttpResponse, get, web};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tidegate_api::{CostGroup, CostQuery, CostReport, CostRow, format_wall};
use tidegate_controller::wall;
use tidegate_history::RunHistory;
use tidegate_reconcile::runs::costs::view;
use tidegate_scheduler::State;
use tidegate_scheduler::allowance::Period;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::state::costs::CostParts;
use tidegate_scheduler::time::WallMicros;

/// Reports what rented VMs have cost so far, broken down into work, lost work, boots and idle time, and what
/// low-priority VMs and merges have saved.
///
/// A VM counts from its creation until the cloud no longer bills it: a dedicated one at its first price, and a
/// low-priority one at its present price. A run is charged for its largest share of any resource of the VM, and for its
/// descendant runs.
#[utoipa::path(operation_id = "report_costs", tag = "providers", params(CostQuery), responses(
    (status = 200, description = "The cost report.", body = CostReport),
))]
#[get("/api/v1/costs")]
pub(crate) async fn report(app: web::Data<App>, query: web::Query<CostQuery>) -> ApiResult {
    let CostQuery { workspace, by, period, limit } = query.into_inner();
    let by = by.unwrap_or_default();
    let period = match (period, by) {
        (None, CostGroup::Run | CostGroup::Experiment) => "all".to_owned(),
        (None, _) => day(wall())[.."2027-03".len()].to_owned(),
        (Some(period), _) if period == "all" => period,
        (Some(_), CostGroup::Run | CostGroup::Experiment) => {
            return Err(bad_request("a run has one cost, and no period").at("period"));
        }
        (Some(period), _) if is_period(&period) || is_range(&period) => period,
        (Some(_), _) => {
            return Err(bad_request(
                "give a year, month or day, such as 2027-03, days such as 2027-03-01..2027-03-07, or `all`",
            )
            .at("period"));
        }
    };
    let state = app.read(|core| core.state().fork()).await?;
    let history = match by {
        CostGroup::Experiment => Some(app.controller.complete_history().await?),
        _ => None,
    };
    let costs = run_blocking(move || {
        let mut rows = rows(&state, by, &period, workspace.as_deref());
        if let Some(history) = history {
            rows = group_by_experiment(&history, rows)?;
        }
        ApiResult::Ok(summarize(rows, by, period, limit.unwrap_or(100).clamp(1, 10_000)))
    });
    Ok(HttpResponse::Ok().json(costs.await?))
}

/// Builds the report with the total of all `rows`. At most `limit` rows are listed: the latest days, or the most
/// expensive groups.
fn summarize(mut rows: Vec<(RowKey, CostParts)>, by: CostGroup, period: String, limit: usize) -> CostReport {
    let mut total = CostParts::default();
    rows.iter().for_each(|(_, parts)| total += *parts);
    let omitted = rows.len().saturating_sub(limit);
    if by == CostGroup::Day {
        rows.drain(..omitted);
    } else {
        rows.compact_sort_by_key(|(_, parts)| Reverse(parts.work + parts.lost + parts.boot + parts.idle));
        rows.truncate(limit);
    }
    let items = rows
        .into_iter()
        .map(|((workspace, name), parts)| CostRow { workspace, name, cost: view(parts) })
        .collect();
    CostReport { period, items, omitted: omitted as u64, total: view(total) }
}

/// The key of a report row: the workspace, if the group belongs to one, and the group's name.
type RowKey = (Option<String>, String);

fn rows(state: &State, by: CostGroup, period: &str, only: Option<&str>) -> Vec<(RowKey, CostParts)> {
    let ledger = state.ledger_at(wall());
    let is_wanted = |workspace: &str| only.is_none_or(|only| only == workspace);
    if matches!(by, CostGroup::Run | CostGroup::Experiment) {
        let mut roots: BTreeMap<RunId, CostParts> = BTreeMap::new();
        for (run, parts) in ledger.runs() {
            *roots.entry(state.trees().ancestors(run).last().unwrap_or(run)).or_default() += parts;
        }
        let runs = roots.into_iter().filter_map(|(id, parts)| Some((state.run(id)?, parts)));
        let named =
            runs.map(|(run, parts)| (state.workspace_name(run.workspace), run.name.to_string(), parts));
        return named
            .filter(|(workspace, ..)| is_wanted(workspace))
            .map(|(of, name, parts)| ((Some(of.to_owned()), name), parts))
            .collect();
    }
    let mut rows: BTreeMap<RowKey, CostParts> = BTreeMap::new();
    for (start, key, parts) in ledger.days().filter(|(_, key, _)| is_wanted(&key.workspace)) {
        let day = day(start);
        let workspace = Some(key.workspace.to_string());
        let is_within = |(first, last)| (first..=last).contains(&day.as_str());
        if period == "all" || day.starts_with(period) || period.split_once("..").is_some_and(is_within) {
            let row = match by {
                CostGroup::Pool | CostGroup::Run | CostGroup::Experiment => (workspace, key.pool.to_string()),
                CostGroup::Team => (workspace, key.team.to_string()),
                CostGroup::Provider => (None, key.provider.to_string()),
                CostGroup::User => (None, key.user.to_string()),
                CostGroup::Day => (None, day),
            };
            *rows.entry(row).or_default() += parts;
        }
    }
    rows.into_iter().collect()
}

fn group_by_experiment(
    history: &RunHistory,
    runs: Vec<(RowKey, CostParts)>,
) -> ApiResult<Vec<(RowKey, CostParts)>> {
    let mut rows: BTreeMap<RowKey, CostParts> = BTreeMap::new();
    for ((workspace, run), parts) in runs {
        let row = history.find_run(workspace.as_deref().unwrap_or_default(), &run)?;
        *rows.entry((workspace, row.map(|row| row.submit.experiment).unwrap_or_default())).or_default() +=
            parts;
    }
    Ok(rows.into_iter().collect())
}

fn is_range(text: &str) -> bool {
    let is_day = |text: &str| is_period(text) && text.len() == "2027-03-01".len();
    text.split_once("..").is_some_and(|(first, last)| is_day(first) && is_day(last) && first <= last)
}

fn day(wall: WallMicros) -> String {
    format_wall(wall).chars().take("2027-03-01".len()).collect()
}

fn is_period(text: &str) -> bool {
    let is_part = |(part, (digits, max)): (&str, (usize, u16))| {
        part.len() == digits
            && part.bytes().all(|byte| byte.is_ascii_digit())
            && part.parse().is_ok_and(|number: u16| (1..=max).contains(&number))
    };
    text.split('-').count() <= 3 && text.split('-').zip([(4, 9999), (2, 12), (2, 31)]).all(is_part)
}

/// Returns what each account has cost in the present month.
pub(super) fn sum_month_by_account(state: &State) -> BTreeMap<Box<str>, CostParts> {
    let mut sums: BTreeMap<Box<str>, CostParts> = BTreeMap::new();
    if state.rentals().accounts().next().is_none() {
        return sums;
    }
    let now = state.plausible_wall(wall());
    let (month, next) = Period::Month.around(now);
    for (_, key, parts) in state.ledger_at(now).days().filter(|(day, ..)| (month..next).contains(day)) {
        *sums.entry(key.provider.clone()).or_default() += parts;
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_a_year_month_or_day_in_digits() {
        assert_eq!(["2027", "2027-03", "2027-03-31"].map(is_period), [true; 3]);
        assert_eq!(["2027-+3", "2027-3", "2027-13"].map(is_period), [false; 3]);
    }
}
