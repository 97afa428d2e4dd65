//! Measures goodput: the share of the time of runs that went into work that was kept.

mod advice;
mod division;
mod reader;

use crate::error::ReconcileResult;
use crate::runs::live::LiveRun;
use crate::runs::{history, sessions};
use crate::services::Services;
use division::TimeParts;
use reader::GoodputReader;
use std::collections::BTreeMap;
use tidegate_api::{AttemptGoodput, GoodputReport, GroupGoodput, RunGoodput, format_wall};
use tidegate_scheduler::access::principal;

pub use reader::find_last_stalled;

/// The attempts that a report covers. `None` stands for all.
pub struct GoodputScope {
    pub workspace: Option<String>,
    pub user: Option<String>,
    /// The month in which they ended, such as `2027-03`.
    pub month: Option<String>,
}

/// Divides the time of `run` and of its steps, and advises how often to save.
pub async fn measure_run(app: &Services, run: LiveRun) -> ReconcileResult<RunGoodput> {
    let is_session = run.settings.is_session && sessions::load_job(app, run.id).await?.is_some();
    let reader = GoodputReader::new(app).await?;
    history::query(app, move |history| {
        let mut sum = TimeParts::default();
        let mut saving = advice::SavingRecord::default();
        let mut by_attempt = AttemptTimes::new();
        let mut runs = vec![run.id];
        while let Some(id) = runs.pop() {
            if reader.state.has_steps(id) {
                runs.extend(reader.state.trees().children(id));
            }
            reader.divide(history, id, &mut |attempt, parts| {
                sum += parts;
                saving.add(attempt, parts);
                if run.instance_range.is_some() {
                    let (instances, time) = by_attempt.entry(attempt.number).or_default();
                    *instances += 1;
                    *time += parts;
                }
            })?;
        }
        let instances = if run.gang.is_some() { run.count } else { 1 };
        // A session makes no saves, so it needs no advice on them.
        let advice =
            if is_session { None } else { saving.compute_advice(history, &reader, &run, instances)? };
        let is_array = run.count > 1 && run.gang.is_none();
        let stalled_element = if is_array { find_last_stalled(history, run.id, None)? } else { None };
        let (mean, attempts) = average_attempts(&by_attempt);
        let time = if by_attempt.is_empty() { sum.view(instances) } else { mean.view(1) };
        Ok(RunGoodput { time, advice, stalled_element, attempts })
    })
    .await
}

/// The number of instances and their summed time, by the number of the attempt.
type AttemptTimes = BTreeMap<u32, (u32, TimeParts)>;

/// Returns the mean of the instances of each attempt of an elastic run, and the sum of those means.
fn average_attempts(by_attempt: &AttemptTimes) -> (TimeParts, Vec<AttemptGoodput>) {
    let (mut sum, mut attempts) = (TimeParts::default(), Vec::new());
    for (&attempt, &(instances, time)) in by_attempt {
        sum += time.divide(instances);
        attempts.extend(time.view(instances).map(|time| AttemptGoodput { attempt, instances, time }));
    }
    (sum, attempts)
}

/// Sums the goodput of each pool and team. A run counts for the pool that it was in last.
pub async fn measure_groups(app: &Services, scope: GoodputScope) -> ReconcileResult<GoodputReport> {
    let reader = GoodputReader::new(app).await?;
    history::query(app, move |history| {
        let state = &reader.state;
        let fits =
            |wanted: &Option<String>, actual: &str| wanted.as_ref().is_none_or(|wanted| wanted == actual);
        let mut pools = BTreeMap::new();
        let mut teams = BTreeMap::new();
        for id in history.list_attempted_runs()? {
            let Some(run) = state.run(id) else { continue };
            let workspace = state.workspace_name(run.workspace);
            if !fits(&scope.workspace, workspace) || !fits(&scope.user, principal::user_of(state.owner(id))) {
                continue;
            }
            let mut sum = TimeParts::default();
            reader.divide(history, id, &mut |attempt, parts| {
                if scope.month.as_ref().is_none_or(|month| format_wall(attempt.ended).starts_with(month)) {
                    sum += parts;
                }
            })?;
            let pool = state.pool(run.pool).map(|pool| &pool.settings);
            *pools
                .entry((workspace, pool.map_or("", |pool| pool.name.as_str())))
                .or_insert_with(TimeParts::default) += sum;
            *teams.entry((workspace, state.charged_team(id))).or_insert_with(TimeParts::default) += sum;
        }
        Ok(GoodputReport { pools: rows(pools), teams: rows(teams) })
    })
    .await
}

fn rows(sums: BTreeMap<(&str, &str), TimeParts>) -> Vec<GroupGoodput> {
    let rows = sums.into_iter().filter_map(|((workspace, name), sum)| {
        Some(GroupGoodput { workspace: workspace.to_owned(), name: name.to_owned(), time: sum.view(1)? })
    });
    rows.collect()
}
