//! Confirms that runs resume from their checkpoints.
//!
//! A program may save and never load, so the core counts its yields and moves as preemptions until this loop has seen the
//! steps of the next attempt. A job with `tidegate.on_resume` needs none: its node stops offering saves that it ignores.
//!
//! For the same reason, a run on VMs moves to cheaper ones only once this loop has seen such steps after any interruption,
//! or a save that the program has declared.

use crate::error::ReconcileResult;
use crate::runs::checkpoints::read_record;
use crate::runs::history;
use crate::services::Services;
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::Reconciliation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::event::{Event, What};
use tidegate_scheduler::ids::{ContentId, Fence, RunId};
use tidegate_scheduler::{State, version};
use tidegate_spec::CommandJob;
use tidegate_store::checkpoint::SaveStatus;
use tokio::sync::broadcast::{Receiver, error::RecvError};

/// The time for which events are left to accumulate after one that is of no interest.
const EVENT_PAUSE: Duration = Duration::from_millis(100);
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_mins(5);
/// The ratio of a pause to the duration of the round before it. It bounds the cost of runs that never confirm anything.
const PAUSE_FACTOR: u32 = 50;

/// The checkpoints that have proved nothing, each with the attempt that has stored it. Only the next one can change that.
type ExaminedSaves = BTreeSet<(Fence, ContentId)>;

/// An attempt that may show that its program resumes.
struct ResumptionCandidate {
    workspace: String,
    run: RunId,
    fence: Fence,
    is_restart: bool,
    /// The attempt's own latest checkpoint, if it is examined only once for each. Otherwise it is examined in every round.
    save: Option<ContentId>,
}

/// Runs the loop that confirms resumed attempts, on the leader. Returns when the controller stops.
pub(crate) async fn lead(app: &Services, monitor: &LoopMonitor) {
    let mut reconciliation = Reconciliation::new(monitor, None);
    let mut examined = ExaminedSaves::new();
    loop {
        let (mut events, started) = (app.controller.watch_events(), Instant::now());
        let unconfirmed = reconciliation.attempt(Box::pin(confirm_all(app, &mut examined))).await;
        let pause = (started.elapsed() * PAUSE_FACTOR).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        if unconfirmed == Some(0) && !wait_for_evidence(&mut events).await {
            return;
        }
        drop(events);
        tokio::time::sleep(pause).await;
    }
}

/// Waits until an element may have started again, or saved. Returns `false` if the controller stops instead.
async fn wait_for_evidence(events: &mut Receiver<Arc<Event>>) -> bool {
    loop {
        match events.recv().await {
            Ok(event)
                if !matches!(event.what, What::Started { attempt: 2.., .. } | What::Checkpointed { .. }) =>
            {
                // Sleep to batch events, or every short run on a busy cluster would wake this thread.
                if events.is_empty() {
                    tokio::time::sleep(EVENT_PAUSE).await;
                }
            }
            Ok(_) | Err(RecvError::Lagged(_)) => return true,
            Err(RecvError::Closed) => return false,
        }
    }
}

/// Confirms the attempts that have continued the steps of their predecessors or declared a save, and returns the number of
/// attempts that the next round must examine again.
async fn confirm_all(app: &Services, examined: &mut ExaminedSaves) -> ReconcileResult<usize> {
    let state = app.read(|core| core.state().fork()).await?;
    let mut candidates = list_yielded(&state);
    candidates.extend(list_unproven_on_vms(&state));
    drop(state);

    let saves = ExaminedSaves::from_iter(
        candidates.iter().filter_map(|candidate| Some((candidate.fence, candidate.save?))),
    );
    candidates
        .retain(|candidate| candidate.save.is_none_or(|save| !examined.contains(&(candidate.fence, save))));
    let continued = find_continued(app, &candidates).await?;

    let mut confirmed = BTreeSet::new();
    let mut unconfirmed = 0;
    for &ResumptionCandidate { fence, save, .. } in &candidates {
        if !continued.contains(&fence) && !is_declared(app, save).await {
            unconfirmed += usize::from(save.is_none());
        } else if confirmed.insert(fence) {
            tracing::debug!(%fence, "an attempt has kept its progress");
            app.controller.execute_on_leader(None, ClientCommand::ConfirmProgress { fence }).await?;
        }
    }
    *examined = saves;
    Ok(unconfirmed)
}

