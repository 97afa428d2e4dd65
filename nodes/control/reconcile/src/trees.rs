//! Runs the steps of pipelines and the trials of sweeps while this controller is the leader.
//!
//! Events only trigger a check. What is done follows from the state and from history, so nothing is stored here.

pub mod explain;
mod freshness;
mod installed_packages;
mod item_counts;
mod kept;
mod models;
mod partial_results;
pub mod pipeline;
pub(crate) mod plans;
pub mod preview;
pub(crate) mod publish_outputs;
pub(crate) mod publishable;
mod results;
pub mod reusable;
pub mod reuse;
mod step;
pub mod sweep;
mod time_limit;

use crate::services::Services;
use crate::supervision::health::LoopMonitor;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_scheduler::event::{Event, What};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::{Core, State};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;

/// Runs the loop that advances all open pipelines and sweeps. Each has its own task, so a slow one delays no other.
/// Returns when the controller stops.
pub(crate) async fn lead(app: &Services, monitor: &LoopMonitor) {
    let mut events = app.controller.watch_events();
    let mut revisions: BTreeMap<RunId, watch::Sender<Option<u64>>> = BTreeMap::new();
    let mut tasks = FuturesUnordered::new();
    loop {
        let look = |core: &Core| {
            let state = core.state();
            // A held parent has no revision to base decisions on, but is included because a held sweep still stops its
            // trials.
            let held = state.trees().open_parents().filter(|run| is_held(state, *run)).map(|run| (run, None));
            let steered = state.steered_parents().map(|(run, revision)| (run, Some(revision)));
            let parents: BTreeMap<_, _> = held.chain(steered).filter(|_| !state.is_standby()).collect();
            (parents, state.trees().has_open_parents())
        };
        let Ok((parents, has_parents)) = app.controller.read(look).await else { return };
        revisions.retain(|parent, _| parents.contains_key(parent));
        for (parent, revision) in parents {
            let known = revisions.entry(parent).or_insert_with(|| {
                let (sender, changes) = watch::channel(revision);
                tasks.push(pipeline::follow(app, monitor, parent, changes));
                sender
            });
            known.send_if_modified(|known| std::mem::replace(known, revision) != revision);
        }
        let mut changed = std::pin::pin!(next_change(&mut events, has_parents));
        loop {
            tokio::select! {
                is_alive = &mut changed => if is_alive { break } else { return },
                Some(()) = tasks.next() => {}
            }
        }
    }
}

fn is_held(state: &State, parent: RunId) -> bool {
    state.has_steps(parent)
        && state.run(parent).is_some_and(|run| run.elements.is_held() && run.takes_children())
}

/// Waits for an event that may concern a parent. Returns `false` when the controller stops.
async fn next_change(events: &mut broadcast::Receiver<Arc<Event>>, has_parents: bool) -> bool {
    let concerns = |what: &What| match what {
        What::Submitted { pool, .. } => has_parents || pool.is_empty(),
        What::Retried { .. } => true,
        // `Requested` matters because a restored cluster takes over at a user's request.
        What::RunEnded { .. }
        | What::CancelRequested { .. }
        | What::Held { .. }
        | What::Forgotten { .. }
        | What::Requested { .. } => has_parents,
        _ => false,
    };
    loop {
        match events.recv().await {
            Ok(event) if !concerns(&event.what) => {
                // Sleep to batch events, or every short run on a busy cluster would wake this thread.
                if !has_parents && events.is_empty() {
                    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
                }
            }
            Ok(_) | Err(RecvError::Lagged(_)) => break,
            Err(RecvError::Closed) => return false,
        }
    }
    // Skip the queued events, because the next read of the state reflects all of them.
    *events = events.resubscribe();
    true
}
