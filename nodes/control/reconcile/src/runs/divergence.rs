//! Tells people that the loss of a run is no longer finite, and to which save they can go back.

use crate::error::{ReconcileResult, internal};
use crate::rights::attempt_of;
use crate::runs::checkpoints::RunCheckpoints;
use crate::runs::history;
use crate::runs::live::LiveRun;
use crate::services::Services;
use tidegate_api::Timestamp;
use tidegate_history::tracking::{Divergence, LoggedPoint, is_loss};
use tidegate_scheduler::access::Requester;
use tidegate_scheduler::action::in_workspace;
use tidegate_scheduler::command::{ClientCommand, NotificationCommand, RunAnnouncement, WebhookCommand};
use tidegate_scheduler::ids::Slot;
use tidegate_scheduler::time::WallMicros;
use tidegate_spec::ArrayIndices;
use tidegate_store::tracking::job_of_run_id;

const EVENT: &str = "run.diverged";
/// The number of elements of an array that get a note of their own.
const MAX_NOTES: usize = 3;

/// Returns the diverged loss of an element, if it has one.
pub async fn find(app: &Services, run: &LiveRun, element: u32) -> ReconcileResult<Option<Divergence>> {
    let workspace = run.workspace.clone();
    let slot = run.find_logging_slot(element);
    history::query(app, move |history| Ok(history.find_divergence(&workspace, slot)?)).await
}

/// Returns a note for each element whose last attempt has left a loss that is not finite.
pub async fn build_notes(app: &Services, run: &LiveRun) -> ReconcileResult<Vec<String>> {
    let id = run.id;
    let elements = history::query(app, move |history| Ok(history.list_diverged_elements(id)?)).await?;
    let mut notes = Vec::new();
    for &element in elements.iter().take(MAX_NOTES) {
        notes.extend(Box::pin(build_note(app, run, element)).await?);
    }
    if elements.len() > MAX_NOTES {
        notes.push(format!("the loss of {} more elements is not finite", elements.len() - MAX_NOTES));
    }
    Ok(notes)
}

async fn build_note(app: &Services, run: &LiveRun, element: u32) -> ReconcileResult<Option<String>> {
    let Some(Divergence { metric, first, attempt }) = find(app, run, element).await? else { return Ok(None) };
    let slot = Slot { run: run.id, element };
    let attempts = history::load_attempts(app, slot).await?;
    // A later attempt may have gone back, and not have logged this loss yet.
    if attempts.last().is_some_and(|last| last.attempt > attempt) {
        return Ok(None);
    }

    let mut subject = "the run".to_owned();
    let mut option = String::new();
    if run.count > 1 && run.gang.is_none() {
        let (_, body) = history::run(app, run.id).await?;
        let index = ArrayIndices::of_job(&serde_json::from_slice(&body).map_err(internal)?).index(element);
        subject = format!("element {index}");
        option = format!(" --element {index}");
    }

    // A damaged checkpoint must not hide the run. The list of saves reports the error.
    let advice = match find_sound_save(app, run, element, first.time).await.ok().flatten() {
        Some(number) => format!(
            "; save {number} is from before that, and `tidegate run continue {}@{number}{option}` goes back to it, with any \
             change that you add",
            run.name
        ),
        None => String::new(),
    };
    let note = format!("{subject} has diverged: {}{advice}", describe_point(&metric, &first));
    Ok(Some(in_workspace(&note, &run.workspace)))
}

/// Returns the save to go back to from a divergence at `time_ms`: the newest before it whose losses are finite, or else
/// the oldest before it.
async fn find_sound_save(
    app: &Services,
    run: &LiveRun,
    element: u32,
    time_ms: i64,
) -> ReconcileResult<Option<u32>> {
    let mut saves = RunCheckpoints::of(app, run, element).await?.list(app, run, element).await?.items;
    let Some(since) = Timestamp::of(WallMicros(time_ms.max(0).cast_unsigned().saturating_mul(1000))) else {
        return Ok(None);
    };
    saves.retain(|save| save.saved_at.0 < since.0);
    Ok(saves.iter().find(|save| !save.diverged).or(saves.last()).map(|save| save.number))
}

fn describe_point(metric: &str, point: &LoggedPoint) -> String {
    let value = if point.value.is_nan() { "NaN" } else { "infinite" };
    format!("`{metric}` became {value} at step {}", point.step)
}

/// Describes the first loss among the logged `metrics` that is not finite, if there is one.
pub fn describe_bad_loss(metrics: &[(String, Vec<LoggedPoint>)]) -> Option<String> {
    metrics.iter().find_map(|(key, points)| {
        let point = points.iter().find(|point| !point.value.is_finite())?;
        is_loss(key).then(|| describe_point(key, point))
    })
}

/// Sends the event about a loss that `caller` has logged to the tracked run `key`, once for each attempt.
///
/// This is part of the logging call, because the run may end just after it, and an ended run sends no more events.
pub async fn announce(app: &Services, caller: &Requester, key: &str, reason: String) -> ReconcileResult<()> {
    let Some((fence, (run, _))) = attempt_of(caller).zip(job_of_run_id(key)) else { return Ok(()) };
    let due = app.read(move |core| {
        let attempt = core.state().attempt(fence).filter(|attempt| attempt.slot.run == run)?;
        core.state().is_announcement_due(run, EVENT, attempt.placed).then_some(attempt.placed)
    });
    let Some(unless_since) = due.await? else { return Ok(()) };

    let runs = vec![RunAnnouncement { run, kind: EVENT.to_owned(), reason, unless_since }];
    let command = WebhookCommand::Notification(NotificationCommand::Announce { runs, reminders: Vec::new() });
    app.controller.execute_on_leader(None, ClientCommand::Webhook(Box::new(command))).await?;
    Ok(())
}