/// Returns the attempts among `candidates` that go on where their predecessors have stopped.
async fn find_continued(
    app: &Services,
    candidates: &[ResumptionCandidate],
) -> ReconcileResult<BTreeSet<Fence>> {
    let restarts = candidates.iter().filter(|candidate| candidate.is_restart);
    let restarts = Vec::from_iter(
        restarts.map(|candidate| (candidate.workspace.clone(), candidate.run, candidate.fence)),
    );
    if restarts.is_empty() {
        return Ok(BTreeSet::new());
    }

    history::query(app, move |history| {
        let mut continued = BTreeSet::new();
        for (workspace, run, fence) in restarts {
            let job = history.load_body(run)?.and_then(|body| CommandJob::from_json_bytes(&body).ok());
            let is_told_to_resume = job.is_some_and(|job| job.find_resume_arguments().is_some());
            if is_told_to_resume || history.has_continued_steps(&workspace, fence)? {
                continued.insert(fence);
            }
        }
        Ok(continued)
    })
    .await
}

/// Returns whether the program has declared the newest save in `checkpoint`.
async fn is_declared(app: &Services, checkpoint: Option<ContentId>) -> bool {
    let Some(checkpoint) = checkpoint else { return false };
    match read_record(app, checkpoint.into(), 0).await {
        Ok(record) => {
            let newest = record.as_ref().and_then(|record| record.saves.first());
            newest.is_some_and(|save| matches!(save.status, SaveStatus::Declared(_)))
        }
        // One run's damaged checkpoint must not keep all others unconfirmed.
        Err(error) => {
            tracing::warn!(%error, "cannot tell whether a save was declared");
            false
        }
    }
}

/// Lists the attempts whose elements have unconfirmed yields. The first member stands for a gang.
fn list_yielded(state: &State) -> Vec<ResumptionCandidate> {
    let yielded = state.attempts().filter(|(_, attempt)| attempt.tries.yielded > 0);
    let found = yielded.filter_map(|(fence, attempt)| {
        let run =
            state.run(attempt.slot.run).filter(|run| run.gang().is_none() || attempt.slot.element == 0)?;
        let workspace = state.workspace_name(run.workspace).to_owned();
        Some(ResumptionCandidate { workspace, run: attempt.slot.run, fence, is_restart: true, save: None })
    });
    found.collect()
}

/// Lists one attempt of each run on VMs that has saved, and of which it is not known whether it resumes. One that has
/// started again is preferred, since it can show more.
fn list_unproven_on_vms(state: &State) -> Vec<ResumptionCandidate> {
    if state.version() < version::OFFERS {
        return Vec::new();
    }

    let mut found: BTreeMap<RunId, ResumptionCandidate> = BTreeMap::new();
    for (fence, attempt) in state.attempts() {
        let id = attempt.slot.run;
        let Some(run) = state.run(id).filter(|run| run.gang().is_none() || attempt.slot.element == 0) else {
            continue;
        };
        let Some(extras) = run.terms.as_ref().filter(|extras| !extras.has_resumed) else { continue };
        let Some(kept) = extras.checkpoints.get(&attempt.slot.element).filter(|kept| !kept.lacks_save) else {
            continue;
        };

        let is_stated =
            state.settings(id).is_some_and(|settings| settings.resumes.is_some() || settings.is_session);
        let pool = state.pool(state.find_host_pool(attempt, run));
        if is_stated || state.is_own_machine(attempt.node) || pool.is_none_or(|pool| pool.is_this_machine()) {
            continue;
        }

        let is_restart = attempt.tries.next_attempt() > 1;
        let save = (kept.fence == fence).then_some(kept.content);
        if (is_restart || save.is_some())
            && found.get(&id).is_none_or(|other| is_restart && !other.is_restart)
        {
            let workspace = state.workspace_name(run.workspace).to_owned();
            found.insert(id, ResumptionCandidate { workspace, run: id, fence, is_restart, save });
        }
    }
    found.into_values().collect()
}
