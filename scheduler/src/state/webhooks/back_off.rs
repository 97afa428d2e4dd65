//! Decides which messages wait after a failed delivery: those of a whole server, of one recipient, or only one.

use super::{WebhookMessage, WebhookQueue};
use crate::command::{DeliveryFailure, DeliveryStep, MessageQueueId, PersonalChannel, WebhookEvent};
use crate::limits::agreed;
use crate::state::State;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of back-offs in a queue. A receiver that refuses more messages is treated as failing itself.
const MAX_BACK_OFFS: usize = 100;
/// The longest pause that a receiver can ask for.
const MAX_REQUESTED_PAUSE: Millis = Millis::seconds(24 * 3600);

/// A pause that doubles with each failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryBackOff {
    /// The number of failures in a row.
    pub failures: u32,
    /// The cluster time before which nothing is tried.
    pub retry_at: Millis,
}

/// A failure of the mail server, for which everyone's email waits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailOutage {
    pub back_off: DeliveryBackOff,
    pub reason: String,
}

/// The messages of a queue to which a back-off applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BackOffSubject {
    /// The message with this number.
    Message(u64),
    /// An address that a job has given, or `None` for the person's own.
    Recipient(Option<String>),
}

/// The back-offs of a queue's recipients and messages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct QueueBackOffs(Arc<BTreeMap<BackOffSubject, DeliveryBackOff>>);

impl QueueBackOffs {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl DeliveryBackOff {
    pub(super) fn extend(&mut self, now: Millis, min_pause: Millis) {
        let pause = Millis::seconds(1 << self.failures.min(16)).min(agreed::WEBHOOK_PAUSE_MAX);
        self.retry_at = now.after(pause.max(min_pause.min(MAX_REQUESTED_PAUSE)));
        self.failures = self.failures.saturating_add(1);
    }
}

fn find_recipient(message: &WebhookMessage) -> BackOffSubject {
    BackOffSubject::Recipient(message.event.data.get(WebhookEvent::RECIPIENT).cloned())
}

impl WebhookQueue {
    /// Returns those of [`WebhookQueue::messages`] that no back-off of this queue holds back at `now`.
    pub fn list_due(&self, now: Millis) -> impl Iterator<Item = (u64, &WebhookMessage)> {
        let is_held = move |subject: BackOffSubject| {
            self.back_offs.0.get(&subject).is_some_and(|back_off| back_off.retry_at > now)
        };
        let unpaused = if self.retry_at <= now { self.waiting() } else { 0 };
        self.messages().take(unpaused).filter(move |(number, message)| {
            !is_held(BackOffSubject::Message(*number)) && !is_held(find_recipient(message))
        })
    }

    /// Makes every message due, since a person has changed or repaired something.
    pub(super) fn end_back_offs(&mut self) {
        self.retry_at = Millis(0);
        self.back_offs = QueueBackOffs::default();
    }

    /// Removes a message, and the back-offs that no other message needs.
    pub(super) fn remove_message(&mut self, number: u64) {
        let Some(message) = self.messages.remove(&number) else { return };
        if self.back_offs.is_empty() {
            return;
        }

        let back_offs = Arc::make_mut(&mut self.back_offs.0);
        back_offs.remove(&BackOffSubject::Message(number));
        let recipient = find_recipient(&message);
        if back_offs.contains_key(&recipient)
            && self.messages.iter().all(|(_, other)| find_recipient(other) != recipient)
        {
            back_offs.remove(&recipient);
        }
    }

    /// Pauses the whole queue. The pause grows with the failures since the last success.
    pub(super) fn pause(&mut self, now: Millis, min_pause: Millis) {
        let mut back_off = DeliveryBackOff { failures: self.failures, retry_at: self.retry_at };
        back_off.extend(now, min_pause);
        self.retry_at = back_off.retry_at;
    }

    /// Records a failure, and drops the messages that have waited too long.
    pub(super) fn count_failure(&mut self, number: u64, reason: &str, wall: WallMicros) {
        self.failed = number;
        self.failures = self.failures.saturating_add(1);
        self.last_failure = Some((wall, reason.chars().take(agreed::REASON).collect()));
        let kept_from = wall.0.saturating_sub(agreed::WEBHOOK_KEPT.0 * 1000);
        self.drop_oldest_while(|_, oldest| oldest.happened.0 < kept_from);
    }

    /// Holds back the messages that `failure` concerns.
    fn back_off(&mut self, failure: &DeliveryFailure, now: Millis) {
        let subject = match (failure.step, self.messages.get(&failure.number)) {
            (DeliveryStep::Server, _) => return self.pause(now, failure.min_pause),
            (DeliveryStep::Recipient, Some(message)) => find_recipient(message),
            (DeliveryStep::Message, Some(_)) => BackOffSubject::Message(failure.number),
            (_, None) => return,
        };
        if self.back_offs.0.len() >= MAX_BACK_OFFS && !self.back_offs.0.contains_key(&subject) {
            return self.pause(now, failure.min_pause);
        }
        Arc::make_mut(&mut self.back_offs.0).entry(subject).or_default().extend(now, failure.min_pause);
    }
}

impl State {
    /// Returns the failure of the mail server, unless the server has worked since.
    pub fn find_mail_outage(&self) -> Option<&MailOutage> {
        self.webhooks.notifications.mail_outage.as_ref()
    }

    pub(super) fn record_delivery_failure(&mut self, failure: &DeliveryFailure) {
        let is_email =
            matches!(failure.queue, MessageQueueId::Personal { channel: PersonalChannel::Email, .. });
        let is_outage = is_email && failure.step == DeliveryStep::Server;
        let notifications = &mut self.webhooks.notifications;
        if is_outage {
            let outage = notifications.mail_outage.get_or_insert_default();
            outage.back_off.extend(self.now, failure.min_pause);
            outage.reason = failure.reason.chars().take(agreed::REASON).collect();
        } else if is_email {
            notifications.mail_outage = None;
        }

        let queue = match &failure.queue {
            MessageQueueId::Webhook(webhook) => self.webhooks.queues.get_mut(webhook),
            MessageQueueId::Personal { user, channel } => {
                notifications.find_mut(user).and_then(|person| person.queues.get_mut(channel))
            }
        };
        let Some(queue) = queue else { return };
        if failure.is_final {
            queue.remove_message(failure.number);
            queue.dropped += 1;
        } else if !is_outage {
            queue.back_off(failure, self.now);
        }
        queue.count_failure(failure.number, &failure.reason, self.wall);
    }
}
