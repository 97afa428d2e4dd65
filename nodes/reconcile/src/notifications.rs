//! Delivers the messages that the core has queued for people.
//!
//! As with webhooks, a message leaves the state only after it was accepted, so the next leader repeats an unconfirmed
//! one with the same id. Messages are worded here, because the core can read neither logs nor metrics.

mod results;
mod session_wording;
pub(crate) mod watch;
mod wording;

use crate::error::{ReconcileError, ReconcileResult};
use crate::services::Services;
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::Reconciliation;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::time::Duration;
use thiserror::Error;
use tidegate_controller::{PersonalError, PersonalMessage};
use tidegate_scheduler::Core;
use tidegate_scheduler::command::{
    ClientCommand, NotificationCommand, PersonalChannel, Subscription, WebhookCommand,
};
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::state::webhooks::WebhookMessage;

const TICK: Duration = Duration::from_secs(1);

/// The next message of one queue.
struct DueMessage {
    user: String,
    channel: PersonalChannel,
    subscription: Subscription,
    number: u64,
    queued: WebhookMessage,
}

#[derive(Debug, Error)]
enum NotificationError {
    #[error("cannot write the message: {0}")]
    Wording(#[from] ReconcileError),
    #[error(transparent)]
    Delivery(#[from] PersonalError),
}

/// Returns how many deliveries of a channel may be under way. Mail servers limit the connections of one client.
fn find_concurrency(channel: PersonalChannel) -> usize {
    match channel {
        PersonalChannel::Email => 3,
        PersonalChannel::Webhook => 32,
    }
}

pub(crate) async fn lead(app: &Services, monitor: &LoopMonitor) {
    let mut reconciliation = Reconciliation::new(monitor, None);
    let mut busy: BTreeSet<(PersonalChannel, String)> = BTreeSet::new();
    let mut deliveries = FuturesUnordered::new();
    loop {
        for due in reconciliation.attempt(Box::pin(app.read(list_due))).await.unwrap_or_default() {
            let key = (due.channel, due.user.clone());
            let under_way = busy.iter().filter(|(channel, _)| *channel == due.channel).count();
            if under_way < find_concurrency(due.channel) && busy.insert(key.clone()) {
                deliveries.push(async move {
                    deliver(app, due).await;
                    key
                });
            }
        }
        tokio::select! {
            Some(key) = deliveries.next() => { busy.remove(&key); }
            () = tokio::time::sleep(TICK) => {}
        }
    }
}

/// Returns the next message of each queue that is not backing off. Queues that have not failed come first.
fn list_due(core: &Core) -> Vec<DueMessage> {
    let mut due = Vec::new();
    for (user, person) in core.state().list_subscribers().filter(|_| !core.state().is_standby()) {
        for (&channel, queue) in
            person.queues.iter().filter(|(_, queue)| queue.retry_at <= core.cluster_now())
        {
            let Some((number, queued)) = queue.messages().next() else { continue };
            let (user, subscription) = (user.to_owned(), person.subscription.clone());
            due.push((
                queue.retry_at,
                DueMessage { user, channel, subscription, number, queued: queued.clone() },
            ));
        }
    }
    due.compact_sort_by_key(|(retry_at, message)| (*retry_at, message.number));
    due.into_iter().map(|(_, message)| message).collect()
}

async fn report(app: &Services, command: NotificationCommand) -> ReconcileResult<()> {
    // Executing directly avoids an idempotency key, which the state would keep for a day.
    app.controller
        .execute(None, ClientCommand::Webhook(Box::new(WebhookCommand::Notification(command))))
        .await?;
    Ok(())
}

async fn deliver(app: &Services, due: DueMessage) {
    let error = Box::pin(send(app, &due)).await.err();
    let DueMessage { user, channel, number, queued, .. } = due;
    let is_done = match &error {
        None | Some(NotificationError::Delivery(PersonalError::Removed)) => true,
        // People can correct their own address, but not that of a submitted job.
        Some(NotificationError::Delivery(error)) => {
            error.is_bad_recipient() && queued.event.data.contains_key("to")
        }
        Some(NotificationError::Wording(_)) => false,
    };
    if let Some(error) = &error {
        tracing::warn!(user, ?channel, %error, "a notification was not delivered");
    }
    let (done, delivered) = (Vec::from_iter(is_done.then_some(number)), u64::from(error.is_none()));
    let failure = error.map(|error| (number, format!("{:.500}", error.to_string())));
    let tried = NotificationCommand::Tried { user, channel, done, delivered, failure };
    // Keep the queue busy until the result is stored, or a full disk would send the same message over and over.
    while let Err(error) = report(app, tried.clone()).await {
        tracing::debug!(%error, "the result of a notification is not stored yet");
        tokio::time::sleep(TICK).await;
    }
}

async fn send(app: &Services, due: &DueMessage) -> Result<(), NotificationError> {
    let DueMessage { user, subscription, queued, .. } = due;
    let of_job = queued.event.data.get("to");
    let by_name = app.controller.notification_settings().resolve_email(user).ok();
    let is_own = of_job
        .is_none_or(|to| subscription.email.iter().chain(&by_name).any(|own| own.eq_ignore_ascii_case(to)));
    let (subject, text) = wording::write_message(app, due, is_own).await?;
    let message = PersonalMessage { number: due.number, queued: queued.clone(), subject, text };
    match due.channel {
        PersonalChannel::Email => {
            let to = of_job.or(subscription.email.as_ref()).ok_or(PersonalError::Removed)?;
            app.controller.send_email(to, message).await?;
        }
        PersonalChannel::Webhook => {
            let sealed = subscription.webhook.as_ref().ok_or(PersonalError::Removed)?;
            app.controller.post_personal_message(user, sealed, message).await?;
        }
    }
    Ok(())
}
