//! Measures what workspaces store, and refuses new work in those that have reached their limit.
//!
//! The leader measures, and puts the total into the state. So every controller makes the same decision, and no
//! submission waits for a measurement. Work that has started is never refused, since that would lose its results.

use crate::error::{ReconcileFault, ReconcileResult};
use crate::services::{Services, run_blocking};
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::Reconciliation;
use std::time::{Duration, Instant};
use tidegate_admission::{content_of_job, content_of_version};
use tidegate_history::{StorageMeter, WorkspaceStorage};
use tidegate_scheduler::Core;
use tidegate_scheduler::command::ClientCommand;
use tokio::time::sleep;

const SHORTEST_PAUSE: Duration = Duration::from_secs(2);
/// The ratio of a pause to the duration of the measurement before it. It bounds the CPU time that measuring takes.
const PAUSE_FACTOR: u32 = 20;
/// The interval at which an idle cluster is measured. Outputs expire, and copies of blobs arrive, without any log
/// entry.
const IDLE_PAUSE: Duration = Duration::from_mins(5);

/// Measures what a workspace stores. Assets come first, so content that they share with a run counts for them: deleting the
/// run would not free it.
pub async fn measure(app: &Services, workspace: &str) -> ReconcileResult<WorkspaceStorage> {
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let history = app.controller.complete_history().await?;
    let workspace = workspace.to_owned();
    run_blocking(move || {
        let mut meter = StorageMeter::new(&history, content_of_job);
        for (key, asset) in assets.iter().filter(|(key, _)| key.workspace == workspace) {
            for version in asset.versions() {
                let name = format!("{}:{}", key.name, version.version);
                meter.add(key.kind.name, &name, content_of_version(key.kind, version))?;
            }
        }
        Ok(meter.measure_workspace(&workspace)?)
    })
    .await
}

/// Measures a workspace if it has a limit, and reports a total that has changed.
pub async fn update(app: &Services, workspace: &str) -> ReconcileResult<()> {
    let name = workspace.to_owned();
    let Some(limit) = app.read(move |core| core.state().storage_limit(&name)).await? else { return Ok(()) };
    let bytes: u64 = measure(app, workspace).await?.kinds.values().sum();
    if bytes != limit.used_bytes {
        tracing::debug!(workspace, bytes, limit = limit.max_bytes, "the storage usage has changed");
        app.controller
            .execute_on_leader(None, ClientCommand::ReportStorage { workspace: workspace.to_owned(), bytes })
            .await?;
    }
    Ok(())
}

/// Returns an error if `workspace` has reached its storage limit. Succeeds if the run named `run` exists, because its
/// submission is then a repeat.
pub async fn check_capacity(app: &Services, workspace: &str, run: Option<&str>) -> ReconcileResult<()> {
    let workspace = workspace.to_owned();
    let run = run.map(str::to_owned);
    let refusal = move |core: &Core| {
        let limit = core.state().storage_limit(&workspace).filter(|limit| limit.is_reached())?;
        let is_new = run.is_none_or(|run| core.state().find_run(&workspace, &run).is_none());
        is_new.then_some(ReconcileFault::StorageFull { workspace, limit })
    };
    app.read(refusal).await?.map_or(Ok(()), |fault| Err(fault.into()))
}

/// Runs the loop that measures workspaces, on the leader, until the future is dropped.
pub(crate) async fn lead(app: &Services, monitor: &LoopMonitor) {
    let mut reconciliation = Reconciliation::new(monitor, None);
    let mut last = None;
    loop {
        let started = Instant::now();
        reconciliation.attempt(Box::pin(update_all(app, &mut last))).await;
        sleep((started.elapsed() * PAUSE_FACTOR).clamp(SHORTEST_PAUSE, IDLE_PAUSE)).await;
    }
}

/// The last round in which all workspaces were measured.
#[derive(Clone, Copy)]
struct MeasuredRound {
    log_index: u64,
    ended: Instant,
}

/// Measures all workspaces that have a limit, unless the last round is still current.
async fn update_all(app: &Services, last: &mut Option<MeasuredRound>) -> ReconcileResult<()> {
    let look = |core: &Core| {
        let limited = core.state().workspaces().filter(|workspace| workspace.storage.is_some());
        (core.state().applied(), limited.map(|workspace| workspace.name.to_string()).collect::<Vec<_>>())
    };
    let (applied, limited) = app.read(look).await?;
    if last.is_some_and(|round| round.log_index == applied && round.ended.elapsed() < IDLE_PAUSE) {
        return Ok(());
    }
    // Continue after an error, so that a damaged blob in one workspace does not suspend the storage limits of other
    // workspaces.
    let mut outcome = Ok(());
    for workspace in limited {
        outcome = outcome.and(update(app, &workspace).await);
    }
    *last = outcome.is_ok().then(|| MeasuredRound { log_index: applied, ended: Instant::now() });
    outcome
}
