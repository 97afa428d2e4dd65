//! Resolves a sweep to its best trial where one run is meant, and to its trials where several are.

use super::facts::SweepSnapshot;
use crate::error::ReconcileResult;
use crate::runs::{history, tracking};
use crate::services::Services;
use crate::trees::pipeline::plan_of_run;
use crate::trees::results::load_results;
use tidegate_history::tracking::TrackedItem;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::job::Ending;
use tidegate_scheduler::{Core, State};
use tidegate_store::tracking::job_run_id;

/// Returns the trials that `run` has started. The list is empty unless the run is a sweep.
pub fn list_trials(state: &State, run: RunId) -> Vec<RunId> {
    state.trees().children(run).filter(|child| state.trees().trial(*child).is_some()).collect()
}

/// Returns the id and name of the best trial, whose outputs the run `id` has. Returns `None` unless that run is a
/// completed sweep with an objective.
pub(crate) async fn find_best_trial(app: &Services, id: RunId) -> ReconcileResult<Option<(RunId, String)>> {
    let is_completed_parent = move |core: &Core| {
        core.state().has_steps(id)
            && core.state().run(id).and_then(|run| run.ending()) == Some(Ending::Completed)
    };
    if !app.read(is_completed_parent).await? {
        return Ok(None);
    }
    let plan = plan_of_run(app, id).await?;
    let Some((sweep, _)) = plan.sweep() else { return Ok(None) };
    let now = SweepSnapshot::take(app, id).await?;
    let best = now.best(sweep, &now.load_values(app, sweep).await?);
    let Some((trial, name)) = best.and_then(|at| Some((now.runs[at as usize]?, now.name(at)))) else {
        return Ok(None);
    };
    // Metrics can be logged or deleted after the sweep has ended. A trial that became the best only then did not
    // produce the sweep's outputs.
    let results = match Box::pin(load_results(app, vec![id, trial])).await {
        Err(problem) if problem.is_missing() => return Ok(None),
        results => results?,
    };
    let has_same_outputs =
        matches!(&results[..], [own, best] if own.default == best.default && own.named == best.named);
    Ok(has_same_outputs.then_some((trial, name)))
}

/// Returns the tracked run that has the metrics and artifacts of `given`. For a sweep that is its best trial, unless a
/// user has logged metrics or artifacts to the sweep itself.
pub async fn find_results(app: &Services, workspace: &str, given: &str) -> ReconcileResult<TrackedItem> {
    let run = tracking::find(app, workspace, given).await?;
    let Some(job) = run.job.as_ref().filter(|job| job.fence.is_none()) else { return Ok(run) };
    let Some((trial, _)) = Box::pin(find_best_trial(app, job.run)).await? else { return Ok(run) };
    let own = run.clone();
    let has_own_results = history::query(app, move |history| {
        let has_files = !history.list_tracked_files(&own, "")?.is_empty();
        Ok(has_files || history.with_values(vec![own])?.iter().any(|(_, values)| !values.metrics.is_empty()))
    });
    if has_own_results.await? { Ok(run) } else { tracking::find(app, workspace, &job_run_id(trial, 0)).await }
}
