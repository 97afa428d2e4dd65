//! Deletes old runs that left no file or metric, where no operator has set a retention for all runs.
//!
//! The core removes runs only under a retention that is set, because it cannot see their results.

use crate::error::ReconcileResult;
use crate::runs::history;
use crate::services::{Services, run_blocking};
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::Reconciliation;
use futures_util::future::join_all;
use std::time::{Duration, Instant};
use tidegate_history::RunHistory;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Core, Limits, Refusal, State};

const PAUSE: Duration = Duration::from_secs(30);
/// The interval at which the runs that have stayed are checked again, since the date of a `run keep` may have passed.
const START_OVER_AFTER: Duration = Duration::from_hours(24);
/// The number of runs that are checked and deleted together, so that they share log entries.
const AT_ONCE: usize = 1000;

/// A run with the time of its end, by which ended runs are ordered.
type EndedRun = (Millis, RunId);

/// Runs the loop on the leader, until the future is dropped.
pub(crate) async fn lead(app: &Services, monitor: &LoopMonitor) {
    let mut reconciliation = Reconciliation::new(monitor, None);
    loop {
        let started = Instant::now();
        let mut checked = None;
        while started.elapsed() < START_OVER_AFTER {
            reconciliation.attempt(Box::pin(delete_due(app, &mut checked))).await;
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Returns `true` if the tree that `run` is part of has left a file or a metric.
pub async fn has_results(app: &Services, run: RunId) -> ReconcileResult<bool> {
    let state = app.read(|core| core.state().fork()).await?;
    let root = state.trees().ancestors(run).last().unwrap_or(run);
    history::query(app, move |history| has_results_below(history, &state, root)).await
}

fn has_results_below(history: &RunHistory, state: &State, root: RunId) -> ReconcileResult<bool> {
    for run in [root].into_iter().chain(state.descendants(root)) {
        if history.has_results(run)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Deletes the due runs without results that have ended after `checked`, which it advances.
async fn delete_due(app: &Services, checked: &mut Option<EndedRun>) -> ReconcileResult<()> {
    let look = |core: &Core| (core.state().fork(), core.limits().clone(), core.cluster_now());
    let (state, limits, now) = app.read(look).await?;
    let max_age = if limits.keeps_results { limits.retention } else { Millis::NEVER };
    let max_count = if limits.retained_runs == u64::MAX { Limits::default().retained_runs } else { u64::MAX };
    let after = *checked;
    let list = move || {
        let due = state.list_due_runs(max_age, max_count, now).skip_while(|run| Some(*run) <= after);
        ReconcileResult::Ok(Vec::from_iter(due))
    };

    for due in run_blocking(list).await?.chunks(AT_ONCE) {
        let state = app.read(|core| core.state().fork()).await?;
        let runs = due.to_vec();
        let select = move |history: &RunHistory| {
            let mut empty = Vec::new();
            for (ended, run) in runs {
                if !has_results_below(history, &state, run)? {
                    empty.push((ended, run));
                }
            }
            Ok(empty)
        };
        delete(app, history::query(app, select).await?).await?;
        *checked = due.last().copied();
    }
    Ok(())
}

/// Deletes those of `runs` that are not kept, and have not been retried since they were checked.
async fn delete(app: &Services, runs: Vec<EndedRun>) -> ReconcileResult<()> {
    let build = move |core: &Core| {
        let state = core.state();
        let command = |(ended, id): EndedRun| {
            let run =
                state.run(id).filter(|run| run.ended == Some(ended) && !state.is_kept(id, state.wall()))?;
            let workspace = state.workspace_name(run.workspace).to_owned();
            Some(ClientCommand::DeleteRun { workspace, run: run.name.to_string() })
        };
        Vec::from_iter(runs.into_iter().filter_map(command))
    };
    let commands = app.read(build).await?;

    for result in join_all(commands.into_iter().map(|command| app.controller.execute(None, command))).await {
        match result {
            Ok(_) | Err(Refusal::UnknownRun(_) | Refusal::NotEnded(_) | Refusal::StillNeeded { .. }) => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    Ok(())
}
