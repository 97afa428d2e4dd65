//! Keeps the index of this controller's run history nearly up to date, so that no query has much to catch up on.

use crate::error::ReconcileResult;
use crate::services::{Services, run_blocking};
use crate::supervision::health::LoopMonitor;
use std::time::{Duration, Instant};
use tidegate_admission::content_of_job;
use tidegate_history::StorageMeter;
use tidegate_scheduler::Core;
use tokio::time::sleep;

const SHORTEST_PAUSE: Duration = Duration::from_secs(60);
const LONGEST_PAUSE: Duration = Duration::from_mins(10);
/// The ratio of a pause to the duration of the update before it. It bounds the CPU time that indexing takes.
const PAUSE_FACTOR: u32 = 20;

/// Updates the index until the future is dropped.
pub(crate) async fn keep_indexing(app: &Services, _monitor: &LoopMonitor) {
    let mut indexed = None;
    let mut pause = SHORTEST_PAUSE;
    loop {
        sleep(pause).await;
        let started = Instant::now();
        if let Err(error) = update(app, &mut indexed).await {
            tracing::warn!(%error, "run history cannot be indexed, so lists and `usage --storage` may be slow");
        }
        pause = (started.elapsed() * PAUSE_FACTOR).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
    }
}

/// Updates the index, unless the log still ends at the entry `indexed`.
async fn update(app: &Services, indexed: &mut Option<u64>) -> ReconcileResult<()> {
    let look = |core: &Core| {
        let names = core.state().workspaces().map(|workspace| workspace.name.to_string());
        (core.state().applied(), names.collect::<Vec<_>>())
    };
    let (applied, workspaces) = app.read(look).await?;
    if indexed.replace(applied) == Some(applied) {
        return Ok(());
    }
    let history = app.controller.history().clone();
    run_blocking(move || {
        if history.update_index() {
            let meter = StorageMeter::new(&history, content_of_job);
            workspaces.iter().try_for_each(|workspace| meter.prepare(workspace))?;
        }
        Ok(())
    })
    .await
}
